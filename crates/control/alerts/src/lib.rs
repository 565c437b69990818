//! Evaluates alerts in the leader, and delivers their notifications.
//!
//! `evaluation` passes the warnings of `explain` to the pure `tracker`, which decides when an alert fires or resolves,
//! and which receivers are due a notification. `delivery` runs one task per receiver. `persistence` copies the tracker
//! to Alert objects, from which the next leader continues.
//!
//! **Invariant: a notification never waits for a write**, so that a full disk can be reported. It is recorded after
//! it was accepted, so a crash can repeat it, but not lose it. An email is accepted once one recipient is.
//!
//! **Invariant: a receiver's URL never appears in a status, a log or an error.** Warnings are masked before the
//! tracker receives them, so neither an Alert object nor a notification has the value of a Secret.

mod context;
mod delivery;
mod evaluation;
mod evidence;
mod message;
mod metrics;
mod persistence;
mod protection;
mod send;
mod silences;
mod tracker;

pub use context::{Config, run};
pub use metrics::encode_metrics;
