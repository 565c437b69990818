//! The mark of a volume whose writers are stopped ([`storage_plan::space::over_size`]).
//!
//! It is a link beside the data, so it needs no block of a full disk, outlasts a restart, and leaves with the data that
//! a restore replaces.

use crate::{VolumeError, Volumes, stored};

/// The link whose target is the volume's usage in bytes.
const OVER_SIZE: &str = "over-size";

impl Volumes {
    /// Returns the usage of a volume on this handle's disk, if it has the mark. Accesses no other disk.
    pub fn over_size(&self, name: &str) -> Option<u64> {
        let link = self.volume_dir(name).ok()?.join(OVER_SIZE);
        stored::read_link(&link, |target| target.parse().ok()).ok()?.intact()
    }

    /// Sets or removes the mark of a volume on this handle's disk.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn set_over_size(&self, name: &str, used: Option<u64>) -> Result<(), VolumeError> {
        let link = self.volume_dir(name)?.join(OVER_SIZE);
        match used {
            Some(used) => stored::write_link(&link, &used.to_string()),
            None => stored::remove(&link).map(drop),
        }
    }
}
