//! Reads of small records that tell an absent record from a damaged one, and both from one that cannot be read.
//!
//! A read that fails is always an error. It says nothing about the record, so it must not decide anything.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::Path;

use serde::de::DeserializeOwned;

use crate::VolumeError;

/// The result of a read that has not failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stored<T> {
    Absent,
    /// The record exists, but is empty or invalid.
    Damaged,
    Intact(T),
}

impl<T> Stored<T> {
    /// Parses the result of reading `path`.
    pub(crate) fn parse<C>(
        path: &Path,
        content: io::Result<C>,
        parse: impl FnOnce(C) -> Option<T>,
    ) -> Result<Self, VolumeError> {
        match content {
            Ok(content) => Ok(parse(content).map_or(Self::Damaged, Self::Intact)),
            Err(error) if is_absent(&error) => Ok(Self::Absent),
            Err(error) => Err(VolumeError::io("read", path)(error)),
        }
    }

    pub(crate) fn intact(self) -> Option<T> {
        if let Self::Intact(value) = self { Some(value) } else { None }
    }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Stored<T>, VolumeError> {
    Stored::parse(path, fs::read(path), |text| serde_json::from_slice(&text).ok())
}

/// Reads a record that is the target of a symbolic link.
pub(crate) fn read_link<T>(
    path: &Path,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<Stored<T>, VolumeError> {
    match fs::read_link(path) {
        // It is not a link.
        Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(Stored::Damaged),
        target => Stored::parse(path, target, |target| parse(target.to_str()?)),
    }
}

/// Replaces a link atomically, without a sync. A short link needs no data block, so this works on a full disk.
pub(crate) fn write_link(path: &Path, target: &str) -> Result<(), VolumeError> {
    let temporary = atomic_file::temporary_path(path);
    remove(&temporary)?;
    let written = symlink(target, &temporary).and_then(|()| fs::rename(&temporary, path));
    written.map_err(VolumeError::io("write", path))
}

/// Removes a file or a link, without a sync. Returns whether it existed.
pub(crate) fn remove(path: &Path) -> Result<bool, VolumeError> {
    let existed = exists(path)?;
    if existed {
        fs::remove_file(path).map_err(VolumeError::io("remove", path))?;
    }
    Ok(existed)
}

/// Returns whether a path exists, without following a link.
pub(crate) fn exists(path: &Path) -> Result<bool, VolumeError> {
    Ok(Stored::parse(path, path.symlink_metadata(), |_| Some(()))? != Stored::Absent)
}
