//! The kinds of `stead.dev/v1`, and the rules that they share.

pub(super) mod alerts;
pub(super) mod backup;
pub(super) mod backup_maintenance;
pub(super) mod backup_repository;
pub(super) mod backup_schedule;
pub(super) mod branch;
mod conditions;
pub(super) mod group_snapshot;
pub(super) mod restore;
pub(super) mod snapshot_schedule;
pub(super) mod standby_copy;
pub(super) mod volume_move;

use apimachinery::field::{FieldError, Path};
use apimachinery::schedule::{self, Schedule};
use apimachinery::schema::{Schema, normalize};
use jiff::Timestamp;
use serde_json::Value;

use crate::check::{self, ErrorList, Errors};
use crate::kind::{Column, Kind, Scope, Strategy, Subresource};
use crate::print;
use crate::semantics::Semantics;
use crate::value::{entries, items, text};

/// The API group of stead's own kinds.
pub const STEAD_GROUP: &str = "stead.dev";

/// Returns the registry entry of a namespaced kind with a status.
const fn kind([kind, singular, plural]: [&'static str; 3], strategy: &'static dyn Strategy) -> Kind {
    Kind {
        group: STEAD_GROUP,
        version: "v1",
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &[],
        scope: Scope::Namespaced,
        subresources: &[Subresource::Status],
        ephemeral: false,
        deferred_status_sync: false,
        has_generation: true,
        semantics: Semantics::DEFAULT,
        strategy,
    }
}

/// The strategy of a kind.
struct Rules {
    /// Validates an object, given the path of its spec.
    validate: fn(&mut Errors, &Path, &Value),
    is_spec_immutable: bool,
    columns: &'static [Column],
    /// Returns the cells between the name and the age.
    cells: fn(&Value, Timestamp) -> Vec<Value>,
}

/// Returns the object without the empty values of its spec, which is stored as written. The rules of each kind get this
/// form, so that `false`, `""` and `[]` mean the same as an absent field.
fn normalized(object: &Value) -> Value {
    let mut normalized = object.clone();
    if let Some(type_id) = Schema::builtin().gvk(text(&object["apiVersion"]), text(&object["kind"])) {
        normalize::normalize_verbatim_fields(&mut normalized, type_id);
    }
    normalized
}

impl Strategy for Rules {
    fn prepare_for_create(&self, object: &mut Value) {
        conditions::derive(object);
    }

    fn prepare_for_update(&self, new: &mut Value, _old: &Value) {
        // An earlier release may have stored the status.
        conditions::derive(new);
    }

    fn prepare_for_status_update(&self, new: &mut Value, _old: &Value) {
        conditions::derive(new);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let object = &normalized(object);
        let mut errors = Errors::new();
        let path = Path::new("spec");
        check_unsigned(&mut errors, &path, &object["spec"]);
        (self.validate)(&mut errors, &path, object);
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        if self.is_spec_immutable {
            check::immutable(
                &mut errors,
                &Path::new("spec"),
                &normalized(new)["spec"],
                &normalized(old)["spec"],
            );
        }
        errors
    }

    fn validate_status(&self, new: &Value, _old: &Value) -> Vec<FieldError> {
        let mut errors = Errors::new();
        let path = Path::new("status");
        check_unsigned(&mut errors, &path, &new["status"]);
        check::conditions(&mut errors, &path.child("conditions"), &new["status"]["conditions"]);
        errors
    }

    fn is_status_recomputable(&self, new: &Value, old: &Value) -> bool {
        // A schedule whose last update is lost repeats its run.
        if new["kind"] == "SnapshotSchedule" || group_snapshot::is_only_advanced(new, old) {
            return true;
        }
        // A standby copy whose last update is lost appears older than it is, which is safe.
        let is_repeated_sync = new["kind"] == "StandbyCopy"
            && [old, new].iter().all(|copy| copy["status"]["syncTime"].is_string());
        let is_durable = |(field, _): &(&String, &Value)| *field != "progress" && !is_repeated_sync;
        entries(&new["status"]).filter(is_durable).eq(entries(&old["status"]).filter(is_durable))
    }

    fn columns(&self) -> &'static [Column] {
        self.columns
    }

    fn row(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        [vec![print::name(object)], (self.cells)(&normalized(object), now), vec![print::age(object, now)]]
            .concat()
    }
}

