//! `v1` PersistentVolume.

use apimachinery::annotations::FORMER_PATH;
use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::names;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::check::{self, ErrorList, Errors};
use crate::kind::{Column, Kind, Scope, Strategy, Subresource};
use crate::kinds::persistent_volume_claim::BETA_CLASS_ANNOTATION;
use crate::meta::add_finalizer;
use crate::pod_spec::{
    self, canonical_quantities, default_volume_source, validate_host_path, validate_node_selector,
};
use crate::print::{self, AGE, NAME, UNSET, column, wide};
use crate::semantics::Semantics;
use crate::value::{default_to, entries, is_empty, items, object, semantic_eq, set, text};

/// The registry entry for PersistentVolume.
pub(crate) static KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "PersistentVolume",
    plural: "persistentvolumes",
    singular: "persistentvolume",
    short_names: &["pv"],
    categories: &[],
    scope: Scope::Cluster,
    subresources: &[Subresource::Status],
    ephemeral: false,
    deferred_status_sync: false,
    has_generation: false,
    semantics: Semantics { returns_deleted_object: true, ..Semantics::DEFAULT },
    strategy: &Rules,
};

/// The finalizer that blocks deletion of a PV while a PVC is bound to it (upstream's StorageObjectInUseProtection
/// admission plugin).
pub(crate) const PROTECTION_FINALIZER: &str = "kubernetes.io/pv-protection";

/// Deprecated annotations, each with the release that deprecated it and its replacement field.
const DEPRECATED_ANNOTATIONS: [(&str, &str, &str); 2] = [
    (BETA_CLASS_ANNOTATION, "v1.8", "storageClassName"),
    ("volume.beta.kubernetes.io/mount-options", "v1.31", "mountOptions"),
];

/// The fields of the spec that are not the volume's source.
const NON_SOURCE_FIELDS: &[&str] = &[
    "accessModes",
    "capacity",
    "claimRef",
    "mountOptions",
    "nodeAffinity",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeAttributesClassName",
    "volumeMode",
];

const COLUMNS: &[Column] = &[
    NAME,
    column("Capacity", "string", "The capacity of the volume."),
    column("Access Modes", "string", "How the volume may be mounted."),
    column("Reclaim Policy", "string", "The action taken on the volume when its PVC is deleted."),
    column("Status", "string", "Pending, Available, Bound, Released or Failed; Terminating once deleted."),
    column("Claim", "string", "The claim that the volume is bound to."),
    column("StorageClass", "string", "The class of storage that the volume belongs to."),
    column("VolumeAttributesClass", "string", "The class of the volume's attributes."),
    column("Reason", "string", "Why the volume is in a failed state."),
    AGE,
    wide("VolumeMode", "string", "Whether the volume is a file system or a device."),
];

/// Upstream: `pkg/registry/core/persistentvolume`, `ValidatePersistentVolume`.
struct Rules;

impl Strategy for Rules {
    fn set_defaults(&self, volume: &mut Value) {
        if let Some(spec) = object(volume, "spec") {
            default_to(spec, "persistentVolumeReclaimPolicy", "Retain");
            default_to(spec, "volumeMode", "Filesystem");
            canonical_quantities(spec, "capacity");
            default_volume_source(spec);
        }
        if let Some(status) = object(volume, "status") {
            default_to(status, "phase", "Pending");
        }
    }

    fn prepare_for_create(&self, volume: &mut Value) {
        add_finalizer(volume, PROTECTION_FINALIZER);
        set(volume, "status", json!({"phase": "Pending"}));
    }

    /// Lets the original manifest of a recovered PV apply, without taking the PV from its data.
    fn prepare_for_update(&self, new: &mut Value, old: &Value) {
        let Some(former) = old["metadata"]["annotations"][FORMER_PATH].as_str() else { return };
        if ["hostPath", "local"].iter().all(|source| new["spec"][source]["path"] != former) {
            return;
        }
        let Some(spec) = object(new, "spec") else { return };
        spec.remove("hostPath");
        for field in ["local", "nodeAffinity"] {
            spec.insert(field.to_owned(), old["spec"][field].clone());
        }
    }

