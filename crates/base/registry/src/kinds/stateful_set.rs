//! `apps/v1` StatefulSet.

mod expansion;
mod immutable;
mod members;
mod partitions;

use apimachinery::annotations::{
    self, ARCHIVE, MAX_STANDBY_AGE, PAUSED, PROMOTE, REBUILD, REPLICATION, RESERVE_ORDINALS,
    RESTART_ON_CHANGE, STATEFUL_SET_ANNOTATIONS, WAIT, WHEN_NODE_LOST,
};
use apimachinery::field::{FieldError, Path};
use apimachinery::labels::Selector;
use apimachinery::meta::ObjectExt;
use apimachinery::names;
use apimachinery::ordinals::ReservedOrdinals;
use apimachinery::replication::{Archive, Replication};
use jiff::Timestamp;
use serde_json::Value;

use super::replica_set::{ROLLING_UPDATE, is_status_recomputable, validate_collisions};
use crate::check::{self, ErrorList, Errors};
use crate::kind::{Column, Kind, Scale, Scope, Strategy, Subresource};
use crate::kinds::persistent_volume_claim;
use crate::pod_spec;
use crate::print::{self, AGE, NAME, column, wide};
use crate::semantics::Semantics;
use crate::value::{
    default_object, default_to, entries, is_empty, items, number, object, object_in, objects_mut, text,
};

/// The registry entry for StatefulSet.
pub(crate) static KIND: Kind = Kind {
    group: "apps",
    version: "v1",
    kind: "StatefulSet",
    plural: "statefulsets",
    singular: "statefulset",
    short_names: &["sts"],
    categories: &["all"],
    scope: Scope::Namespaced,
    subresources: &[Subresource::Status, Subresource::Scale],
    ephemeral: false,
    deferred_status_sync: false,
    has_generation: true,
    semantics: Semantics::DEFAULT,
    strategy: &Rules,
};

const ORDERED_READY: &str = "OrderedReady";
const PARALLEL: &str = "Parallel";
const ON_DELETE: &str = "OnDelete";

/// The counter fields of the status. None may exceed the first.
const COUNTS: [&str; 5] =
    ["replicas", "readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas"];

const COLUMNS: &[Column] = &[
    NAME,
    column("Ready", "string", "The number of ready pods out of the desired replicas."),
    AGE,
    wide("Containers", "string", "Names of each container in the template."),
    wide("Images", "string", "Images referenced by each container in the template."),
];

/// Upstream: `pkg/registry/apps/statefulset/strategy.go`, `pkg/apis/apps/v1/defaults.go`,
/// `pkg/apis/apps/validation/validation.go`.
struct Rules;

impl Strategy for Rules {
    fn set_defaults(&self, set: &mut Value) {
        let Some(spec) = object(set, "spec") else { return };
        default_to(spec, "podManagementPolicy", ORDERED_READY);
        default_to(spec, "replicas", 1);
        default_to(spec, "revisionHistoryLimit", 10);
        if let Some(strategy) = object_in(spec, "updateStrategy") {
            let unset = strategy.get("type").is_none_or(is_empty);
            default_to(strategy, "type", ROLLING_UPDATE);
            // An explicit type without rollingUpdate stays without one, as upstream's does.
            if unset {
                default_object(strategy, "rollingUpdate");
            }
            if strategy.get("type").is_some_and(|t| t == ROLLING_UPDATE)
                && let Some(Value::Object(rolling)) = strategy.get_mut("rollingUpdate")
            {
                default_to(rolling, "partition", 0);
                default_to(rolling, "maxUnavailable", 1);
            }
        }
        if let Some(retention) = object_in(spec, "persistentVolumeClaimRetentionPolicy") {
            default_to(retention, "whenDeleted", "Retain");
            default_to(retention, "whenScaled", "Retain");
        }
        if let Some(template) = object_in(spec, "template") {
            default_object(template, "metadata");
            if let Some(pod) = object_in(template, "spec") {
                pod_spec::default_pod_spec(pod);
            }
        }
        for claim in objects_mut(spec, "volumeClaimTemplates") {
            claim.insert("kind".into(), "PersistentVolumeClaim".into());
            claim.insert("apiVersion".into(), "v1".into());
            if let Some(claim_spec) = object_in(claim, "spec") {
                pod_spec::default_claim_spec(claim_spec);
            }
            if let Some(status) = object_in(claim, "status") {
                default_to(status, "phase", "Pending");
            }
        }
    }

