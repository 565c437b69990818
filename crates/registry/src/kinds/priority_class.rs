//! `scheduling.k8s.io/v1` PriorityClass.

use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::check::{self, ErrorList, Errors};
use crate::kind::{ClusterView, Column, Kind, Scope, Strategy};
use crate::print::{self, AGE, NAME, column};
use crate::semantics::Semantics;
use crate::value::{default_to, number, text, truth};

/// The table's line.
pub(crate) static KIND: Kind = Kind {
    group: "scheduling.k8s.io",
    version: "v1",
    kind: "PriorityClass",
    plural: PLURAL,
    singular: "priorityclass",
    short_names: &["pc"],
    categories: &[],
    scope: Scope::Cluster,
    subresources: &[],
    ephemeral: false,
    late_status: false,
    has_generation: false,
    semantics: Semantics::USUAL,
    strategy: &Rules,
};

pub(super) const PLURAL: &str = "priorityclasses";
/// What a pod may do to others unless its class says otherwise.
pub(super) const PREEMPT: &str = "PreemptLowerPriority";
/// The highest value that a user's class may have (upstream: `HighestUserDefinablePriority`).
const HIGHEST: i64 = 1_000_000_000;
/// The classes that every cluster has: name, value, description (upstream: `SystemPriorityClasses`).
const SYSTEM: [(&str, i64, &str); 2] = [
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
];

const COLUMNS: &[Column] = &[
    NAME,
    column("Value", "integer", "How important the pods are."),
    column("Global-Default", "boolean", "Whether pods that name no class are of this one."),
    AGE,
    column("PreemptionPolicy", "string", "Whether pods make others go for their room."),
];

/// The classes that exist from the first start on.
pub(crate) fn system() -> impl Iterator<Item = Value> {
    SYSTEM.iter().map(|(name, value, description)| {
        json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name},
            "value": value, "description": description})
    })
}

/// The class of pods that name none, if there is one; of several the least important.
pub(super) fn global_default<'a>(classes: &[&'a Value]) -> Option<&'a Value> {
    classes
        .iter()
        .copied()
        .filter(|class| truth(&class["globalDefault"]))
        .min_by_key(|class| number(&class["value"]))
}

/// Upstream: `ValidatePriorityClass`, and the admission plugin Priority.
struct Rules;

impl Strategy for Rules {
    fn set_defaults(&self, class: &mut Value) {
        if let Some(class) = class.as_object_mut() {
            default_to(class, "preemptionPolicy", PREEMPT);
        }
    }

    fn validate(&self, class: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        if class.name().starts_with("system-") {
            if let Err(why) = check_system(class) {
                let words =
                    "priority class names with 'system-' prefix are reserved for system use only. error: ";
                errors.add(FieldError::forbidden(
                    &Path::new("metadata").child("name"),
                    format!("{words}{why}"),
                ));
            }
        } else if number(&class["value"]) > HIGHEST {
            let words = format!("maximum allowed value of a user defined priority is {HIGHEST}");
            errors.add(FieldError::forbidden(&Path::new("value"), words));
        }
        let field = "preemptionPolicy";
        check::one_of_if_set(&mut errors, &Path::new(field), &class[field], &["Never", PREEMPT]);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        for field in ["preemptionPolicy", "value"] {
            check::immutable(&mut errors, &Path::new(field), &new[field], &old[field]);
        }
        errors
    }

    fn admission_reads(&self) -> &'static [&'static str] {
        &[PLURAL]
    }

    fn admit(&self, new: &mut Value, old: Option<&Value>, cluster: &dyn ClusterView) -> Result<(), Status> {
        let held = global_default(&cluster.list(PLURAL)).filter(|_| truth(&new["globalDefault"]));
        match held.map(|held| held.name()).filter(|held| old.is_none() || *held != new.name()) {
            None => Ok(()),
            Some(held) => {
                let why =
                    format!("PriorityClass {held} is already marked as default. Only one default can exist");
                Err(Status::forbidden(&KIND.resource(), new.name(), &why))
            }
        }
    }

    fn forbids_delete(&self, name: &str) -> Option<&'static str> {
        let is_system = SYSTEM.iter().any(|(system, ..)| *system == name);
        is_system.then_some("this is a system priority class and cannot be deleted")
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn row(&self, class: &Value, now: Timestamp) -> Vec<Value> {
        vec![
            print::name(class),
            number(&class["value"]).into(),
            truth(&class["globalDefault"]).into(),
            print::age(class, now),
            text(&class["preemptionPolicy"]).into(),
        ]
    }
}

/// Whether a class with such a name is one of those that every cluster has (`IsKnownSystemPriorityClass`).
fn check_system(class: &Value) -> Result<(), String> {
    let name = class.name();
    let known = SYSTEM.iter().find(|(system, ..)| *system == name);
    let (_, value, _) = known.ok_or_else(|| format!("{name} is not a known system priority class"))?;
    if number(&class["value"]) != *value {
        return Err(format!("value of {name} PriorityClass must be {value}"));
    }
    if truth(&class["globalDefault"]) {
        return Err(format!("globalDefault of {name} PriorityClass must be false"));
    }
    Ok(())
}
