//! The words by which a fork is found in lists of processes: they lie where the kernel has put the arguments of the
//! program, and there is as much room as those take.
#![allow(unsafe_code)]

use std::ffi::OsStr;

/// Where the last argument lies.
pub(super) struct ProcessTitle {
    start: usize,
    len: usize,
}

impl ProcessTitle {
    /// The place of this program's last argument, which is `last`.
    pub(super) fn last_argument(last: &OsStr) -> Self {
        let (_, end) = arguments();
        // With its NUL.
        let len = last.len() + 1;
        match end.checked_sub(len) {
            Some(start) => Self { start, len },
            None => Self { start: 0, len: 0 },
        }
    }

    /// The place of all arguments.
    pub(super) fn all_arguments() -> Self {
        let (start, end) = arguments();
        Self { start, len: end.saturating_sub(start) }
    }

    /// Puts these words there, each with a NUL behind it, as far as there is room.
    pub(super) fn set(&self, args: &[&[u8]]) {
        let mut text: Vec<u8> = args.iter().flat_map(|arg| arg.iter().copied().chain([0])).collect();
        // The last byte stays a NUL: so the kernel knows the end, and whoever reads the arguments.
        text.resize(self.len, 0);
        if let Some(last) = text.last_mut() {
            *last = 0;
        }
        let destination = std::ptr::with_exposed_provenance_mut::<u8>(self.start);
        // SAFETY: the kernel has put the arguments there, in memory of this process that can be written to and stays
        // for as long as it lives; the text is no longer than they are. There is one thread, and nobody holds a
        // reference to them: the standard library copies them whenever it is asked.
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
