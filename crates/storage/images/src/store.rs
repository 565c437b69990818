//! The image store: names, manifests, configs and layers in one directory.
//!
//! Several processes may have the store open. Any operation that changes names or deletes data locks the file `lock`.
//! Readers detect changes by other processes when `refs.json` is replaced.

mod removal;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use node_rpc::images::{scoped, split_scope};
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{FlockOperation, flock};

use self::removal::StateReserve;
use crate::Image;
use crate::Reference;
use crate::access::Origin;
use crate::digest::Digest;
use crate::layers::Layers;
use crate::manifest::{Configuration, MAX_DOCUMENT, Manifest, ManifestError};
use crate::pull::Flights;
use crate::refs::{CopyRecord, ImportVersion, Refs, Stamp, Target};
use crate::reserve::Reserve;

/// An image store error.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// There is no image of that name.
    #[error("there is no image {0:?}")]
    NotFound(String),
    /// Another process pruned a layer after it was unpacked but before the image was committed.
    #[error("layer {0} was removed by another process; try again")]
    LayerRemoved(String),
    /// A manifest or config in the store is corrupt.
    #[error("{path}: {cause}")]
    Corrupt {
        /// The file.
        path: String,
        /// A description of the corruption.
        cause: String,
    },
    /// A filesystem operation failed.
    #[error("{path}: {cause}")]
    Io {
        /// The file or directory.
        path: String,
        /// The underlying error.
        cause: io::Error,
    },
}

/// The names and layers removed by [`ImageStore::prune`].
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
    reserve: Reserve,
    state_reserve: OnceLock<StateReserve>,
}

/// The images in `refs.json` as of the last read.
#[derive(Debug, Default)]
struct ImageCache {
    stamp: Option<Stamp>,
    /// Images by normalised name.
    images: BTreeMap<String, Arc<Image>>,
    versions: BTreeMap<String, ImportVersion>,
}

/// An inter-process lock, released on drop. Each use reopens the file, so it also excludes other threads.
pub(crate) struct Lock {
    _file: File,
}

impl ImageStore {
    /// Opens the image directory, creating it if needed, and removes partial files left by a crash.
    pub fn open(dir: &Path) -> Result<Arc<Self>, StoreError> {
        let open = || {
            fs::create_dir_all(dir.join("blobs/sha256"))?;
            // Images contain setuid binaries, which must not be accessible to the host's users.
            fs::set_permissions(dir, fs::Permissions::from_mode(0o700))?;
            let dir = dir.canonicalize()?;
            let layers = Layers::open(&dir)?;
            Ok((dir, layers))
        };
        let (dir, layers) = open().map_err(|cause| io_error(dir, cause))?;
        let store = Self {
            reserve: Reserve::new(&dir),
            dir,
            layers,
            cache: Mutex::default(),
            flights: Flights::default(),
            state_reserve: OnceLock::new(),
        };
        let lock = store.lock()?;
        store.layers.remove_leftovers().map_err(|cause| io_error(store.layers.tmp(), cause))?;
        if store.refs_path().exists() {
            store.reserve.replenish();
        }
        drop(lock);
        Ok(Arc::new(store))
    }

    /// Returns the store's directory. Its `refs.json` is replaced by a rename whenever names change.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Resolves an image by tag (`postgres:14`), digest (`repository@sha256:…`) or ID (`sha256:…`). Returns `None` if
    /// the image is missing or incomplete. An untrusted copy may not match its digest or ID, and resolves only by tag.
    pub fn resolve(&self, name: &str) -> Option<Image> {
        self.resolve_in("", name)
    }

