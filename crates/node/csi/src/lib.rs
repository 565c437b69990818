//! The node side of the Container Storage Interface (CSI), independent of Kubernetes objects.
//!
//! [`Client`] calls a driver or its registrar over a Unix socket. [`KubeletDir`] is the directory that drivers see as
//! `/var/lib/kubelet`. [`Publisher`] stages and publishes volumes, and undoes that without the API.
//!
//! **Invariant: a [`Record`] is durable before the driver is called, and is removed only after the driver has undone
//! the call. Nothing below a path that a driver mounts is ever deleted.**

mod client;
mod error;
mod kubelet_dir;
pub mod proto;
mod publisher;
mod record;

pub use client::Client;
pub use error::Error;
pub use kubelet_dir::KubeletDir;
pub use publisher::{LockedVolume, Publisher};
pub use record::{Record, Unreadable, Volume, VolumeKind, inline_handle};
