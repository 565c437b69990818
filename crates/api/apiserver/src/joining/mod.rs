//! Node joining and membership.
//!
//! A client with a bootstrap token ([`token`]) may request a node certificate, which is issued together with a Node of
//! that name ([`csr_controller`]). The certificate contains the Node's UID and is valid only while that object exists
//! ([`members`]), so deleting a Node revokes its access. Other CSRs are signed once they are approved, as upstream's
//! controllers do. [`serving`] approves the certificates of nodes' kubelet ports.
//!
//! [`servers`] admits additional control plane nodes.

mod csr_controller;
pub(crate) mod members;
pub(crate) mod servers;
pub(crate) mod serving;
mod signers;
pub(crate) mod token;

pub(crate) use signers::ParsedCsr;
