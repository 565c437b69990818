//! The protocol between the process that has the repository's key and the nodes that have the volumes.
//!
//! Each stream carries one operation. The node ([`serve`]) reads and writes files, and chunks, hashes and compresses
//! their data. The other side ([`Session`]) encrypts and uploads it.
//!
//! **Invariant: a node can read or refer to only the blobs that it has sent, or that its volumes had in the parent
//! backup or in an interrupted one.**

mod agent;
mod connection;
mod message;
mod patch;
mod restore;
mod session;
#[cfg(test)]
mod tests;

pub use agent::{Build, CapturedRecord, Fill, NodeStorage, Resume, Snapshot, serve};
pub use connection::Connection;
pub use fs_tree::{FullScan, Tracker};
pub use message::{ImportedImages, Patch, Source};
pub use session::{CapturedTree, Session};

pub use crate::capture::{Exclude, Excluded};