    fn validate(&self, set: &Value) -> Vec<FieldError> {
        let (mut errors, path, spec) = (Errors::new(), Path::new("spec"), &set["spec"]);
        let policy = &spec["podManagementPolicy"];
        if !matches!(text(policy), ORDERED_READY | PARALLEL) {
            errors.add(FieldError::invalid(
                &path.child("podManagementPolicy"),
                policy.clone(),
                format!("must be '{ORDERED_READY}' or '{PARALLEL}'"),
            ));
        }
        validate_update_strategy(&mut errors, &path.child("updateStrategy"), &spec["updateStrategy"]);
        let retention = path.child("persistentVolumeClaimRetentionPolicy");
        for when in ["whenDeleted", "whenScaled"] {
            let policy = &spec["persistentVolumeClaimRetentionPolicy"][when];
            check::one_of(&mut errors, &retention.child(when), policy, &["Retain", "Delete"]);
        }
        for field in ["replicas", "minReadySeconds"] {
            check::nonnegative(&mut errors, &path.child(field), &spec[field]);
        }
        for (i, claim) in items(&spec["volumeClaimTemplates"]).iter().enumerate() {
            let field_path = path.child("volumeClaimTemplates").index(i).child("spec");
            persistent_volume_claim::validate_spec(&mut errors, &field_path, &claim["spec"]);
        }
        let start = &spec["ordinals"]["start"];
        check::nonnegative(&mut errors, &path.child("ordinals").child("start"), start);
        let service_name = text(&spec["serviceName"]);
        if !service_name.is_empty() {
            let field_path = path.child("serviceName");
            check::name(&mut errors, &field_path, service_name, names::dns1123_label);
        }
        validate_selector(&mut errors, &path, spec);
        validate_template(&mut errors, &path.child("template"), spec);
        validate_stead_annotations(&mut errors, set);
        errors.extend(members::validate_annotation(set));
        errors.extend(partitions::validate_annotation(set));
        persistent_volume_claim::validate_growth_limit(&mut errors, &Path::new("metadata"), set);
        for (i, template) in items(&spec["volumeClaimTemplates"]).iter().enumerate() {
            let metadata = path.child("volumeClaimTemplates").index(i).child("metadata");
            persistent_volume_claim::validate_growth_limit(&mut errors, &metadata, template);
            persistent_volume_claim::validate_excluded_paths(&mut errors, &metadata, template);
        }
        errors
    }

    /// Upstream: `ValidateStatefulSetStatusUpdate`.
    fn validate_status(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let (mut errors, path, status) = (Errors::new(), Path::new("status"), &new["status"]);
        for field in COUNTS.iter().chain(&["observedGeneration", "collisionCount"]) {
            check::nonnegative(&mut errors, &path.child(field), &status[*field]);
        }
        let mut check_max = |field: &str, bound: &str| {
            let count = number(&status[field]);
            if count > number(&status[bound]) {
                let detail = format!("cannot be greater than status.{bound}");
                errors.add(FieldError::invalid(&path.child(field), count, detail));
            }
        };
        for field in &COUNTS[1..] {
            check_max(field, "replicas");
        }
        check_max("availableReplicas", "readyReplicas");
        validate_collisions(&mut errors, status, &old["status"]);
        errors
    }

    fn is_status_recomputable(&self, new: &Value, old: &Value) -> bool {
        is_status_recomputable(new, old, &COUNTS, &["Available", "Progressing", "Stalled"])
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let scaling = members::validate_scaling(new, old).or_else(|| partitions::validate_removal(new, old));
        immutable::validate(new, old).into_iter().chain(scaling).collect()
    }

    fn update_warnings(&self, new: &Value, old: &Value) -> Vec<String> {
        expansion::warnings(new, old)
    }

