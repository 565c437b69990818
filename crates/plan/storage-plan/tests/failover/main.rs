//! Searches the failover decisions through sequences of faults. `docs/dev/testing.md` states the bounds.
//!
//! The machines, etcd and the executors are a model, which takes one atomic step at a time on a simulated clock. An
//! event can follow any step. The decisions are the real ones: fencing, takeovers, the standby planner, moves,
//! promotions, placement, and the predictions of `stead risks`.

mod checks;
mod clock;
mod controllers;
mod disk;
mod events;
mod failed_disks;
mod failed_reads;
mod fencing;
mod ids;
mod leader;
mod manifests;
mod memo;
mod nodes;
mod objects;
mod promises;
mod scenarios;
mod search;
mod servers;
mod site;
mod takeover;
mod ways_out;

use crate::search::{Bounds, search, wander};
use crate::site::Layout;

const PAIR: Layout = Layout::set("ss");
const WITNESS: Layout = Layout::set("ssv");
const WITNESS_AND_OWN_DISK: Layout = Layout::deployment("ssv").with_own_disk();
const WORKER: Layout = Layout::deployment("ssw");
const THREE_SERVERS: Layout = Layout::set("sss").with_own_disk();
const WITNESS_AND_WORKER: Layout = Layout::deployment("ssvw");
const GROUP: Layout = WITNESS.with_two_volumes();
const LAYOUTS: [Layout; 7] =
    [GROUP, PAIR, WITNESS, WITNESS_AND_OWN_DISK, WORKER, THREE_SERVERS, WITNESS_AND_WORKER];

/// The second event follows any step of the first.
const TWO_EVENTS: Bounds = Bounds { events: 2, interruptions: 1 };

#[test]
fn one_event_violates_no_rule() {
    for layout in LAYOUTS {
        search(layout, Bounds { events: 1, interruptions: 0 });
    }
}

#[test]
fn full_size_two_events_on_two_servers_violate_no_rule() {
    search(PAIR, TWO_EVENTS);
}

#[test]
fn full_size_two_events_with_a_witness_violate_no_rule() {
    search(WITNESS, TWO_EVENTS);
}

#[test]
#[ignore = "needs several minutes"]
fn nightly_two_events_in_the_other_clusters_violate_no_rule() {
    for layout in [GROUP, WITNESS_AND_OWN_DISK, WORKER, THREE_SERVERS, WITNESS_AND_WORKER] {
        search(layout, TWO_EVENTS);
    }
}

#[test]
#[ignore = "needs several minutes"]
fn nightly_three_events_at_rest_violate_no_rule() {
    for layout in [PAIR, WITNESS] {
        search(layout, Bounds { events: 3, interruptions: 0 });
    }
}

#[test]
#[ignore = "needs several minutes"]
fn nightly_random_sequences_violate_no_rule() {
    for layout in LAYOUTS {
        wander(layout, 150, 10);
    }
}
