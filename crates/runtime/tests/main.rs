//! Integration tests of the runtime with real containers. They share one binary, so it is built and linked once.

mod attach;
mod backends;
mod common;
mod escapes;
mod fence;
mod files;
mod freeze;
mod isolation;
mod mounts;
mod namespaces;
mod oci;
mod recovery;
mod unified;
mod user_namespaces;
