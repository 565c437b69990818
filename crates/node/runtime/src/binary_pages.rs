//! Releases mapped pages of this binary that an idle process does not need.
#![allow(unsafe_code)]

use rustix::mm::{Advice, madvise};

unsafe extern "C" {
    /// The linker symbol for the start of the executable.
    #[link_name = "__executable_start"]
    static START: u8;
    /// The end of the text segment. Writable data follows it.
    #[link_name = "etext"]
    static END: u8;
}

/// Drops the binary's read-only pages from this process's RSS. They are faulted back in from the page cache or the file
/// when needed.
pub fn release_binary_pages() {
    let (start, end) = (&raw const START, &raw const END);
    let length = end.addr().saturating_sub(start.addr());
    // SAFETY: the range holds only headers, constants and code, all file-backed and never written; relocated data is in
    // the data segment. Dropping these pages only slows down the next access.
    let dropped = unsafe { madvise(start.cast_mut().cast(), length, Advice::LinuxDontNeed) };
    if let Err(error) = dropped {
        tracing::debug!("cannot release the binary's pages: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releasing_pages_reduces_rss() {
        let mapped = || {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            let line = status.lines().find_map(|line| line.strip_prefix("RssFile:")).unwrap();
            line.trim().trim_end_matches(" kB").parse::<u64>().unwrap()
        };
        let before = mapped();
        release_binary_pages();
        assert!(mapped() < before, "{before} kB before");
    }
}