    /// Like [`ImageStore::resolve`], among the images of one scope.
    pub fn resolve_in(&self, scope: &str, name: &str) -> Option<Image> {
        let cache =
            self.cache().inspect_err(|error| tracing::warn!(%error, "cannot read the images")).ok()?;
        let found = if Digest::try_from(name.to_owned()).is_ok() {
            cache
                .images
                .values()
                .find(|image| image.id == name && image.scope() == scope && !image.is_untrusted())
        } else {
            let reference = Reference::parse(name).ok()?;
            cache.images.get(&scoped(scope, &reference.key())).or_else(|| {
                let digest = reference.digest()?;
                let repository = scoped(scope, &reference.without_version());
                cache.images.iter().find_map(|(name, image)| {
                    let same = image.digest == digest
                        && is_in_repository(name, &repository)
                        && !image.is_untrusted();
                    same.then_some(image)
                })
            })
        };
        found.filter(|image| image.layers.iter().all(|layer| layer.is_dir())).map(|image| Image::clone(image))
    }

    /// Returns all images in name order.
    pub fn list(&self) -> Result<Vec<Image>, StoreError> {
        let cache = self.cache()?;
        let mut seen = HashSet::new();
        let images = cache.images.values().filter(|image| seen.insert(&image.names));
        Ok(images.map(|image| Image::clone(image)).collect())
    }

    /// Returns the version of a stored name. It is the default for a pulled image.
    pub fn version(&self, name: &str) -> ImportVersion {
        self.cache().ok().and_then(|cache| cache.versions.get(name).copied()).unwrap_or_default()
    }

    /// Returns the time at which the image with this ID was added to the store.
    pub fn added_at(&self, id: &str) -> Option<SystemTime> {
        let id = Digest::try_from(id.to_owned()).ok()?;
        fs::metadata(self.blob_path(&id)).ok()?.modified().ok()
    }

    /// Points `names` at a manifest whose layers are already on disk.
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
        let (copy, label) = match origin {
            Origin::Imported(label) => (None, Some(label)),
            Origin::Copied(copy, label) => (Some(copy), Some(label)),
            Origin::Pulled(_) => (None, None),
        };
        let key = |name: &Reference| scoped(label.map_or("", |label| &label.scope), &name.key());
        let image = self.image(&digest, manifest, config, copy)?;
        if let Some(missing) = image.layers.iter().find(|layer| !layer.is_dir()) {
            return Err(StoreError::LayerRemoved(missing.display().to_string()));
        }
        let diff_ids = Configuration::diff_ids(config).map_err(|cause| corrupt_error(&self.dir, &cause))?;
        self.layers
            .inherit_attributes(stored_layers(copy, &diff_ids))
            .map_err(|cause| io_error(&self.dir, cause))?;
        if let Origin::Pulled(secret) = origin {
            names.iter().try_for_each(|name| self.record_pull(name, &image.id, secret.as_ref()))?;
        }
        let imported = label.is_some();
        let version = label.map(|label| label.version);
        for bytes in [config, manifest] {
            let path = self.blob_path(&Digest::compute(bytes));
            if !path.exists() {
                atomic_file::write(&path, bytes, 0o600).map_err(|cause| io_error(&path, cause))?;
            }
        }
        let mut refs = self.read_refs()?;
        for name in names {
            refs.names.insert(
                key(name),
                Target {
                    manifest: digest.clone(),
                    index: index.cloned(),
                    imported,
                    copy: copy.cloned(),
                    version,
                },
            );
        }
        self.write_refs(&refs)?;
        self.reserve.replenish();
        let cache = self.cache()?;
        let image = names.first().and_then(|name| cache.images.get(&key(name)));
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

    /// Acquires the store's exclusive lock, waiting for any other writer.
    pub(crate) fn lock(&self) -> Result<Lock, StoreError> {
        let path = self.dir.join("lock");
        let lock = || {
            let file = File::options().create(true).truncate(false).write(true).open(&path)?;
            flock(&file, FlockOperation::LockExclusive)?;
            Ok(Lock { _file: file })
        };
        lock().map_err(|cause| io_error(&path, cause))
    }

