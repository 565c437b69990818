//! Snapshots of the state, `stead store reset` and `stead store restore`.
//!
//! Both commands pause the daemon (`control`), read a state (`salvage`, `snapshots`), adapt it (`plan`), and create a
//! new store from it with this server as the only one (`rebuild`). The new state has a higher epoch, by which the other
//! servers recognise that they must discard theirs (`rejoin`). Until a starting server has ruled that out, it does not
//! lead (`peers`).

pub(super) mod commands;
mod control;
pub(super) mod peers;
mod plan;
mod rebuild;
mod rejoin;
mod salvage;
mod snapshots;
pub mod takeover;

pub use self::commands::confirm;
pub use self::control::{Control, Pause, Source};
pub use self::rebuild::resume;
pub(crate) use self::rejoin::{EPOCH, add_endpoint, epoch_response};
pub use self::rejoin::{Standing, rejoin_if_superseded, wait_until_superseded};

/// Returns the values with which a restore of `snapshot` replaces the `current` state. The simulator calls this.
pub fn rolled_back(snapshot: store::Page, current: store::Page) -> Vec<(String, bytes::Bytes)> {
    let mut contents = snapshot.into();
    let epoch = current.revision + planner::state_restore::REVISION_BUMP;
    plan::roll_back(&mut contents, &plan::Latest { contents: current.into(), is_current: true }, epoch);
    contents.values.into_iter().collect()
}
