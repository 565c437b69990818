//! Explains moves, standby copies, and volumes whose location is not confirmed.

use apimachinery::annotations::MAX_STANDBY_AGE;
use apimachinery::time::human_duration;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use plan_core::Waiting;
use plan_core::cause::Sentence::{self, Predicate};
use plan_core::fencing::is_lost;
use plan_core::objects::{controller_of, name, namespace};
use plan_core::pods::{claim_names, node_name};
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::storage::inventory::pods_using_claim;
use plan_core::storage::matching::volume_of;
use plan_core::workload::Workload;
use storage_plan::failover::replication_warning;
use storage_plan::placement::{DATA_MISSING, Location, home, kept};
use storage_plan::protection::recorded_backup;
use storage_plan::standby::{self, DISK_FAILED, StandbyWait};
use storage_plan::volume_move::images::SHARE_WITH_STANDBY;
use storage_plan::volume_move::{MovePhase, MoveWait, Unit, moves_of};

use super::api_text::pull::{self, PullFailure};
use super::{Cause, Explainer, Fix, Remedy, namespace_flag};

const PVC: &str = "PersistentVolumeClaim";

pub(crate) fn move_sentence(wait: &MoveWait, waiting: &Waiting) -> Sentence {
    Predicate(match wait {
        MoveWait::Reported(summary) => summary.clone(),
        wait => format!("is {}", wait.message(&waiting.blocker, &waiting.waiter.namespace)),
    })
}

pub(crate) fn standby_sentence(wait: &StandbyWait) -> Sentence {
    let failure = |error: &str| {
        if error.is_empty() { String::new() } else { format!("; the last sync failed: {error}") }
    };
    Predicate(match wait {
        StandbyWait::NoNode => {
            "has no node: add a second Ready node that has the disk of the StorageClass and enough free space"
                .to_owned()
        }
        StandbyWait::FirstSync { progress: Some(progress), .. } => format!("is not complete yet: {progress}"),
        StandbyWait::FirstSync { error, .. } => format!("is not complete yet{}", failure(error)),
        StandbyWait::Stale { age, error } => format!("is {} old{}", human_duration(*age), failure(error)),
        StandbyWait::Paused { age, node, error } => format!(
            "is {} old and is kept, but its syncs are paused until the changes fit on node {node}: {error}",
            human_duration(*age)
        ),
        StandbyWait::Unrecorded => {
            "was found on a disk without the record of its syncs, so it is not promoted automatically: start its \
             volume's node, or give up the later writes with `stead volume promote`"
                .to_owned()
        }
        StandbyWait::MissedFinalSync => {
            "missed the final sync when its volume's node shut down, so it is not promoted automatically: start that \
             node, or give up the last writes with `stead volume promote`"
                .to_owned()
        }
        StandbyWait::TooOld { age, limit } => format!(
            "was {} old when its volume's node was last seen, so it is not promoted automatically ({MAX_STANDBY_AGE} is \
             {}): start that node, or give up those writes with `stead volume promote`",
            human_duration(*age),
            human_duration(*limit)
        ),
        StandbyWait::DiskFailed { obstacle: None } => format!("is no longer synced, because {DISK_FAILED}"),
        StandbyWait::DiskFailed { obstacle: Some(obstacle) } => format!(
            "is no longer synced, because {DISK_FAILED}; it is promoted once its node can run the pod, but {obstacle}"
        ),
        StandbyWait::TooOldForFailedDisk { age, limit } => format!(
            "was {} old at the last possible write to its pod's failed disk, so it is not promoted automatically \
             ({MAX_STANDBY_AGE} is {}): repair the disk, or give up those writes with `stead volume promote`",
            human_duration(*age),
            human_duration(*limit)
        ),
        StandbyWait::UnknownAge => {
            "has an unknown age, because a clock was set back after its last sync, so it is not promoted automatically: \
             let it sync again, or give up the later writes with `stead volume promote`"
                .to_owned()
        }
        StandbyWait::InvalidMaxAge(value) => format!(
            "is not promoted automatically, because {MAX_STANDBY_AGE} is {value:?}: set a duration such as 10m, or run \
             `stead volume promote`"
        ),
        StandbyWait::PredatesRestore => {
            "has the data from before its volume was restored, so it is not promoted automatically: start or repair the \
             volume's node, or give up the restore with `stead volume promote`"
                .to_owned()
        }
        StandbyWait::PromotionFailed(message) => format!("was not promoted automatically: {message}"),
        StandbyWait::UnprotectedSibling(claim) => format!(
            "cannot be promoted, because its pod also uses pvc/{claim}, which has no standby copy: move that PVC to a \
             StorageClass with standbyCopies"
        ),
    })
}

