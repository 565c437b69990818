//! Pulling an image: manifest, configuration, layers in parallel, then the name.

use std::collections::HashMap;
use std::fmt;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, Shared, WeakShared};
use futures::stream::{self, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::Reference;
use crate::access::{Origin, PullSecret};
use crate::credentials::Auth;
use crate::digest::Digest;
use crate::download::{Download, ResumeTimeout};
use crate::fault::{Attempt, Fault, PullError};
use crate::layers::Expected;
use crate::manifest::{Configuration, Descriptor, Document, MAX_NESTING, Manifest};
use crate::owners::Owner;
use crate::registry::{Endpoint, Mirror, endpoints};
use crate::repository::Repository;
use crate::store::{ImageStore, StoreError};
use crate::{Image, Progress};

/// The number of concurrent layer downloads per image. Docker's default is three.
const MAX_PARALLEL_LAYERS: usize = 3;
/// The number of chunks buffered between download and unpacking; each has tens of kilobytes.
const MAX_WAITING_CHUNKS: usize = 32;
/// The number of attempts, because another process can prune a layer that was just unpacked.
const MAX_TRIES: usize = 3;

/// Options of a pull.
#[derive(Clone, Debug, Default)]
pub struct PullOptions {
    /// The mirrors to try, in order, before the registry.
    pub mirrors: Vec<Mirror>,
    /// The registry's credentials; mirrors have their own.
    pub auth: Auth,
    /// The directory with private CAs of registries: `HOST[:PORT]/ca.crt`.
    pub certs: Option<PathBuf>,
    /// The UID of the Secret that `auth` is from. Without one, every pod may use the pulled image.
    pub secret_uid: Option<String>,
    /// The free disk space below which the node evicts pods, in bytes; `None` for the default. A pull stops above it.
    pub eviction_threshold: Option<u64>,
    /// The time for which an interrupted download keeps trying; `None` for five minutes.
    pub resume_timeout: Option<Duration>,
}

/// The image name, the credentials and their Secret.
type FlightKey = (String, Auth, Option<String>);
type Listener = Arc<dyn Fn(Progress) + Send + Sync>;
type Pulling = Shared<BoxFuture<'static, Result<Image, PullError>>>;

/// The pulls in progress. Only callers with the same credentials share one, so that others must authenticate.
#[derive(Default)]
pub(crate) struct Flights {
    pulls: Mutex<HashMap<FlightKey, Flight>>,
    /// Layers being unpacked, so that two images with the same one do it once.
    layers: Mutex<HashMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

struct Flight {
    pulling: WeakShared<BoxFuture<'static, Result<Image, PullError>>>,
    meter: Arc<Meter>,
}

impl fmt::Debug for Flights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flights").finish_non_exhaustive()
    }
}

impl Flights {
    fn layer(&self, diff_id: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut layers = self.layers.lock();
        layers.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = layers.get(diff_id).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::default();
        layers.insert(diff_id.clone(), Arc::downgrade(&lock));
        lock
    }
}

/// Counts progress and notifies the listeners.
#[derive(Default)]
struct Meter {
    layers: AtomicUsize,
    layers_done: AtomicUsize,
    bytes: AtomicU64,
    bytes_done: AtomicU64,
    listeners: Mutex<Vec<Listener>>,
}

impl Meter {
    fn start(&self, manifest: &Manifest) {
        self.layers.store(manifest.layers.len(), Ordering::Relaxed);
        self.layers_done.store(0, Ordering::Relaxed);
        self.bytes.store(manifest.size(), Ordering::Relaxed);
        self.bytes_done.store(0, Ordering::Relaxed);
    }

    fn add(&self, layers: usize, bytes: u64) {
        self.layers_done.fetch_add(layers, Ordering::Relaxed);
        self.bytes_done.fetch_add(bytes, Ordering::Relaxed);
        let progress = Progress {
            layers: self.layers.load(Ordering::Relaxed),
            layers_done: self.layers_done.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
            bytes_done: self.bytes_done.load(Ordering::Relaxed),
        };
        for listener in self.listeners.lock().iter() {
            listener(progress);
        }
    }

