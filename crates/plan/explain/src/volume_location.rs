//! Explains volumes whose writable copy is not known.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use plan_core::fencing::is_lost;
use plan_core::objects::{name, namespace};
use plan_core::pods::phase;
use plan_core::storage::inventory::pods_using_claim;
use plan_core::storage::matching::volume_of;
use storage_plan::placement::{
    CHOSEN_NODE, DISPUTED, Doubt, LOCATION_UNKNOWN, Location, NOT_WRITABLE, RECORD_UNREADABLE,
    diverged_nodes, home,
};

use super::volume_move::list_copies;
use super::{Cause, Explainer, Fix, Remedy, last_observed, message};

const PVC: &str = "PersistentVolumeClaim";

/// The time after which the event about an unreadable record is outdated. Each survey repeats it, at least every 30 s.
const UNREADABLE_TTL: SignedDuration = SignedDuration::from_secs(40);

const START_NODE: &str = "start that node with its disks, or declare it off if it is lost";

impl<'w> Explainer<'w> {
    /// Names a record of a PVC's volume or standby copy that a node cannot read.
    pub(crate) fn unreadable_record(&self, claim: &'w PersistentVolumeClaim) -> Option<Cause> {
        let claim_name = name(&claim.metadata);
        let event = self.latest_event(PVC, namespace(&claim.metadata), claim_name, &[RECORD_UNREADABLE])?;
        if self.now.duration_since(last_observed(event)?).abs() > UNREADABLE_TTL {
            return None;
        }
        let text = format!("a record of pvc/{claim_name} cannot be read: {}", message(event));
        Some(
            Cause::new(text)
                .fix(list_copies(claim).then("check the disk of that node; the data stays as it is")),
        )
    }

    /// Explains why a PVC has no writable copy.
    pub(crate) fn unconfirmed_location(&self, claim: &'w PersistentVolumeClaim) -> Option<Cause> {
        let ns = namespace(&claim.metadata);
        let claim_name = name(&claim.metadata);
        let volume = volume_of(self.world, claim);
        let obstacle = message(self.latest_event(PVC, ns, claim_name, &[LOCATION_UNKNOWN])?);
        let is_lost = |volume: &PersistentVolume| is_lost(self.world, home(self.world, volume));
        if volume.is_some_and(is_lost) && obstacle.contains(DISPUTED) {
            let text = format!("pvc/{claim_name} is on a lost node, but {obstacle}");
            return Some(Cause::new(text).fix(list_copies(claim)));
        }
        // The API does not show a handoff that only a node has recorded, but a pod that cannot mount the volume does.
        let is_refused = |pod: &Pod| {
            let failure = self.latest_event("Pod", ns, name(&pod.metadata), &["FailedMount"]);
            phase(pod) == "Pending" && failure.is_some_and(|failure| message(failure).contains(NOT_WRITABLE))
        };
        let is_blocked = |volume: &&PersistentVolume| {
            let location = Location::of(volume);
            location.is_unsettled() || (location.is_provisional && !is_lost(volume))
        };
        let fix = match volume.filter(is_blocked) {
            Some(volume) => self.ways_out(claim, volume, obstacle),
            None if pods_using_claim(self.world, ns, claim_name).any(is_refused) => START_NODE.into(),
            None => return None,
        };
        Some(Cause::new(format!("pvc/{claim_name} has no writable copy: {obstacle}")).fix(fix))
    }

    fn ways_out(&self, claim: &PersistentVolumeClaim, volume: &PersistentVolume, obstacle: &str) -> Fix {
        let location = Location::of(volume);
        let volume_name = name(&volume.metadata);
        let choose = |text: &str, assignment: String| {
            Fix::run(
                Remedy::ChooseCopy,
                text,
                format!("stead annotate pv {volume_name} --overwrite {assignment}"),
            )
        };
        let use_node = |text: &str, node: &str| choose(text, format!("{CHOSEN_NODE}={node}"));
        let Some(key) = location.blocking_annotation() else {
            let node = home(self.world, volume);
            let text = format!("or continue with the older data on node {node}; the other copy is kept");
            return Fix::from("start that node with `stead up --detach`").then(use_node(&text, node));
        };
        if !location.is_comparing() || location.promotion.is_some() {
            let remove = format!("remove the annotation {key} from pv/{volume_name}");
            return format!("{START_NODE}; to continue with older data or from a backup, {remove}").into();
        }

        let diverged = diverged_nodes(obstacle);
        let mut fix = list_copies(claim);
        if diverged.is_empty() {
            let text = "or continue with the newest copy on the nodes that respond";
            fix = fix.then("start the missing nodes or declare them off");
            fix = fix.then(choose(text, Doubt::UseNewest.assignment()));
        }
        for node in &diverged {
            fix = fix
                .then(use_node(&format!("continue with the copy on node {node}; the others are kept"), node));
        }
        if diverged.is_empty() || location.recovered.is_some_and(|recovered| !recovered.is_reset) {
            let text = "or continue with the backup; newer copies are kept";
            fix = fix.then(choose(text, Doubt::UseBackup.assignment()));
        }
        fix
    }
}
