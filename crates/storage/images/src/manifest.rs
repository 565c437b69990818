//! Manifests, indexes and configurations: the parts of them that stead reads.
//!
//! Both the OCI's and docker's documents (they differ in their media types alone). They are decoded by
//! [`go_json`].

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::platform::Platform;
use crate::{ImageConfig, go_json};

/// The maximum size of a manifest, index or configuration, in bytes. Registries allow 4 MiB.
pub(crate) const MAX_DOCUMENT: u64 = 8 << 20;
/// The maximum number of layers per image. overlayfs allows 500 lower directories; Docker builds at most 127.
pub(crate) const MAX_LAYERS: usize = 256;
/// The maximum number of indexes between a name and its manifest.
pub(crate) const MAX_NESTING: usize = 8;
/// The maximum number of JSON values in one document. A parsed value takes many times the bytes of its text.
const MAX_VALUES: usize = 100_000;

/// The accepted manifest media types.
pub(crate) const ACCEPTED: [&str; 4] = [
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
];

/// An invalid manifest, index or configuration.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ManifestError {
    /// Not JSON, or a field of the wrong type.
    #[error("the {what} is not understood: {cause}")]
    Malformed { what: &'static str, cause: String },
    /// An index without an image for this machine.
    #[error("there is no image for linux/{wanted}, only for {found}")]
    NoPlatform { wanted: &'static str, found: String },
    /// The manifest and the configuration have different numbers of layers.
    #[error("the manifest has {layers} layers, the configuration {diff_ids}")]
    LayerCount { layers: usize, diff_ids: usize },
    /// More than [`MAX_LAYERS`].
    #[error("it has {0} layers, more than {MAX_LAYERS}")]
    TooManyLayers(usize),
    /// An artifact that is not an image, such as a chart or a signature.
    #[error("it is not an image but {0}")]
    NotAnImage(String),
}

/// Points to a blob.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) platform: Option<Platform>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
}

/// One image's configuration and layers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    pub(crate) schema_version: u32,
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) config: Descriptor,
    #[serde(default)]
    pub(crate) layers: Vec<Descriptor>,
}

/// Images for several platforms; in a layout also the list of all that is in it.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Index {
    #[serde(default)]
    pub(crate) manifests: Vec<Descriptor>,
}

/// The fields that distinguish an index from a manifest.
#[derive(Deserialize)]
struct DocumentFields {
    manifests: Option<IgnoredAny>,
    config: Option<IgnoredAny>,
}

/// A manifest or an index.
pub(crate) enum Document {
    Manifest(Box<Manifest>),
    Index(Index),
}

impl Document {
    /// Parses a document, detecting its type from its fields.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, ManifestError> {
        let fields: DocumentFields = json(bytes, "manifest")?;
        if fields.manifests.is_some() {
            return json(bytes, "index").map(Self::Index);
        }
        if fields.config.is_none() {
            return Err(ManifestError::NotAnImage("a document without a configuration".into()));
        }
        Manifest::parse(bytes).map(|manifest| Self::Manifest(Box::new(manifest)))
    }

    /// Returns the manifest that is expected after following [`MAX_NESTING`] indexes.
    pub(crate) fn into_manifest(self) -> Result<Manifest, ManifestError> {
        match self {
            Self::Manifest(manifest) => Ok(*manifest),
            Self::Index(_) => {
                Err(ManifestError::NotAnImage(format!("more than {MAX_NESTING} nested indexes")))
            }
        }
    }
}

impl Manifest {
    /// Parses and checks.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, ManifestError> {
        let manifest: Self = json(bytes, "manifest")?;
        if manifest.layers.len() > MAX_LAYERS {
            return Err(ManifestError::TooManyLayers(manifest.layers.len()));
        }
        Ok(manifest)
    }

    /// Bytes of all layers.
    pub(crate) fn size(&self) -> u64 {
        self.layers.iter().fold(0, |sum, layer| sum.saturating_add(layer.size))
    }
}

impl Index {
    /// Returns the entry that suits this machine best; the first of equally good ones.
    pub(crate) fn choose(&self) -> Result<&Descriptor, ManifestError> {
        let matching = self.manifests.iter().filter(|entry| entry.rank().is_some());
        matching.min_by_key(|entry| entry.rank()).ok_or_else(|| {
            let images = self.manifests.iter().filter(|entry| !is_attestation(entry));
            let found: Vec<_> =
                images.filter_map(|entry| entry.platform.as_ref()).map(Platform::to_string).collect();
            ManifestError::NoPlatform { wanted: architecture(), found: truncate(&found.join(", ")) }
        })
    }
}

