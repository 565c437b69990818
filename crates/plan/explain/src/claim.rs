//! Explains PVCs that are pending, lost or terminating.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use plan_core::objects::{annotation, controller_of, has_finalizer, is_terminating, name, namespace};
use plan_core::phases::claim_phase;
use plan_core::pods::{claim_names, claimed_volumes};
use plan_core::snapshots::CLAIM_CLONED;
use plan_core::stateful_sets::identity::parent_and_ordinal;
use plan_core::storage::matching::{class_name, volume_name, volume_of};
use plan_core::storage::provisioner::{PROVISIONED_BY, PROVISIONER, disk_error};
use plan_core::storage::{self, SELECTED_NODE, Source, source};
use plan_core::{Key, Planner, Waiting};
use planner::ephemeral_volume;
use planner::volume_binder::{VolumeBinder, reasons};
use serde_json::json;
use storage_plan::restore::held_by;

use super::{Cause, Explainer, Fix, Remedy, create_fix, external_finalizers, namespace_flag, wait_message};

/// The provisioner of StorageClasses for statically provisioned volumes.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

impl Explainer<'_> {
    pub(crate) fn claim(&mut self, ns: &str, claim_name: &str) -> Cause {
        let world = self.world;
        let Some(claim) = world.claims.get(ns, claim_name) else {
            return self.missing_claim(ns, claim_name);
        };
        let plan = VolumeBinder.plan(self.world, &Key::new(ns, claim_name), self.now);
        let waiting = plan.waiting_on.into_iter().next();
        let is_held_by_clones =
            is_terminating(&claim.metadata) && has_finalizer(&claim.metadata, CLAIM_CLONED);
        if let Some(waiting) = &waiting
            && self.depends_on_hidden_kinds(waiting)
        {
            return match held_by(claim) {
                Some(holder) => self.held_claim(claim, &holder),
                None if is_held_by_clones => self.clone_source(claim),
                None => self.claim_from_events(claim, ns, claim_name),
            };
        }
        let is_only_held =
            waiting.as_ref().is_none_or(|waiting| waiting.reason == reasons::WAIT_FOR_FIRST_CONSUMER);
        if let Some(holder) = held_by(claim).filter(|_| is_only_held) {
            return self.held_claim(claim, &holder);
        }
        let Some(waiting) = waiting else {
            if let Some(blocked) = external_finalizers("pvc", &claim.metadata) {
                return Cause::new(format!("pvc/{claim_name} is being deleted")).because([blocked]);
            }
            if is_held_by_clones {
                return self.clone_source(claim);
            }
            if let Some(error) = volume_of(world, claim).and_then(|volume| disk_error(world, volume)) {
                return Cause::new(format!("pvc/{claim_name} cannot be mounted: {error}"));
            }
            return match volume_name(claim) {
                Some(volume) => Cause::healthy(format!("pvc/{claim_name} is bound to volume {volume}")),
                None => Cause::new(format!("pvc/{claim_name} is about to be bound")),
            };
        };
        self.waiting_claim(claim, waiting)
    }

    /// Explains a PVC for which the volume binder reports a wait.
    fn waiting_claim(&mut self, claim: &PersistentVolumeClaim, waiting: Waiting) -> Cause {
        let (ns, claim_name) = (namespace(&claim.metadata), name(&claim.metadata));
        let full_message = wait_message(&waiting);
        let message = full_message.trim_end_matches('.');
        let cause = Cause::new(format!("pvc/{claim_name} has no volume: {message}"));
        let class = class_name(claim).unwrap_or_default();
        let owner = volume_name(claim).and_then(|volume| self.volume_owner(volume));
        match waiting.reason {
            // Statically provisioned volumes need no StorageClass object.
            reasons::STORAGE_CLASS_MISSING if self.volumes_of_class(class).next().is_some() => {
                let text = format!("pvc/{claim_name} has no volume: none of class \"{class}\" fits");
                Cause::new(text)
                    .because(self.volume_mismatches(claim, None))
                    .fix(self.provide_volume_advice())
            }
            reasons::STORAGE_CLASS_MISSING => {
                let missing = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
                    "metadata": {"name": class}, "provisioner": PROVISIONER});
                cause.fix(create_fix(Remedy::CreateStorageClass, &missing, "").then(self.other_classes()))
            }
            reasons::NO_MATCHING_VOLUME => {
                cause.because(self.volume_mismatches(claim, None)).fix(self.provide_volume_advice())
            }
            reasons::WAIT_FOR_FIRST_CONSUMER => {
                let text = format!(
                    "pvc/{claim_name} has no volume yet: class {class} creates one when a pod that mounts it has a \
                     node (WaitForFirstConsumer)"
                );
                let consumers = self.claim_consumers(ns, claim_name);
                Cause::expected(text).because(consumers)
            }
            reasons::PROVISIONING => self.provisioning(claim, class),
            reasons::NO_SUITABLE_DISK => cause.because(self.unfit_disks(claim)),
            reasons::SOURCE_NOT_READY => self.unpopulated_claim(claim, claim_name, message),
            reasons::PROVISIONING_FAILED => cause.fix(
                "the PVC spec and StorageClass parameters are immutable: delete and recreate the \
                     incorrect one",
            ),
            reasons::VOLUME_MISMATCH => cause.fix(
                "recreate the PVC with the PV's storageClassName (\"\" for none), volumeMode and access modes, \
                 and at most its size",
            ),
            reasons::CLAIM_IN_USE => self.claim_in_use(claim, waiting),
            reasons::EXPANDING => {
                let failed = ["VolumeResizeFailed", "FileSystemResizeFailed"];
                let failed = self.latest_event("PersistentVolumeClaim", ns, claim_name, &failed);
                let failed = failed.map(|event| {
                    let detail = event.message.as_deref().unwrap_or_default();
                    Cause::new("the last attempt failed").output(detail)
                });
                Cause::new(message).because(self.csi_expansion(claim).or(failed))
            }
            reasons::CLAIM_LOST if owner.is_none() => {
                Cause::new(format!("pvc/{claim_name} is Lost: {full_message}"))
                    .fix("restore the PersistentVolume, or delete the PVC to start over without the data")
            }
            reasons::VOLUME_MISSING | reasons::VOLUME_TAKEN | reasons::CLAIM_LOST => cause
                .because(owner)
                .fix("delete the PVC and create it with another spec.volumeName, or without one"),
            _ => cause,
        }
    }

    /// Returns whether the wait depends on PVs or StorageClasses that the user cannot read.
    fn depends_on_hidden_kinds(&self, waiting: &Waiting) -> bool {
        let required_kinds: &[&str] = match waiting.reason {
            reasons::CLAIM_IN_USE | reasons::SOURCE_NOT_READY => return false,
            reasons::VOLUME_MISSING | reasons::VOLUME_TAKEN | reasons::CLAIM_LOST => &["PersistentVolume"],
            reasons::NO_SUITABLE_DISK => &["PersistentVolume", "StorageClass", "Node"],
            _ => &["PersistentVolume", "StorageClass"],
        };
        required_kinds.iter().any(|kind| self.world.is_hidden(kind))
    }

    /// Explains a PVC from its events, for users who cannot read its PV or StorageClass.
    fn claim_from_events(&self, claim: &PersistentVolumeClaim, ns: &str, claim_name: &str) -> Cause {
        let phase = claim_phase(claim);
        if phase == Some("Bound") {
            let volume = volume_name(claim).unwrap_or_default();
            return Cause::healthy(format!("pvc/{claim_name} is bound to volume {volume}"));
        }
        let event_reasons = [
            "ProvisioningFailed",
            "FailedBinding",
            "WaitForFirstConsumer",
            "ExternalProvisioning",
            "Provisioning",
            "ClaimLost",
            "VolumeMismatch",
        ];
        let event = self.latest_event("PersistentVolumeClaim", ns, claim_name, &event_reasons);
        // That event expires, whereas a failure is reported again.
        let awaits_pod = event.is_none_or(|event| event.reason.as_deref() == Some("WaitForFirstConsumer"));
        let is_unused = self.world.pods.mounting(ns, claim_name).next().is_none();
        if awaits_pod && is_unused && volume_name(claim).is_none() {
            return Cause::expected(format!("pvc/{claim_name} has no volume yet: no pod mounts it"));
        }
        let detail = event.and_then(|event| event.message.as_deref()).unwrap_or_default();
        Cause::new(format!("pvc/{claim_name} has no volume yet")).output(detail)
    }

    /// Explains a terminating PVC that a pod still uses.
    fn claim_in_use(&mut self, claim: &PersistentVolumeClaim, waiting: Waiting) -> Cause {
        let ns = namespace(&claim.metadata);
        let message = wait_message(&waiting);
        let (pod, flag) = (waiting.blocker.name, namespace_flag(ns));
        let existing = self.world.pods.get(ns, &pod);
        let is_deleting = existing.is_some_and(|pod| is_terminating(&pod.metadata));
        let is_stateful = existing
            .and_then(|pod| controller_of(&pod.metadata))
            .is_some_and(|owner| owner.kind == "StatefulSet");
        // The pod's own explanation may have led here.
        let underlying = (!self.has_visited("Pod", ns, &pod)).then(|| self.explain_object("Pod", ns, &pod));
        let cause = Cause::new(message).because(underlying);
        let cause = cause.because(external_finalizers("pvc", &claim.metadata));
        if is_deleting {
            return cause;
        }
        let next = if is_stateful { " and give the next pod an empty volume" } else { "" };
        let undelete = self.undelete_fix(claim);
        let command = format!("stead delete pod {pod}{flag}");
        cause.fix(Fix::run(Remedy::ReleaseClaim, format!("to release it{next}"), command).then(undelete))
    }

    /// Explains the pod's terminating PVCs, which are deleted when the pod stops.
    pub(crate) fn terminating_claims(&mut self, pod: &Pod) -> Vec<Cause> {
        let (ns, world) = (namespace(&pod.metadata), self.world);
        let terminating = claim_names(pod).filter(|claim| {
            let existing = world.claims.get(ns, claim);
            existing.is_some_and(|existing| is_terminating(&existing.metadata))
        });
        let unvisited = terminating
            .filter(|claim| !self.has_visited("PersistentVolumeClaim", ns, claim))
            .collect::<Vec<_>>();
        unvisited.iter().map(|claim| self.explain_object("PersistentVolumeClaim", ns, claim)).collect()
    }

    /// Advises how to recover a deleted PVC's data. Volumes that stead provisioned are moved to the trash first.
    fn undelete_fix(&self, claim: &PersistentVolumeClaim) -> Fix {
        let volume = volume_of(self.world, claim);
        let is_recoverable = |volume: &&PersistentVolume| {
            let policy =
                volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
            annotation(&volume.metadata, PROVISIONED_BY) == Some(PROVISIONER) && policy == Some("Delete")
        };
        volume.filter(is_recoverable).map_or_else(Fix::default, |volume| {
            let command = format!("stead volume undelete {}", name(&volume.metadata));
            Fix::run(
                Remedy::UndeleteVolume,
                "for 30 days after that, the data can be restored on its node",
                command,
            )
            .on_node(
                self.world,
                plan_core::storage::inventory::volume_node(self.world, name(&volume.metadata)),
            )
        })
    }

    /// Explains a terminating PVC that is still being cloned.
    fn clone_source(&mut self, claim: &PersistentVolumeClaim) -> Cause {
        let (world, pvc_name) = (self.world, name(&claim.metadata));
        let text =
            format!("pvc/{pvc_name} is being deleted: deletion is blocked until its clones are populated");
        let ns = namespace(&claim.metadata);
        let mut clones: Vec<&str> =
            source::pending_clones(world, claim).map(|copy| name(&copy.metadata)).collect();
        let causes = clones.iter().map(|copy| self.explain_object("PersistentVolumeClaim", ns, copy));
        let cause = Cause::new(text).because(causes.collect::<Vec<_>>());
        clones.retain(|copy| {
            !world.pods.in_namespace(ns).any(|pod| claim_names(pod).any(|used| used == *copy))
        });
        if clones.is_empty() {
            return cause;
        }
        let keep = format!("to keep the data, start a pod that mounts {}", clones.join(" and "));
        let command = format!("stead delete pvc {}{}", clones.join(" "), namespace_flag(ns));
        cause.fix(Fix::from(keep).then(Fix::run(Remedy::CancelClone, "or cancel the copy", command)))
    }

    /// Returns the advice for a PVC that no existing PV matches.
    pub(crate) fn provide_volume_advice(&self) -> String {
        let classes = self.world.storage_classes.iter().filter(|class| class.provisioner != NO_PROVISIONER);
        let names: Vec<&str> = classes.map(|class| name(&class.metadata)).collect();
        let class_list = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        format!(
            "create a matching PersistentVolume, or use a storageClassName that provisions \
             volumes{class_list}"
        )
    }

    fn other_classes(&self) -> Fix {
        let names: Vec<&str> = self.world.storage_classes.iter().map(|class| name(&class.metadata)).collect();
        if names.is_empty() {
            return Fix::default();
        }
        format!("or recreate the PVC with an existing StorageClass: {}", names.join(", ")).into()
    }

    /// Explains why the pods that mount the PVC are not scheduled.
    fn claim_consumers(&mut self, ns: &str, claim: &str) -> Vec<Cause> {
        let pods = self.world.pods.in_namespace(ns);
        let consumers: Vec<String> = pods
            .filter(|pod| namespace(&pod.metadata) == ns && claim_names(pod).any(|used| used == claim))
            .map(|pod| name(&pod.metadata).to_owned())
            .collect();
        if consumers.is_empty() {
            return vec![Cause::expected("no pod mounts it yet: it gets its volume when one does")];
        }
        consumers.iter().map(|pod| self.explain_object("Pod", ns, pod)).collect()
    }

    /// Explains a PVC that is waiting for its data source.
    pub(crate) fn unpopulated_claim(
        &mut self,
        claim: &PersistentVolumeClaim,
        claim_name: &str,
        message: &str,
    ) -> Cause {
        let cause = Cause::new(format!("pvc/{claim_name} is not populated yet: {message}"));
        let ns = namespace(&claim.metadata);
        let (kind, source) = match storage::data_source(claim) {
            Some(Source::Snapshot(name)) => ("VolumeSnapshot", name),
            Some(Source::Claim(name)) => ("PersistentVolumeClaim", name),
            _ => return cause,
        };
        if self.world.find(kind, ns, source).is_none() {
            return cause.fix("create it, or recreate the PVC with another spec.dataSource");
        }
        let underlying = self.explain_object(kind, ns, source);
        cause.because([underlying])
    }

    fn provisioning(&self, claim: &PersistentVolumeClaim, class: &str) -> Cause {
        let (ns, claim_name) = (namespace(&claim.metadata), name(&claim.metadata));
        let provisioner = self.world.storage_classes.get("", class).map_or("", |class| &class.provisioner);
        let node_suffix = match annotation(&claim.metadata, SELECTED_NODE) {
            Some(node) => format!(" on node {node}"),
            None => String::new(),
        };
        let text =
            format!("pvc/{claim_name} is waiting for {provisioner} to provision its volume{node_suffix}");
        let failed = self.latest_event("PersistentVolumeClaim", ns, claim_name, &["ProvisioningFailed"]);
        if let Some(event) = failed {
            let detail = event.message.as_deref().unwrap_or_default();
            return Cause::new(text).because([Cause::new("the last attempt failed").output(detail)]);
        }
        if provisioner == PROVISIONER {
            return Cause::new(text);
        }
        if plan_core::csi::is_registered(self.world, provisioner) {
            return Cause::new(text).fix(super::csi::check_sidecar(provisioner, "csi-provisioner"));
        }
        Cause::new(text)
            .fix(format!("install {provisioner} if it is missing, or use a StorageClass of {PROVISIONER}"))
    }

    /// Returns the names of the pod and ephemeral volume that need a PVC with this name.
    fn ephemeral_volume(&self, ns: &str, claim: &str) -> Option<(String, String)> {
        let pods = self.world.pods.in_namespace(ns);
        let volumes =
            pods.flat_map(|pod| claimed_volumes(pod).map(move |(volume, claim)| (pod, volume, claim)));
        let mut matching = volumes.filter(|(_, volume, name)| volume.ephemeral.is_some() && name == claim);
        matching.next().map(|(pod, volume, _)| (name(&pod.metadata).to_owned(), volume.name.clone()))
    }

    /// Explains a missing PVC. If a StatefulSet creates it along with a pod, the chain continues there.
    fn missing_claim(&mut self, ns: &str, claim_name: &str) -> Cause {
        let cause = Cause::new(format!("pvc/{claim_name} does not exist"));
        if let Some((pod, volume)) = self.ephemeral_volume(ns, claim_name) {
            let text = format!(
                "pvc/{claim_name} does not exist yet: it is created for the ephemeral volume {volume} of pod/{pod}"
            );
            let rejection = self.latest_event("Pod", ns, &pod, &[ephemeral_volume::FAILED_BINDING]);
            return Cause::new(text).because(rejection.map(|event| {
                Cause::new("the API server rejected the last attempt")
                    .output(event.message.as_deref().unwrap_or_default())
                    .fix("correct the volumeClaimTemplate of the pod's volume, or resolve the error above")
            }));
        }
        let pod = self.world.stateful_sets.in_namespace(ns).find_map(|set| {
            let templates = set.spec.iter().flat_map(|spec| spec.volume_claim_templates.iter().flatten());
            let prefixes = templates.map(|template| format!("{}-", name(&template.metadata)));
            let pods = prefixes.filter_map(|prefix| claim_name.strip_prefix(&prefix));
            let mut owned = pods.filter(|pod| {
                parent_and_ordinal(pod).is_some_and(|(parent, _)| parent == name(&set.metadata))
            });
            owned.next().map(str::to_owned)
        });
        match pod {
            Some(pod) if self.world.pods.get(ns, &pod).is_none() => {
                let because = self.explain_object("Pod", ns, &pod);
                cause.because([because])
            }
            _ => cause.fix("create it, or check the name that the pod mounts"),
        }
    }
}
