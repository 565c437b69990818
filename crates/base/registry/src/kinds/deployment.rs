//! `apps/v1` Deployment.

use apimachinery::annotations::{MAX_STANDBY_AGE, PROMOTE, SNAPSHOT_BEFORE_UPDATE, WAIT, WHEN_NODE_LOST};
use apimachinery::field::{FieldError, Path};
use jiff::Timestamp;
use serde_json::Value;

use super::replica_set::{self, CONTAINERS, IMAGES, ROLLING_UPDATE, SELECTOR};
use crate::check::{self, ErrorList, Errors};
use crate::kind::{Column, Kind, Scale, Scope, Strategy, Subresource};
use crate::pod_spec;
use crate::print::{self, AGE, NAME, column};
use crate::semantics::Semantics;
use crate::value::{default_to, number, object, object_in, text};

/// The registry entry for Deployment.
pub(crate) static KIND: Kind = Kind {
    group: "apps",
    version: "v1",
    kind: "Deployment",
    plural: "deployments",
    singular: "deployment",
    short_names: &["deploy"],
    categories: &["all"],
    scope: Scope::Namespaced,
    subresources: &[Subresource::Status, Subresource::Scale],
    ephemeral: false,
    deferred_status_sync: false,
    has_generation: true,
    semantics: Semantics {
        // Annotations are copied to its ReplicaSets.
        propagates_annotations: true,
        status_reset_metadata: &["ownerReferences", "labels"],
        ..Semantics::DEFAULT
    },
    strategy: &Rules,
};

const RECREATE: &str = "Recreate";

/// The counter fields of the status. None may exceed the first.
const COUNTS: [&str; 4] = ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"];

