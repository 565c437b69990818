//! The runtime from outside: real containers, and what becomes of them. One program: built and linked once.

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
