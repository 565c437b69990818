//! The annotations in which a PV records where its writable copy is, and how certain that is.
//!
//! Only this module writes them: as a [`Transition`] that the checker has accepted, as [`moved_annotations`] after a
//! checked [`super::Repair::PointAt`], as the request to stop the pods, or in a state that is being restored or reset.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::objects::annotation;
use plan_core::storage::provisioner;
use serde_json::{Value, json};

use super::{Placement, Recovered};
use crate::copies::Version;

/// The PV annotation for [`Location::chosen_node`].
pub const CHOSEN_NODE: &str = "stead.dev/use-copy-on";

/// The PV annotation for [`Location::generation`].
const GENERATION: &str = "stead.dev/volume-generation";
/// The PV annotation for [`Location::moved_at`].
const MOVED_AT: &str = "stead.dev/moved-at";
/// The PV annotation for [`Location::promotion`].
const PROMOTION: &str = "stead.dev/promoting";
/// The PV annotation for [`Location::is_provisional`].
const PROVISIONAL: &str = "stead.dev/provisional-location";
/// The PV annotation for [`Location::recovered`].
const RECOVERED: &str = "stead.dev/recovered";
/// The PV annotation for [`Location::stop_request`]: the generation, a comma and the time.
const STOP_REQUEST: &str = "stead.dev/stop-requested";
/// The PV annotation for [`Location::doubt`].
const UNVERIFIED: &str = "stead.dev/unverified-location";

/// A PV's record of its location. An annotation that cannot be parsed counts as absent, unless it blocks the volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The [`Placement::generation`] of the copy that the PV points at: 0 if the volume has never moved.
    pub generation: u64,
    /// Whether the annotation of the generation cannot be parsed. The PV may then point at any copy, like one from a
    /// restored state, so it has generation 0 and is in doubt until the nodes' records have confirmed its location.
    pub has_invalid_generation: bool,
    /// The time at which the PV was last pointed at another copy.
    pub moved_at: Option<Timestamp>,
    /// A promotion that has not completed.
    pub promotion: Option<Promotion>,
    /// Set in a state that was reset or restored, until the nodes' records have confirmed the location.
    pub doubt: Option<Doubt>,
    /// Whether a [`Doubt::Reset`] has ended while the PV's node and another one were lost. Promotions and restores
    /// can proceed, but no pod mounts the copy on the PV's node before the doubt has been renewed and resolved.
    pub is_provisional: bool,
    /// Set if the PV is from a backup.
    pub recovered: Option<Recovered>,
    /// Whether the annotation of that cannot be parsed. A comparison then waits for the user.
    pub has_invalid_recovery: bool,
    /// The node whose copy the user has chosen, until the doubt has ended.
    pub chosen_node: Option<String>,
    /// The time of the request to [stop the pods](crate::failover::stop). One for another generation is void.
    pub stop_request: Option<Timestamp>,
}

/// A promotion in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// The handoff to the standby.
    To(Placement),
    /// The annotation cannot be parsed.
    Invalid,
}

/// The reason why a PV may point at the wrong copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The volume may have changed hands since the snapshot of the state.
    Restored,
    /// It is known to have done so.
    Moved,
    /// It may have done so before a reset, while the remaining server was off or disconnected.
    Reset,
    /// The nodes' copies are being compared with the backup.
    Comparing,
    /// The user has chosen the newest copy on the nodes that respond, regardless of other volumes.
    UseNewest,
    /// The user has chosen the backup, unless the PV's own node still has the volume.
    UseBackup,
}

/// A change of a [`Location`] that leaves the PV pointing at its node. [`super::check::write`] turns it into a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transition {
    /// End the doubt, so that pods can mount the volume.
    Confirm,
    /// End the doubt until the PV's node returns.
    ConfirmProvisionally,
    /// Renew the doubt, because that node has returned.
    RenewDoubt,
    /// Begin to compare the nodes' copies.
    Compare(Recovered),
    /// Record the result of the comparison, for the pod's other volumes.
    RecordNewest(Recovered),
    /// Begin this handoff to a replica, without the source's help.
    Promote(Placement),
    /// Remove a [`Promotion::Invalid`].
    DropInvalidPromotion,
}

