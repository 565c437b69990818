//! Removes images, and the layers and blobs that nothing references any more.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use node_rpc::images::{scoped, split_scope};

use super::{ImageStore, Lock, Pruned, StoreError, io_error, layer_names};
use crate::Reference;
use crate::digest::Digest;
use crate::layers::Retired;
use crate::refs::Refs;

/// A callback that releases the embedded state store's reserved space, and the path to call it with.
#[derive(Debug)]
pub(super) struct StateReserve {
    release: fn(&Path) -> Option<File>,
    path: PathBuf,
}

impl ImageStore {
    /// Removes a name, or all names of an image ID, and returns the removed names. Deletes layers that no other image
    /// references and that are not in `in_use` (the [`crate::Image::layers`] of existing containers). Blocks.
    pub fn remove(&self, name: &str, in_use: &HashSet<PathBuf>) -> Result<Vec<String>, StoreError> {
        let lock = self.lock()?;
        let refs = self.read_refs()?;
        let names: Vec<String> = if Digest::try_from(name.to_owned()).is_ok() {
            let cache = self.cache()?;
            let matching = cache.images.iter().filter(|(_, image)| image.id == name);
            matching.map(|(name, _)| name.clone()).collect()
        } else {
            let (scope, name) = split_scope(name);
            let key =
                Reference::parse(name).map(|reference| scoped(scope, &reference.key())).unwrap_or_default();
            refs.names.contains_key(&key).then_some(key).into_iter().collect()
        };
        if names.is_empty() {
            return Err(StoreError::NotFound(name.to_owned()));
        }
        self.remove_names(lock, refs, names, in_use)
    }

    /// Like [`ImageStore::remove`], but removes only those names of an image ID that can be pulled again. Returns the
    /// removed names. Blocks.
    pub fn remove_pulled(&self, id: &str, in_use: &HashSet<PathBuf>) -> Result<Vec<String>, StoreError> {
        let lock = self.lock()?;
        let refs = self.read_refs()?;
        let cache = self.cache()?;
        let has_id = |name: &String| cache.images.get(name).is_some_and(|image| image.id == id);
        let pulled = refs.names.iter().filter(|(name, target)| !target.imported && has_id(name));
        let names: Vec<String> = pulled.map(|(name, _)| name.clone()).collect();
        drop(cache);
        if names.is_empty() {
            return Ok(names);
        }
        self.remove_names(lock, refs, names, in_use)
    }

    /// Deletes the layers of replaced images and of failed imports, unless a layer is being unpacked, whose image may
    /// need them. Blocks.
    pub fn remove_unreferenced(&self, in_use: &HashSet<PathBuf>) -> Result<(), StoreError> {
        // Declared first, so that the slow deletion follows the release of the lock.
        let mut retired = Vec::new();
        let _lock = self.lock()?;
        let tmp = self.layers.tmp();
        if fs::read_dir(tmp).map_err(|cause| io_error(tmp, cause))?.next().is_some() {
            return Ok(());
        }
        self.sweep(&self.read_refs()?, in_use, &mut retired)
    }

    /// Removes `names` and any data that becomes unreferenced. Returns the names.
    fn remove_names(
        &self,
        lock: Lock,
        mut refs: Refs,
        names: Vec<String>,
        in_use: &HashSet<PathBuf>,
    ) -> Result<Vec<String>, StoreError> {
        refs.names.retain(|name, _| !names.contains(name));
        self.commit_removal(lock, &refs, in_use)?;
        Ok(names)
    }

    /// Registers `release` to be called with `path` when a removal, which needs a little space, finds the disk full.
    /// It returns a lock that keeps the embedded state store from taking released space for its own reserve.
    pub fn set_disk_reserve(&self, release: fn(&Path) -> Option<File>, path: PathBuf) {
        let _ = self.state_reserve.set(StateReserve { release, path });
    }

    /// Writes the remaining `refs`, sweeps, and returns the number of deleted layers.
    ///
    /// On a full disk, retries with reserved space. Only an attempt can detect that: a full ext4 still reports free
    /// blocks, which it keeps for its own metadata.
    fn commit_removal(
        &self,
        lock: Lock,
        refs: &Refs,
        in_use: &HashSet<PathBuf>,
    ) -> Result<usize, StoreError> {
        let mut retired = Vec::new();
        let mut deleted = 0;
        let attempt =
            |retired: &mut _| self.write_refs(refs).and_then(|()| self.sweep(refs, in_use, retired));
        let result = match attempt(&mut retired) {
            Err(StoreError::Io { cause, .. }) if cause.kind() == io::ErrorKind::StorageFull => {
                let _lock = self.state_reserve.get().and_then(|reserve| (reserve.release)(&reserve.path));
                self.reserve.release();
                deleted += retired.drain(..).count();
                attempt(&mut retired)
            }
            result => result,
        };
        deleted += retired.len();
        // Release the lock before the slow deletion of layers.
        drop(lock);
        drop(retired);
        if let Ok(_lock) = self.lock() {
            self.reserve.replenish();
        }
        result.map(|()| deleted)
    }

    /// Removes unused images and unreferenced layers. Imported images cannot be pulled again, so they are removed only
    /// with `also_imported`. An image is in use if all of its layers are in `in_use`. Blocks.
    pub fn prune(&self, in_use: &HashSet<PathBuf>, also_imported: bool) -> Result<Pruned, StoreError> {
        let lock = self.lock()?;
        let mut refs = self.read_refs()?;
        let used = layer_names(in_use);
        let cache = self.cache()?;
        let is_used = |name: &String| {
            let image = cache.images.get(name);
            image.is_some_and(|image| layer_names(&image.layers).is_subset(&used))
        };
        let unused =
            refs.names.iter().filter(|(name, target)| (also_imported || !target.imported) && !is_used(name));
        let names: Vec<String> = unused.map(|(name, _)| name.clone()).collect();
        drop(cache);
        refs.names.retain(|name, _| !names.contains(name));
        Ok(Pruned { names, layers: self.commit_removal(lock, &refs, in_use)? })
    }

    /// Garbage-collects unreferenced layers and blobs. The caller must hold the lock. Dropping `retired` deletes
    /// the layers. Fails if a manifest or config is unreadable, because it might reference a layer.
    fn sweep(
        &self,
        refs: &Refs,
        in_use: &HashSet<PathBuf>,
        retired: &mut Vec<Retired>,
    ) -> Result<(), StoreError> {
        let mut layers: BTreeSet<String> = layer_names(in_use);
        let mut blobs = BTreeSet::new();
        for target in refs.names.values() {
            let (documents, diff_ids) = self.referenced_blobs_and_layers(target)?;
            layers.extend(diff_ids.iter().map(|diff_id| diff_id.hex().to_owned()));
            blobs.extend(documents.map(|document| document.hex().to_owned()));
        }
        let mut sweep = || {
            for hex in self.layers.all()?.into_iter().filter(|hex| !layers.contains(hex)) {
                retired.push(self.layers.retire(&hex)?);
            }
            for entry in fs::read_dir(self.dir.join("blobs/sha256"))? {
                let entry = entry?;
                if !entry.file_name().to_str().is_some_and(|hex| blobs.contains(hex)) {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(())
        };
        sweep().map_err(|cause| io_error(&self.dir, cause))
    }
}
