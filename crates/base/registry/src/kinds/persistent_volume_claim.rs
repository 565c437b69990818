//! `v1` PersistentVolumeClaim.

use std::cmp::Ordering;

use apimachinery::annotations::GROW_UP_TO;
use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::names;
use apimachinery::quantity::Quantity;
use apimachinery::status::Status;
use jiff::Timestamp;
use serde_json::{Value, json};
use stead_api::backup::excluded_paths;

use crate::bootstrap::DEFAULT_CLASS_ANNOTATION;
use crate::check::{self, ErrorList, Errors};
use crate::kind::{ClusterView, Column, Kind, Scope, Strategy, Subresource};
use crate::kinds::persistent_volume::{validate_access_modes, validate_storage_amount};
use crate::meta::add_finalizer;
use crate::pod_spec;
use crate::print::{self, AGE, NAME, UNSET, column, wide};
use crate::semantics::Semantics;
use crate::value::{default_to, entries, is_empty, object, semantic_eq, set, text};

/// The registry entry for PersistentVolumeClaim.
pub(crate) static KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "PersistentVolumeClaim",
    plural: "persistentvolumeclaims",
    singular: "persistentvolumeclaim",
    short_names: &["pvc"],
    categories: &[],
    scope: Scope::Namespaced,
    subresources: &[Subresource::Status],
    ephemeral: false,
    deferred_status_sync: false,
    has_generation: false,
    semantics: Semantics { returns_deleted_object: true, ..Semantics::DEFAULT },
    strategy: &Rules,
};

/// The finalizer that blocks deletion of a PVC while a pod uses it (upstream's StorageObjectInUseProtection admission
/// plugin).
pub(crate) const PROTECTION_FINALIZER: &str = "kubernetes.io/pvc-protection";

/// The deprecated annotation that preceded `storageClassName`.
pub(crate) const BETA_CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

const COLUMNS: &[Column] = &[
    NAME,
    column("Status", "string", "Pending, Bound or Lost; Terminating once deleted."),
    column("Volume", "string", "The volume that the claim is bound to."),
    column("Capacity", "string", "The capacity of the volume."),
    column("Access Modes", "string", "How the volume may be mounted."),
    column("StorageClass", "string", "The requested StorageClass."),
    column("VolumeAttributesClass", "string", "The class of the volume's attributes."),
    AGE,
    wide("VolumeMode", "string", "Whether the volume is a file system or a device."),
];

/// Upstream: `pkg/registry/core/persistentvolumeclaim`, `ValidatePersistentVolumeClaim`.
struct Rules;

impl Strategy for Rules {
    fn set_defaults(&self, claim: &mut Value) {
        if let Some(spec) = object(claim, "spec") {
            pod_spec::default_claim_spec(spec);
        }
        if let Some(status) = object(claim, "status") {
            default_to(status, "phase", "Pending");
        }
    }

    fn prepare_for_create(&self, claim: &mut Value) {
        add_finalizer(claim, PROTECTION_FINALIZER);
        normalize_data_sources(claim);
        set(claim, "status", json!({"phase": "Pending"}));
    }

    /// Keeps the size of a PVC that grows automatically, so that its original manifest can be applied again.
    fn prepare_for_update(&self, new: &mut Value, old: &Value) {
        let capacity = &old["status"]["capacity"]["storage"];
        if old.annotation(GROW_UP_TO).is_some()
            && compare_quantities(storage_request(new), storage_request(old)) == Some(Ordering::Less)
            && compare_quantities(storage_request(new), capacity).is_some_and(Ordering::is_le)
        {
            new["spec"]["resources"]["requests"]["storage"] = storage_request(old).clone();
        }
    }

    fn validate(&self, claim: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        validate_spec(&mut errors, &Path::new("spec"), &claim["spec"]);
        validate_growth_limit(&mut errors, &Path::new("metadata"), claim);
        validate_excluded_paths(&mut errors, &Path::new("metadata"), claim);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        let path = Path::new("spec");
        let after = &new["spec"];
        let before = &old["spec"];
        let mut munged = after.clone();
        if let Some(map) = munged.as_object_mut() {
            // `volumeName` and `storageClassName` may be set once; a bound PVC may be expanded.
            if is_empty(&before["volumeName"]) {
                map.insert("volumeName".into(), before["volumeName"].clone());
            }
            if before["storageClassName"].is_null() {
                map.insert("storageClassName".into(), Value::Null);
            }
            if old["status"]["phase"] == "Bound" {
                map.insert("resources".into(), before["resources"].clone());
                map.insert("volumeAttributesClassName".into(), before["volumeAttributesClassName"].clone());
            }
        }
        if !semantic_eq(&munged, before) {
            errors.add(FieldError::forbidden(
                &path,
                "spec is immutable after creation except resources.requests and volumeAttributesClassName for \
                 bound claims",
            ));
        }
        let storage = path.child("resources").child("requests").child("storage");
        let capacity = &old["status"]["capacity"]["storage"];
        if compare_quantities(storage_request(new), storage_request(old)) == Some(Ordering::Less)
            && matches!(
                compare_quantities(storage_request(new), capacity),
                Some(Ordering::Less | Ordering::Equal)
            )
        {
            errors.add(FieldError::forbidden(&storage, "field can not be less than status.capacity"));
        }
        check::immutable(&mut errors, &Path::new("volumeMode"), &after["volumeMode"], &before["volumeMode"]);
        errors
    }

