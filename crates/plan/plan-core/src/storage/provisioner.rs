//! Builds and reads the PVs of stead's own provisioner.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    LocalVolumeSource, Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, ObjectReference,
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, VolumeNodeAffinity,
};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::matching::requested_storage;
use super::parameters::{Backing, Parameters};
use super::{capacity, disk_failure};
use crate::objects::{annotation, label, name, uid};
use crate::scheduling::affinity::selects;
use crate::world::World;

/// The provisioner's name in StorageClasses.
pub const PROVISIONER: &str = "stead.dev/local";
/// The annotation with the name of a volume's provisioner.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The annotation with a volume's backing type. Directory volumes do not have it.
pub const BACKING: &str = "stead.dev/backing";
/// The annotation with the `parameters.path` of a volume's disk. Volumes in the data directory do not have it.
pub const DISK: &str = "stead.dev/disk";
/// The annotation, `"true"`, of a directory volume that has a project quota.
pub const ENFORCE_SIZE: &str = "stead.dev/enforce-size";
/// The node label that a PV's node affinity selects.
pub const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

/// Returns the name of the PV that is provisioned for a PVC.
pub fn volume_name_for(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", uid(&claim.metadata))
}

/// Returns the nodes that match the class's `allowedTopologies`, ordered by name.
pub fn allowed_nodes<'w>(world: &'w World, class: &'w StorageClass) -> impl Iterator<Item = &'w Node> {
    let allowed = |node: &&Node| {
        let terms = class.allowed_topologies.as_deref().unwrap_or_default();
        terms.is_empty()
            || terms.iter().any(|term| {
                let expressions = term.match_label_expressions.as_deref().unwrap_or_default();
                expressions.iter().all(|e| {
                    label(&node.metadata, &e.key).is_some_and(|value| e.values.iter().any(|v| v == value))
                })
            })
    };
    crate::nodes::workload_nodes(world).filter(allowed)
}

/// Builds the PV that a node provisions for a PVC. Its path is provisional.
pub fn new_volume(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: &Node,
    volumes_dir: &str,
) -> PersistentVolume {
    let volume_name = volume_name_for(claim);
    let spec = claim.spec.clone().unwrap_or_default();
    let mut volume = local_volume(LocalVolumeParams {
        name: &volume_name,
        // The node sets the exact data path after it has created the volume.
        path: format!("{volumes_dir}/{volume_name}"),
        node,
        capacity: BTreeMap::from([("storage".to_owned(), Quantity(requested_storage(claim).to_string()))]),
        access_modes: spec.access_modes.unwrap_or_default(),
        claim: ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("PersistentVolumeClaim".to_owned()),
            namespace: claim.metadata.namespace.clone(),
            name: claim.metadata.name.clone(),
            uid: claim.metadata.uid.clone(),
            ..ObjectReference::default()
        },
        reclaim_policy: class.reclaim_policy.as_deref().unwrap_or("Delete"),
        storage_class: class.metadata.name.clone(),
    });
    // A StorageClass with invalid parameters was rejected earlier.
    let Parameters { backing, fs_type, path, enforce_size, .. } =
        Parameters::from_class(class).unwrap_or_default();
    let is_device = spec.volume_mode.as_deref() == Some("Block");
    let is_image = backing == Backing::Image;
    let fs_type = (is_image && !is_device).then_some(fs_type);
    set_image_backing(&mut volume, is_image, fs_type, class.mount_options.clone());
    set_disk(&mut volume, path, enforce_size);
    volume
}

/// Records the disk and the quota of a new PV.
pub(super) fn set_disk(volume: &mut PersistentVolume, disk: Option<String>, enforce_size: bool) {
    let annotations = volume.metadata.annotations.get_or_insert_default();
    annotations.extend(disk.map(|disk| (DISK.to_owned(), disk)));
    annotations.extend(enforce_size.then(|| (ENFORCE_SIZE.to_owned(), "true".to_owned())));
}

/// Returns the path of the volume's disk, or `None` for the data directory.
pub fn disk(volume: &PersistentVolume) -> Option<&str> {
    annotation(&volume.metadata, DISK)
}

/// Returns whether a project quota limits the directory volume.
pub fn enforces_size(volume: &PersistentVolume) -> bool {
    annotation(&volume.metadata, ENFORCE_SIZE) == Some("true")
}

