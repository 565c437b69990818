//! Container images on disk: pulled from registries or imported from archives, and unpacked into layers.
//!
//! An [`ImageStore`] is one directory. Layers are unpacked once, named by their content digest, shared between images,
//! and usable as overlayfs lower directories. This crate mounts and runs nothing. **Invariant: a name resolves only to
//! a complete, verified and durable image; incomplete work stays in `tmp/` and is discarded.**
//!
//! The registry client and its few OCI types are hand-written because most of the code handles mirrors, resumed
//! downloads and error messages, which `oci-client` would not replace.
//!
//! ```no_run
//! let store = images::ImageStore::open("/var/lib/stead/images".as_ref())?;
//! for image in store.import("postgres.tar".as_ref(), &[])? {
//!     println!("{} {}", image.names.join(", "), image.id);
//! }
//! let image = store.resolve("postgres:14").expect("it was just imported");
//! let user = images::resolve_user(&image, &image.config.user)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod access;
mod archive;
mod attributes;
mod authorizer;
mod certs;
mod challenge;
mod compression;
mod credentials;
mod digest;
mod disk;
mod download;
mod fault;
mod go_json;
mod implicit;
mod import;
mod layers;
mod location;
mod manifest;
mod owners;
mod pax;
mod platform;
mod pull;
mod redirect;
mod refs;
mod registry;
mod repack;
mod repository;
mod reserve;
mod resolver;
mod response;
mod retry;
mod rootfs;
mod store;
mod tokens;
mod trailer;
mod transfer;
mod tree;
mod unpack;
mod upload;
mod user;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use access::PullSecret;
pub use apimachinery::image_reference::{Reference, ReferenceError};
pub use archive::ReadAt;
pub use credentials::{Auth, credentials};
pub use fault::{Attempt, Fault, PullError};
pub use import::{ImportError, Source};
pub use node_rpc::images::Progress;
pub use pull::PullOptions;
pub use refs::{CopyOrigin, ImportLabel, ImportVersion};
pub use registry::Mirror;
pub use store::{ImageStore, Pruned, StoreError};
pub use transfer::CopySource;
pub use unpack::UnpackError;
pub use upload::Uploaded;
pub use user::{UserError, UserIds, resolve_user};

/// An image that is complete on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The digest of the configuration, `sha256:…`: the image ID in Docker and CRI.
    pub id: String,
    /// The digest of the manifest, or of the index that it was chosen from, as written after `@` in a reference.
    pub digest: String,
    /// All normalized references to the image: `docker.io/library/postgres:14`. Those of a namespace's
    /// image begin with its [scope](node_rpc::images::scoped).
    pub names: Vec<String>,
    /// Whether the image was imported, in which case no registry is checked for updates.
    pub imported: bool,
    /// The source of an image that was imported on another node.
    pub copied_from: Option<CopyOrigin>,
    /// The runtime configuration.
    pub config: ImageConfig,
    /// The unpacked layers, bottom first.
    pub layers: Vec<PathBuf>,
    /// The transfer size of the layers in bytes, as CRI reports it.
    pub size: u64,
}

impl Image {
    /// Returns the scope of the namespace that owns the image, or an empty string.
    pub fn scope(&self) -> &str {
        self.names.first().map_or("", |name| node_rpc::images::split_scope(name).0)
    }

    /// Returns whether the image was copied from a worker, directly or through other nodes.
    pub fn is_untrusted(&self) -> bool {
        self.copied_from.as_ref().is_some_and(|origin| origin.untrusted)
    }
}

/// The runtime configuration of an image (OCI image specification, `config.md`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// The start of the command line.
    pub entrypoint: Vec<String>,
    /// Its arguments, or the command itself where there is no entrypoint.
    pub cmd: Vec<String>,
    /// The environment, as `KEY=value`.
    pub env: Vec<String>,
    /// Absolute, or empty for `/`.
    pub working_dir: String,
    /// `user`, `user:group`, by name or number; empty for root. See [`resolve_user`].
    pub user: String,
    /// The exposed ports, such as `5432/tcp`.
    pub exposed_ports: Vec<String>,
    /// Paths that the image expects to be volumes.
    pub volumes: Vec<String>,
    /// The signal to stop it with, by name or number, when not SIGTERM.
    pub stop_signal: Option<String>,
    /// The image's labels.
    pub labels: BTreeMap<String, String>,
}