    fn warnings(&self, set: &Value) -> Vec<String> {
        let (path, spec) = (Path::new("spec"), &set["spec"]);
        let mut warnings = Vec::new();
        if number(&spec["revisionHistoryLimit"]) < 0 {
            warnings.push(
                "spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is \
                 recommended"
                    .to_owned(),
            );
        }
        let annotations = Path::new("metadata").child("annotations");
        let unknown = entries(&set["metadata"]["annotations"])
            .map(|(key, _)| key.as_str())
            .filter(|key| {
                key.starts_with(annotations::PREFIX) && !annotations::STATEFUL_SET_STATE.contains(key)
            })
            .filter(|key| {
                !STATEFUL_SET_ANNOTATIONS.contains(key) && !annotations::STATEFUL_SET_GENERATED.contains(key)
            });
        warnings.extend(unknown.map(|key| {
            format!(
                "{}: unknown annotation; StatefulSets support only {}",
                annotations.key(key),
                STATEFUL_SET_ANNOTATIONS.join(", ")
            )
        }));
        let has_shards = set.annotation(REPLICATION).and_then(Replication::parse) == Some(Replication::None);
        if set.annotation(WHEN_NODE_LOST) == Some(PROMOTE) && number(&spec["replicas"]) > 1 && !has_shards {
            warnings.push(format!(
                "{}: if the replicas replicate their own data, a promoted primary can be behind its replicas; use \
                 \"rebuild\" for such a set",
                annotations.key(WHEN_NODE_LOST)
            ));
        }
        warnings.extend(long_name_warning(set));
        warnings.extend(pod_spec::pod_warnings(&path.child("template"), &spec["template"]));
        for (i, claim) in items(&spec["volumeClaimTemplates"]).iter().enumerate() {
            let field_path = path.child("volumeClaimTemplates").index(i).child("spec");
            warnings.extend(pod_spec::claim_spec_warnings(&field_path, &claim["spec"]));
        }
        warnings
    }