impl Transition {
    pub(super) fn annotations(&self, location: &Location) -> Value {
        match self {
            // The invalid annotation would renew the doubt. The node's record supplies any generation above 0.
            Self::Confirm if location.has_invalid_generation => {
                json!({UNVERIFIED: null, CHOSEN_NODE: null, GENERATION: null})
            }
            Self::Confirm => json!({UNVERIFIED: null, CHOSEN_NODE: null}),
            Self::ConfirmProvisionally => json!({UNVERIFIED: null, PROVISIONAL: "true"}),
            Self::RenewDoubt => json!({UNVERIFIED: Doubt::Reset.as_str(), PROVISIONAL: null}),
            Self::Compare(recovered) => {
                json!({RECOVERED: json!(recovered).to_string(), UNVERIFIED: Doubt::Comparing.as_str()})
            }
            Self::RecordNewest(recovered) => json!({RECOVERED: json!(recovered).to_string()}),
            Self::Promote(handoff) => json!({PROMOTION: handoff.to_string()}),
            Self::DropInvalidPromotion => json!({PROMOTION: null}),
        }
    }
}

impl Doubt {
    /// Returns `KEY=VALUE` for `stead annotate`, with which an administrator answers a doubt.
    pub fn assignment(self) -> String {
        format!("{UNVERIFIED}={}", self.as_str())
    }

    /// Returns the value of the annotation.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Restored => "true",
            Self::Moved => "moved",
            Self::Reset => "reset",
            Self::Comparing => "recovered",
            Self::UseNewest => "use-newest",
            Self::UseBackup => "use-backup",
        }
    }

    /// Parses a value of the annotation. Any value blocks the volume.
    pub fn parse(text: &str) -> Self {
        let specific = [Self::Moved, Self::Reset, Self::Comparing, Self::UseNewest, Self::UseBackup];
        specific.into_iter().find(|doubt| doubt.as_str() == text).unwrap_or(Self::Restored)
    }
}

impl Location {
    /// Reads the annotations.
    pub fn of(volume: &PersistentVolume) -> Self {
        let get = |key| annotation(&volume.metadata, key);
        let generation = parse_generation(get(GENERATION));
        let has_invalid_generation = generation.is_none();
        let recovered = get(RECOVERED).map(serde_json::from_str);
        Self {
            generation: generation.unwrap_or(0),
            has_invalid_generation,
            moved_at: get(MOVED_AT).and_then(|text| text.parse().ok()),
            promotion: get(PROMOTION)
                .map(|text| Placement::parse(text).map_or(Promotion::Invalid, Promotion::To)),
            doubt: get(UNVERIFIED).map(Doubt::parse).or(has_invalid_generation.then_some(Doubt::Restored)),
            is_provisional: get(PROVISIONAL).is_some(),
            has_invalid_recovery: matches!(recovered, Some(Err(_))),
            recovered: recovered.and_then(Result::ok),
            chosen_node: get(CHOSEN_NODE).map(str::to_owned),
            stop_request: get(STOP_REQUEST)
                .and_then(|text| parse_stop_request(text, generation.unwrap_or(0))),
        }
    }

    /// Returns whether the PV may be about to point at another copy.
    pub fn is_unsettled(&self) -> bool {
        self.blocking_annotation().is_some()
    }

    /// Returns whether the PV's record lets pods mount the volume.
    pub fn is_confirmed(&self) -> bool {
        !self.is_unsettled() && !self.is_provisional
    }

    /// Returns the annotation that keeps pods from mounting the volume.
    pub fn blocking_annotation(&self) -> Option<&'static str> {
        if self.promotion.is_some() {
            Some(PROMOTION)
        } else if self.has_invalid_generation {
            Some(GENERATION)
        } else {
            self.doubt.map(|_| UNVERIFIED)
        }
    }

    /// Returns whether the PV still waits for the choice between its backup and the nodes' copies.
    pub fn is_comparing(&self) -> bool {
        matches!(self.doubt, Some(Doubt::Comparing | Doubt::UseNewest | Doubt::UseBackup))
    }
}

/// Parses the annotation of the generation, which a volume that has never moved lacks. Returns `None` if it is invalid.
fn parse_generation(text: Option<&str>) -> Option<u64> {
    text.map_or(Some(0), |text| text.parse().ok())
}

fn parse_stop_request(text: &str, generation: u64) -> Option<Timestamp> {
    text.strip_prefix(&format!("{generation},"))?.parse().ok()
}

/// Returns the patch of the annotations that sets [`Location::stop_request`].
pub(crate) fn stop_annotations(location: &Location, request: Option<Timestamp>) -> Value {
    json!({STOP_REQUEST: request.map(|time| format!("{},{time}", location.generation))})
}

