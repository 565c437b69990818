//! Alerts: their causes, and the delivery of notifications to local receivers.

mod causes;
mod delivery;
mod failures;
mod formats;
mod mail_server;
mod pod_network;
mod pods;
mod receiver;
mod stalls;
mod stuck;
mod unprivileged;
mod usage;

pub(crate) use receiver::Receiver;

/// The flags that make alerts fire and resolve within seconds.
pub(crate) const FAST: &[&str] = &["--alert-delay", "2s"];
