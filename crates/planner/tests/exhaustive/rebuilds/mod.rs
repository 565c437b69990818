//! Sets that begin anew where a machine is lost: every state that three replicas on three machines can come into.
//!
//! What may happen: machines fall silent, are given up and come back, all but the first; pods are given up with them
//! and started again; claims that are gone are made again, on the last machine that runs; members copy their data. How
//! often is not bounded. A volume that is not kept when its claim goes is lost.

mod model;
mod state;

use crate::explore;
use model::RebuildModel;

#[test]
fn replicas_whose_machines_are_lost() {
    explore(RebuildModel::new(), 1000);
}