pub(crate) fn list_copies(claim: &PersistentVolumeClaim) -> Fix {
    let (claim, flag) = (name(&claim.metadata), namespace_flag(namespace(&claim.metadata)));
    Fix::run(Remedy::Inspect, "list its copies", format!("stead volume copies {claim}{flag}"))
}

/// Reports the copies that are set aside. They have their own alert.
pub(crate) fn kept_copies(claim: &PersistentVolumeClaim) -> Option<Cause> {
    let claim_name = name(&claim.metadata);
    let copies = kept::of(claim).map(kept::message).collect::<Vec<_>>();
    let advice =
        "on that node, give it to a PVC with `stead volume adopt`, or delete it with `stead volume rm`";
    (!copies.is_empty()).then(|| {
        Cause::expected(format!("pvc/{claim_name} continued from older data: {}", copies.join("; ")))
            .fix(list_copies(claim).then(advice))
    })
}

impl<'w> Explainer<'w> {
    /// Returns the names of the PVCs of a workload or a pod, or of one PVC.
    pub(crate) fn claims_of(&self, kind: &str, ns: &str, object: &str) -> Vec<String> {
        let world = self.world;
        match (kind, world.stateful_sets.get(ns, object)) {
            ("StatefulSet", Some(set)) if self.is_brief => world
                .pods
                .owned_by(&set.metadata)
                .flat_map(|pod| claim_names(pod))
                .map(String::from)
                .collect(),
            ("StatefulSet", Some(set)) => {
                let names = world.claims.in_namespace(ns).map(|claim| name(&claim.metadata));
                names.filter(|claim| ordinal_of_claim(set, claim).is_some()).map(str::to_owned).collect()
            }
            ("Deployment", _) => {
                let deployment = world.deployments.get(ns, object).map(|found| Workload::Deployment(found));
                deployment.into_iter().flat_map(Workload::shared_claims).map(str::to_owned).collect()
            }
            ("Pod", _) => world
                .pods
                .get(ns, object)
                .into_iter()
                .flat_map(|pod| claim_names(pod))
                .map(String::from)
                .collect(),
            (PVC, _) => vec![object.to_owned()],
            _ => Vec::new(),
        }
    }

    /// Returns the moves, standby copies and promotions of the PVCs of a workload or a pod, or of one PVC.
    pub(crate) fn volume_copies(&mut self, kind: &str, ns: &str, object: &str) -> Vec<Cause> {
        let world = self.world;
        let mut causes = Vec::new();
        let claims = self.claims_of(kind, ns, object);
        for claim in claims.iter().filter_map(|claim| world.claims.get(ns, claim)) {
            let moves = moves_of(world, claim).map(|running| ("VolumeMove", name(&running.metadata)));
            let copy = world
                .standby_copies
                .get(ns, name(&claim.metadata))
                .map(|copy| ("StandbyCopy", name(&copy.metadata)));
            for (kind, object) in moves.chain(copy) {
                if !self.has_visited(kind, ns, object) {
                    causes.push(self.explain_object(kind, ns, object));
                }
            }
            if !self.has_visited("VolumeLocation", ns, name(&claim.metadata)) {
                self.visited.insert((
                    "VolumeLocation".to_owned(),
                    ns.to_owned(),
                    name(&claim.metadata).to_owned(),
                ));
                causes.extend(self.unconfirmed_location(claim));
                causes.extend(self.unreadable_record(claim));
                causes.extend(kept_copies(claim));
                causes.extend(self.pods_left_behind(claim));
                causes.extend(self.possible_promotion(claim));
                causes.extend(self.missing_standby_image(claim));
                causes.extend(self.pending_return(claim));
                causes.extend(self.past_promotions(claim));
            }
        }
        causes
    }

    /// Explains a PVC whose pods cannot be scheduled until a move has switched it to the new copy.
    pub(crate) fn moving_claim(&mut self, ns: &str, claim_name: &str) -> Option<Cause> {
        let holder = storage_plan::volume_move::holder(self.world, self.world.claims.get(ns, claim_name)?)?;
        let holder = self.explain_object("VolumeMove", ns, name(&holder.metadata));
        Some(Cause::expected(format!("pvc/{claim_name} is being moved")).because([holder]))
    }

    /// Reports the pods that a restored state has bound to a node that the volume has left.
    fn pods_left_behind(&self, claim: &'w PersistentVolumeClaim) -> Vec<Cause> {
        let ns = namespace(&claim.metadata);
        let claim_name = name(&claim.metadata);
        let moved = volume_of(self.world, claim)
            .filter(|volume| Location::of(volume).generation > 0 && !Location::of(volume).is_unsettled());
        let Some(node) = moved.map(|volume| home(self.world, volume)) else { return Vec::new() };
        let is_left = |pod: &&Pod| {
            controller_of(&pod.metadata).is_none() && node_name(pod).is_some_and(|bound| bound != node)
        };
        let causes = pods_using_claim(self.world, ns, claim_name).filter(is_left).map(|pod| {
            let pod = name(&pod.metadata);
            Cause::new(format!(
                "pod/{pod} has no controller, and cannot follow pvc/{claim_name} to node {node}"
            ))
            .fix("delete the pod, and create it again without spec.nodeName")
        });
        causes.collect()
    }

