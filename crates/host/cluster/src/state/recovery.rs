//! Snapshots of the state, takeovers, and `stead store reset`, `choose` and `restore`.
//!
//! The commands pause the daemon (`control`), read a state (`salvage`, `snapshots`), adapt it (`plan`), and create a
//! new store from it with this server as the only one (`rebuild`). The new state records those that it replaces. Each
//! other server compares its own with it (`standing`), and then joins it (`rejoin`) or waits for the user
//! (`suspension`). Until a starting server has ruled both out, it does not lead (`peers`).

pub(super) mod commands;
mod control;
mod nodes;
pub(super) mod peers;
mod plan;
mod rebuild;
mod rejoin;
pub(super) mod reset;
mod salvage;
mod snapshots;
mod space;
pub(super) mod standing;
pub mod suspension;
pub mod takeover;

use std::collections::BTreeSet;

pub use self::control::{Control, Pause, Source};
pub use self::rebuild::resume;
pub(crate) use self::rejoin::add_endpoint;
pub use self::rejoin::{Rejoin, kill_pods, rejoin_if_superseded};
pub(crate) use self::standing::{EPOCH, epoch_response};
pub use self::standing::{complete_step, may_start, wait_until_replaced};

/// Returns the values with which `survivor` continues from its copy of the state, if stead runs on the `running` nodes.
/// The simulator calls this.
pub fn taken_over(
    copy: store::Page,
    survivor: &str,
    running: &BTreeSet<String>,
    is_outdated: bool,
    now: jiff::Timestamp,
) -> Vec<(String, bytes::Bytes)> {
    let epoch = copy.revision + plan_core::state_restore::REVISION_BUMP;
    let mut contents = copy.into();
    plan::involve_nodes(&mut contents, survivor, running, epoch, now);
    plan::doubt_volumes(&mut contents);
    if is_outdated {
        plan::hold_claims(&mut contents);
    }
    plan::make_only_server(&mut contents, survivor);
    contents.values.into_iter().collect()
}

/// Returns the values with which a restore of `snapshot` replaces the `current` state. The simulator calls this.
pub fn rolled_back(snapshot: store::Page, current: store::Page) -> Vec<(String, bytes::Bytes)> {
    let mut contents = snapshot.into();
    let epoch = current.revision + plan_core::state_restore::REVISION_BUMP;
    plan::roll_back(&mut contents, &plan::Latest { contents: current.into(), is_current: true }, epoch);
    contents.values.into_iter().collect()
}
