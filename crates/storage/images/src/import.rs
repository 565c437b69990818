//! Imports images from OCI layouts (image specification, `image-layout.md`) and `docker save` archives.

use std::cell::Cell;
use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::path::Path;

use serde::Deserialize;

use crate::access::Origin;
use crate::archive::{Archive, OpenError, ProgressReader};
use crate::digest::Digest;
use crate::layers::Expected;
use crate::manifest::{
    Configuration, Descriptor, Document, Index, MAX_DOCUMENT, MAX_NESTING, Manifest, ManifestError, json,
};
use crate::owners::Owner;
use crate::platform::Platform;
use crate::store::{ImageStore, StoreError};
use crate::{Image, ImportLabel, ImportVersion, Progress};
use crate::{Reference, ReferenceError};

/// containerd's and docker's annotation: the full name.
const FULL_NAME: &str = "io.containerd.image.name";
/// The OCI's annotation: a full name, or only a tag.
const REF_NAME: &str = "org.opencontainers.image.ref.name";
/// The number of attempts, because another process can prune a layer that was just unpacked.
const MAX_TRIES: usize = 3;

/// The error of an import.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The archive cannot be read.
    #[error("cannot read {path}: {cause}")]
    Read {
        /// The archive.
        path: String,
        /// The I/O error.
        cause: io::Error,
    },
    /// The temporary, decompressed copy cannot be written.
    #[error("cannot write a temporary copy of {path}: {cause}")]
    Keep {
        /// The archive.
        path: String,
        /// The I/O error.
        cause: io::Error,
    },
    /// The archive is empty.
    #[error("{path} is empty: check the output of the command that wrote it")]
    Empty {
        /// The archive.
        path: String,
    },
    /// The archive is truncated.
    #[error("{path} is truncated: write or copy it again")]
    CutShort {
        /// The archive.
        path: String,
    },
    /// The input is not an archive.
    #[error("{path} is neither an OCI layout nor an archive of docker save")]
    NotAnArchive {
        /// The archive.
        path: String,
    },
    /// The archive contains no image.
    #[error(
        "{path} contains files, but no image: write it with docker save (docker export omits the image metadata)"
    )]
    NoImage {
        /// The archive.
        path: String,
    },
    /// The image has no name, and none was given.
    #[error("{path} has no image name: name it with --name")]
    NoName {
        /// The archive.
        path: String,
    },
    /// Names were given for an archive with several images.
    #[error("{path} holds {count} images: --name requires exactly one")]
    ManyImages {
        /// The archive.
        path: String,
        /// The number of images.
        count: usize,
    },
    /// An image reference is invalid.
    #[error(transparent)]
    Name(#[from] ReferenceError),
    /// The archive is inconsistent, or a digest does not match.
    #[error("{path}: {cause}")]
    Image {
        /// The archive.
        path: String,
        /// The inconsistency.
        cause: String,
    },
    /// The image could not be stored.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The source of an import.
pub enum Source<'a> {
    /// An archive or a directory.
    Path(&'a Path),
    /// An archive that is open, perhaps a pipe, and its name for messages: `standard input`.
    Open(File, &'a str),
}

/// An image found in an archive.
pub(crate) struct Candidate {
    manifest: Vec<u8>,
    pub(crate) config: Vec<u8>,
    index: Option<Digest>,
    pub(crate) names: Vec<String>,
    layers: Vec<Layer>,
}

struct Layer {
    file: String,
    diff_id: Digest,
    expected: Option<Expected>,
}

/// One image of docker's `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerImage {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Vec<String>,
}

/// An internal error, before the archive's path is added.
enum Fault {
    Io(io::Error),
    Manifest(ManifestError),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<ManifestError> for Fault {
    fn from(error: ManifestError) -> Self {
        Self::Manifest(error)
    }
}

impl ImageStore {
    /// Imports all images of an OCI layout or a `docker save` archive: a directory, or tar, plain or compressed by gzip
    /// or zstd. With `names`, its one image gets these instead of its own. Blocks.
    pub fn import(&self, path: &Path, names: &[String]) -> Result<Vec<Image>, ImportError> {
        self.import_from(Source::Path(path), names, &|_| {})
    }

    /// Like [`ImageStore::import`], but also accepts a pipe. `progress` gets only byte counts while the archive is
    /// spooled, then layers.
    pub fn import_from(
        &self,
        source: Source<'_>,
        names: &[String],
        progress: &dyn Fn(Progress),
    ) -> Result<Vec<Image>, ImportError> {
        let display_path = match &source {
            Source::Path(path) => path.display().to_string(),
            Source::Open(_, name) => (*name).to_owned(),
        };
        let archive =
            self.open_archive(source, progress).map_err(|error| open_error(&display_path, error))?;
        let imported_at = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default();
        let label =
            ImportLabel { scope: String::new(), version: ImportVersion { imported_at, is_uploaded: false } };
        candidates(&display_path, &archive, names)?
            .iter()
            .map(|candidate| {
                self.import_candidate(&display_path, &archive, candidate, &label, None, progress)
            })
            .collect()
    }

    fn open_archive(&self, source: Source<'_>, progress: &dyn Fn(Progress)) -> Result<Archive, OpenError> {
        let file = match source {
            Source::Path(path) if path.is_dir() => return Ok(Archive::Directory(path.to_owned())),
            Source::Path(path) => File::open(path).map_err(OpenError::Read)?,
            Source::Open(file, _) => file,
        };
        let read = Cell::new(0_u64);
        let count = |bytes: u64| {
            read.set(read.get() + bytes);
            progress(Progress { bytes_done: read.get(), ..Progress::default() });
        };
        Archive::open(file, self.layers.tmp(), &count)
    }

    pub(crate) fn import_candidate(
        &self,
        display_path: &str,
        archive: &Archive,
        candidate: &Candidate,
        label: &ImportLabel,
        eviction_threshold: Option<u64>,
        progress: &dyn Fn(Progress),
    ) -> Result<Image, ImportError> {
        let names = candidate.names.iter().map(|name| Reference::parse(name));
        let names = names.collect::<Result<Vec<_>, _>>()?;
        if names.is_empty() {
            return Err(ImportError::NoName { path: display_path.to_owned() });
        }
        let mut tries = 1;
        loop {
            let mut layers = Vec::with_capacity(candidate.layers.len());
            for layer in &candidate.layers {
                let found =
                    archive.reader(&layer.file).map_err(|cause| unusable(display_path, archive, &cause))?;
                layers.push((layer, found));
            }
            let bytes = layers.iter().map(|(_, (_, size))| size).sum();
            let last_progress = Cell::new(Progress { layers: layers.len(), bytes, ..Progress::default() });
            let mut before = 0;
            for (layer, (reader, size)) in layers {
                let count = |more: u64| {
                    let now = last_progress.get();
                    last_progress.set(Progress { bytes_done: now.bytes_done + more, ..now });
                    progress(last_progress.get());
                };
                let reader = ProgressReader { inner: reader, progress: &count };
                self.layers
                    .put(
                        &layer.diff_id,
                        layer.expected.as_ref(),
                        &Owner::of_scope(&label.scope),
                        reader,
                        eviction_threshold,
                    )
                    .map_err(|cause| unusable(display_path, archive, &cause))?;
                // An existing layer is not read, but counts as progress.
                before += size;
                let now = last_progress.get();
                last_progress.set(Progress { layers_done: now.layers_done + 1, bytes_done: before, ..now });
                progress(last_progress.get());
            }
            match self.commit(
                &names,
                &candidate.manifest,
                &candidate.config,
                candidate.index.as_ref(),
                &Origin::Imported(label.clone()),
            ) {
                Err(StoreError::LayerRemoved(_)) if tries < MAX_TRIES => tries += 1,
                other => return Ok(other?),
            }
        }
    }
}

pub(crate) fn open_error(display_path: &str, error: OpenError) -> ImportError {
    let path = display_path.to_owned();
    match error {
        OpenError::Read(cause) => ImportError::Read { path, cause },
        OpenError::Spool(cause) => ImportError::Keep { path, cause },
        OpenError::Empty => ImportError::Empty { path },
        OpenError::Truncated => ImportError::CutShort { path },
    }
}

/// Returns the images of an archive. With `names`, its one image gets these instead of its own.
pub(crate) fn candidates(
    display_path: &str,
    archive: &Archive,
    names: &[String],
) -> Result<Vec<Candidate>, ImportError> {
    let path = || display_path.to_owned();
    let mut candidates = if archive.has("index.json") {
        oci(archive)
    } else if archive.has("manifest.json") {
        docker(archive)
    } else if archive.is_truncated() {
        return Err(ImportError::CutShort { path: path() });
    } else if archive.has_files() {
        return Err(ImportError::NoImage { path: path() });
    } else {
        return Err(ImportError::NotAnArchive { path: path() });
    }
    .map_err(|fault| match fault {
        Fault::Io(cause) => unusable(display_path, archive, &cause),
        Fault::Manifest(cause) => unusable(display_path, archive, &cause),
    })?;
    if !names.is_empty() {
        // An archive lists an image once for each of its tags.
        let mut seen = HashSet::new();
        candidates.retain(|candidate| seen.insert(candidate.manifest.clone()));
        match candidates.as_mut_slice() {
            [only] => only.names = names.to_vec(),
            many => return Err(ImportError::ManyImages { path: path(), count: many.len() }),
        }
    }
    Ok(candidates)
}

/// Returns the platforms of an archive's images. Docker lists platforms that it has not saved, which are left out.
/// So are unreadable images, which [`candidates`] reports.
pub(crate) fn platforms(archive: &Archive) -> Vec<Platform> {
    let read = |name: &str| archive.read(name, MAX_DOCUMENT).ok();
    let mut pending = vec!["index.json".to_owned()];
    let mut seen = HashSet::new();
    let mut configs = Vec::new();
    while let Some(name) = pending.pop() {
        match read(&name).and_then(|bytes| Document::parse(&bytes).ok()) {
            Some(Document::Index(index)) => {
                let entries = index.manifests.iter().map(|entry| blob_path(&entry.digest));
                pending.extend(entries.filter(|name| archive.has(name) && seen.insert(name.clone())));
            }
            Some(Document::Manifest(manifest)) => configs.push(blob_path(&manifest.config.digest)),
            None => {}
        }
    }
    if !archive.has("index.json") {
        let images: Option<Vec<DockerImage>> =
            read("manifest.json").and_then(|bytes| json(&bytes, "manifest").ok());
        configs.extend(images.into_iter().flatten().map(|image| image.config));
    }
    configs.iter().filter_map(|name| Platform::of_config(&read(name)?)).collect()
}

/// Returns the error for an inconsistent archive, or for a truncated one if that is the cause.
fn unusable(display_path: &str, archive: &Archive, cause: &dyn std::fmt::Display) -> ImportError {
    let path = display_path.to_owned();
    if archive.is_truncated() {
        ImportError::CutShort { path }
    } else {
        ImportError::Image { path, cause: cause.to_string() }
    }
}

fn oci(archive: &Archive) -> Result<Vec<Candidate>, Fault> {
    let index = archive.read("index.json", MAX_DOCUMENT)?;
    let index: Index = json(&index, "index")?;
    let mut candidates = Vec::new();
    let mut other_platform = None;
    for entry in &index.manifests {
        // One image for several platforms may be listed flat: each entry is then one platform's.
        let alone = Index { manifests: vec![entry.clone()] };
        let is_better = |other: &Descriptor| {
            [FULL_NAME, REF_NAME]
                .iter()
                .all(|name| other.annotations.get(*name) == entry.annotations.get(*name))
                && other.rank().is_some()
                && other.rank() < entry.rank()
        };
        match alone.choose() {
            Ok(_) if entry.platform.is_some() && index.manifests.iter().any(is_better) => {}
            Ok(entry) => candidates.extend(oci_image(archive, entry)?),
            Err(error) => other_platform = Some(error),
        }
    }
    if candidates.is_empty() {
        return Err(other_platform.unwrap_or(ManifestError::NotAnImage("empty".into())).into());
    }
    if candidates.iter().any(|candidate| candidate.names.is_empty()) {
        name_as_docker(archive, &mut candidates)?;
    }
    Ok(candidates)
}

/// The image of one entry; `None` when it is a signature or the like.
fn oci_image(archive: &Archive, entry: &Descriptor) -> Result<Option<Candidate>, Fault> {
    let mut names = Vec::new();
    if let Some(name) = entry.annotations.get(FULL_NAME) {
        names.push(name.clone());
    } else if let Some(name) = entry.annotations.get(REF_NAME).filter(|name| name.contains(['/', ':'])) {
        names.push(name.clone());
    }
    let mut bytes = blob(archive, &entry.digest)?;
    let mut index = None;
    let mut document = match Document::parse(&bytes) {
        Err(ManifestError::NotAnImage(_)) => return Ok(None),
        other => other?,
    };
    for _ in 0..MAX_NESTING {
        let Document::Index(list) = &document else { break };
        index = Some(entry.digest.clone());
        bytes = blob(archive, &list.choose()?.digest)?;
        document = Document::parse(&bytes)?;
    }
    let manifest = document.into_manifest()?;
    let config = blob(archive, &manifest.config.digest)?;
    let diff_ids = match Configuration::parse(&config, &manifest) {
        Ok(configuration) => configuration.diff_ids,
        Err(ManifestError::NotAnImage(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let layers = manifest.layers.iter().zip(diff_ids).map(|(layer, diff_id)| Layer {
        file: blob_path(&layer.digest),
        diff_id,
        expected: Some(Expected { digest: layer.digest.clone(), size: layer.size }),
    });
    Ok(Some(Candidate { layers: layers.collect(), manifest: bytes, config, index, names }))
}

/// docker writes both kinds of list into one archive, and names in either.
fn name_as_docker(archive: &Archive, candidates: &mut [Candidate]) -> Result<(), Fault> {
    if !archive.has("manifest.json") {
        return Ok(());
    }
    let images: Vec<DockerImage> = json(&archive.read("manifest.json", MAX_DOCUMENT)?, "manifest")?;
    for candidate in candidates.iter_mut().filter(|candidate| candidate.names.is_empty()) {
        let config = blob_path(&Digest::compute(&candidate.config));
        let image = images.iter().find(|image| image.config == config);
        candidate.names = image.and_then(|image| image.repo_tags.clone()).unwrap_or_default();
    }
    Ok(())
}

fn docker(archive: &Archive) -> Result<Vec<Candidate>, Fault> {
    let images: Vec<DockerImage> = json(&archive.read("manifest.json", MAX_DOCUMENT)?, "manifest")?;
    let image = |image: DockerImage| {
        let config = archive.read(&image.config, MAX_DOCUMENT)?;
        let diff_ids = Configuration::diff_ids(&config)?;
        let layers = image.layers.len();
        let wanted = diff_ids.len();
        if layers != wanted {
            return Err(ManifestError::LayerCount { layers, diff_ids: wanted }.into());
        }
        let layers = image.layers.into_iter().zip(diff_ids);
        let layers: Vec<Layer> =
            layers.map(|(file, diff_id)| Layer { file, diff_id, expected: None }).collect();
        let manifest = synthesize_manifest(archive, &config, &layers)?;
        let names = image.repo_tags.unwrap_or_default();
        Ok(Candidate { manifest, config, index: None, names, layers })
    };
    images.into_iter().map(image).collect()
}

/// docker's older archives hold no manifest; the store requires one. It describes the layers uncompressed.
fn synthesize_manifest(archive: &Archive, config: &[u8], layers: &[Layer]) -> Result<Vec<u8>, Fault> {
    let descriptor = |media_type: &str, digest: Digest, size: u64| Descriptor {
        media_type: media_type.to_owned(),
        digest,
        size,
        platform: None,
        annotations: Default::default(),
    };
    let mut described = Vec::with_capacity(layers.len());
    for layer in layers {
        let (_, size) = archive.reader(&layer.file)?;
        let media_type = "application/vnd.oci.image.layer.v1.tar";
        described.push(descriptor(media_type, layer.diff_id.clone(), size));
    }
    let manifest = Manifest {
        schema_version: 2,
        media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
        config: descriptor(
            "application/vnd.oci.image.config.v1+json",
            Digest::compute(config),
            config.len() as u64,
        ),
        layers: described,
    };
    serde_json::to_vec(&manifest).map_err(|error| io::Error::from(error).into())
}

/// A document by its digest, verified.
fn blob(archive: &Archive, digest: &Digest) -> Result<Vec<u8>, Fault> {
    let bytes = archive.read(&blob_path(digest), MAX_DOCUMENT)?;
    let actual = Digest::compute(&bytes);
    if actual != *digest {
        return Err(io::Error::other(format!("the digest of blob {digest} is wrong: it is {actual}")).into());
    }
    Ok(bytes)
}

fn blob_path(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}
