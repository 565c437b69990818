//! Connection handling: listening, serving requests, queuing and per-client limits.

pub(crate) mod bind;
pub(crate) mod client_limit;
pub(crate) mod drain;
pub mod forwarded;
pub(crate) mod handshakes;
pub(crate) mod incoming;
pub(crate) mod serve;
pub(crate) mod unavailable;
pub(crate) mod witness;
pub(crate) mod write_timeout;
