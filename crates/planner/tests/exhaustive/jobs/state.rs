//! A world in a few bytes: one job `import` and its pods.

use std::fmt;

/// How far a pod has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Phase {
    /// It has not ended.
    Running,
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
    pub(super) id: u8,
    pub(super) phase: Phase,
    /// Whether it is being deleted.
    pub(super) is_terminating: bool,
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
        self.phase != Phase::Running
    }

    /// Whether it counts as one that runs.
    pub(super) fn is_active(&self) -> bool {
        !self.has_ended() && !self.is_terminating
    }
}

impl State {
    /// Where the pod is that was made as number `id`.
    pub(super) fn position(&self, id: u8) -> Option<usize> {
        self.pods.iter().position(|pod| pod.id == id)
    }

    /// The pod, changed; it is gone when it is being deleted, has ended and nobody holds it.
    pub(super) fn update_pod(mut self, position: usize, change: impl FnOnce(&mut Pod)) -> Self {
        let pod = &mut self.pods[position];
        change(pod);
        if pod.is_terminating && pod.has_ended() && !pod.is_tracked {
            self.pods.remove(position);
        }
        self
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status {}, successes {:?}:", self.status, self.successes)?;
        for pod in &self.pods {
            let flags = [(pod.is_terminating, ", going"), (!pod.is_tracked, ", let go")];
            let flags: String = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, label)| *label).collect();
            write!(f, " pod {} {:?}{flags};", pod.id, pod.phase)?;
        }
        if self.is_suspended { write!(f, " suspended") } else { Ok(()) }
    }
}
