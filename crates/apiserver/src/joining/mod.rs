//! How machines come in, and until when they count.
//!
//! Whoever has a bootstrap token ([`token`]) may ask for a node's certificate, and is given it ([`csr_controller`])
//! together with a Node object of that name. The certificate holds the object's uid, and counts as long as the object
//! lives ([`members`]): whoever deletes a node has locked out its machine. Other requests for certificates are signed
//! once somebody has approved them, as upstream's controllers do.
//!
//! [`servers`] lets in machines that are to have the API, too.

mod csr_controller;
pub(crate) mod members;
pub(crate) mod servers;
mod signers;
pub(crate) mod token;

pub(crate) use signers::ParsedCsr;
