//! Rebuilds the PV and PVC of a volume that exists on a node's disk but has no API objects.

use std::collections::BTreeMap;

use apimachinery::quantity::Quantity as Amount;
use k8s_openapi::api::core::v1::{
    Node, ObjectReference, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec,
    VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::claim_record::ClaimRecord;
use super::provisioner::{self, LocalVolumeParams};

/// The annotation of an adopted PV, whose name is not derived from its PVC's UID.
pub const ADOPTED: &str = "stead.dev/adopted";

/// The metadata of a volume found on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct OrphanedVolume {
    /// The volume name.
    pub name: String,
    /// The path of the volume's data.
    pub path: String,
    /// The capacity in bytes.
    pub capacity_bytes: u64,
    /// The PVC's namespace.
    pub namespace: String,
    /// The PVC's name.
    pub claim: String,
    /// The PVC's StorageClass, or empty if it has none.
    pub storage_class: String,
    /// The PVC's access modes. An empty list means `ReadWriteOnce`.
    pub access_modes: Vec<String>,
    /// Whether the volume is backed by an image file.
    pub is_image: bool,
    /// The file system in the image; an image without one is a block device.
    pub fs_type: Option<String>,
    /// The mount options of the file system.
    pub mount_options: Vec<String>,
    /// The path of the volume's disk; `None` for the data directory.
    pub disk: Option<String>,
    /// Whether a project quota limits the directory.
    pub enforce_size: bool,
    /// The metadata of the PVC that last had the volume. It applies only to a PVC with that name.
    #[serde(skip)]
    pub last_claim: Option<ClaimRecord>,
}

impl OrphanedVolume {
    fn capacity(&self) -> BTreeMap<String, Quantity> {
        let bytes = i64::try_from(self.capacity_bytes).unwrap_or(i64::MAX);
        BTreeMap::from([("storage".to_owned(), Quantity(Amount::from_bytes(bytes).to_string()))])
    }

    fn access_modes(&self) -> Vec<String> {
        if self.access_modes.is_empty() {
            return vec!["ReadWriteOnce".to_owned()];
        }
        self.access_modes.clone()
    }

    /// Builds the PV. It is pre-bound to the PVC by name, so that no other PVC binds it. The reclaim policy is
    /// `Retain`, because the data was nearly lost once.
    pub fn volume(&self, node: &Node) -> PersistentVolume {
        let mut volume = provisioner::local_volume(LocalVolumeParams {
            name: &self.name,
            path: self.path.clone(),
            node,
            capacity: self.capacity(),
            access_modes: self.access_modes(),
            claim: ObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("PersistentVolumeClaim".to_owned()),
                namespace: Some(self.namespace.clone()),
                name: Some(self.claim.clone()),
                ..ObjectReference::default()
            },
            reclaim_policy: "Retain",
            storage_class: Some(self.storage_class.clone()).filter(|class| !class.is_empty()),
        });
        let options = Some(self.mount_options.clone());
        provisioner::set_image_backing(&mut volume, self.is_image, self.fs_type.clone(), options);
        provisioner::set_disk(&mut volume, self.disk.clone(), self.enforce_size);
        let annotations = volume.metadata.annotations.get_or_insert_default();
        annotations.insert(ADOPTED.to_owned(), "true".to_owned());
        volume
    }

    /// Builds a PVC that is pre-bound to this volume.
    pub fn claim(&self) -> PersistentVolumeClaim {
        let last = self
            .last_claim
            .clone()
            .filter(|last| last.namespace == self.namespace && last.name == self.claim);
        let (labels, annotations) = last.map(|last| (last.labels, last.annotations)).unzip();
        PersistentVolumeClaim {
            metadata: ObjectMeta {
                labels,
                annotations,
                name: Some(self.claim.clone()),
                namespace: Some(self.namespace.clone()),
                ..ObjectMeta::default()
            },
            spec: Some(PersistentVolumeClaimSpec {
                access_modes: Some(self.access_modes()),
                resources: Some(VolumeResourceRequirements {
                    requests: Some(self.capacity()),
                    ..VolumeResourceRequirements::default()
                }),
                // An empty name means no StorageClass; `None` would select the default one.
                storage_class_name: Some(self.storage_class.clone()),
                volume_name: Some(self.name.clone()),
                volume_mode: (self.is_image && self.fs_type.is_none()).then(|| "Block".to_owned()),
                ..PersistentVolumeClaimSpec::default()
            }),
            status: None,
        }
    }
}
