//! The errors of the machines' clocks.
//!
//! The tasks of all machines share the first thread, and get their machine's time from an injected clock. Any other
//! thread takes on the clock of the machine in whose directory it has last opened a file.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use jiff::{SignedDuration, Timestamp};

use super::current;

thread_local! {
    /// The error of the clock that this thread reads, or `None` for the first thread.
    static ERROR: Cell<Option<SignedDuration>> = const { Cell::new(Some(SignedDuration::ZERO)) };
}

/// The error of each machine's clock, by its data directory.
#[derive(Default)]
pub(super) struct Clocks(BTreeMap<PathBuf, SignedDuration>);

impl Clocks {
    fn error_of(&self, path: &Path) -> Option<SignedDuration> {
        self.0.iter().find(|(dir, _)| path.starts_with(dir)).map(|(_, error)| *error)
    }

    pub(super) fn on_open(&self, path: &Path) {
        if ERROR.get().is_some()
            && let Some(error) = self.error_of(path)
        {
            ERROR.set(Some(error));
        }
    }
}

/// Makes the calling thread read the true time.
pub(super) fn use_true_time() {
    ERROR.set(None);
}

/// Returns the error of the clock that the calling thread reads.
pub(super) fn thread_error() -> SignedDuration {
    ERROR.get().unwrap_or_default()
}

/// Steps the clock of the machine with this data directory, so that it is off by `error`.
pub(crate) fn set_clock_error(dir: PathBuf, error: SignedDuration) {
    current().0.clocks.lock().0.insert(dir, error);
}

/// Returns the time on the machine with this data directory.
pub(crate) fn time_on(dir: &Path) -> Timestamp {
    let error = current().0.clocks.lock().error_of(dir).unwrap_or_default();
    Timestamp::now() - thread_error() + error
}
