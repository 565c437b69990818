//! Explains the pods that their node keeps stopped because of a volume.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use plan_core::objects::{name, namespace};
use plan_core::pods::{condition, node_name};
use storage_plan::volume_stop::{CONTINUE, EMPTIED_AT, VolumeStop, WHEN_EMPTIED};

use super::growth::quantity;
use super::volume_move::list_copies;
use super::{Cause, Explainer, Fix, Remedy, message, namespace_flag};

/// The mebibytes that the advised size adds to the usage, which may have been measured before the last writes.
const SIZE_MARGIN_MIB: u64 = 64;

impl Explainer<'_> {
    /// Returns the reason why a pod gets no sandbox, if that is a [`VolumeStop`].
    pub(crate) fn stopped_for_volume(&self, pod: &Pod) -> Option<Cause> {
        if condition(pod, "PodReadyToStartContainers").is_some_and(|ready| ready.status == "True") {
            return None;
        }
        let (ns, pod_name) = (namespace(&pod.metadata), name(&pod.metadata));
        let event = self.latest_event("Pod", ns, pod_name, &["FailedCreatePodSandBox"])?;
        let stop = VolumeStop::parse(message(event))?;
        let (purpose, fix) = match &stop {
            VolumeStop::OverSize { claim, used_mib } => {
                let free = Fix::run(
                    Remedy::Inspect,
                    "or free space on the disk; list its volumes, snapshots and trash",
                    "stead volume ls",
                );
                let size = quantity(used_mib.saturating_add(SIZE_MARGIN_MIB).saturating_mul(1 << 20));
                let resize = self.expand_to(self.world.claims.get(ns, claim)?, size);
                let fix = resize.then("the pod then starts, and you can delete files in it");
                (
                    "so that the other volumes can still write",
                    fix.then(free.on_node(self.world, node_name(pod))),
                )
            }
            VolumeStop::Emptied { claim } => {
                ("so that it does not serve an empty volume", emptied_fix(self.world.claims.get(ns, claim)?))
            }
        };
        let cause = Cause::new(stop.to_string()).fix(fix);
        Some(Cause::new(format!("pod/{pod_name} is stopped, {purpose}")).because([cause]))
    }
}

fn emptied_fix(claim: &PersistentVolumeClaim) -> Fix {
    let (claim_name, flag) = (name(&claim.metadata), namespace_flag(namespace(&claim.metadata)));
    let restore = format!("bring the data back with `stead restore pvc/{claim_name}{flag} --from COPY`");
    let annotate = |text: &str, change: String| {
        Fix::run(Remedy::ChooseCopy, text, format!("stead annotate pvc {claim_name}{flag} {change}"))
    };
    list_copies(claim)
        .then(restore)
        .then(annotate("or continue without the data", format!("{EMPTIED_AT}-")))
        .then(annotate(
            "or do so every time, if the application empties it",
            format!("{WHEN_EMPTIED}={CONTINUE}"),
        ))
}
