//! The store: names, documents and layers in one directory.
//!
//! Several processes may have it open: what changes names, or removes anything, holds the lock of the file
//! `lock`; readers notice another process's work by the file `refs.json` being a new one.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::SystemTime;

use rustix::fs::{FlockOperation, flock};

use crate::Image;
use crate::access::Origin;
use crate::digest::Digest;
use crate::layers::{Layers, Retired};
use crate::manifest::{Configuration, MAX_DOCUMENT, Manifest, ManifestError};
use crate::pull::Flights;
use crate::reference::Reference;
use crate::refs::{Refs, Stamp, Target};

/// Why the store could not do it.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// There is no image of that name.
    #[error("there is no image {0:?}")]
    NotFound(String),
    /// A layer went away between its unpacking and the image's completion: another process pruned.
    #[error("layer {0} was removed meanwhile; try again")]
    LayerRemoved(String),
    /// A document in the store cannot be used.
    #[error("{path}: {cause}")]
    Corrupt {
        /// The file.
        path: String,
        /// What is wrong with it.
        cause: String,
    },
    /// The disk refused.
    #[error("{path}: {cause}")]
    Io {
        /// The file or directory.
        path: String,
        /// What went wrong.
        cause: io::Error,
    },
}

/// What [`ImageStore::prune`] removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    /// Normalised names.
    pub names: Vec<String>,
    /// The number of layers.
    pub layers: usize,
}

/// A directory of images. See the crate's documentation.
#[derive(Debug)]
pub struct ImageStore {
    dir: PathBuf,
    pub(crate) layers: Layers,
    cache: Mutex<ImageCache>,
    pub(crate) flights: Flights,
    reserve: OnceLock<DiskReserve>,
}

/// Who gives a full disk a little room, and where.
#[derive(Debug)]
struct DiskReserve {
    release: fn(&Path),
    path: PathBuf,
}

/// What `refs.json` said when it was last read.
#[derive(Debug, Default)]
struct ImageCache {
    stamp: Option<Stamp>,
    /// By normalised name.
    images: BTreeMap<String, Arc<Image>>,
}

/// The lock between processes; released when dropped. Each use opens the file anew, so it also excludes other
/// threads.
pub(crate) struct Lock {
    _file: File,
}

impl ImageStore {
    /// Opens a directory of images, making it where needed, and removes what a crash left half done.
    pub fn open(dir: &Path) -> Result<Arc<Self>, StoreError> {
        let open = || {
            fs::create_dir_all(dir.join("blobs/sha256"))?;
            // Images hold setuid programs, which the machine's own users must not reach.
            fs::set_permissions(dir, fs::Permissions::from_mode(0o700))?;
            let dir = dir.canonicalize()?;
            let layers = Layers::open(&dir)?;
            Ok((dir, layers))
        };
        let (dir, layers) = open().map_err(|cause| io_error(dir, cause))?;
        let store = Self {
            dir,
            layers,
            cache: Mutex::default(),
            flights: Flights::default(),
            reserve: OnceLock::new(),
        };
        let lock = store.lock()?;
        store.layers.remove_leftovers().map_err(|cause| io_error(store.layers.tmp(), cause))?;
        drop(lock);
        Ok(Arc::new(store))
    }

    /// Where the images are. A new file `refs.json` is moved into it whenever names change.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The image that a name leads to: `postgres:14`, `repository@sha256:…`, or an image's id, `sha256:…`.
    /// `None` when it is not here, or not complete.
    pub fn resolve(&self, name: &str) -> Option<Image> {
        let cache =
            self.cache().inspect_err(|error| tracing::warn!(%error, "cannot read the images")).ok()?;
        let found = if Digest::try_from(name.to_owned()).is_ok() {
            cache.images.values().find(|image| image.id == name)
        } else {
            let reference = Reference::parse(name).ok()?;
            cache.images.get(&reference.key()).or_else(|| {
                let digest = reference.digest()?;
                let repository = reference.without_version();
                cache.images.iter().find_map(|(name, image)| {
                    let same = image.digest == digest && is_in_repository(name, &repository);
                    same.then_some(image)
                })
            })
        };
        found.filter(|image| image.layers.iter().all(|layer| layer.is_dir())).map(|image| Image::clone(image))
    }