/// The strategy of a kind whose controller acts with the permissions of the object's creator.
struct Requested {
    rules: Rules,
    /// Validates an update, given the path of the spec, the new spec and the old one.
    validate_change: fn(&mut Errors, &Path, &Value, &Value),
}

impl Strategy for Requested {
    fn set_requester(&self, object: &mut Value, user: &Value) {
        if let Some(spec) = crate::value::object(object, "spec") {
            crate::value::set_or_remove(spec, "requester", user);
        }
    }

    fn prepare_for_create(&self, object: &mut Value) {
        self.rules.prepare_for_create(object);
    }

    fn prepare_for_update(&self, new: &mut Value, old: &Value) {
        self.set_requester(new, &old["spec"]["requester"]);
        self.rules.prepare_for_update(new, old);
    }

    fn prepare_for_status_update(&self, new: &mut Value, old: &Value) {
        self.rules.prepare_for_status_update(new, old);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        Strategy::validate(&self.rules, object)
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = self.rules.validate_update(new, old);
        (self.validate_change)(
            &mut errors,
            &Path::new("spec"),
            &normalized(new)["spec"],
            &normalized(old)["spec"],
        );
        errors
    }

    fn validate_status(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        self.rules.validate_status(new, old)
    }

    fn columns(&self) -> &'static [Column] {
        self.rules.columns
    }

    fn row(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        self.rules.row(object, now)
    }
}

/// Rejects negative numbers at any depth, which informers could not decode.
fn check_unsigned(errors: &mut Errors, path: &Path, value: &Value) {
    check::nonnegative(errors, path, value);
    entries(value).for_each(|(field, value)| check_unsigned(errors, &path.child(field), value));
    items(value)
        .iter()
        .enumerate()
        .for_each(|(index, value)| check_unsigned(errors, &path.index(index), value));
}

/// Rejects the field at `path`, which reaches beyond the object's namespace, unless that is kube-system.
fn require_system_namespace(errors: &mut Errors, path: &Path, object: &Value) {
    if object["metadata"]["namespace"] != "kube-system" {
        errors.add(FieldError::forbidden(path, "may be set only in the namespace kube-system"));
    }
}

/// Validates the fields `schedule` and `timeZone`.
fn check_schedule(errors: &mut Errors, path: &Path, spec: &Value) {
    check::required_name(errors, &path.child("schedule"), text(&spec["schedule"]), |cron| {
        let first = Schedule::parse(cron, None)?.next(Timestamp::UNIX_EPOCH);
        first.map(drop).ok_or_else(|| "matches no date".to_owned())
    });
    if let Some(zone) = spec["timeZone"].as_str() {
        check::name(errors, &path.child("timeZone"), zone, |zone| schedule::time_zone(zone).map(drop));
    }
}

fn check_retention(errors: &mut Errors, path: &Path, retention: &Value) {
    if let Some(within) = retention["keepWithin"].as_str()
        && !apimachinery::duration::parse(within).is_some_and(|duration| duration.is_positive())
    {
        errors.add(FieldError::invalid(
            &path.child("keepWithin"),
            within,
            "must be a positive duration such as 48h",
        ));
    }
}

fn check_ceiling(errors: &mut Errors, path: &Path, ceiling: &str) {
    if stead_api::backup::ceiling::parse(ceiling).is_none() {
        errors.add(FieldError::invalid(path, ceiling, stead_api::backup::ceiling::FORMAT));
    }
}

fn phase(object: &Value) -> Value {
    object["status"]["phase"].as_str().unwrap_or("Pending").into()
}

/// Returns the cell for the time since an optional timestamp.
fn since(time: &Value, now: Timestamp) -> Value {
    print::or_none(&time.as_str().map(|time| print::since(time, now)).unwrap_or_default())
}