    /// Advises a promotion if the PVC's node or data is lost. A user who cannot see nodes gets the advice once the pod
    /// has lost its node and the syncs fail.
    fn possible_promotion(&self, claim: &'w PersistentVolumeClaim) -> Option<Cause> {
        let world = self.world;
        let ns = namespace(&claim.metadata);
        let claim_name = name(&claim.metadata);
        let copy = world.standby_copies.get(ns, claim_name)?;
        let synced = copy.sync_time()?;
        let age = match standby::age(synced, self.now) {
            Some(_) => format!("{} old", self.age(synced)),
            None => standby::describe_age(synced, self.now),
        };
        let volume = if world.is_hidden("Node") { None } else { volume_of(world, claim) };
        let problem = match volume.map(|volume| home(world, volume)) {
            _ if moves_of(world, claim).any(|running| running.spec.promote) => return None,
            Some(node) if is_lost(world, node) => format!("is on node {node}, which is lost"),
            _ if copy.status.message == DISK_FAILED => "needs a disk that has failed".to_owned(),
            _ if copy.status.message.contains(DATA_MISSING) => "has lost its data or its disk".to_owned(),
            None if !copy.status.message.is_empty()
                && pods_using_claim(world, ns, claim_name).next().is_none() =>
            {
                "may be lost with its node".to_owned()
            }
            _ => return None,
        };
        let warning = Unit::of(world, ns, claim_name).replica.and_then(|(set, _)| replication_warning(set));
        let cause = Cause::new(format!("pvc/{claim_name} {problem}")).because(warning.map(Cause::new));
        Some(cause.because(self.newer_backup(ns, claim_name, copy.sync_time()?)).fix(Fix::run(
            Remedy::PromoteStandby,
            format!("continue with its standby copy on node {}, which is {age}", copy.spec.node_name),
            format!("stead volume promote {claim_name}{} --yes", namespace_flag(ns)),
        )))
    }

    /// Names a backup that has writes which a standby copy lacks, as after its syncs have paused.
    fn newer_backup(&self, ns: &str, claim: &str, synced: Timestamp) -> Option<Cause> {
        let workloads = Workload::of_claim(self.world, ns, claim);
        // A backup whose repository is down for now has those writes too.
        let backup =
            workloads.filter_map(|one| recorded_backup(self.world, one)).find(|last| last.time > synced)?;
        Some(Cause::new(format!(
            "backup {} is {} old, and so newer than the standby copy: a promotion loses writes that it has",
            backup.id,
            self.age(backup.time)
        )))
    }

    fn missing_standby_image(&self, claim: &PersistentVolumeClaim) -> Option<Cause> {
        let copy = self.world.standby_copies.get(namespace(&claim.metadata), name(&claim.metadata))?;
        let error = Some(&*copy.status.image_error).filter(|error| !error.is_empty())?;
        let node = &copy.spec.node_name;
        let claim = name(&claim.metadata);
        let advice = match pull::classify("", error) {
            PullFailure::Unauthorized => format!(
                "to let node {node} use the pod's pull Secret before a promotion, annotate that Secret with \
                 {SHARE_WITH_STANDBY}=true"
            ),
            _ => format!("fix the pull, or run `stead image import` on node {node}"),
        };
        let text = format!("node {node} has the standby copy of pvc/{claim}, but lacks an image of its pod");
        Some(Cause::healthy(text).output(pull::without_advice(error)).fix(advice))
    }

    fn past_promotions(&self, claim: &PersistentVolumeClaim) -> Vec<Cause> {
        let moves = self.world.volume_moves.in_namespace(namespace(&claim.metadata));
        let completed = moves.filter(|found| found.status.phase == MovePhase::Completed);
        let volumes = completed
            .flat_map(|found| &found.status.volumes)
            .filter(|moved| moved.claim == name(&claim.metadata));
        let causes = volumes.filter_map(|moved| {
            let claim = &moved.claim;
            let node = &moved.source_node;
            let old = moved.kept_as.as_ref()?;
            Some(Cause::healthy(format!(
                "pvc/{claim} was promoted from its standby copy; node {node} keeps the old data as volume {old} until \
                 you delete it"
            )))
        });
        causes.collect()
    }
}