impl Descriptor {
    /// Returns the [`Platform::rank`] of an index entry. An entry without a platform matches last.
    pub(crate) fn rank(&self) -> Option<usize> {
        if is_attestation(self) {
            return None;
        }
        self.platform.as_ref().map_or(Some(usize::MAX), |platform| platform.rank(architecture()))
    }
}

/// Returns whether an entry is a BuildKit attestation, which has a placeholder platform.
fn is_attestation(entry: &Descriptor) -> bool {
    entry.annotations.contains_key("vnd.docker.reference.type")
}

/// Returns the host's architecture, in Go's naming.
pub(crate) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// A parsed configuration.
#[derive(Clone, Debug)]
pub(crate) struct Configuration {
    pub(crate) config: ImageConfig,
    /// The digests of the layers' content, uncompressed, bottom first.
    pub(crate) diff_ids: Vec<Digest>,
}

impl Configuration {
    /// Parses it, and checks it against the manifest's layers.
    pub(crate) fn parse(bytes: &[u8], manifest: &Manifest) -> Result<Self, ManifestError> {
        let file: ConfigFile = json(bytes, "configuration")?;
        let Some(rootfs) = file.rootfs else {
            return Err(ManifestError::NotAnImage(manifest.config.media_type.clone()));
        };
        let layers = manifest.layers.len();
        let diff_ids = rootfs.diff_ids.len();
        if layers != diff_ids {
            return Err(ManifestError::LayerCount { layers, diff_ids });
        }
        let mut run = file.config;
        // `ENTRYPOINT [""]` clears the entrypoint of the base image (containerd's `WithProcessArgs`).
        if run.entrypoint == [""] {
            run.entrypoint.clear();
        }
        Ok(Self {
            config: ImageConfig {
                entrypoint: run.entrypoint,
                cmd: run.cmd,
                env: run.env,
                working_dir: run.working_dir,
                user: run.user,
                exposed_ports: run.exposed_ports.into_keys().collect(),
                volumes: run.volumes.into_keys().collect(),
                stop_signal: Some(run.stop_signal).filter(|signal| !signal.is_empty()),
                labels: run.labels,
            },
            diff_ids: rootfs.diff_ids,
        })
    }

    /// The digests of the layers' content, from a configuration alone (docker's archives have no manifest).
    pub(crate) fn diff_ids(bytes: &[u8]) -> Result<Vec<Digest>, ManifestError> {
        let file: ConfigFile = json(bytes, "configuration")?;
        Ok(file.rootfs.map(|rootfs| rootfs.diff_ids).unwrap_or_default())
    }
}

#[derive(Deserialize)]
struct ConfigFile {
    #[serde(default)]
    config: RunConfig,
    rootfs: Option<RootFs>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RunConfig {
    entrypoint: Vec<String>,
    cmd: Vec<String>,
    env: Vec<String>,
    working_dir: String,
    user: String,
    exposed_ports: BTreeMap<String, IgnoredAny>,
    volumes: BTreeMap<String, IgnoredAny>,
    stop_signal: String,
    labels: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct RootFs {
    #[serde(default)]
    diff_ids: Vec<Digest>,
}

/// Parses JSON; `what` is for the message.
pub(crate) fn json<T: DeserializeOwned>(bytes: &[u8], what: &'static str) -> Result<T, ManifestError> {
    if count_values(bytes) > MAX_VALUES {
        return Err(ManifestError::Malformed {
            what,
            cause: format!("it has more than {MAX_VALUES} values"),
        });
    }
    go_json::from_slice(bytes)
        .map_err(|error| ManifestError::Malformed { what, cause: truncate(&error.to_string()) })
}

/// Counts the separators and opening brackets outside strings.
fn count_values(json: &[u8]) -> usize {
    let mut bytes = json.iter();
    let mut in_string = false;
    let mut count = 0;
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => in_string = !in_string,
            b',' | b'[' | b'{' if !in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// Shortens text from a document for use in a message.
fn truncate(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(300).collect()
}
