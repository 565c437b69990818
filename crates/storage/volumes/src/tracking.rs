//! Chooses how the changes to a volume are found.

use std::path::Path;
use std::sync::Arc;

use fs_tree::{FullScan, Tracker};

use crate::Volumes;

impl Volumes {
    /// Returns the tracker for the data of a volume: a directory, an image or a block device.
    pub fn tracker(&self, _data: &Path) -> Arc<dyn Tracker> {
        Arc::new(FullScan)
    }
}
