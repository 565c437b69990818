//! Converts between a volume's specification and its PersistentVolume.

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::storage::adoption::OrphanedVolume;
use plan_core::storage::{matching, parameters, provisioner};

use crate::{Backing, FsType, VolumeSpec};

impl VolumeSpec {
    /// Describes the volume, whose data is at `data`, for a PV.
    pub fn to_orphan(&self, data: &std::path::Path) -> OrphanedVolume {
        OrphanedVolume {
            name: self.name.clone(),
            path: data.display().to_string(),
            capacity_bytes: self.capacity_bytes,
            namespace: self.namespace.clone(),
            claim: self.claim.clone(),
            storage_class: self.storage_class.clone(),
            access_modes: self.access_modes.clone(),
            is_image: self.backing == Backing::Image,
            fs_type: self.fs_type.map(|fs_type| fs_type.name().to_owned()),
            mount_options: self.mount_options.clone(),
            disk: self.disk.as_ref().map(|disk| disk.display().to_string()),
            enforce_size: self.enforce_size,
            last_claim: None,
        }
    }

    /// Returns the specification that a PV describes. A PV of another provisioner yields a plain directory.
    pub fn from_volume(volume: &PersistentVolume) -> Self {
        let spec = volume.spec.clone().unwrap_or_default();
        let claim = spec.claim_ref.unwrap_or_default();
        let is_image = provisioner::backing(volume) == parameters::Backing::Image;
        Self {
            name: volume.metadata.name.clone().unwrap_or_default(),
            capacity_bytes: u64::try_from(matching::capacity(volume).value()).unwrap_or(0),
            namespace: claim.namespace.unwrap_or_default(),
            claim: claim.name.unwrap_or_default(),
            storage_class: spec.storage_class_name.unwrap_or_default(),
            access_modes: spec.access_modes.unwrap_or_default(),
            backing: if is_image { Backing::Image } else { Backing::Directory },
            fs_type: if is_image {
                spec.local.and_then(|local| FsType::from_name(&local.fs_type?))
            } else {
                None
            },
            mount_options: spec.mount_options.unwrap_or_default(),
            disk: provisioner::disk(volume).map(Into::into),
            enforce_size: provisioner::enforces_size(volume),
            ..Self::default()
        }
    }
}
