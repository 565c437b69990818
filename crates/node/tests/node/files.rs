//! Files that the node keeps current.

use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

/// Reads a file that the node keeps current, until it says what it should.
pub(crate) fn read_until(path: &Path, predicate: impl Fn(&str) -> bool) -> String {
    let changes = inotify::init(CreateFlags::CLOEXEC).unwrap();
    inotify::add_watch(&changes, path.parent().unwrap(), WatchFlags::MOVED_TO).unwrap();
    loop {
        let text = std::fs::read_to_string(path).unwrap();
        if predicate(&text) {
            return text;
        }
        rustix::io::read(&changes, &mut [0; 4096]).unwrap();
    }
}
