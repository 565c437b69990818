//! The pages of this program's file that are mapped, and not needed at rest.
#![allow(unsafe_code)]

use rustix::mm::{Advice, madvise};

unsafe extern "C" {
    /// Where the linker has put the program's first byte.
    #[link_name = "__executable_start"]
    static START: u8;
    /// The end of its code. What is written to lies behind it.
    #[link_name = "etext"]
    static END: u8;
}

/// Gives back what the kernel keeps mapped of the program because it was needed once, and counts as this process's.
/// Whoever needs a page again finds it in the page cache, or in the file.
pub fn release_binary_pages() {
    let (start, end) = (&raw const START, &raw const END);
    let length = end.addr().saturating_sub(start.addr());
    // SAFETY: from the first byte to the end of the code there are headers, constants and code, all mapped from the
    // file and never written: what is relocated lies with the data. Dropping such pages changes nothing but the time
    // that the next look at them takes.
    let dropped = unsafe { madvise(start.cast_mut().cast(), length, Advice::LinuxDontNeed) };
    if let Err(error) = dropped {
        tracing::debug!("the program's own pages stay: {error}");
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