    /// All images, by name.
    pub fn list(&self) -> Result<Vec<Image>, StoreError> {
        let cache = self.cache()?;
        let mut seen = HashSet::new();
        let images = cache.images.values().filter(|image| seen.insert((&image.id, &image.digest)));
        Ok(images.map(|image| Image::clone(image)).collect())
    }

    /// Removes a name, or all names of an image's id; returns them. Layers go when no other image has them and
    /// they are not among `in_use` (the [`Image::layers`] of the containers there are). Blocks.
    pub fn remove(&self, name: &str, in_use: &HashSet<PathBuf>) -> Result<Vec<String>, StoreError> {
        let lock = self.lock()?;
        let refs = self.read_refs()?;
        let names: Vec<String> = if Digest::try_from(name.to_owned()).is_ok() {
            let cache = self.cache()?;
            let matching = cache.images.iter().filter(|(_, image)| image.id == name);
            matching.map(|(name, _)| name.clone()).collect()
        } else {
            let key = Reference::parse(name).map(|reference| reference.key()).unwrap_or_default();
            refs.names.contains_key(&key).then_some(key).into_iter().collect()
        };
        if names.is_empty() {
            return Err(StoreError::NotFound(name.to_owned()));
        }
        self.remove_names(lock, refs, names, in_use)
    }

    /// Removes the names of an image's id that a registry can give again, as [`ImageStore::remove`] does; returns them.
    /// Blocks.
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

    /// Takes these names away, and what nothing needs without them; returns the names.
    fn remove_names(
        &self,
        lock: Lock,
        mut refs: Refs,
        names: Vec<String>,
        in_use: &HashSet<PathBuf>,
    ) -> Result<Vec<String>, StoreError> {
        self.release_reserve();
        refs.names.retain(|name, _| !names.contains(name));
        self.write_refs(&refs)?;
        let retired = self.sweep(&refs, in_use)?;
        // What takes long happens when others may go on.
        drop(lock);
        drop(retired);
        Ok(names)
    }

    /// From now on `release` is called with `path` before anything is removed: on a full disk that takes a little room
    /// first, which somebody must have kept.
    pub fn set_disk_reserve(&self, release: fn(&Path), path: PathBuf) {
        let _ = self.reserve.set(DiskReserve { release, path });
    }

    fn release_reserve(&self) {
        if let Some(DiskReserve { release, path }) = self.reserve.get() {
            release(path);
        }
    }

    /// When an image came here, by its id.
    pub fn added_at(&self, id: &str) -> Option<SystemTime> {
        let id = Digest::try_from(id.to_owned()).ok()?;
        fs::metadata(self.blob_path(&id)).ok()?.modified().ok()
    }

