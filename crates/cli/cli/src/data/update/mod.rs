//! `stead rollout undo --with-data` and `stead rollout rehearse`: Restores of a GroupSnapshot.

mod databases;
mod hooks;
mod readiness;
mod rehearse;
mod undo;

pub(crate) use rehearse::rehearse;
pub(crate) use undo::Undo;
