//! Assembles one backup from local files and from the trees that nodes capture.

use std::collections::BTreeMap;
use std::convert::identity;
use std::ffi::{OsStr, OsString};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;
use parking_lot::{Mutex, RwLock};
use serde_json::Value;

use crate::capture::{BlobStore, Capture, Captured, Pipeline, Totals};
use crate::error::Error;
use crate::format::id::Id;
use crate::format::pack;
use crate::format::snapshot::Summary;
use crate::format::tree::{Kind, Node, TreeBuilder};
use crate::index::Index;
use crate::journal::Journal;
use crate::lock::Lock;
use crate::packer::Packer;
use crate::parent::Parents;
use crate::repository::{Backup, NewBackup, Repository};
use crate::transfer::Transfer;

/// Data on this host that does not change while it is read.
#[derive(Clone, Debug)]
pub enum Content {
    /// A file with these bytes.
    Bytes(Vec<u8>),
    /// The file or directory tree at this host path.
    Disk(PathBuf),
}

/// A backup in progress, which holds a repository lock. If it is dropped, the next backup reuses its uploads.
pub struct Writer {
    pub(crate) repository: Repository,
    pub(crate) packer: Packer,
    pub(crate) parents: Parents,
    pub(crate) journal: Journal,
    /// Shared while a capture adds a blob, and exclusive while a checkpoint is stored.
    pub(crate) captures: RwLock<()>,
    started_at: Timestamp,
    root: Mutex<Directory>,
    catalog: Mutex<Value>,
    lock: Lock,
}

/// The contents of a [`Writer`] at one moment. They can be stored as a backup of their own while it continues.
pub struct Checkpoint {
    writer: Arc<Writer>,
    root: Directory,
}

/// A directory that is only implied by the paths in a backup.
type Directory = BTreeMap<OsString, Child>;

#[derive(Clone)]
enum Child {
    Implied(Directory),
    Stored(Box<Captured>),
}

impl Repository {
    /// Starts a backup. Nodes skip the files that are unchanged since the first of `parents` that has their volume.
    ///
    /// # Errors
    ///
    /// Fails if the repository is locked or cannot be read.
    pub fn begin(&self, parents: &[Backup], transfer: Transfer) -> Result<Writer, Error> {
        let started_at = Timestamp::now();
        let lock = self.lock()?;
        let index = Index::repair(&self.files).map_err(Error::repository(self.location()))?;
        Ok(Writer {
            repository: self.clone(),
            packer: Packer::new(self.files.clone(), index, transfer),
            parents: Parents::new(parents),
            journal: Journal::new(self.files.clone()),
            captures: RwLock::default(),
            started_at,
            root: Mutex::default(),
            catalog: Mutex::default(),
            lock,
        })
    }
}

impl Writer {
    /// Returns the transfer that the backup was started with.
    pub fn transfer(&self) -> &Transfer {
        &self.packer.transfer
    }

    /// Sets a description of the contents that [`Repository::list`] returns without further requests.
    pub fn set_catalog(&self, catalog: Value) {
        *self.catalog.lock() = catalog;
    }

    /// Stores `content` at an absolute path in the backup. Parent directories are implied.
    ///
    /// # Errors
    ///
    /// Fails if the content cannot be read, the path is taken, or the repository cannot be written.
    pub fn add(&self, path: &Path, content: Content) -> Result<(), Error> {
        self.insert(path, self.store(content)?)
    }

    /// Returns the paths that have been added so far.
    pub fn checkpoint(self: &Arc<Self>) -> Checkpoint {
        Checkpoint { writer: Arc::clone(self), root: self.root.lock().clone() }
    }

    fn store(&self, content: Content) -> Result<Captured, Error> {
        let pipeline = Pipeline {
            blobs: &self.packer,
            chunker: &self.repository.chunker,
            progress: &self.transfer().progress,
            checkpoint: &|| self.transfer().check_cancelled(),
        };
        Ok(match content {
            Content::Disk(source) => {
                Capture::store_unused(&source, self.packer.files.scratch_dir(), &pipeline)?
            }
            Content::Bytes(bytes) => {
                let mut node = Node::new(OsStr::new(""), Kind::File);
                node.mode = Some(0o600);
                node.links = 1;
                node.size = bytes.len() as u64;
                pipeline.progress.add_total(node.size);
                let chunks = pipeline.cut(0..node.size, None, identity, |segment, offset| {
                    segment.copy_from_slice(&bytes[offset as usize..][..segment.len()]);
                    Ok(())
                });
                let ids = chunks.map(|chunk| chunk?.store(&self.packer));
                node.content = Some(ids.collect::<Result<_, _>>()?);
                pipeline.progress.add_done(node.size);
                Captured { totals: Totals { files: 1, dirs: 0, bytes: node.size }, node }
            }
        })
    }

