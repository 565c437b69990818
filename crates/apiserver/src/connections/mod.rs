//! Who is connected: from the socket to one request at a time, and who has to wait or is cut off.

pub(crate) mod bind;
pub(crate) mod client_limit;
pub(crate) mod drain;
pub(crate) mod fairness;
pub(crate) mod handshakes;
pub(crate) mod incoming;
pub(crate) mod serve;
pub(crate) mod write_timeout;