    /// Returns the image cache, reloading it if `refs.json` has changed.
    fn cache(&self) -> Result<MutexGuard<'_, ImageCache>, StoreError> {
        let mut cache = self.cache.lock();
        let path = self.refs_path();
        let stamp = Refs::stamp(&path).map_err(|cause| io_error(&path, cause))?;
        if cache.stamp != stamp {
            let mut refs = self.read_refs()?;
            // Names of one image may have different versions.
            let versions = refs
                .names
                .iter_mut()
                .filter_map(|(name, target)| Some((name.clone(), target.version.take()?)))
                .collect();
            *cache = ImageCache { stamp, images: self.load(&refs), versions };
        }
        Ok(cache)
    }

    fn load(&self, refs: &Refs) -> BTreeMap<String, Arc<Image>> {
        let mut names: HashMap<(&str, &Target), Vec<String>> = HashMap::new();
        for (name, target) in &refs.names {
            names.entry((split_scope(name).0, target)).or_default().push(name.clone());
        }
        let mut images = BTreeMap::new();
        for ((_, target), names) in names {
            let read = || {
                let bytes = self.read_blob(&target.manifest)?;
                let path = self.blob_path(&target.manifest);
                let manifest = Manifest::parse(&bytes).map_err(|cause| corrupt_error(&path, &cause))?;
                let config = self.read_blob(&manifest.config.digest)?;
                self.image(&target.manifest, &bytes, &config, target.copy.as_ref())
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
                // Treat the image as missing: it can be pulled or imported again.
                Err(error) => tracing::warn!(%error, names = names.join(", "), "skipping unreadable image"),
            }
        }
        images
    }

    fn image(
        &self,
        digest: &Digest,
        manifest: &[u8],
        config: &[u8],
        copy: Option<&CopyRecord>,
    ) -> Result<Image, StoreError> {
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
            copied_from: copy.map(|copy| copy.origin.clone()),
            layers: self
                .layers
                .stack(stored_layers(copy, &configuration.diff_ids))
                .iter()
                .map(|id| self.layers.path(id))
                .collect(),
            config: configuration.config,
            size: manifest.size(),
        })
    }

    /// Returns the digests of an image's manifest and config, and of its layers.
    fn referenced_blobs_and_layers(&self, target: &Target) -> Result<([Digest; 2], Vec<Digest>), StoreError> {
        let path = self.blob_path(&target.manifest);
        let manifest = self.read_blob(&target.manifest)?;
        let manifest = Manifest::parse(&manifest).map_err(|cause| corrupt_error(&path, &cause))?;
        let path = self.blob_path(&manifest.config.digest);
        let config = self.read_blob(&manifest.config.digest)?;
        let diff_ids = Configuration::diff_ids(&config).map_err(|cause| corrupt_error(&path, &cause))?;
        Ok((
            [target.manifest.clone(), manifest.config.digest],
            self.layers.stack(stored_layers(target.copy.as_ref(), &diff_ids)),
        ))
    }

    /// Returns the data needed to back up imported images, which cannot be pulled again: a `refs.json` with their
    /// names, and the sorted paths of their files and directories in this store. Copying these into a new store
    /// restores the images.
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

    pub(crate) fn read_blob(&self, digest: &Digest) -> Result<Vec<u8>, StoreError> {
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

    pub(crate) fn read_refs(&self) -> Result<Refs, StoreError> {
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

/// Returns the digests under which an image's layers are stored.
fn stored_layers<'a>(copy: Option<&'a CopyRecord>, diff_ids: &'a [Digest]) -> &'a [Digest] {
    copy.map_or(diff_ids, |copy| &copy.layers)
}

/// Returns whether a normalised name belongs to `repository`, ignoring its tag or digest.
fn is_in_repository(name: &str, repository: &str) -> bool {
    name.strip_prefix(repository).is_some_and(|version| version.starts_with([':', '@']))
}

/// Returns the last path component of each layer, because the parent directory may be spelled differently.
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
