//! An in-memory backend that injects faults.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::{fmt, fs};

use async_trait::async_trait;
use bytes::Bytes;
use object_store::{Error, PutPayload, Result};

use crate::backend::Backend;
use crate::format::id::Id;
use crate::storage::{Kind, NO_ID};

/// The files of a repository, by path.
pub(super) type Files = Arc<Mutex<BTreeMap<String, Bytes>>>;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Access {
    Read,
    Write,
    Remove,
}

pub(super) struct Memory<F> {
    pub(super) files: Files,
    /// Runs before each request, and can fail it.
    pub(super) before: F,
}

impl<F> fmt::Debug for Memory<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Memory")
    }
}

#[async_trait]
impl<F: Fn(Access, Kind) -> Result<()> + Send + Sync> Backend for Memory<F> {
    async fn list(&self, kind: Kind) -> Result<Vec<(Id, u64)>> {
        (self.before)(Access::Read, kind)?;
        let files = self.files.lock().unwrap();
        let of_kind = files.iter().filter(|(path, _)| path.starts_with(kind.root().as_ref()));
        let id = |path: &str| path.rsplit_once('/').map_or(NO_ID, |(_, name)| name.parse().unwrap());
        Ok(of_kind.map(|(path, bytes)| (id(path), bytes.len() as u64)).collect())
    }

    async fn read(&self, kind: Kind, id: Id, range: Option<Range<u64>>) -> Result<Bytes> {
        (self.before)(Access::Read, kind)?;
        let path = kind.path(&id).to_string();
        let bytes = self.files.lock().unwrap().get(&path).cloned();
        let bytes = bytes.ok_or(Error::NotFound { path, source: "not found".into() })?;
        Ok(range.map_or(bytes.clone(), |range| bytes.slice(range.start as usize..range.end as usize)))
    }

    async fn write(&self, kind: Kind, id: Id, content: PutPayload) -> Result<()> {
        (self.before)(Access::Write, kind)?;
        self.files.lock().unwrap().insert(kind.path(&id).to_string(), content.into());
        Ok(())
    }

    async fn remove(&self, kind: Kind, id: Id) -> Result<()> {
        (self.before)(Access::Remove, kind)?;
        self.files.lock().unwrap().remove(&kind.path(&id).to_string());
        Ok(())
    }

    async fn remove_partial_packs(&self) -> Result<()> {
        Ok(())
    }
}

/// Runs `restic check --read-data` on a copy of the files.
pub(super) fn check_with_restic(files: &Files) {
    let dir = tempfile::tempdir().unwrap();
    for (path, bytes) in files.lock().unwrap().iter() {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    let mut restic = std::process::Command::new("restic");
    restic.args(["check", "--read-data", "--no-cache", "--no-lock", "--repo"]).arg(dir.path());
    let output = restic.env("RESTIC_PASSWORD", "secret").output().expect("restic: apt-get install restic");
    assert!(output.status.success(), "{output:?}");
}