    fn listen(&self, listener: Listener) {
        self.listeners.lock().push(listener);
    }
}

impl ImageStore {
    /// Pulls an image even if the name exists locally, reusing existing layers. Concurrent callers with the same
    /// reference and credentials share one pull, which is cancelled when all of them drop their futures. The process
    /// must have a rustls provider installed.
    pub async fn pull(
        self: &Arc<Self>,
        name: &str,
        options: &PullOptions,
        progress: impl Fn(Progress) + Send + Sync + 'static,
    ) -> Result<Image, PullError> {
        let name = Reference::parse(name)?;
        self.join(name, options, Arc::new(progress)).await
    }

    fn join(self: &Arc<Self>, name: Reference, options: &PullOptions, listener: Listener) -> Pulling {
        let key = (name.to_string(), options.auth.clone(), options.secret_uid.clone());
        let mut pulls = self.flights.pulls.lock();
        pulls.retain(|_, flight| flight.pulling.upgrade().is_some());
        if let Some(flight) = pulls.get(&key)
            && let Some(pulling) = flight.pulling.upgrade()
        {
            flight.meter.listen(listener);
            return pulling;
        }
        let meter = Arc::new(Meter::default());
        meter.listen(listener);
        let store = Arc::clone(self);
        let options = options.clone();
        let pull = Pull { store, name, options, meter: Arc::clone(&meter) };
        let pulling = async move { pull.run().await }.boxed().shared();
        if let Some(weak) = pulling.downgrade() {
            pulls.insert(key, Flight { pulling: weak, meter });
        }
        pulling
    }
}

/// The manifest and the configuration of an image, and the digest of the index from which it was chosen.
struct Documents {
    manifest: Bytes,
    config: Vec<u8>,
    index: Option<Digest>,
}

impl Documents {
    fn load(store: &ImageStore, name: &str) -> Option<Self> {
        let target = store.read_refs().ok()?.names.remove(name).filter(|target| !target.imported)?;
        let manifest = store.read_blob(&target.manifest).ok()?;
        let config = store.read_blob(&Manifest::parse(&manifest).ok()?.config.digest).ok()?;
        Some(Self { manifest: manifest.into(), config, index: target.index })
    }
}

/// One pull.
struct Pull {
    store: Arc<ImageStore>,
    name: Reference,
    options: PullOptions,
    meter: Arc<Meter>,
}

impl Pull {
    async fn run(&self) -> Result<Image, PullError> {
        let mut attempts = Vec::new();
        for endpoint in endpoints(&self.name, &self.options) {
            match self.from(&endpoint).await {
                Ok(image) => return Ok(image),
                Err(fault) => attempts.push(Attempt { host: endpoint.display_name, fault }),
            }
        }
        Err(PullError::Failed { name: self.name.to_string(), attempts })
    }

    async fn from(&self, endpoint: &Endpoint) -> Result<Image, Fault> {
        let repository = Repository::new(endpoint, &self.name)?;
        let Documents { manifest: bytes, config, index } = match self.unchanged_documents(&repository).await?
        {
            Some(documents) => documents,
            None => self.fetch_documents(&repository).await?,
        };
        let manifest = Document::parse(&bytes)?.into_manifest()?;
        let resume_timeout = ResumeTimeout::new(self.options.resume_timeout);
        let diff_ids = Configuration::parse(&config, &manifest)?.diff_ids;
        let mut tries = 1;
        loop {
            self.meter.start(&manifest);
            let layers = manifest.layers.iter().zip(&diff_ids);
            let layers: Vec<_> = layers
                .map(|(layer, diff_id)| self.layer(&repository, &resume_timeout, layer, diff_id).boxed())
                .collect();
            stream::iter(layers).buffer_unordered(MAX_PARALLEL_LAYERS).try_collect::<()>().await?;
            let store = Arc::clone(&self.store);
            let name = self.name.clone();
            let bytes = bytes.clone();
            let config = config.clone();
            let index = index.clone();
            let secret = |uid| PullSecret { uid, auth: self.options.auth.clone() };
            let origin = Origin::Pulled(self.options.secret_uid.clone().map(secret));
            match blocking(move || store.commit(&[name], &bytes, &config, index.as_ref(), &origin)).await? {
                Ok(image) => return Ok(image),
                Err(StoreError::LayerRemoved(_)) if tries < MAX_TRIES => tries += 1,
                Err(error) => return Err(Fault::Store(error.to_string())),
            }
        }
    }

