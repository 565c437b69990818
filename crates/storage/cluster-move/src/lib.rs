//! Building blocks for moving a StatefulSet and its data between clusters.
//!
//! Most modules are pure: finding a StatefulSet's dependencies ([`dependencies`]), adapting objects to the destination
//! ([`clean`], [`claims`], [`set`], [`isolation`]), splitting a StatefulSet across two clusters ([`ordinal_split`],
//! [`peers`]), checking a move ([`estimate`], [`hazards`], [`undo`]) and tracking its progress ([`state`],
//! [`outdated`]). The [`copier`] is a small binary that runs in a pod with access to the data. **Invariant: this crate
//! never contacts a cluster.** The command (`cli`) does that; it connects the streams of two copiers and may be
//! interrupted at any time.

pub mod binaries;
pub mod claims;
pub mod estimate;
pub mod hazards;
pub mod isolation;
pub mod ordinal_split;
pub mod outdated;
pub mod peers;
pub mod set;
pub mod state;
#[cfg(test)]
mod tests;
pub mod undo;

pub use move_agent as copier;
pub use storage_plan::manifests::{clean, dependencies};
