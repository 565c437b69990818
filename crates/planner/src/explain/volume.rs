//! Volumes: which of those that exist a claim could have, and why it cannot.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};

use super::{Cause, Fix, Remedy, Walk, edit};
use crate::objects::{is_terminating, name};
use crate::phases::volume_phase;
use crate::volume_binder::matching::{Mismatch, capacity, claimant, class_name, mismatch, requested};

/// At most so many volumes are told of; the others are counted.
const MOST_VOLUMES: usize = 5;

impl Walk<'_> {
    /// The volumes of the claim's class, and why none of them will do.
    pub(super) fn misfits(&self, claim: &PersistentVolumeClaim, node: Option<&Node>) -> Vec<Cause> {
        let class = class_name(claim).unwrap_or_default();
        let volumes: Vec<&PersistentVolume> = self.volumes_of_class(class).collect();
        if volumes.is_empty() {
            let kind =
                if class.is_empty() { "without a class".to_owned() } else { format!("of class {class}") };
            return vec![Cause::new(format!("there is no volume {kind}"))];
        }
        let told = volumes.iter().take(MOST_VOLUMES).filter_map(|volume| misfit(volume, claim, node));
        let mut causes: Vec<Cause> = told.collect();
        if volumes.len() > MOST_VOLUMES {
            causes.push(Cause::new(format!(
                "{} other volumes do not fit either",
                volumes.len() - MOST_VOLUMES
            )));
        }
        causes
    }

    /// The volumes of a class, whether that has an object or not.
    pub(super) fn volumes_of_class(&self, class: &str) -> impl Iterator<Item = &PersistentVolume> {
        self.world.volumes.iter().map(|volume| &**volume).filter(move |volume| {
            let spec = volume.spec.as_ref();
            spec.and_then(|spec| spec.storage_class_name.as_deref()).unwrap_or_default() == class
        })
    }

    /// Whose volume this is.
    pub(super) fn volume_owner(&self, volume_name: &str) -> Option<Cause> {
        let volume = self.world.volumes.get("", volume_name)?;
        Some(Cause::new(format!("volume {volume_name} belongs to {}", claimant(volume)?)))
    }
}

/// Why the claim cannot have the volume.
fn misfit(volume: &PersistentVolume, claim: &PersistentVolumeClaim, node: Option<&Node>) -> Option<Cause> {
    let volume_name = name(&volume.metadata);
    let phase = volume_phase(volume);
    if is_terminating(&volume.metadata) {
        return Some(Cause::new(format!("volume {volume_name} is being deleted")));
    }
    if let Some(claimant) = claimant(volume) {
        if phase != Some("Released") {
            return Some(Cause::new(format!("volume {volume_name} belongs to {claimant}")));
        }
        let text = format!("volume {volume_name} keeps the data of {claimant}, which is gone");
        let command = format!(r#"stead patch pv {volume_name} -p '{{"spec":{{"claimRef":null}}}}'"#);
        let fix = Fix::run(Remedy::ReuseVolume, "to give it away with that data", command);
        return Some(Cause::new(text).fix(fix));
    }
    let spec = volume.spec.clone().unwrap_or_default();
    let wants = claim.spec.clone().unwrap_or_default();
    let modes = |modes: Option<Vec<String>>| modes.unwrap_or_default().join(" and ");
    let mode = |mode: Option<String>| mode.unwrap_or_else(|| "Filesystem".to_owned());
    let why = match mismatch(volume, claim, node)? {
        Mismatch::TooSmall => {
            let (has, wants) = (capacity(volume), requested(claim));
            let text = format!("volume {volume_name} holds {has}, and the PVC wants {wants}");
            let fix = edit(
                "if it has that much room, raise its spec.capacity.storage",
                &format!("pv {volume_name}"),
                "",
            );
            return Some(
                Cause::new(text).fix(fix.then(format!("if not, recreate the PVC with at most {has}"))),
            );
        }
        Mismatch::AccessModes => {
            format!("offers {}, and the PVC wants {}", modes(spec.access_modes), modes(wants.access_modes))
        }
        Mismatch::VolumeMode => format!(
            "has volumeMode {}, and the PVC wants {}",
            mode(spec.volume_mode),
            mode(wants.volume_mode)
        ),
        Mismatch::Selector => "lacks the labels that the PVC's spec.selector wants".to_owned(),
        Mismatch::Node => {
            let node = node.map_or("", |node| name(&node.metadata));
            format!("cannot be reached from node {node}")
        }
        Mismatch::Class => return None,
    };
    Some(Cause::new(format!("volume {volume_name} {why}")))
}
