//! Helpers for projected files that the node keeps up to date.

use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

/// Rereads a projected file until its content satisfies `predicate`.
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
