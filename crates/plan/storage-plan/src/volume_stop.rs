//! The states of a volume for which its node stops its pods, and starts none.
//!
//! The node reports a [`VolumeStop`] as the text of a pod's event, which the users of the namespace can read.

use std::fmt;

use apimachinery::annotations::TEMPLATE_REVISION;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use plan_core::identity::object_ref;
use plan_core::objects::{annotation, label};
use plan_core::pods::{claim_names, writes_to};
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::storage::inventory::bound_claim;
use plan_core::{Action, World};
use serde_json::json;

use crate::copies::Lineage;
use crate::placement::{DiskStep, LocalCopy};

/// The annotation of a PVC with the time of the fork at which its volume was found emptied. A restore forks the
/// volume again, which ends the stop without a write to the PVC.
pub const EMPTIED_AT: &str = "stead.dev/emptied-at";
/// The annotation of a PVC whose pods run on an emptied volume, if its value is [`CONTINUE`].
pub const WHEN_EMPTIED: &str = "stead.dev/when-emptied";
/// The value of [`WHEN_EMPTIED`].
pub const CONTINUE: &str = "continue";

const OVER_SIZE: &str = " is over its size, and its disk is nearly full: it uses ";
const EMPTIED: &str = " was emptied, and a copy has its data";

/// The reason why the pods of a PVC are stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeStop {
    /// See [`crate::space::over_size`]. Pods that only read the volume keep running.
    OverSize {
        /// The name of the PVC.
        claim: String,
        /// Its usage in mebibytes, rounded up.
        used_mib: u64,
    },
    /// All files were deleted, so the application would serve a wrong state and write on top of it.
    Emptied {
        /// The name of the PVC.
        claim: String,
    },
}

impl VolumeStop {
    /// Finds a stop at the end of an event's message.
    pub fn parse(message: &str) -> Option<Self> {
        let (_, text) = message.rsplit_once("pvc/")?;
        if let Some(claim) = text.strip_suffix(EMPTIED) {
            return Some(Self::Emptied { claim: claim.to_owned() });
        }
        let (claim, used) = text.split_once(OVER_SIZE)?;
        Some(Self::OverSize { claim: claim.to_owned(), used_mib: used.strip_suffix("Mi")?.parse().ok()? })
    }

    /// Returns whether a pod in the PVC's namespace must not run.
    pub fn applies_to(&self, pod: &Pod) -> bool {
        match self {
            Self::OverSize { claim, .. } => writes_to(pod, claim),
            Self::Emptied { claim } => claim_names(pod).any(|mounted| mounted == claim.as_str()),
        }
    }
}

impl fmt::Display for VolumeStop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OverSize { claim, used_mib } => write!(f, "pvc/{claim}{OVER_SIZE}{used_mib}Mi"),
            Self::Emptied { claim } => write!(f, "pvc/{claim}{EMPTIED}"),
        }
    }
}

/// Returns the time of the fork at which a PVC's volume was found emptied, unless the user has accepted that.
pub fn emptied_at(claim: &PersistentVolumeClaim) -> Option<Timestamp> {
    let time = annotation(&claim.metadata, EMPTIED_AT)?.parse().ok()?;
    (annotation(&claim.metadata, WHEN_EMPTIED) != Some(CONTINUE)).then_some(time)
}

/// Returns whether the data with this lineage is still that which was found emptied.
pub fn is_emptied(claim: &PersistentVolumeClaim, lineage: &Lineage) -> bool {
    emptied_at(claim).is_some_and(|time| lineage.forked_at() == Some(time))
}

/// Returns the write that stops the pods of a volume which has lost its data. It precedes `steps`, which are those of
/// [`forks`](crate::placement::reverts::forks) for the `live` copy.
pub fn record_emptied(world: &World, volume: &str, live: &LocalCopy, steps: &[DiskStep]) -> Option<Action> {
    let Some(DiskStep::ForkVolume(lineage)) = steps.last().filter(|_| live.history.marks.has_lost_data)
    else {
        return None;
    };
    let (namespace, claim_name) = bound_claim(world, volume)?;
    let claim = world.claims.get(&namespace, &claim_name)?;
    let mut sets = world.stateful_sets.in_namespace(&namespace);
    if annotation(&claim.metadata, WHEN_EMPTIED) == Some(CONTINUE)
        || sets.any(|set| ordinal_of_claim(set, &claim_name).is_some() && replaces_its_data(set))
    {
        return None;
    }
    let patch = json!({"metadata": {"annotations": {EMPTIED_AT: lineage.forked_at()?.to_string()}}});
    Some(Action::Patch { target: object_ref(&**claim), patch })
}