    fn validate(&self, volume: &Value) -> Vec<FieldError> {
        let (mut errors, path, spec) = (Errors::new(), Path::new("spec"), &volume["spec"]);
        check::required(&mut errors, &path.child("accessModes"), &spec["accessModes"]);
        validate_access_modes(&mut errors, &path.child("accessModes"), &spec["accessModes"]);
        validate_capacity(&mut errors, &path.child("capacity"), &spec["capacity"]);
        let policies = &["Delete", "Recycle", "Retain"];
        let policy = &spec["persistentVolumeReclaimPolicy"];
        check::one_of_if_set(&mut errors, &path.child("persistentVolumeReclaimPolicy"), policy, policies);
        validate_source(&mut errors, &path, spec);
        let host_path = text(&spec["hostPath"]["path"]);
        let is_root = !host_path.is_empty() && host_path.split('/').all(|part| matches!(part, "" | "."));
        if policy == "Recycle" && is_root {
            let detail = "may not be 'recycle' for a hostPath mount of '/'";
            errors.add(FieldError::forbidden(&path.child("persistentVolumeReclaimPolicy"), detail));
        }
        let affinity = &spec["nodeAffinity"];
        if !affinity.is_null() {
            let field_path = path.child("nodeAffinity").child("required");
            if affinity["required"].is_null() {
                errors.add(FieldError::required(&field_path, "must specify required node constraints"));
            } else {
                validate_node_selector(&mut errors, &field_path, &affinity["required"]);
            }
        } else if !spec["local"].is_null() {
            let detail = "Local volume requires node affinity";
            errors.add(FieldError::required(&path.child("nodeAffinity"), detail));
        }
        let class = text(&spec["storageClassName"]);
        if !class.is_empty() {
            check::name(&mut errors, &path.child("storageClassName"), class, names::dns1123_subdomain);
        }
        let modes = &["Block", "Filesystem"];
        check::one_of_if_set(&mut errors, &path.child("volumeMode"), &spec["volumeMode"], modes);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let (mut errors, after, before) = (Errors::new(), &new["spec"], &old["spec"]);
        if !semantic_eq(&source(after), &source(before)) {
            errors.add(FieldError::forbidden(
                &Path::new("spec").child("persistentvolumesource"),
                "spec.persistentvolumesource is immutable after creation",
            ));
        }
        check::immutable(&mut errors, &Path::new("volumeMode"), &after["volumeMode"], &before["volumeMode"]);
        if !before["nodeAffinity"].is_null() {
            let path = Path::new("spec").child("nodeAffinity");
            check::immutable(&mut errors, &path, &after["nodeAffinity"], &before["nodeAffinity"]);
        }
        errors
    }

