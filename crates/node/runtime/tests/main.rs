//! Integration tests of the runtime with real containers. They share one binary, so it is built and linked once.

mod attach;
mod backends;
mod common;
mod containers;
mod differential;
mod escapes;
mod fence;
mod files;
mod freeze;
mod isolation;
mod mounts;
mod namespaces;
mod oci_runtimes;
mod recovery;
mod resize;
mod unified;
mod user_namespaces;
