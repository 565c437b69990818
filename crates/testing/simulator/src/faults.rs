//! The injected faults and their rates.

use crate::rng::SimRng;

/// The kinds of faults. Summaries count them by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// The API responds with 429, 500 or 503 without applying the request.
    Refused,
    /// The API responds with 409 without applying the request.
    Conflicted,
    /// The connection breaks before the request arrives.
    RequestLost,
    /// The request is applied, but the client gets an error.
    AnswerLost,
    /// The request or its response is delayed.
    Late,
    /// The API server restarts. Acknowledged writes survive.
    ApiRestarted,
    /// Leadership changes, but the former leader keeps running its controllers and serving its clients for a while.
    LeaderUnaware,
    /// A watch ends cleanly, in the middle of a line, or with an error.
    WatchCut,
    /// A watch reports that its resourceVersion is too old.
    WatchExpired,
    /// A watch event is delayed, and so are all later ones.
    WatchDelayed,
    /// A watch delivers an event twice.
    EventRepeated,
    /// The controllers crash just before or after one of their writes is applied.
    ControllersKilled,
    /// A kubelet crashes just before or after one of its writes is applied. Pods keep running.
    KubeletKilled,
    /// A kubelet is down for a while. Pods keep running.
    NodeAway,
    /// A node loses power, which kills all its processes.
    NodeCrashed,
    /// A container crashes.
    ContainerCrashed,
    /// A container is not ready for a while.
    ReadinessLost,
    /// A node evicts a pod, which becomes Failed.
    PodFailed,
}

/// Each fault with its maximum probability per opportunity, in thousandths.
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

/// The fault rates of one run. Some are zero, because constant faults would hide bugs that occur only in their absence
/// ("swarm testing", Groce et al., 2012).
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

    /// Returns the fault's probability in thousandths.
    pub(crate) fn rate(&self, fault: Fault) -> u64 {
        MAX_RATES.iter().position(|(kind, _)| *kind == fault).map_or(0, |index| self.0[index])
    }
}
