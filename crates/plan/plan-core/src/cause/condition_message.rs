//! The wording of the waits that StatefulSets and DaemonSets report in their conditions. `stead why` reuses it.

use std::fmt;

use apimachinery::annotations::{PAUSED, SKIP_SNAPSHOT};

use self::Sentence::{Clause, Named, Predicate};
use super::{ExpansionObstacle, ExpansionProgress, HoldWait, RolloutWait, WaitCause, Waiting};
use crate::identity::{ObjectRef, display_name};
use crate::suggested_fix::SuggestedFix;

/// The description of a wait, by its grammatical subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sentence {
    /// A predicate of the waiter, which is called "it" where the context names it.
    Predicate(String),
    /// A predicate of the waiter, which is always named.
    Named(String),
    /// A clause with its own subject.
    Clause(String),
}

impl Sentence {
    /// Returns the text for a context that already identifies the waiter.
    pub fn in_context(self, waiter: &ObjectRef) -> String {
        match self {
            Predicate(text) => format!("it {text}"),
            Named(text) => format!("{} {text}", display_name(waiter)),
            Clause(text) => text,
        }
    }

    /// Returns the text, starting with the waiter's name.
    pub fn standalone(self, waiter: &ObjectRef) -> String {
        match self {
            Predicate(text) | Named(text) => format!("{} {text}", display_name(waiter)),
            Clause(text) => format!("{}: {text}", display_name(waiter)),
        }
    }
}

impl Waiting {
    /// Returns the condition message, including how to end a hold, or `None` if conditions do not report this cause.
    pub fn condition_message(&self) -> Option<String> {
        let sentence = match &self.cause {
            WaitCause::Rollout(wait) => wait.sentence(&self.blocker.name),
            WaitCause::Hold(hold) => hold.sentence(),
            _ => return None,
        };
        let text = sentence.in_context(&self.waiter);
        Some(match &self.fix {
            Some(SuggestedFix::ResumeStatefulSet) => {
                format!("{text}; to resume, remove the annotation {PAUSED}")
            }
            Some(SuggestedFix::ResumeDeployment) => {
                format!("{text}; to resume, set spec.paused to false")
            }
            Some(SuggestedFix::LowerPartition) => {
                format!("{text}; lower spec.updateStrategy.rollingUpdate.partition to update them")
            }
            Some(SuggestedFix::SkipSnapshot(snapshot)) => {
                format!("{text}; to update without a snapshot, set the annotation {SKIP_SNAPSHOT}={snapshot}")
            }
            Some(SuggestedFix::ReplacePod(pod)) => format!("{text}, for instance: delete pod {pod}"),
            _ => text,
        })
    }
}

impl RolloutWait {
    /// Describes the wait for the object named `blocker`.
    pub fn sentence(&self, blocker: &str) -> Sentence {
        match self {
            Self::UpdateSnapshot { snapshot, .. } => {
                Clause(format!("the update is held until groupsnapshot/{snapshot} is complete"))
            }
            Self::RelatedSnapshots { .. } => {
                Clause("the update is held until its databases have snapshots".to_owned())
            }
            Self::NewPodImages => {
                Clause("the old pod keeps running until the images of the new one are present".to_owned())
            }
            Self::NewPodCannotStart { obstacle } => {
                Clause(format!("the old pod keeps running, because the new one could not start: {obstacle}"))
            }
            Self::PodsUnavailable { count: 1 } => Clause(format!("{blocker} is not available yet")),
            Self::PodsUnavailable { count } => {
                Clause(format!("{count} pods are not available yet, including {blocker}"))
            }
            Self::NameHeldByTerminatingPod => Clause(format!(
                "{blocker} will be created once the existing pod with that name has terminated"
            )),
            Self::NameHeldByForeignPod => Clause(format!(
                "{blocker} cannot be created: a pod with that name exists and does not belong to the \
             StatefulSet; delete it"
            )),
            Self::OldClaimTerminating { pod } => Clause(format!(
                "{pod} is waiting for the removal of its old PVC {blocker}, which is being deleted"
            )),
            Self::OldClaimStale { pod } => Clause(format!(
                "{pod} is waiting for the removal of its old PVC {blocker}, which is owned by the \
             previous pod"
            )),
            Self::PodTerminating { next } => in_order(next.as_deref(), blocker, "terminate"),
            Self::PodNotReady { next } => in_order(next.as_deref(), blocker, "be Ready"),
            Self::MinReadySeconds { next, seconds } => {
                in_order(next.as_deref(), blocker, &format!("be Ready for {seconds} s (minReadySeconds)"))
            }
            Self::CondemnedUnhealthy => Clause(format!(
                "{blocker} is one of several pods that are not Ready: scale-down continues once it is \
             Ready or you delete it"
            )),
            Self::SurvivorUnavailable { pod } => {
                Clause(format!("{pod} will be deleted once the remaining pod {blocker} is available"))
            }
            Self::UpdateBlocked { pod } => {
                let blocker = if pod == blocker { "it" } else { blocker };
                Clause(format!("{pod} will be updated once {blocker} is available"))
            }
            Self::ClaimExpanding { size: None, progress } => {
                Clause(format!("{blocker} is expanding; {progress}"))
            }
            Self::ClaimExpanding { size: Some(size), progress } => {
                Clause(format!("{blocker} is expanding to {size}; {progress}"))
            }
            Self::ClaimCannotExpand { claim, size, obstacle, progress } => {
                Clause(format!("{claim} cannot be expanded to {size}: {obstacle}; {progress}"))
            }
            Self::DaemonTerminating { node } => {
                Clause(format!("the next pod on node {node} is waiting for {blocker} to terminate"))
            }
            Self::DaemonBackoff { node, seconds, failures } => Clause(format!(
                "node {node} gets its next pod in {seconds} s, after {failures} consecutive failures"
            )),
        }
    }
}

impl HoldWait {
    /// Describes the hold, without advice.
    pub fn sentence(&self) -> Sentence {
        match self {
            Self::DeletingWithPods => Predicate("is being deleted along with its pods".to_owned()),
            Self::DeletingStatefulSet => Predicate(
                "is being deleted with its pods; its PVCs are deleted only if the retention policy \
             requires it"
                    .to_owned(),
            ),
            Self::Paused { outdated, total } => {
                Predicate(format!("is paused: {outdated} of {total} pods are outdated"))
            }
            Self::OnDelete { outdated, total } => Clause(format!(
                "{outdated} of {total} pods are outdated and are replaced when you delete them \
             (OnDelete)"
            )),
            Self::Partition { partition, blocked, total } => Clause(format!(
                "the partition ({partition}) keeps {blocked} of {total} pods at their revision"
            )),
            Self::DaemonOnDelete { outdated, nodes } => Clause(format!(
                "{outdated} of {nodes} nodes run a pod of an older template, which is replaced when \
             you delete it (OnDelete)"
            )),
            Self::DeploymentPaused => Predicate("is paused".to_owned()),
        }
    }
}

fn in_order(next: Option<&str>, blocker: &str, goal: &str) -> Sentence {
    match next {
        Some(next) => Clause(format!("{next} is waiting for {blocker} to {goal}")),
        None => Named(format!("is waiting for {blocker} to {goal}")),
    }
}

impl fmt::Display for ExpansionProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} PVCs are as large as their template", self.done, self.total)
    }
}

impl fmt::Display for ExpansionObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StorageClass(class) => {
                write!(f, "its StorageClass {class:?} does not set allowVolumeExpansion: true")
            }
            Self::StaticVolume(volume) => {
                write!(f, "volume {volume} is a manually created local or hostPath volume")
            }
        }
    }
}
