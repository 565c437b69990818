//! The commands for single files: `stead volume files`, `stead volume cp` and `stead restore --path`.
//!
//! The nodes read and write the files ([`node_rpc::files`]), and the server checks every request. The client chooses
//! the copy, maps a container's path to its volumes, and handles the local files.

pub(super) mod cp;
mod databases;
mod download;
pub(super) mod list;
mod location;
mod missing;
mod mounts;
pub(super) mod restore_path;
pub(crate) mod single;
mod source;
mod stream;
#[cfg(test)]
mod tests;
pub(super) mod undo;
mod upload;
