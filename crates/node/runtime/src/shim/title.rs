//! Sets the process title shown by `ps` by overwriting argv. The title cannot be longer than the original arguments.
#![allow(unsafe_code)]

use std::ffi::OsStr;

/// The region of argv to overwrite.
pub(super) struct ProcessTitle {
    start: usize,
    len: usize,
}

impl ProcessTitle {
    /// Returns the region of the last argument, whose value is `last`.
    pub(super) fn last_argument(last: &OsStr) -> Self {
        let (_, end) = arguments();
        // Include the terminating NUL.
        let len = last.len() + 1;
        match end.checked_sub(len) {
            Some(start) => Self { start, len },
            None => Self { start: 0, len: 0 },
        }
    }

    /// Returns the region of all arguments.
    pub(super) fn all_arguments() -> Self {
        let (start, end) = arguments();
        Self { start, len: end.saturating_sub(start) }
    }

    /// Writes NUL-terminated arguments to the region, truncating them to fit.
    pub(super) fn set(&self, args: &[&[u8]]) {
        let mut text: Vec<u8> = args.iter().flat_map(|arg| arg.iter().copied().chain([0])).collect();
        // The last byte must stay NUL, so that the kernel and other readers find the end.
        text.resize(self.len, 0);
        if let Some(last) = text.last_mut() {
            *last = 0;
        }
        let destination = std::ptr::with_exposed_provenance_mut::<u8>(self.start);
        // SAFETY: the region is argv, which is writable and valid for the life of the process, and the text has the
        // region's length. The process is single-threaded and holds no reference to argv: the standard library copies
        // it on each access.
        unsafe { std::ptr::copy_nonoverlapping(text.as_ptr(), destination, self.len) };
    }
}

/// Returns the addresses at which the arguments start and end, or zeros.
fn arguments() -> (usize, usize) {
    // proc_pid_stat(5): these are fields 48 and 49, and field 3 is the first after the name.
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let field = |number: usize| fields.split(' ').nth(number - 3)?.parse::<usize>().ok();
    field(48).zip(field(49)).unwrap_or_default()
}
