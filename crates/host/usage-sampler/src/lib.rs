//! Samples the usage of nodes, pods and volumes, their clocks and their certificates, and probes the pod network.
//!
//! Every node responds to the tunnel service [`node_rpc::services::USAGE`]. The leader's [`Sampler`] turns the reports
//! into the measurements that alerts evaluate, expands PVCs with `stead.dev/grow-up-to`, and appends coarse points to
//! the history, which it serves as `usagehistories`.
//!
//! **Invariant: a report counts only for its node's own pods and volumes, and a node that does not respond delays the
//! others by at most a second.**

mod certificates;
mod clock;
mod forecast;
mod probes;
mod query;
mod records;
mod report;
mod sampler;
mod series;
mod sizes;
mod state;

pub use report::serve;
pub use sampler::{Context, Sampler};

/// The longest text that is accepted from a node or a certificate, in characters.
const MAX_TEXT: usize = 256;

/// Shortens untrusted text and replaces its control characters.
fn sanitize(text: &str) -> String {
    text.chars().take(MAX_TEXT).map(|c| if c.is_control() { '?' } else { c }).collect()
}
