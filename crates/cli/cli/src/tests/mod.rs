//! The verbs against a real API server of this process, over TLS on loopback.

mod access;
mod causes;
mod ci;
mod commands;
mod events;
mod explain;
mod harness;
mod new;
mod rollouts;
mod runs;
mod setup;
mod snapshots;
mod traps;
mod ui;
mod workloads;