    /// Returns the stored documents of this name, if it was pulled and the registry still has the same.
    async fn unchanged_documents(&self, repository: &Repository) -> Result<Option<Documents>, Fault> {
        let store = Arc::clone(&self.store);
        let name = self.name.key();
        let Some(stored) = blocking(move || Documents::load(&store, &name)).await? else { return Ok(None) };
        let digest = stored.index.clone().unwrap_or_else(|| Digest::compute(&stored.manifest));
        let current = repository.manifest_digest(&self.name).await?;
        Ok((current.as_deref() == Some(digest.as_str())).then_some(stored))
    }

    async fn fetch_documents(&self, repository: &Repository) -> Result<Documents, Fault> {
        let mut manifest = repository.manifest(self.name.tag(), self.name.digest()).await?;
        let mut index = None;
        let mut document = Document::parse(&manifest)?;
        for _ in 0..MAX_NESTING {
            let Document::Index(list) = &document else { break };
            index.get_or_insert_with(|| Digest::compute(&manifest));
            manifest = repository.manifest(None, Some(list.choose()?.digest.as_str())).await?;
            document = Document::parse(&manifest)?;
        }
        let config = repository.document(document.into_manifest()?.config.digest.as_str()).await?;
        Ok(Documents { manifest, config, index })
    }

    async fn layer(
        &self,
        repository: &Repository,
        resume_timeout: &ResumeTimeout,
        layer: &Descriptor,
        diff_id: &Digest,
    ) -> Result<(), Fault> {
        let lock = self.store.flights.layer(diff_id);
        let _one_at_a_time = lock.lock().await;
        let owner = Owner::new(&self.name.without_version(), self.options.secret_uid.is_some());
        if owner.may_use(&self.store.layers.path(diff_id)) {
            self.meter.add(1, layer.size);
            return Ok(());
        }
        let (sender, receiver) = mpsc::channel(MAX_WAITING_CHUNKS);
        let expected = Expected { digest: layer.digest.clone(), size: layer.size };
        let store = Arc::clone(&self.store);
        let diff_id = diff_id.clone();
        let eviction_threshold = self.options.eviction_threshold;
        let unpacking = blocking(move || {
            store.layers.put(
                &diff_id,
                Some(&expected),
                &owner,
                ChunkReader { receiver, chunk: Bytes::new(), ended: false },
                eviction_threshold,
            )
        });
        // Prefer a network error to the truncated-layer error that it causes.
        let (fed, unpacked) =
            tokio::join!(self.feed(Download::new(repository, layer, resume_timeout), sender), unpacking);
        let unpacked = unpacked?;
        fed?;
        unpacked?;
        self.meter.add(1, 0);
        Ok(())
    }

    async fn feed(&self, mut layer: Download<'_>, sender: mpsc::Sender<Option<Bytes>>) -> Result<(), Fault> {
        while let Some(chunk) = layer.next().await? {
            let arrived = chunk.len() as u64;
            if sender.send(Some(chunk)).await.is_err() {
                // The reader has failed, and reports its own error.
                return Ok(());
            }
            self.meter.add(0, arrived);
        }
        let _given_up = sender.send(None).await;
        Ok(())
    }
}

/// A blocking reader over downloaded chunks. Only `None` marks the end; a closed channel is an error.
struct ChunkReader {
    receiver: mpsc::Receiver<Option<Bytes>>,
    chunk: Bytes,
    ended: bool,
}

impl Read for ChunkReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() && !self.ended {
            match self.receiver.blocking_recv() {
                Some(Some(chunk)) => self.chunk = chunk,
                Some(None) => self.ended = true,
                None => return Err(io::ErrorKind::UnexpectedEof.into()),
            }
        }
        let n = buf.len().min(self.chunk.len());
        buf[..n].copy_from_slice(&self.chunk.split_to(n));
        Ok(n)
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Fault> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Fault::Store(error.to_string()))
}
