//! What goes wrong in a run, and how often.

use crate::rng::SimRng;

/// The kinds of faults. Their names are what summaries count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// The API says 429, 500 or 503 and does nothing.
    Refused,
    /// The API says 409 and does nothing.
    Conflicted,
    /// The connection breaks before the request arrives.
    RequestLost,
    /// The request takes effect, and the client hears of an error.
    AnswerLost,
    /// The request arrives late, or its answer does.
    Late,
    /// The API ends, and is there again a moment later. What it has acknowledged stays.
    ApiRestarted,
    /// Another server leads, and the former leader goes on for a while, with its controllers and those who ask it.
    LeaderUnaware,
    /// A watch ends: in good order, in the middle of a line, or with an error.
    WatchCut,
    /// A watch says that its place is too old.
    WatchExpired,
    /// A watch tells late, and all that follows too.
    WatchDelayed,
    /// A watch tells an event twice.
    EventRepeated,
    /// The controllers die, right before or after a write of theirs took effect.
    ControllersKilled,
    /// A kubelet dies, right before or after a write of its took effect. Pods run on.
    KubeletKilled,
    /// A kubelet is gone for a while. Pods run on.
    NodeAway,
    /// A machine loses its power: all of its processes end.
    NodeCrashed,
    /// A container ends by itself.
    ContainerCrashed,
    /// A container is not ready for a while.
    ReadinessLost,
    /// A node throws a pod out: it has Failed.
    PodFailed,
}

/// All kinds, with the highest share (in a thousand) at which each strikes when it can.
const MAX_RATES: &[(Fault, u64)] = &[
    (Fault::Refused, 100),
    (Fault::Conflicted, 60),
    (Fault::RequestLost, 60),
    (Fault::AnswerLost, 100),
    (Fault::Late, 60),
    (Fault::ApiRestarted, 60),
    (Fault::LeaderUnaware, 60),
    (Fault::WatchCut, 60),
    (Fault::WatchExpired, 20),
    (Fault::WatchDelayed, 60),
    (Fault::EventRepeated, 100),
    (Fault::ControllersKilled, 40),
    (Fault::KubeletKilled, 20),
    (Fault::NodeAway, 150),
    (Fault::NodeCrashed, 100),
    (Fault::ContainerCrashed, 400),
    (Fault::ReadinessLost, 300),
    (Fault::PodFailed, 150),
];

/// How often each fault strikes in one run. Some never do: faults that are always there would hide what only
/// happens in their absence ("swarm testing", Groce and others, 2012).
#[derive(Clone, Debug)]
pub(crate) struct FaultProfile(Vec<u64>);

impl FaultProfile {
    pub(crate) fn random(rng: &SimRng) -> Self {
        let fault_free = rng.with_probability(100);
        let rate = |&(_, max_rate): &(Fault, u64)| match !fault_free && rng.with_probability(500) {
            true => rng.between(max_rate / 10, max_rate),
            false => 0,
        };
        Self(MAX_RATES.iter().map(rate).collect())
    }

    /// In a thousand.
    pub(crate) fn rate(&self, fault: Fault) -> u64 {
        MAX_RATES.iter().position(|(kind, _)| *kind == fault).map_or(0, |index| self.0[index])
    }
}