    fn warnings(&self, volume: &Value) -> Vec<String> {
        let spec = &volume["spec"];
        let mut warnings: Vec<String> = sources(spec)
            .filter(|kind| !matches!(*kind, "csi" | "hostPath" | "local" | "nfs"))
            .map(|kind| format!("spec.{kind}: stead does not act on this field yet"))
            .collect();
        if spec["persistentVolumeReclaimPolicy"] == "Recycle" {
            warnings.push(
                "spec.persistentVolumeReclaimPolicy: stead does not recycle volumes; it keeps them as with Retain"
                    .to_owned(),
            );
        }
        warnings.extend(DEPRECATED_ANNOTATIONS.into_iter().filter_map(|(annotation, since, field)| {
            pod_spec::deprecated_annotation_warning(volume, annotation, since, field)
        }));
        warnings
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn row(&self, volume: &Value, now: Timestamp) -> Vec<Value> {
        let (spec, status) = (&volume["spec"], &volume["status"]);
        let phase = if volume.is_terminating() { "Terminating" } else { text(&status["phase"]) };
        let claim = &spec["claimRef"];
        let claim = match text(&claim["name"]) {
            "" => String::new(),
            name => format!("{}/{name}", text(&claim["namespace"])),
        };
        let or_unset = |value: &Value| if is_empty(value) { UNSET.into() } else { value.clone() };
        vec![
            print::name(volume),
            text(&spec["capacity"]["storage"]).into(),
            print::access_modes(&spec["accessModes"]).into(),
            text(&spec["persistentVolumeReclaimPolicy"]).into(),
            phase.into(),
            claim.into(),
            text(&spec["storageClassName"]).into(),
            or_unset(&spec["volumeAttributesClassName"]),
            text(&status["reason"]).into(),
            print::age(volume, now),
            or_unset(&spec["volumeMode"]),
        ]
    }
}

/// Returns the volume source types set in the spec.
fn sources(spec: &Value) -> impl Iterator<Item = &str> {
    entries(spec)
        .filter(|(field, value)| !value.is_null() && !NON_SOURCE_FIELDS.contains(&field.as_str()))
        .map(|(field, _)| field.as_str())
}

fn source(spec: &Value) -> Value {
    let source: Map<String, Value> =
        sources(spec).map(|field| (field.to_owned(), spec[field].clone())).collect();
    Value::Object(source)
}

fn validate_source(errors: &mut Errors, path: &Path, spec: &Value) {
    let mut source_types = sources(spec);
    let Some(kind) = source_types.next() else {
        errors.add(FieldError::required(path, "must specify a volume type"));
        return;
    };
    for extra in source_types {
        errors.add(FieldError::forbidden(&path.child(extra), "may not specify more than 1 volume type"));
    }
    match kind {
        "hostPath" => validate_host_path(errors, &path.child(kind), &spec[kind]),
        "nfs" => pod_spec::validate_nfs(errors, &path.child(kind), &spec[kind]),
        "local" => {
            let local_path = text(&spec[kind]["path"]);
            let field_path = path.child(kind).child("path");
            if local_path.is_empty() {
                errors.add(FieldError::required(&field_path, ""));
            } else {
                check::no_backsteps(errors, &field_path, local_path);
            }
        }
        _ => {}
    }
}

fn validate_capacity(errors: &mut Errors, path: &Path, capacity: &Value) {
    if is_empty(capacity) {
        errors.add(FieldError::required(path, ""));
        return;
    }
    if capacity["storage"].is_null() || entries(capacity).count() > 1 {
        errors.add(FieldError::not_supported(path, capacity.clone(), &["storage"]));
    }
    if !capacity["storage"].is_null() {
        validate_storage_amount(errors, &path.key("storage"), &capacity["storage"]);
    }
}

/// Checks that a storage quantity is set and positive.
pub(crate) fn validate_storage_amount(errors: &mut Errors, path: &Path, value: &Value) {
    if value.is_null() {
        errors.add(FieldError::required(path, ""));
        return;
    }
    let before = errors.len();
    pod_spec::validate_quantity(errors, path, value);
    if errors.len() == before && pod_spec::is_zero_quantity(value) {
        errors.add(FieldError::invalid(path, value.clone(), "must be greater than zero"));
    }
}

/// Validates the access modes of a PV or PVC.
pub(crate) fn validate_access_modes(errors: &mut Errors, path: &Path, modes: &Value) {
    const SUPPORTED: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
    for mode in items(modes) {
        check::one_of(errors, path, mode, SUPPORTED);
    }
    let exclusive = items(modes).iter().any(|mode| mode == "ReadWriteOncePod");
    let others =
        items(modes).iter().any(|mode| mode != "ReadWriteOncePod" && SUPPORTED.contains(&text(mode)));
    if exclusive && others {
        let detail = "may not use ReadWriteOncePod with other access modes";
        errors.add(FieldError::forbidden(path, detail));
    }
}
