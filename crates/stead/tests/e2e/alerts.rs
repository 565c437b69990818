//! Alerts: their causes, and the delivery of notifications to local receivers.

mod causes;
mod delivery;
mod failures;
mod formats;
mod mail_server;
mod pods;
mod receiver;
mod stuck;
mod usage;

pub(crate) use receiver::Receiver;

/// The flags that make alerts fire and resolve within seconds.
pub(crate) const FAST: &[&str] = &["--alert-delay", "2s"];
