//! The snapshots in the trash that stead has expired or thinned, and the volumes of branches. Their space may be needed
//! at once, so they are removed without the usual delay, and also while the clock is not trusted.

use std::collections::HashSet;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Passes the names from the provisioning loop to the task that empties the trash.
#[derive(Default)]
pub(crate) struct ExpiredSnapshots {
    names: Mutex<HashSet<String>>,
    pub(super) added: Notify,
}

impl ExpiredSnapshots {
    pub(super) fn add(&self, name: String) {
        self.names.lock().insert(name);
        self.added.notify_one();
    }

    pub(super) fn take(&self) -> HashSet<String> {
        std::mem::take(&mut self.names.lock())
    }
}