/// Returns a message if the volume's node reports that its disk is unavailable.
pub fn disk_error(world: &World, volume: &PersistentVolume) -> Option<String> {
    if let Some((node, failure)) = disk_failure::of_volume(world, volume) {
        return Some(format!(
            "node/{} reports that {}",
            name(&node.metadata),
            failure.describe(disk(volume))
        ));
    }
    let disk = disk(volume)?;
    let node = world.nodes.iter().find(|node| is_on_node(volume, node))?;
    let error = capacity::disk_report(node, Some(disk))?.error?;
    Some(format!("node/{} reports that {error}", name(&node.metadata)))
}

/// Marks a PV as backed by an image file, with a file system or as a block device. Does nothing for a directory volume.
pub(super) fn set_image_backing(
    volume: &mut PersistentVolume,
    is_image: bool,
    fs_type: Option<String>,
    mount_options: Option<Vec<String>>,
) {
    if !is_image {
        return;
    }
    let annotations = volume.metadata.annotations.get_or_insert_default();
    annotations.insert(BACKING.to_owned(), Backing::Image.to_string());
    let Some(spec) = volume.spec.as_mut() else { return };
    if fs_type.is_none() {
        spec.volume_mode = Some("Block".to_owned());
    } else {
        spec.mount_options = mount_options.filter(|options| !options.is_empty());
    }
    if let Some(local) = spec.local.as_mut() {
        local.fs_type = fs_type;
    }
}

/// Returns whether this provisioner created the PV, or its node adopted it.
pub fn is_provisioned_by_stead(volume: &PersistentVolume) -> bool {
    annotation(&volume.metadata, PROVISIONED_BY) == Some(PROVISIONER)
}

/// Returns the backing type of one of this provisioner's PVs.
pub fn backing(volume: &PersistentVolume) -> Backing {
    match annotation(&volume.metadata, BACKING) {
        Some(backing) if backing == Backing::Image.as_str() => Backing::Image,
        _ => Backing::Directory,
    }
}

/// Returns whether the volume has its own file system, which must be resized on expansion.
pub(super) fn has_file_system(volume: &PersistentVolume) -> bool {
    let local = volume.spec.as_ref().and_then(|spec| spec.local.as_ref());
    backing(volume) == Backing::Image && local.is_some_and(|local| local.fs_type.is_some())
}

/// The node that the volume is on.
pub fn node_of<'w>(world: &'w World, volume: &PersistentVolume) -> Option<&'w str> {
    world.nodes.iter().find(|node| is_on_node(volume, node)).map(|node| name(&node.metadata))
}

/// Whether the volume is on this node.
pub fn is_on_node(volume: &PersistentVolume, node: &Node) -> bool {
    let affinity = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref());
    affinity.and_then(|affinity| affinity.required.as_ref()).is_some_and(|required| selects(required, node))
}

/// The parameters of a new local PV.
pub(super) struct LocalVolumeParams<'a> {
    pub(super) name: &'a str,
    /// The path of the volume's data.
    pub(super) path: String,
    /// The node that stores the volume.
    pub(super) node: &'a Node,
    pub(super) capacity: BTreeMap<String, Quantity>,
    pub(super) access_modes: Vec<String>,
    /// The PVC that the volume is reserved for.
    pub(super) claim: ObjectReference,
    pub(super) reclaim_policy: &'a str,
    pub(super) storage_class: Option<String>,
}

/// Builds a local PV that belongs to this provisioner.
pub(super) fn local_volume(params: LocalVolumeParams<'_>) -> PersistentVolume {
    let node = params.node;
    let hostname = label(&node.metadata, HOSTNAME_LABEL).unwrap_or(name(&node.metadata));
    PersistentVolume {
        metadata: ObjectMeta {
            name: Some(params.name.to_owned()),
            annotations: Some(BTreeMap::from([(PROVISIONED_BY.to_owned(), PROVISIONER.to_owned())])),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeSpec {
            access_modes: Some(params.access_modes),
            capacity: Some(params.capacity),
            claim_ref: Some(params.claim),
            local: Some(LocalVolumeSource { fs_type: None, path: params.path }),
            node_affinity: Some(hostname_affinity(hostname)),
            persistent_volume_reclaim_policy: Some(params.reclaim_policy.to_owned()),
            storage_class_name: params.storage_class,
            volume_mode: Some("Filesystem".to_owned()),
            ..PersistentVolumeSpec::default()
        }),
        status: None,
    }
}

fn hostname_affinity(hostname: &str) -> VolumeNodeAffinity {
    let requirement = NodeSelectorRequirement {
        key: HOSTNAME_LABEL.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![hostname.to_owned()]),
    };
    VolumeNodeAffinity {
        required: Some(NodeSelector {
            node_selector_terms: vec![NodeSelectorTerm {
                match_expressions: Some(vec![requirement]),
                match_fields: None,
            }],
        }),
    }
}