const COLUMNS: &[Column] = &[
    NAME,
    column("Ready", "string", "The number of ready pods out of the desired replicas."),
    column("Up-to-date", "string", "The number of pods that use the current template."),
    column("Available", "string", "How many pods have been ready for long enough."),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

/// Upstream: `pkg/registry/apps/deployment/strategy.go`, `pkg/apis/apps/v1/defaults.go`,
/// `pkg/apis/apps/validation/validation.go`.
struct Rules;

impl Strategy for Rules {
    fn set_defaults(&self, deployment: &mut Value) {
        let Some(spec) = object(deployment, "spec") else { return };
        default_to(spec, "replicas", 1);
        default_to(spec, "revisionHistoryLimit", 10);
        default_to(spec, "progressDeadlineSeconds", 600);
        if let Some(strategy) = object_in(spec, "strategy") {
            replica_set::default_rolling_update(strategy, "25%".into(), "25%".into());
        }
        replica_set::default_template(spec);
    }

    fn validate(&self, deployment: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        let path = Path::new("spec");
        let spec = &deployment["spec"];
        check::nonnegative(&mut errors, &path.child("replicas"), &spec["replicas"]);
        replica_set::validate_selector(&mut errors, &path, spec);
        replica_set::validate_template(&mut errors, &path.child("template"), spec);
        validate_strategy(&mut errors, &path.child("strategy"), &spec["strategy"]);
        for field in ["minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds"] {
            check::nonnegative(&mut errors, &path.child(field), &spec[field]);
        }
        validate_snapshot_before_update(&mut errors, &deployment["metadata"]["annotations"]);
        let deadline = &spec["progressDeadlineSeconds"];
        if !deadline.is_null() && number(deadline) <= number(&spec["minReadySeconds"]) {
            let field_path = path.child("progressDeadlineSeconds");
            errors.add(FieldError::invalid(
                &field_path,
                deadline.clone(),
                "must be greater than minReadySeconds",
            ));
        }
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        let path = Path::new("spec").child("selector");
        check::immutable(&mut errors, &path, &new["spec"]["selector"], &old["spec"]["selector"]);
        errors
    }

    /// Upstream: `ValidateDeploymentStatusUpdate`.
    fn validate_status(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        let path = Path::new("status");
        let status = &new["status"];
        replica_set::validate_counts(&mut errors, status, &COUNTS);
        for field in ["unavailableReplicas", "collisionCount"] {
            check::nonnegative(&mut errors, &path.child(field), &status[field]);
        }
        replica_set::validate_collisions(&mut errors, status, &old["status"]);
        errors
    }

    fn is_status_recomputable(&self, new: &Value, old: &Value) -> bool {
        let conditions = ["Available", "Progressing", "ReplicaFailure"];
        replica_set::is_status_recomputable(
            new,
            old,
            &[&COUNTS[..], &["unavailableReplicas"]].concat(),
            &conditions,
        )
    }

    fn create_warnings(&self, deployment: &Value) -> Vec<String> {
        pod_spec::name_warning(deployment, "Pod names and hostnames")
    }

    fn warnings(&self, deployment: &Value) -> Vec<String> {
        let mut warnings = replica_set::template_warnings(deployment);
        warnings.extend(failover_warnings(&deployment["metadata"]["annotations"]));
        warnings
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn row(&self, deployment: &Value, now: Timestamp) -> Vec<Value> {
        let spec = &deployment["spec"];
        let status = &deployment["status"];
        let mut row = vec![
            print::name(deployment),
            format!("{}/{}", number(&status["readyReplicas"]), number(&spec["replicas"])).into(),
            number(&status["updatedReplicas"]).into(),
            number(&status["availableReplicas"]).into(),
            print::age(deployment, now),
        ];
        row.extend(replica_set::wide_cells(spec));
        row
    }

    fn scale(&self, deployment: &Value) -> Option<Scale> {
        Some(replica_set::scale(deployment))
    }

    fn set_replicas(&self, deployment: &mut Value, replicas: i64) {
        replica_set::set_replicas(deployment, replicas);
    }
}

/// These are no errors, because release 0.4 has stored any value.
fn failover_warnings(annotations: &Value) -> Vec<String> {
    let path = Path::new("metadata").child("annotations");
    let mut warnings = Vec::new();
    if let Some(policy) = annotations[WHEN_NODE_LOST].as_str()
        && ![PROMOTE, WAIT].contains(&policy)
    {
        warnings.push(format!(
            "{}: {policy:?} counts as \"wait\": a Deployment supports only \"promote\" and \"wait\"",
            path.key(WHEN_NODE_LOST)
        ));
    }
    if let Some(age) = annotations[MAX_STANDBY_AGE].as_str()
        && !apimachinery::duration::parse(age).is_some_and(|age| age.is_positive())
    {
        warnings.push(format!(
            "{}: {age:?} is ignored: write a positive duration, such as 5m",
            path.key(MAX_STANDBY_AGE)
        ));
    }
    warnings
}

fn validate_strategy(errors: &mut Errors, path: &Path, strategy: &Value) {
    let field_path = path.child("rollingUpdate");
    let rolling = &strategy["rollingUpdate"];
    match text(&strategy["type"]) {
        RECREATE => {
            if !rolling.is_null() {
                let detail = format!("may not be specified when strategy `type` is '{RECREATE}'");
                errors.add(FieldError::forbidden(&field_path, detail));
            }
        }
        ROLLING_UPDATE => validate_rolling_update(errors, &field_path, rolling),
        other => {
            // Upstream reports the whole strategy; report the offending `type` field instead.
            let supported = &[RECREATE, ROLLING_UPDATE];
            errors.add(FieldError::not_supported(&path.child("type"), other, supported));
        }
    }
}

fn validate_rolling_update(errors: &mut Errors, path: &Path, rolling: &Value) {
    let unavailable = &rolling["maxUnavailable"];
    let surge = &rolling["maxSurge"];
    check::int_or_percent(errors, &path.child("maxUnavailable"), unavailable);
    // `maxSurge` may exceed 100%.
    let is_percentage = |value: &str| {
        let digits = value.strip_suffix('%').unwrap_or_default();
        !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit())
    };
    if !surge.as_str().is_some_and(is_percentage) {
        check::int_or_percent(errors, &path.child("maxSurge"), surge);
    }
    if replica_set::is_zero(unavailable) && replica_set::is_zero(surge) {
        let detail = "may not be 0 when `maxSurge` is 0";
        errors.add(FieldError::invalid(&path.child("maxUnavailable"), unavailable.clone(), detail));
    }
}

/// Validates the annotation of a Deployment or StatefulSet that requests snapshots.
pub(super) fn validate_snapshot_before_update(errors: &mut Errors, annotations: &Value) {
    if let Some(value) = annotations[SNAPSHOT_BEFORE_UPDATE].as_str()
        && !matches!(value, "true" | "false")
    {
        let path = Path::new("metadata").child("annotations").key(SNAPSHOT_BEFORE_UPDATE);
        errors.add(FieldError::invalid(
            &path,
            value,
            "must be \"true\" to take a snapshot before each update, or \"false\"",
        ));
    }
}