    /// Upstream: `ValidatePersistentVolumeClaimStatusUpdate`.
    fn validate_status(&self, new: &Value, _old: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        let path = Path::new("status").child("capacity");
        for (resource, amount) in entries(&new["status"]["capacity"]) {
            if compare_quantities(amount, &json!("0")) == Some(Ordering::Less) {
                let detail = "must be a valid resource quantity";
                errors.add(FieldError::invalid(&path.key(resource), amount.clone(), detail));
            }
        }
        errors
    }

    fn warnings(&self, claim: &Value) -> Vec<String> {
        let mut warnings = pod_spec::claim_spec_warnings(&Path::new("spec"), &claim["spec"]);
        warnings.extend(pod_spec::deprecated_annotation_warning(
            claim,
            BETA_CLASS_ANNOTATION,
            "v1.8",
            "storageClassName",
        ));
        warnings
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn row(&self, claim: &Value, now: Timestamp) -> Vec<Value> {
        let spec = &claim["spec"];
        let status = &claim["status"];
        let bound = !is_empty(&spec["volumeName"]);
        let phase = if claim.is_terminating() { "Terminating" } else { text(&status["phase"]) };
        let or_unset = |value: &Value| if is_empty(value) { UNSET.into() } else { value.clone() };
        vec![
            print::name(claim),
            phase.into(),
            text(&spec["volumeName"]).into(),
            if bound { text(&status["capacity"]["storage"]) } else { "" }.into(),
            if bound { print::access_modes(&status["accessModes"]) } else { String::new() }.into(),
            class_name(claim).unwrap_or_default().into(),
            or_unset(&spec["volumeAttributesClassName"]),
            print::age(claim, now),
            or_unset(&spec["volumeMode"]),
        ]
    }

    fn admission_reads(&self) -> &'static [&'static str] {
        &["storageclasses"]
    }

    /// A namespace's users cannot list the classes.
    fn admission_warnings(&self, claim: &Value, cluster: &dyn ClusterView) -> Vec<String> {
        let is_unbound = text(&claim["spec"]["volumeName"]).is_empty() && claim["spec"]["selector"].is_null();
        let missing = class_name(claim).filter(|name| {
            is_unbound
                && !name.is_empty()
                && cluster.list("storageclasses").iter().all(|class| class.name() != *name)
        });
        Vec::from_iter(missing.map(|name| {
            format!(
                "{}, so the claim waits for a PersistentVolume with that class",
                missing_class_phrase(name)
            )
        }))
    }

    /// Upstream's admission plugins DefaultStorageClass and PersistentVolumeClaimResize.
    fn admit(&self, new: &mut Value, old: Option<&Value>, cluster: &dyn ClusterView) -> Result<(), Status> {
        let classes = cluster.list("storageclasses");
        match old {
            None => {
                if class_name(new).is_none()
                    && let Some(class) = default_class(&classes)
                    && let Some(spec) = object(new, "spec")
                {
                    spec.insert("storageClassName".into(), class.name().into());
                }
                Ok(())
            }
            Some(old) => {
                let is_expansion =
                    compare_quantities(storage_request(new), storage_request(old)) == Some(Ordering::Greater);
                let class = classes.iter().find(|class| Some(class.name()) == class_name(old));
                let allows_expansion = class.is_some_and(|class| class["allowVolumeExpansion"] == true);
                if old["status"]["phase"] == "Bound" && is_expansion && !allows_expansion {
                    return Err(Status::forbidden(
                        KIND.plural,
                        new.name(),
                        "only dynamically provisioned pvc can be resized and the storageclass that provisions \
                         the pvc must support resize",
                    ));
                }
                Ok(())
            }
        }
    }
}

/// Returns the start of the warning about a PVC whose StorageClass is missing. `stead new` searches for it, also in
/// the warnings of other releases, so its wording must not change.
pub fn missing_class_phrase(class: &str) -> String {
    format!("StorageClass {class:?} does not exist")
}