/// Returns the patch of the annotations of a PV that is pointed at the copy of a generation. It ends a promotion.
pub fn moved_annotations(generation: u64, now: Timestamp) -> Value {
    json!({GENERATION: generation.to_string(), MOVED_AT: now.to_string(), PROMOTION: null, STOP_REQUEST: null,
        PROVISIONAL: null})
}

/// Returns the annotations of a PV in a stored state, if stead has provisioned it.
fn stored_annotations(volume: &mut Value) -> Option<&mut serde_json::Map<String, Value>> {
    let annotations = volume.pointer_mut("/metadata/annotations")?.as_object_mut()?;
    (annotations.get(provisioner::PROVISIONED_BY)? == provisioner::PROVISIONER).then_some(annotations)
}

/// Marks a PV from a snapshot of the state, if it is one that may have moved since. A promotion continues only if it is
/// in progress in `current`, the PV before the restore, which is null if unknown.
pub fn mark_unverified(volume: &mut Value, current: &Value) {
    let Some(annotations) = stored_annotations(volume) else { return };
    // The request may have been withdrawn since, so its confirmation in the snapshot proves nothing.
    annotations.remove(STOP_REQUEST);
    annotations.remove(CHOSEN_NODE);
    // A promotion in the snapshot may have completed since. Repeating it would return to the replica of that time,
    // and lose the later writes.
    let known = &current["metadata"]["annotations"];
    annotations.remove(PROMOTION);
    let promotion = known.get(PROMOTION);
    annotations.extend(promotion.map(|handoff| (PROMOTION.to_owned(), handoff.clone())));
    let has_moved = known.get(GENERATION).is_some_and(|latest| Some(latest) != annotations.get(GENERATION));
    // A second restore must not weaken the doubt: without `Moved` the newer owner is not trusted, and without
    // `Comparing` a standby copy that is newer than the backup is passed over.
    let doubt = match known[UNVERIFIED].as_str().map(Doubt::parse) {
        _ if has_moved => Doubt::Moved,
        Some(Doubt::Moved) => Doubt::Moved,
        Some(Doubt::Comparing) if promotion.is_none() => Doubt::Comparing,
        _ => Doubt::Restored,
    };
    annotations.insert(UNVERIFIED.to_owned(), doubt.as_str().into());
}

/// Marks a PV in a state that is being reset, unless it is in doubt already.
pub fn mark_after_reset(volume: &mut Value) {
    if let Some(annotations) = stored_annotations(volume) {
        annotations.remove(CHOSEN_NODE);
        annotations.remove(STOP_REQUEST);
        annotations.entry(UNVERIFIED).or_insert(Doubt::Reset.as_str().into());
    }
}

/// Removes the promotion and the doubt from an object in a backup. They concerned disks that may no longer exist.
pub(crate) fn clear_unsettled(object: &mut Value) {
    if let Some(annotations) = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.remove(CHOSEN_NODE);
        annotations.remove(PROMOTION);
        annotations.remove(PROVISIONAL);
        annotations.remove(STOP_REQUEST);
        annotations.remove(UNVERIFIED);
    }
}

/// Records a disaster recovery on a PV from the backup. If `compares`, no pod mounts it until the nodes have reported
/// their copies. The generation is taken from the PV.
pub(crate) fn mark_recovered(volume: &mut Value, mut recovered: Recovered, compares: bool) {
    let annotations = &mut volume["metadata"]["annotations"];
    let generation = annotations.get(GENERATION).and_then(Value::as_str);
    // An invalid annotation stays on the PV, and keeps it in doubt.
    recovered.generation = parse_generation(generation).unwrap_or(0);
    annotations[RECOVERED] = json!(recovered).to_string().into();
    if compares {
        annotations[UNVERIFIED] = Doubt::Comparing.as_str().into();
    }
}

/// Records that a recovered PV's backup could not be restored, so that any copy on a node counts as newer.
pub fn mark_backup_unusable(volume: &mut Value) {
    let text = volume["metadata"]["annotations"].get(RECOVERED).and_then(Value::as_str);
    if let Some(Ok(recovered)) = text.map(serde_json::from_str::<Recovered>) {
        let recovered = Recovered { backup: Version::default(), ..recovered };
        volume["metadata"]["annotations"][RECOVERED] = json!(recovered).to_string().into();
    }
}
