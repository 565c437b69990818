//! What it takes to move a StatefulSet with its data from one cluster to another.
//!
//! The one half is pure: what belongs to a set ([`dependencies`]), how objects look at a new place ([`clean`],
//! [`claims`], [`set`]), how two places share a set ([`ordinal_split`], [`peers`]), what a move will take
//! ([`estimate`]) and how far it is ([`state`]). The other half is the copier ([`files`]), a small program that is put
//! into a pod beside the data. **Its one rule: nothing here talks to a cluster.** That is for the command (`cli`),
//! which joins the streams of two copiers and may break off at any moment.

pub mod claims;
pub mod clean;
pub mod dependencies;
pub mod estimate;
pub mod files;
pub mod ordinal_split;
pub mod peers;
pub mod set;
pub mod state;

/// The copier as a program that runs in any image. Empty where stead was built without the static C library.
pub static COPIER: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/copier"));