/// Validates [`GROW_UP_TO`] on an object whose metadata is at `metadata`. The minimum catches a missing unit.
pub(crate) fn validate_growth_limit(errors: &mut Errors, metadata: &Path, object: &Value) {
    if let Some(limit) = object.annotation(GROW_UP_TO)
        && !Quantity::parse(limit).is_ok_and(|limit| limit.value() >= 1 << 20)
    {
        let detail = "must be a size of at least 1Mi, such as 100Gi; omit it to disable automatic growth";
        errors.add(FieldError::invalid(&metadata.child("annotations").key(GROW_UP_TO), limit, detail));
    }
}

/// Validates the excluded paths of a PVC or of its template, whose metadata is at `metadata`.
pub(crate) fn validate_excluded_paths(errors: &mut Errors, metadata: &Path, claim: &Value) {
    let Some(value) = claim.annotation(excluded_paths::ANNOTATION) else { return };
    let detail = match excluded_paths::parse(value) {
        Err(detail) => detail,
        Ok(paths) if !paths.is_empty() && claim["spec"]["volumeMode"] == "Block" => {
            "a block volume has no paths: remove the annotation".to_owned()
        }
        Ok(_) => return,
    };
    errors.add(FieldError::invalid(
        &metadata.child("annotations").key(excluded_paths::ANNOTATION),
        value,
        detail,
    ));
}

/// Mirrors `dataSource` and `dataSourceRef` into each other where possible (upstream: `NormalizeDataSources`).
fn normalize_data_sources(claim: &mut Value) {
    let Some(spec) = object(claim, "spec") else { return };
    let source_in = |field: &str| spec.get(field).filter(|source| !is_empty(source)).cloned();
    match (source_in("dataSource"), source_in("dataSourceRef")) {
        (Some(source), None) => {
            spec.insert("dataSourceRef".into(), source);
        }
        (None, Some(source)) if is_empty(&source["namespace"]) && is_volume_or_snapshot(&source) => {
            spec.insert("dataSource".into(), source);
        }
        _ => {}
    }
}

fn is_volume_or_snapshot(source: &Value) -> bool {
    let group = text(&source["apiGroup"]);
    let kind = text(&source["kind"]);
    matches!((group, kind), ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot"))
}

/// Returns a PVC's StorageClass. `Some("")` requests a volume without a class; `None` means unset.
fn class_name(claim: &Value) -> Option<&str> {
    claim.annotation(BETA_CLASS_ANNOTATION).or_else(|| claim["spec"]["storageClassName"].as_str())
}

/// Returns the newest default StorageClass, breaking ties by name.
fn default_class<'a>(classes: &[&'a Value]) -> Option<&'a Value> {
    classes.iter().copied().filter(|class| class.annotation(DEFAULT_CLASS_ANNOTATION) == Some("true")).min_by(
        |a, b| {
            let created = |class: &Value| class.meta_str("creationTimestamp").to_owned();
            created(b).cmp(&created(a)).then_with(|| a.name().cmp(b.name()))
        },
    )
}

/// Returns the storage request of a PVC or PVC template.
pub(crate) fn storage_request(claim: &Value) -> &Value {
    &claim["spec"]["resources"]["requests"]["storage"]
}

pub(crate) fn compare_quantities(a: &Value, b: &Value) -> Option<Ordering> {
    Some(Quantity::from_value(a).ok()?.cmp(&Quantity::from_value(b).ok()?))
}

/// Validates the spec of a PVC or PVC template (`ValidatePersistentVolumeClaimSpec`).
pub(crate) fn validate_spec(errors: &mut Errors, path: &Path, spec: &Value) {
    let field_path = path.child("accessModes");
    if is_empty(&spec["accessModes"]) {
        errors.add(FieldError::required(&field_path, "at least 1 access mode is required"));
    }
    validate_access_modes(errors, &field_path, &spec["accessModes"]);
    check::label_selector(errors, &path.child("selector"), &spec["selector"]);
    let storage = &spec["resources"]["requests"]["storage"];
    validate_storage_amount(errors, &path.child("resources").key("storage"), storage);
    for field in ["storageClassName", "volumeAttributesClassName"] {
        if !is_empty(&spec[field]) {
            check::name(errors, &path.child(field), text(&spec[field]), names::dns1123_subdomain);
        }
    }
    check::one_of_if_set(errors, &path.child("volumeMode"), &spec["volumeMode"], &["Block", "Filesystem"]);
    for field in ["dataSource", "dataSourceRef"] {
        let source = &spec[field];
        if !source.is_null() {
            check::required(errors, &path.child(field).child("name"), &source["name"]);
            check::required(errors, &path.child(field).child("kind"), &source["kind"]);
            if is_empty(&source["apiGroup"]) && source["kind"] != "PersistentVolumeClaim" {
                let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
                errors.add(FieldError::invalid(&path.child(field), source["kind"].clone(), detail));
            }
        }
    }
}