    /// Takes a path whose data never changes from a parent. Returns `false` if that copy is missing or incomplete.
    ///
    /// # Errors
    ///
    /// Fails if the path is taken, or the repository cannot be read.
    pub fn reuse(&self, path: &Path) -> Result<bool, Error> {
        let Some(tree) = self.parents.complete_tree(&self.packer, path)? else { return Ok(false) };
        self.insert(path, tree).map(|()| true)
    }

    pub(crate) fn insert(&self, path: &Path, captured: Captured) -> Result<(), Error> {
        insert(&mut self.root.lock(), path, captured)
    }

    /// Completes the backup, which does not exist until then.
    ///
    /// # Errors
    ///
    /// Fails if the repository cannot be written or the lock was lost.
    pub fn commit(&self, host: &str, description: &str, tags: Vec<String>) -> Result<Backup, Error> {
        let catalog = self.catalog.lock().clone();
        let backup = self.commit_tree(&self.root.lock(), catalog, host, description, tags)?;
        self.journal.clear();
        Ok(backup)
    }

    fn commit_tree(
        &self,
        root: &Directory,
        catalog: Value,
        host: &str,
        description: &str,
        tags: Vec<String>,
    ) -> Result<Backup, Error> {
        let (tree, summary) = self.store_root(root)?;
        let host = host.to_owned();
        let description = description.to_owned();
        let backup =
            NewBackup { started_at: self.started_at, host, description, tags, catalog, tree, summary };
        self.repository.commit(&self.lock, backup)
    }

    /// Stores all that has been added, for a caller that commits it while it holds the returned lock.
    pub(crate) fn finish_tree(&self) -> Result<(Id, Summary, &Lock), Error> {
        let (tree, summary) = self.store_root(&self.root.lock())?;
        Ok((tree, summary, &self.lock))
    }

    fn store_root(&self, root: &Directory) -> Result<(Id, Summary), Error> {
        let mut totals = Totals::default();
        let tree = self.store_directory(root, &mut totals)?;
        let added = self.packer.finish()?;
        self.transfer().check_cancelled()?;
        let summary = Summary {
            backup_start: self.started_at,
            backup_end: Timestamp::now(),
            files_new: totals.files,
            dirs_new: totals.dirs,
            total_files_processed: totals.files,
            total_bytes_processed: totals.bytes,
            ..added
        };
        Ok((tree, summary))
    }

    fn store_directory(&self, dir: &Directory, totals: &mut Totals) -> Result<Id, Error> {
        let mut tree = TreeBuilder::new();
        for (name, child) in dir {
            match child {
                Child::Implied(dir) => {
                    let mut node = Node::new(name, Kind::Dir);
                    node.mode = Some(0o755);
                    node.subtree = Some(self.store_directory(dir, totals)?);
                    tree.push(&node);
                }
                Child::Stored(captured) => {
                    tree.push(&captured.node);
                    totals.files = totals.files.saturating_add(captured.totals.files);
                    totals.dirs = totals.dirs.saturating_add(captured.totals.dirs);
                    totals.bytes = totals.bytes.saturating_add(captured.totals.bytes);
                }
            }
        }
        self.packer.put(pack::Kind::Tree, &tree.finish())
    }
}

impl Checkpoint {
    /// Adds `files`, and stores the checkpoint as a backup with the writer's start time. `catalog` is as in
    /// [`Writer::set_catalog`].
    ///
    /// # Errors
    ///
    /// As [`Writer::add`] and [`Writer::commit`].
    pub fn commit(
        mut self,
        files: Vec<(PathBuf, Content)>,
        catalog: Value,
        host: &str,
        description: &str,
        tags: Vec<String>,
    ) -> Result<Backup, Error> {
        // On a slow link, each small blob of the checkpoint would otherwise wait for an upload of the capture.
        let _paused = self.writer.captures.write();
        for (path, content) in files {
            insert(&mut self.root, &path, self.writer.store(content)?)?;
        }
        self.writer.commit_tree(&self.root, catalog, host, description, tags)
    }
}

fn insert(mut dir: &mut Directory, path: &Path, mut captured: Captured) -> Result<(), Error> {
    let taken = || Error::Source(format!("the backup already has {}", path.display()));
    let mut names =
        path.components().filter(|part| matches!(part, Component::Normal(_))).map(Component::as_os_str);
    let name = names.next_back().ok_or_else(taken)?;
    for parent in names {
        match dir.entry(parent.to_owned()).or_insert(Child::Implied(Directory::new())) {
            Child::Implied(child) => dir = child,
            Child::Stored(_) => return Err(taken()),
        }
    }
    if dir.contains_key(name) {
        return Err(taken());
    }
    captured.node.set_name(name);
    dir.insert(name.to_owned(), Child::Stored(Box::new(captured)));
    Ok(())
}
