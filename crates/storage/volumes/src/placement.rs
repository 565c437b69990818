//! Stores a node's record of which node owns a volume ([`storage_plan::placement`]).
//!
//! A record is the target of the symbolic link `.placement.NAME`. A short link needs no data block, so a volume can be
//! moved off a full disk. Records outlive their volumes, because a restored state may be of any age.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use storage_plan::placement::Placement;

use crate::files::{entries, sync};
use crate::persistent::has_content;
use crate::{VolumeError, Volumes};

const PREFIX: &str = ".placement.";
const TEMPORARY_PREFIX: &str = ".placing.";

impl Volumes {
    /// Returns the record of a volume, if there is one.
    ///
    /// # Errors
    ///
    /// Fails if the record cannot be read or parsed.
    pub fn placement(&self, name: &str) -> Result<Option<Placement>, VolumeError> {
        let path = self.link_path(PREFIX, name)?;
        let parse = |text: PathBuf| {
            text.to_str().and_then(Placement::parse).ok_or(io::Error::from(ErrorKind::InvalidData))
        };
        match fs::read_link(&path).and_then(parse) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidFilename) => {
                Ok(None)
            }
            result => result.map(Some).map_err(VolumeError::io("read", &path)),
        }
    }

    /// Replaces the record of a volume atomically and durably.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn set_placement(&self, name: &str, placement: &Placement) -> Result<(), VolumeError> {
        let path = self.link_path(PREFIX, name)?;
        self.end_branch(name);
        let temporary = self.link_path(TEMPORARY_PREFIX, name)?;
        // If a leftover cannot be removed, the next call reports that.
        let _ = fs::remove_file(&temporary);
        let written = symlink(placement.to_string(), &temporary).and_then(|()| fs::rename(&temporary, &path));
        written.map_err(VolumeError::io("write", &path))?;
        sync(&self.dir)
    }

    /// Returns the names of the volumes that have a record.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be read.
    pub fn names_with_placement(&self) -> Result<Vec<String>, VolumeError> {
        Ok(entries(&self.dir)?
            .iter()
            .filter_map(|entry| entry.strip_prefix(PREFIX))
            .map(str::to_owned)
            .collect())
    }

    /// Returns whether an available disk has the volume's data. Mounts nothing.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, or on an I/O error.
    pub fn has_data(&self, name: &str) -> Result<bool, VolumeError> {
        Ok(self.read_disks(|disk| Ok([has_content(&disk.volume_dir(name)?)?]))?.contains(&true))
    }

    fn link_path(&self, prefix: &str, name: &str) -> Result<PathBuf, VolumeError> {
        self.volume_dir(name).map(|dir| dir.with_file_name(format!("{prefix}{name}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persistent::tests::open;

    #[test]
    fn record_is_replaced_and_a_damaged_one_is_an_error() {
        let (_dir, volumes) = open();
        assert_eq!(volumes.placement("pvc-1").unwrap(), None);
        symlink("interrupted", volumes.dir.join(".placing.pvc-1")).unwrap();
        for generation in [1, 2] {
            let placement = Placement { generation, node: "b".to_owned(), replica: Some(5) };
            volumes.set_placement("pvc-1", &placement).unwrap();
            assert_eq!(volumes.placement("pvc-1").unwrap(), Some(placement));
        }
        assert_eq!(volumes.names_with_placement().unwrap(), ["pvc-1"]);
        assert_eq!(volumes.list().unwrap(), []);
        symlink("damaged", volumes.dir.join(".placement.pvc-2")).unwrap();
        assert!(volumes.placement("pvc-2").is_err());
    }
}