    /// Removes the images that no container uses, and all layers that no image has. Those that were imported by hand go
    /// only when that is asked for: no registry has them. An image is in use when all of its layers are among `in_use`.
    /// Blocks.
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
        self.release_reserve();
        refs.names.retain(|name, _| !names.contains(name));
        self.write_refs(&refs)?;
        let retired = self.sweep(&refs, in_use)?;
        drop(lock);
        Ok(Pruned { names, layers: retired.len() })
    }

    /// Makes names lead to a manifest whose layers are on the disk.
    pub(crate) fn commit(
        &self,
        names: &[Reference],
        manifest: &[u8],
        config: &[u8],
        index: Option<&Digest>,
        origin: &Origin,
    ) -> Result<Image, StoreError> {
        let _lock = self.lock()?;
        let digest = Digest::compute(manifest);
        let image = self.image(&digest, manifest, config)?;
        if let Some(missing) = image.layers.iter().find(|layer| !layer.is_dir()) {
            return Err(StoreError::LayerRemoved(missing.display().to_string()));
        }
        let diff_ids = Configuration::diff_ids(config).map_err(|cause| corrupt_error(&self.dir, &cause))?;
        self.layers.inherit_attributes(&diff_ids).map_err(|cause| io_error(&self.dir, cause))?;
        if let Origin::Pulled(secret) = origin {
            names.iter().try_for_each(|name| self.record_pull(name, &image.id, secret.as_ref()))?;
        }
        let imported = matches!(origin, Origin::Imported);
        for bytes in [config, manifest] {
            let path = self.blob_path(&Digest::compute(bytes));
            if !path.exists() {
                atomic_file::write(&path, bytes, 0o600).map_err(|cause| io_error(&path, cause))?;
            }
        }
        let mut refs = self.read_refs()?;
        for name in names {
            refs.names
                .insert(name.key(), Target { manifest: digest.clone(), index: index.cloned(), imported });
        }
        self.write_refs(&refs)?;
        let cache = self.cache()?;
        let image = names.first().and_then(|name| cache.images.get(&name.key()));
        image.map(|image| Image::clone(image)).ok_or_else(|| StoreError::NotFound(digest.to_string()))
    }

    /// Returns the image ID of each name whose manifest can be read, even if the rest of the image cannot.
    pub(crate) fn ids_by_name(&self) -> Result<Vec<(String, String)>, StoreError> {
        let mut ids = Vec::new();
        for (name, target) in self.read_refs()?.names {
            match self.read_blob(&target.manifest) {
                Ok(bytes) => {
                    ids.extend(Manifest::parse(&bytes).map(|manifest| (name, manifest.config.digest.into())));
                }
                Err(StoreError::Corrupt { .. }) => {}
                Err(StoreError::Io { cause, .. }) if cause.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(ids)
    }

    /// Waits for whoever changes the store.
    fn lock(&self) -> Result<Lock, StoreError> {
        let path = self.dir.join("lock");
        let lock = || {
            let file = File::options().create(true).truncate(false).write(true).open(&path)?;
            flock(&file, FlockOperation::LockExclusive)?;
            Ok(Lock { _file: file })
        };
        lock().map_err(|cause| io_error(&path, cause))
    }

    /// What the names lead to, read again if they have changed.
    fn cache(&self) -> Result<MutexGuard<'_, ImageCache>, StoreError> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let path = self.refs_path();
        let stamp = Refs::stamp(&path).map_err(|cause| io_error(&path, cause))?;
        if cache.stamp != stamp {
            *cache = ImageCache { stamp, images: self.load()? };
        }
        Ok(cache)
    }

    fn load(&self) -> Result<BTreeMap<String, Arc<Image>>, StoreError> {
        let refs = self.read_refs()?;
        let mut names: HashMap<&Target, Vec<String>> = HashMap::new();
        for (name, target) in &refs.names {
            names.entry(target).or_default().push(name.clone());
        }
        let mut images = BTreeMap::new();
        for (target, names) in names {
            let read = || {
                let bytes = self.read_blob(&target.manifest)?;
                let path = self.blob_path(&target.manifest);
                let manifest = Manifest::parse(&bytes).map_err(|cause| corrupt_error(&path, &cause))?;
                let config = self.read_blob(&manifest.config.digest)?;
                self.image(&target.manifest, &bytes, &config)
            };
            match read() {
                Ok(mut image) => {
                    if let Some(index) = &target.index {
                        image.digest = index.to_string();
                    }
                    image.names = names.clone();
                    image.imported = target.imported;
                    let image = Arc::new(image);
                    images.extend(names.into_iter().map(|name| (name, Arc::clone(&image))));
                }
                // As good as not there: it can be pulled or imported again.
                Err(error) => tracing::warn!(%error, names = names.join(", "), "image left out"),
            }
        }
        Ok(images)
    }

    fn image(&self, digest: &Digest, manifest: &[u8], config: &[u8]) -> Result<Image, StoreError> {
        let path = self.blob_path(digest);
        let manifest = Manifest::parse(manifest).map_err(|cause| corrupt_error(&path, &cause))?;
        let path = self.blob_path(&manifest.config.digest);
        let configuration =
            Configuration::parse(config, &manifest).map_err(|cause| corrupt_error(&path, &cause))?;
        Ok(Image {
            id: manifest.config.digest.to_string(),
            digest: digest.to_string(),
            names: Vec::new(),
            imported: false,
            layers: self
                .layers
                .stack(&configuration.diff_ids)
                .iter()
                .map(|id| self.layers.path(id))
                .collect(),
            config: configuration.config,
            size: manifest.size(),
        })
    }

    /// Takes away every layer and document that no name leads to; the caller holds the lock, and drops what it
    /// gets after that. A document that cannot be read stops it: it may be the one that needs a layer.
    fn sweep(&self, refs: &Refs, in_use: &HashSet<PathBuf>) -> Result<Vec<Retired>, StoreError> {
        let mut layers: BTreeSet<String> = layer_names(in_use);
        let mut blobs = BTreeSet::new();
        for target in refs.names.values() {
            let (documents, diff_ids) = self.referenced_blobs_and_layers(target)?;
            layers.extend(diff_ids.iter().map(|diff_id| diff_id.hex().to_owned()));
            blobs.extend(documents.map(|document| document.hex().to_owned()));
        }
        let sweep = || {
            let mut retired = Vec::new();
            for hex in self.layers.all()?.into_iter().filter(|hex| !layers.contains(hex)) {
                retired.push(self.layers.retire(&hex)?);
            }
            for entry in fs::read_dir(self.dir.join("blobs/sha256"))? {
                let entry = entry?;
                if !entry.file_name().to_str().is_some_and(|hex| blobs.contains(hex)) {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(retired)
        };
        sweep().map_err(|cause| io_error(&self.dir, cause))
    }

    /// The documents of an image, and its layers.
    fn referenced_blobs_and_layers(&self, target: &Target) -> Result<([Digest; 2], Vec<Digest>), StoreError> {
        let path = self.blob_path(&target.manifest);
        let manifest = self.read_blob(&target.manifest)?;
        let manifest = Manifest::parse(&manifest).map_err(|cause| corrupt_error(&path, &cause))?;
        let path = self.blob_path(&manifest.config.digest);
        let config = self.read_blob(&manifest.config.digest)?;
        let diff_ids = Configuration::diff_ids(&config).map_err(|cause| corrupt_error(&path, &cause))?;
        Ok(([target.manifest.clone(), manifest.config.digest], self.layers.stack(&diff_ids)))
    }

    /// What a backup must hold of the images that were imported by hand, which no registry gives again: a `refs.json`
    /// with their names, and the paths of their files and folders in this store, sorted. Where these lie in a new
    /// store, the images are there.
    pub fn imported(&self) -> Result<(Vec<u8>, Vec<PathBuf>), StoreError> {
        let mut refs = self.read_refs()?;
        refs.names.retain(|_, target| target.imported);
        let mut paths = BTreeSet::new();
        for target in refs.names.values() {
            let (documents, layers) = self.referenced_blobs_and_layers(target)?;
            paths.extend(documents.iter().map(|digest| self.blob_path(digest)));
            paths.extend(layers.iter().map(|diff_id| self.layers.path(diff_id)));
        }
        let relative = |path: PathBuf| path.strip_prefix(&self.dir).map(Path::to_owned).unwrap_or(path);
        let names =
            serde_json::to_vec_pretty(&refs).map_err(|cause| io_error(&self.refs_path(), cause.into()))?;
        Ok((names, paths.into_iter().map(relative).collect()))
    }

    fn read_blob(&self, digest: &Digest) -> Result<Vec<u8>, StoreError> {
        let path = self.blob_path(digest);
        let read = || {
            let mut bytes = Vec::new();
            File::open(&path)?.take(MAX_DOCUMENT).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let bytes = read().map_err(|cause| io_error(&path, cause))?;
        let actual = Digest::compute(&bytes);
        if actual != *digest {
            let cause = format!("its digest is {actual}");
            return Err(StoreError::Corrupt { path: path.display().to_string(), cause });
        }
        Ok(bytes)
    }

    fn read_refs(&self) -> Result<Refs, StoreError> {
        let path = self.refs_path();
        Refs::read(&path).map_err(|cause| io_error(&path, cause))
    }

    fn write_refs(&self, refs: &Refs) -> Result<(), StoreError> {
        let path = self.refs_path();
        refs.write(&path).map_err(|cause| io_error(&path, cause))
    }

    fn refs_path(&self) -> PathBuf {
        self.dir.join("refs.json")
    }

    fn blob_path(&self, digest: &Digest) -> PathBuf {
        self.dir.join("blobs/sha256").join(digest.hex())
    }
}

/// Whether a normalised name is of a repository, whatever its tag or digest.
fn is_in_repository(name: &str, repository: &str) -> bool {
    name.strip_prefix(repository).is_some_and(|version| version.starts_with([':', '@']))
}

/// Layers by the last part of their paths: the directory above may have been spelled differently.
fn layer_names<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> BTreeSet<String> {
    let names = paths.into_iter().filter_map(|path| path.file_name());
    names.map(|name| name.to_string_lossy().into_owned()).collect()
}

pub(crate) fn io_error(path: &Path, cause: io::Error) -> StoreError {
    StoreError::Io { path: path.display().to_string(), cause }
}

fn corrupt_error(path: &Path, cause: &ManifestError) -> StoreError {
    StoreError::Corrupt { path: path.display().to_string(), cause: cause.to_string() }
}
