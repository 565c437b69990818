//! A world in a few bytes: one job `import` and its pods.

use std::fmt;

/// How far a pod has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Phase {
    /// It has not ended.
    Runs,
    /// It has succeeded.
    Succeeded,
    /// It has failed, and the pause after that is not over.
    JustFailed,
    /// It has failed long ago.
    Failed,
}

/// A pod of the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Pod {
    /// Which of the pods it is that the planner has ever made, by name and what else differs.
    pub(super) made: u8,
    pub(super) phase: Phase,
    /// Whether it is being deleted.
    pub(super) is_going: bool,
    /// Whether it has the finalizer of pods that were not counted.
    pub(super) is_tracked: bool,
}

/// The true state of a small world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct State {
    /// By when they were first made.
    pub(super) pods: Vec<Pod>,
    /// Which of the statuses it is that the planner has ever written.
    pub(super) status: u16,
    pub(super) is_suspended: bool,
    /// Whether the job has the annotation with its last failure.
    pub(super) has_last_failure: bool,
    /// How often somebody has suspended the job.
    pub(super) suspensions: u8,
    /// How many pods have ever succeeded, by their index, but for those that the job had given up before.
    pub(super) successes: [u8; 2],
}

impl Pod {
    pub(super) fn has_ended(&self) -> bool {
        self.phase != Phase::Runs
    }

    /// Whether it counts as one that runs.
    pub(super) fn is_active(&self) -> bool {
        !self.has_ended() && !self.is_going
    }
}

impl State {
    /// Where the pod is that was made as number `made`.
    pub(super) fn place(&self, made: u8) -> Option<usize> {
        self.pods.iter().position(|pod| pod.made == made)
    }

    /// The pod, changed; it is gone when it is being deleted, has ended and nobody holds it.
    pub(super) fn with(mut self, place: usize, change: impl FnOnce(&mut Pod)) -> Self {
        let pod = &mut self.pods[place];
        change(pod);
        if pod.is_going && pod.has_ended() && !pod.is_tracked {
            self.pods.remove(place);
        }
        self
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status {}, successes {:?}:", self.status, self.successes)?;
        for pod in &self.pods {
            let words = [(pod.is_going, ", going"), (!pod.is_tracked, ", let go")];
            let words: String = words.iter().filter(|(is_so, _)| *is_so).map(|(_, word)| *word).collect();
            write!(f, " pod {} {:?}{words};", pod.made, pod.phase)?;
        }
        if self.is_suspended { write!(f, " suspended") } else { Ok(()) }
    }
}
