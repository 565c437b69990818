//! The verbs against a real API server of this process, over TLS on loopback.

mod access;
mod causes;
mod explain;
mod harness;
mod page;
mod rolls;
mod runs;
mod stories;
mod workloads;