/// Returns whether a set's pods replace all their files on purpose. A member does so to copy the data of its peers.
/// Generated PostgreSQL does so in a major upgrade, and never initializes an existing database again.
fn replaces_its_data(set: &StatefulSet) -> bool {
    let is_generated_postgres = annotation(&set.metadata, TEMPLATE_REVISION).is_some()
        && label(&set.metadata, "app.kubernetes.io/name") == Some("postgres");
    is_generated_postgres || set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1) > 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume_move::tests::Cluster;

    const CLAIM: &str = "data-db-0";

    #[test]
    fn stop_is_found_in_the_event_of_a_pod() {
        let claim = || CLAIM.to_owned();
        for stop in
            [VolumeStop::OverSize { claim: claim(), used_mib: 7 }, VolumeStop::Emptied { claim: claim() }]
        {
            assert_eq!(VolumeStop::parse(&format!("Failed to create pod sandbox: {stop}")), Some(stop));
        }
        assert_eq!(VolumeStop::parse("pvc/data is missing"), None);
    }

    #[test]
    fn reader_of_a_volume_over_its_size_keeps_running() {
        for (is_read_only, expected) in [(false, true), (true, false)] {
            let mut cluster = Cluster::new(&[CLAIM]);
            let mount = json!({"name": "v", "mountPath": "/v", "readOnly": is_read_only});
            let spec = json!({"containers": [{"name": "main", "volumeMounts": [mount]}],
                "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": CLAIM}}]});
            cluster.put("Pod", "p", json!({"spec": spec}));
            let world = cluster.world();
            let pod = world.pods.get("ns", "p").unwrap();
            assert_eq!(
                VolumeStop::OverSize { claim: CLAIM.to_owned(), used_mib: 1 }.applies_to(pod),
                expected
            );
            assert!(VolumeStop::Emptied { claim: CLAIM.to_owned() }.applies_to(pod));
            assert!(!VolumeStop::Emptied { claim: "other".to_owned() }.applies_to(pod));
        }
    }

    #[test]
    fn emptied_volume_is_stopped_until_it_is_restored_or_accepted() {
        let forked = Lineage::default().as_of(Timestamp::UNIX_EPOCH).fork(Timestamp::constant(9, 5));
        let steps = [DiskStep::ForkVolume(forked.clone())];
        let mut cluster = Cluster::new(&[CLAIM]);
        let mut live = LocalCopy::default();
        assert_eq!(record_emptied(&cluster.world(), CLAIM, &live, &steps), None, "a spool or a revert");

        live.history.marks.has_lost_data = true;
        let Some(Action::Patch { patch, .. }) = record_emptied(&cluster.world(), CLAIM, &live, &steps) else {
            panic!("the PVC is not marked")
        };
        cluster.put("PersistentVolumeClaim", CLAIM, patch);
        let is_stopped = |cluster: &Cluster, lineage| {
            is_emptied(cluster.world().claims.get("ns", CLAIM).unwrap(), lineage)
        };
        assert!(is_stopped(&cluster, &forked));
        let restored = forked.as_of(Timestamp::constant(10, 0)).fork(Timestamp::constant(20, 0));
        assert!(!is_stopped(&cluster, &restored));

        let set = |replicas: u32| {
            json!({"spec": {"replicas": replicas, "selector": {}, "template": {},
                "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}})
        };
        for (replicas, expected) in [(3, false), (1, true)] {
            cluster.put("StatefulSet", "db", set(replicas));
            assert_eq!(record_emptied(&cluster.world(), CLAIM, &live, &steps).is_some(), expected);
        }
        cluster.put(
            "PersistentVolumeClaim",
            CLAIM,
            json!({"metadata": {"annotations": {WHEN_EMPTIED: CONTINUE}}}),
        );
        assert!(!is_stopped(&cluster, &forked));
    }
}
