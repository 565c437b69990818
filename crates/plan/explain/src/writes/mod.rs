//! Combines the [reports](node_plan::write_report) of a StatefulSet's members into the state of its writes.
//!
//! **Invariant: an outage needs a member that reports an obstacle, and no member that may accept writes.**

mod advice;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use node_plan::write_report::{CONDITION, WriteReport, WriteState};
use plan_core::World;
use plan_core::nodes::{self, is_silent};
use plan_core::objects::is_terminating;
use plan_core::pods::{condition, is_ready, node_name, ready_since};
use plan_core::stateful_sets::ordinals::replicas;

/// The time for which writes may pause for a switchover, and for which a report may lag behind a member's return.
const GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(30);

/// The reason why a StatefulSet accepts no writes. Of several, the first applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    Refused,
    MembersMissing,
    NoQuorum,
    NoPrimary,
}

impl Obstacle {
    fn of(state: WriteState) -> Option<Self> {
        Some(match state {
            WriteState::Refused => Self::Refused,
            WriteState::MembersMissing => Self::MembersMissing,
            WriteState::NoQuorum => Self::NoQuorum,
            WriteState::NoPrimary => Self::NoPrimary,
            WriteState::Accepted | WriteState::Replica | WriteState::Invalid => return None,
        })
    }
}

/// A member and its report.
struct Reporter<'w> {
    pod: &'w Pod,
    report: WriteReport,
}

/// A StatefulSet that accepts no writes.
pub struct Outage<'w> {
    obstacle: Obstacle,
    /// The members that report an obstacle.
    reporters: Vec<Reporter<'w>>,
    /// Whether it has outlasted the [`GRACE_PERIOD`].
    pub(crate) is_lasting: bool,
    /// Whether all members are Ready, and none is stopping.
    pub(crate) is_fully_ready: bool,
}

impl<'w> Outage<'w> {
    /// Returns the set's outage. While all members are Ready, a short one is ignored.
    pub fn of(world: &'w World, set: &'w StatefulSet, now: Timestamp) -> Option<Self> {
        let mut reporters = Vec::new();
        for pod in observed_pods(world, set) {
            match WriteReport::of_pod(pod) {
                Some(report) if report.state == WriteState::Accepted => return None,
                Some(report) if report.state.is_obstacle() => reporters.push(Reporter { pod, report }),
                // The pod or its node may be too old to report.
                None if is_ready(pod) => return None,
                _ => {}
            }
        }
        let obstacle = reporters.iter().filter_map(|reporter| Obstacle::of(reporter.report.state)).min()?;
        let conditions = reporters.iter().filter_map(|reporter| condition(reporter.pod, CONDITION));
        let first_report = conditions.filter_map(|found| Some(found.last_transition_time.as_ref()?.0)).min();
        let last_return = observed_pods(world, set).filter_map(ready_since).max();
        // The clock of a node may be ahead.
        let is_lasting = first_report
            .max(last_return)
            .is_some_and(|since| now.duration_since(since).abs() >= GRACE_PERIOD);
        let ready = observed_pods(world, set).filter(|pod| is_ready(pod) && !is_terminating(&pod.metadata));
        let is_fully_ready = i64::try_from(ready.count()) == Ok(replicas(set));
        let is_wanted = replicas(set) > 0 && !is_terminating(&set.metadata);
        let outage = Self { obstacle, reporters, is_lasting, is_fully_ready };
        (is_wanted && (is_lasting || !is_fully_ready)).then_some(outage)
    }

    /// Returns the predicate of a sentence about the set.
    pub(crate) fn predicate(&self) -> String {
        let reason = match self.obstacle {
            Obstacle::Refused => "it is full or read-only",
            Obstacle::MembersMissing => "it is waiting for absent members",
            Obstacle::NoQuorum => "it has no quorum",
            Obstacle::NoPrimary => "it has no primary",
        };
        format!("accepts no writes: {reason}")
    }
}

/// Returns whether a member reports that it accepts writes.
fn accepts_writes(world: &World, set: &StatefulSet) -> bool {
    observed_pods(world, set)
        .filter_map(WriteReport::of_pod)
        .any(|report| report.state == WriteState::Accepted)
}

/// Returns the pods whose nodes keep their status current.
fn observed_pods<'w>(world: &'w World, set: &'w StatefulSet) -> impl Iterator<Item = &'w Pod> {
    world.pods.owned_by(&set.metadata).map(|pod| &**pod).filter(|pod| {
        if world.is_hidden("Node") {
            // When a node stops reporting, the control plane clears only the condition Ready of its pods.
            return is_ready(pod)
                || condition(pod, "ContainersReady").is_none_or(|found| found.status != "True");
        }
        node_name(pod).is_some_and(|node| is_reporting(world, node))
    })
}

fn is_reporting(world: &World, node: &str) -> bool {
    world.nodes.get("", node).is_some_and(|node| nodes::is_ready(node) && !is_silent(node))
}