    /// Requires a DNS label, because pods are named `<name>-<ordinal>` and use that as their hostname.
    fn validate_name(&self, name: &str) -> Result<(), String> {
        names::dns1123_label(name)
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn row(&self, set: &Value, now: Timestamp) -> Vec<Value> {
        let (names, images) = print::containers(&set["spec"]["template"]["spec"]);
        let ready = number(&set["status"]["readyReplicas"]);
        vec![
            print::name(set),
            format!("{ready}/{}", number(&set["spec"]["replicas"])).into(),
            print::age(set, now),
            names.into(),
            images.into(),
        ]
    }

    fn scale(&self, set: &Value) -> Option<Scale> {
        let selector = Selector::from_label_selector(&set["spec"]["selector"]);
        Some(Scale {
            spec_replicas: number(&set["spec"]["replicas"]),
            status_replicas: number(&set["status"]["replicas"]),
            selector: selector.map(|s| s.to_string()).unwrap_or_default(),
        })
    }

    fn set_replicas(&self, set: &mut Value, replicas: i64) {
        if let Some(spec) = object(set, "spec") {
            spec.insert("replicas".into(), replicas.into());
        }
    }
}

fn validate_update_strategy(errors: &mut Errors, path: &Path, strategy: &Value) {
    let rolling = &strategy["rollingUpdate"];
    let field_path = path.child("rollingUpdate");
    match text(&strategy["type"]) {
        ROLLING_UPDATE => {
            check::nonnegative(errors, &field_path.child("partition"), &rolling["partition"]);
            validate_max_unavailable(errors, &field_path.child("maxUnavailable"), &rolling["maxUnavailable"]);
        }
        ON_DELETE => {
            if !rolling.is_null() {
                errors.add(FieldError::invalid(
                    &field_path,
                    rolling.clone(),
                    format!("only allowed for updateStrategy '{ROLLING_UPDATE}'"),
                ));
            }
        }
        _ => errors.add(FieldError::invalid(
            path,
            strategy.clone(),
            format!("must be '{ROLLING_UPDATE}' or '{ON_DELETE}'"),
        )),
    }
}

/// Checks for a positive integer or a percentage from 1 to 100.
fn validate_max_unavailable(errors: &mut Errors, path: &Path, value: &Value) {
    check::int_or_percent(errors, path, value);
    let is_zero = match value.as_str() {
        Some(percent) => percent.strip_suffix('%').and_then(|n| n.parse::<u32>().ok()) == Some(0),
        None => value.as_i64() == Some(0),
    };
    if is_zero {
        errors.add(FieldError::invalid(path, value.clone(), "cannot be 0"));
    }
}

/// Validates stead's annotations so that invalid values never reach the planner.
fn validate_stead_annotations(errors: &mut Errors, set: &Value) {
    let (path, annotations) = (Path::new("metadata").child("annotations"), &set["metadata"]["annotations"]);
    if let Some(reserved) = annotations[RESERVE_ORDINALS].as_str()
        && let Err(error) = ReservedOrdinals::parse(reserved)
    {
        errors.add(FieldError::invalid(&path.key(RESERVE_ORDINALS), reserved, error.to_string()));
    }
    if let Some(paused) = annotations[PAUSED].as_str()
        && !matches!(paused, "true" | "false")
    {
        let detail = "must be \"true\" to pause the rollout or \"false\" to resume it";
        errors.add(FieldError::invalid(&path.key(PAUSED), paused, detail));
    }
    super::deployment::validate_snapshot_before_update(errors, annotations);
    if let Some(restart) = annotations[RESTART_ON_CHANGE].as_str()
        && !matches!(restart, "true" | "false")
    {
        let detail = "must be \"true\" to restart the pods when their configuration changes, or \"false\"";
        errors.add(FieldError::invalid(&path.key(RESTART_ON_CHANGE), restart, detail));
    }
    if let Some(when_lost) = annotations[WHEN_NODE_LOST].as_str()
        && ![REBUILD, PROMOTE, WAIT].contains(&when_lost)
    {
        let detail = "must be \"rebuild\" or \"promote\", or \"wait\" to let replicas wait for their node";
        errors.add(FieldError::invalid(&path.key(WHEN_NODE_LOST), when_lost, detail));
    }
    if let Some(age) = annotations[MAX_STANDBY_AGE].as_str()
        && !apimachinery::duration::parse(age).is_some_and(|age| age.is_positive())
    {
        errors.add(FieldError::invalid(
            &path.key(MAX_STANDBY_AGE),
            age,
            "must be a positive duration, such as 5m",
        ));
    }
    if let Some(value) = annotations[REPLICATION].as_str().filter(|value| Replication::parse(value).is_none())
    {
        errors.add(FieldError::invalid(&path.key(REPLICATION), value, Replication::SYNTAX));
    }
    if let Some(value) = annotations[ARCHIVE].as_str().filter(|value| Archive::parse(value).is_none()) {
        errors.add(FieldError::invalid(&path.key(ARCHIVE), value, Archive::SYNTAX));
    }
}

/// Warns if a pod name would be too long for a label and hostname. Such pods would be rejected individually on
/// creation.
fn long_name_warning(set: &Value) -> Option<String> {
    let reserved =
        ReservedOrdinals::parse(text(&set["metadata"]["annotations"][RESERVE_ORDINALS])).unwrap_or_default();
    let start = number(&set["spec"]["ordinals"]["start"]);
    let last = reserved.nth_free(start, number(&set["spec"]["replicas"]) - 1)?;
    let pod = format!("{}-{last}", set.name());
    (pod.len() > names::DNS1123_LABEL_MAX_LENGTH).then(|| {
        format!(
            "metadata.name: pod {pod} cannot be created: its name has {} characters and the limit is {}; \
             use a shorter StatefulSet name",
            pod.len(),
            names::DNS1123_LABEL_MAX_LENGTH
        )
    })
}

fn validate_selector(errors: &mut Errors, path: &Path, spec: &Value) {
    let (field_path, selector) = (path.child("selector"), &spec["selector"]);
    if selector.is_null() {
        errors.add(FieldError::required(&field_path, ""));
    }
    check::label_selector(errors, &field_path, selector);
    if !selector.is_null() && is_empty(&selector["matchLabels"]) && is_empty(&selector["matchExpressions"]) {
        let detail = "empty selector is invalid for statefulset";
        errors.add(FieldError::invalid(&field_path, selector.clone(), detail));
        return;
    }
    let labels = &spec["template"]["metadata"]["labels"];
    let empty = serde_json::Map::new();
    // A missing selector matches nothing.
    let matches = !selector.is_null()
        && Selector::from_label_selector(selector)
            .is_ok_and(|selector| selector.matches(labels.as_object().unwrap_or(&empty)));
    if !matches {
        errors.add(FieldError::invalid(
            &path.child("template").child("metadata").child("labels"),
            labels.clone(),
            "`selector` does not match template `labels`",
        ));
    }
}

/// Validates the pod template. Upstream defers most of this until pods are created; here a StatefulSet that could never
/// create a pod is rejected, as upstream does for Deployments.
fn validate_template(errors: &mut Errors, path: &Path, spec: &Value) {
    let template = &spec["template"];
    pod_spec::validate_pod_template(errors, path, template, items(&spec["volumeClaimTemplates"]));
    let path = path.child("spec");
    let restart_policy = text(&template["spec"]["restartPolicy"]);
    if matches!(restart_policy, "OnFailure" | "Never") {
        let field_path = path.child("restartPolicy");
        errors.add(FieldError::not_supported(&field_path, restart_policy, &["Always"]));
    }
    let deadline = &template["spec"]["activeDeadlineSeconds"];
    if !deadline.is_null() {
        let field_path = path.child("activeDeadlineSeconds");
        errors
            .add(FieldError::forbidden(&field_path, "activeDeadlineSeconds in StatefulSet is not Supported"));
    }
}
