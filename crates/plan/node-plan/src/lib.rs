//! The node agent's decisions, as pure functions of API objects and the node's observed state.
//!
//! [`pod_actions`] computes a pod's next actions and status, [`node_pressure`] selects pods to evict and images to
//! delete, and [`service_proxy`] and [`network_policy`] compute packet filter rules. This crate does not start
//! containers or program the kernel: `node` supplies the observations and executes the results.
//!
//! **Invariant: no I/O, clock or randomness. The same sequence of inputs yields the same decisions.**

pub mod config_changes;
pub mod full_volume;
pub mod network_policy;
pub mod node_pressure;
pub mod pod_actions;
mod pod_ips;
pub mod protocol;
pub mod service_proxy;
pub mod write_report;
