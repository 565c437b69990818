//! What an API server asks of nodes ([`node_streams`], [`metrics`]), and how it asks those that run elsewhere.
//!
//! A node may be able to call out only, so it opens the connection: a request to [`PATH`] with its certificate, which
//! becomes HTTP/2 with the roles reversed. Each log, command and connection to a pod is one of its streams, so that who
//! reads slowly keeps nobody else waiting, and who goes away is noticed. [`reconnect`] is the node's end, [`Tunnels`]
//! the server's; a [`Link`] there answers as a node in the same process does.
//!
//! Both ends may be of different releases. What is said grows by fields that may be missing (`#[serde(default)]`),
//! which older ones pass over, and by new questions, which they refuse in a sentence: what must not be passed over is a
//! new question. The tests of `ask` have the words of the first release.
//!
//! It does not know who may connect: that is the server's to say. **Its one rule: whatever waits for the other end
//! waits for a named time, or until somebody has gone.**

pub mod chunks;
mod frames;
mod limits;
mod link;
pub mod metrics;
pub mod node_streams;
mod protocol;
mod reconnect;
mod serve;
mod session;
mod tunnels;

pub use link::Link;
pub use reconnect::maintain_connection;
pub use serve::{Handler, serve};
pub use tunnels::Tunnels;

/// Where nodes call a server.
pub const PATH: &str = "/tunnel";
/// What they want to speak there.
pub const PROTOCOL: &str = "stead-tunnel";

#[cfg(test)]
mod tests;
