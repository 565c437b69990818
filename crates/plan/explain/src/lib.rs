//! Implements `stead why`: follows the chain of causes from an unhealthy object to one that the user can act on.
//!
//! The inputs are the planners' `waiting_on`, the statuses and events from nodes, and missing objects. Planners
//! report typed causes and fixes, and this crate turns them into sentences and commands. It runs no commands: `cli`
//! supplies the [`World`] and prints the [`Chain`].
//!
//! **Invariant: no I/O, clock or randomness, and nothing is guessed: the chain ends where the evidence ends.**

// Public for the tests of the crates that write these messages.
#[doc(hidden)]
pub mod api_text;
mod archive;
mod backup;
mod budget;
mod cause;
mod changed_config;
mod claim;
mod container;
pub mod crash_logs;
mod crashes;
mod cron_job;
mod csi;
mod custom;
mod data_version;
mod disk;
mod events;
mod expected;
mod fix;
mod full_volume;
mod governing_service;
mod grouping;
pub mod growth;
mod illegal_instruction;
mod image;
pub mod import;
pub mod ingress;
mod inter_pod_affinity;
mod job;
mod kinds;
mod lost_replica;
pub mod measurements;
mod moving;
mod network_policy;
mod node;
mod node_maintenance;
mod owner;
mod pod;
mod pod_index;
mod probe;
mod references;
mod refused_user;
pub mod rehearsal;
mod remedy;
mod restore;
mod rules;
mod scaling;
pub mod secrets;
mod service;
mod serving_cert;
mod sizes;
mod state_restore;
mod stateful_set;
pub mod status;
mod step;
pub mod stock;
mod stored;
mod suggested_fix;
pub mod survey;
pub mod timeline;
mod unresponsive_volume;
mod unschedulable;
mod volume;
mod volume_location;
mod volume_move;
mod volume_stop;
mod wait;
pub mod warnings;
mod webhook;
mod workload;
pub mod writes;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
pub use node_plan::full_volume::{VOLUME_FULL, reports_no_space, volume_full_message};
use plan_core::actors::is_acted_on;
use plan_core::objects::{FOREGROUND, ORPHAN, annotation, is_terminating, name, namespace};
use plan_core::pods::claim_names;
use plan_core::storage::{SELECTED_NODE, VOLUME_FINALIZER};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Key, Object, ObjectRef, Plan, Planner, Waiting, World, snapshots};
use planner::custom_resources::CLEANUP_FINALIZER;
use planner::garbage_collector::GarbageCollector;
use planner::horizontal_pod_autoscaler::scaled_by;
use planner::scheduler::Scheduler;
use planner::volume_binder::protection::CLAIM_FINALIZER;
use planner::{ALL_PLANNERS, service_cidrs, snapshot};
use serde_json::Value;

pub use cause::{Cause, Chain, render_chains};
pub use crashes::RECENT_CRASH_PERIOD;
pub use data_version::reports_version_mismatch;
pub use fix::{Fix, shell_quote};
pub use image::is_current_pull;
use kinds::canonical_kind;
pub use moving::MOVE_ANNOTATION;
pub use remedy::Remedy;
pub use survey::{ExplainedObject, Survey, explained_kinds, survey};
pub use wait::wait_message;

/// The advice for an object that does not exist.
const CHECK_NAME: &str = "check the name and the namespace (-n)";

/// Explains the named object. `kind` may be an alias (`StatefulSet`, `statefulset`, `sts`, `statefulsets`). `events`
/// are the namespace's events (`default` for a cluster-scoped object), in any order. `object` is the full API object,
/// or null.
pub fn explain(
    world: &World,
    events: &[Event],
    object: &Value,
    kind: &str,
    namespace: &str,
    name: &str,
    now: Timestamp,
) -> Chain {
    let mut explainer = Explainer { requested_object: object, ..Explainer::new(world, events, now) };
    match canonical_kind(world, kind) {
        Some(kind) => {
            let mut chain = explainer.explain(kind, namespace, name);
            chain.causes.extend(explainer.recent_crashes(|pod| {
                pod.metadata.namespace.as_deref() == Some(namespace)
                    && explainer.includes_pod(kind, name, pod)
            }));
            explainer.add_warnings(kind, namespace, name, &mut chain);
            if let Some(workload) =
                WorkloadRef::new(kind, name).and_then(|one| Workload::find(world, namespace, one))
            {
                chain.causes.extend(stock::Unreplicated::find(world, workload).map(|found| found.cause()));
                chain.causes.extend(refused_user::refused_user(world, workload));
                chain.causes.extend(changed_config::changed_config(world, workload));
                chain.causes.extend(explainer.backups_of(workload));
            }
            let claim = world.claims.get(namespace, name).filter(|_| kind == "PersistentVolumeClaim");
            chain.causes.extend(claim.and_then(|claim| explainer.excluded_paths(claim)));
            chain
        }
        None => Chain {
            causes: vec![Cause::new(format!("unknown kind {kind}")).fix(Fix::run(
                Remedy::Inspect,
                "list the available kinds",
                "stead api-resources",
            ))],
        },
    }
}

/// Returns the `-n` flag for a command, or an empty string for the default namespace.
pub fn namespace_flag(namespace: &str) -> String {
    if matches!(namespace, "" | "default") { String::new() } else { format!(" -n {namespace}") }
}

/// Advises creating a small object from an inline manifest.
fn create_fix(remedy: Remedy, object: &Value, flag: &str) -> Fix {
    Fix::run(remedy, "create it", format!("echo '{object}' | stead apply -f -{flag}"))
}

/// Advises editing `object` (`svc db`) by hand.
fn edit_fix(text: impl Into<String>, object: &str, namespace: &str) -> Fix {
    Fix::run(Remedy::Edit, text, format!("stead edit {object}{}", namespace_flag(namespace)))
}

/// Advises listing the pods of a namespace with their labels.
fn show_pod_labels(text: &str, namespace: &str) -> Fix {
    Fix::run(Remedy::Inspect, text, format!("stead get pods{} --show-labels", namespace_flag(namespace)))
}

/// Kind, namespace and name.
type ObjectId = (String, String, String);

struct Explainer<'w> {
    world: &'w World,
    /// The full requested object, or null. For some kinds, `World` caches only metadata.
    requested_object: &'w Value,
    events: &'w [Event],
    /// An index of `events`, if many objects are explained.
    events_by_name: Option<events::EventsByName<'w>>,
    now: Timestamp,
    /// The objects already visited in this chain, to break cycles.
    visited: BTreeSet<ObjectId>,
    /// The objects explained by chains that are printed before this one.
    explained: BTreeSet<ObjectId>,
    /// The scheduler's plan, computed once because it covers all pods.
    scheduling: Rc<OnceCell<Plan>>,
    pod_index: Rc<pod_index::PodIndex>,
    /// The only namespace whose objects may be named, if the world has more than the reader may see.
    scope: Option<String>,
    /// Excerpts for the containers that have no termination message.
    logs: Option<&'w warnings::Logs>,
    /// Whether to omit details that are costly, and that are healthy or that another object reports too.
    is_brief: bool,
}

impl<'w> Explainer<'w> {
    fn new(world: &'w World, events: &'w [Event], now: Timestamp) -> Self {
        let visited = BTreeSet::new();
        let explained = BTreeSet::new();
        Self {
            world,
            requested_object: &Value::Null,
            events,
            events_by_name: None,
            now,
            visited,
            explained,
            scheduling: Rc::default(),
            pod_index: Rc::default(),
            scope: None,
            logs: None,
            is_brief: false,
        }
    }

    /// Returns whether the explanation may name the objects of a namespace.
    fn is_in_scope(&self, namespace: &str) -> bool {
        namespace.is_empty() || self.scope.as_deref().is_none_or(|scope| scope == namespace)
    }

    /// Returns all causes for one object.
    fn explain(&mut self, kind: &str, namespace: &str, name: &str) -> Chain {
        let mut causes = match kind {
            "StatefulSet" => self.stateful_set(namespace, name),
            "Deployment" => self.deployment(namespace, name),
            "Pod" => {
                let mut causes = vec![self.explain_object(kind, namespace, name)];
                causes.extend(self.unevictable(namespace, name));
                if !self.is_brief || self.has_unprogrammed_policies() {
                    causes.extend(self.traffic_restrictions(namespace, name));
                }
                causes.extend(self.pod_rebuild_blockers(namespace, name));
                let pod = self.world.pods.get(namespace, name);
                let mounts =
                    |claim: &str| pod.is_some_and(|pod| claim_names(pod).any(|mounted| mounted == claim));
                causes
                    .extend(self.retained_volumes(namespace, |claim| mounts(claim).then(|| name.to_owned())));
                causes
            }
            "Node" => {
                let mut causes = vec![self.explain_object(kind, namespace, name)];
                causes.extend(self.stranded_pods(name));
                causes
            }
            kind if kind.contains('.') => self.custom_with_dependents(kind, namespace, name),
            kind => vec![self.explain_object(kind, namespace, name)],
        };
        let unwritable = self.unwritable_claims(kind, namespace, name);
        if !unwritable.is_empty() && causes.iter().all(Cause::is_healthy) {
            let text = format!("{}/{name} has a volume on a failed disk", kind.to_lowercase());
            causes = vec![Cause::new(text).because(unwritable).about(kind, namespace, name)];
        }
        causes.extend(self.volume_copies(kind, namespace, name));
        causes.extend(scaled_by(self.world, kind, namespace, name).map(Cause::healthy));
        Chain { causes }
    }

    /// Returns whether this chain or an earlier one has explained the object.
    fn has_visited(&self, kind: &str, namespace: &str, name: &str) -> bool {
        let key = (kind.to_owned(), namespace.to_owned(), name.to_owned());
        self.visited.contains(&key) || self.explained.contains(&key)
    }

    /// Explains one object in one line, with its underlying causes.
    fn explain_object(&mut self, kind: &str, namespace: &str, name: &str) -> Cause {
        let namespace = if self.world.is_cluster_scoped(kind) { "" } else { namespace };
        if kind == "PersistentVolume"
            && let Some(volume) = self.world.volumes.get("", name)
            && let Some(foreign) = self.foreign_volume(volume)
        {
            return foreign;
        }
        if !self.is_in_scope(namespace) {
            return Cause::expected(format!("the {kind} is in another namespace"));
        }
        let key = (kind.to_owned(), namespace.to_owned(), name.to_owned());
        let see_above = || format!("{}/{name}: see above", kind.to_lowercase());
        if self.explained.contains(&key) {
            return Cause::already_explained(see_above());
        }
        if !self.visited.insert(key) {
            return Cause::expected(see_above());
        }
        self.explain_by_kind(kind, namespace, name).about(kind, namespace, name)
    }

    fn explain_by_kind(&mut self, kind: &str, namespace: &str, name: &str) -> Cause {
        if let Some(blocked) = self.blocked_deletion(kind, namespace, name) {
            return blocked;
        }
        match kind {
            "Pod" => self.pod(namespace, name),
            "PersistentVolumeClaim" => {
                self.moving_claim(namespace, name).unwrap_or_else(|| self.claim(namespace, name))
            }
            "Service" => self.service(namespace, name),
            "PodDisruptionBudget" => self.budget(namespace, name),
            "NetworkPolicy" => self.network_policy(namespace, name),
            "Node" => self.node(name),
            "StatefulSet" => {
                let mut causes = self.stateful_set(namespace, name);
                match causes.len() {
                    1 => causes.remove(0),
                    _ => Cause::expected(format!("statefulset/{name}")).because(causes),
                }
            }
            kind => {
                self.csi_object(kind, name).unwrap_or_else(|| self.explain_generic(kind, namespace, name))
            }
        }
    }

    /// Returns one cause per wait, and recursively explains the object being waited on.
    fn explain_waits(&mut self, waits: impl IntoIterator<Item = Waiting>) -> Vec<Cause> {
        let mut explained: BTreeSet<ObjectRef> = BTreeSet::new();
        let mut causes = Vec::new();
        for waiting in waits {
            let cause = Cause::new(self.format_wait(&waiting))
                .expected_if(expected::is_expected(self.world, &waiting))
                .in_progress_if(self.is_changing_pod(&waiting.blocker));
            let target = &waiting.blocker;
            let is_self = target.kind == waiting.waiter.kind && target.name == waiting.waiter.name;
            // Explain each target only once.
            let is_new = !is_self && explained.insert(target.clone());
            let blocked = self.blocked_content(&waiting);
            let underlying = blocked.or_else(|| {
                is_new.then(|| {
                    self.explain_object(&self.world.kind_of(target), &target.namespace, &target.name)
                })
            });
            let follows_start =
                underlying.as_ref().is_some_and(|other| other.is_stuck() && !other.is_broken());
            let cause = cause.in_progress_if(follows_start);
            let failed_job = (waiting.reason == planner::job::reasons::FAILED).then_some(&waiting.waiter);
            let deleted = failed_job.and_then(|job| self.deleted_pod_of_job(&job.namespace, &job.name));
            let cause = cause.because(underlying).because(deleted.map(Cause::past));
            let unused = waiting.reason == snapshots::reasons::IN_USE && self.has_no_selected_node(target);
            let cancel = unused.then(|| {
                let claim = format!("{}{}", target.name, namespace_flag(&target.namespace));
                Fix::run(
                    Remedy::CancelRestore,
                    "let a pod mount that PVC, or delete it",
                    format!("stead delete pvc {claim}"),
                )
            });
            causes.push(match cancel.or_else(|| suggested_fix::render(self.world, &waiting)) {
                Some(fix) => cause.fix(fix),
                None => cause,
            });
        }
        causes
    }

    /// Returns whether a PVC has no selected node, because no pod that mounts it is scheduled.
    fn has_no_selected_node(&self, claim: &ObjectRef) -> bool {
        let claim = self.world.claims.get(&claim.namespace, &claim.name);
        claim.is_some_and(|claim| annotation(&claim.metadata, SELECTED_NODE).is_none())
    }

    /// Formats a wait with the waiting object's name and the duration.
    fn format_wait(&self, waiting: &Waiting) -> String {
        let text = wait::sentence(waiting).standalone(&waiting.waiter);
        let started = waiting.since.filter(|since| self.now.duration_since(*since).as_secs() > 0);
        let since = started.map_or(String::new(), |since| format!(" (waiting for {})", self.age(since)));
        format!("{text}{since}")
    }

    /// Explains any other kind from its planners' next step, its waits or, failing those, its status summary. A new
    /// kind needs no change here.
    fn explain_generic(&mut self, kind: &str, namespace: &str, name: &str) -> Cause {
        let display_name = format!("{}/{name}", kind.to_lowercase());
        let Some(object) = self.world.find(kind, namespace, name) else {
            return Cause::new(format!("{display_name} does not exist")).fix(CHECK_NAME);
        };
        let mut causes = Vec::new();
        let (version, _) = object.kind();
        let planners = || ALL_PLANNERS.iter().filter(|planner| planner.acts_on().contains(&object.kind()));
        // Skip namespace-wide and cluster-wide plans, whose actions are not steps for this object.
        if !namespace.is_empty() {
            for planner in planners() {
                let plan = planner.plan(self.world, &Key::new(namespace, name), self.now);
                causes.extend(self.next_step(kind, namespace, name, &plan));
            }
        }
        causes.extend(self.explain_waits(self.waits_of(&object)));
        causes.extend(self.unavailable_data_node(&object));
        causes.extend(self.blocking_restore(&object));
        if let Object::Ingress(ingress) = &object
            && !is_terminating(&ingress.metadata)
        {
            causes.push(self.ingress(ingress));
        }
        if let Object::CronJob(cron) = &object {
            causes.extend(self.unsuccessful_runs(cron));
        }
        let blocked = external_finalizers(kind, object.metadata());
        causes.extend(
            blocked.map(|blocked| Cause::new(format!("{display_name} is being deleted")).because([blocked])),
        );
        match causes.len() {
            0 if !is_acted_on(version, kind) => self.stored_only(kind, namespace, name),
            0 => self.describe_policy(kind, &display_name).unwrap_or_else(|| {
                let summary =
                    planners().find_map(|planner| planner.status_summary(self.world, &object, self.now));
                let summary = summary.unwrap_or_else(|| "exists and is not waiting for anything".to_owned());
                Cause::healthy(format!("{display_name} {summary}"))
            }),
            1 => causes.remove(0),
            _ => Cause::expected(format!("{display_name} is waiting")).because(causes),
        }
    }

    /// Returns the waits that any planner reports for the object.
    fn waits_of(&self, object: &Object) -> Vec<Waiting> {
        let reference = object.reference();
        let mut waits: Vec<Waiting> = Vec::new();
        // The scheduler's plan covers the whole cluster, and only pods wait in it.
        for planner in ALL_PLANNERS.iter().filter(|planner| planner.name() != Scheduler.name()) {
            let plans = planner
                .keys(self.world, object)
                .into_iter()
                .map(|key| planner.plan(self.world, &key, self.now));
            for waiting in plans.flat_map(|plan| plan.waiting_on) {
                if waiting.waiter == reference && !waits.contains(&waiting) {
                    waits.push(waiting);
                }
            }
        }
        waits
    }

    /// Returns the garbage collector's plan for an object.
    fn gc_plan(&self, kind: &str, namespace: &str, name: &str) -> Plan {
        GarbageCollector.plan(self.world, &Key::new(namespace, &format!("{kind} {name}")), self.now)
    }

    /// Formats the time elapsed since `then`.
    fn age(&self, then: Timestamp) -> String {
        match apimachinery::time::human_age(then, self.now) {
            age if age == "0s" => "less than a second".to_owned(),
            age => age,
        }
    }
}

/// Returns an event's message.
fn message(event: &Event) -> &str {
    event.message.as_deref().unwrap_or_default()
}

/// Returns when an event last occurred.
fn last_observed(event: &Event) -> Option<Timestamp> {
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref());
    let last = series.map(|time| time.0).or(event.last_timestamp.as_ref().map(|time| time.0));
    let observed = last.or(event.event_time.as_ref().map(|time| time.0));
    observed.or(event.metadata.creation_timestamp.as_ref().map(|time| time.0))
}

/// The finalizers that stead's own controllers remove.
const BUILTIN_FINALIZERS: &[&str] =
    &[FOREGROUND, ORPHAN, CLAIM_FINALIZER, VOLUME_FINALIZER, CLEANUP_FINALIZER, service_cidrs::FINALIZER];

/// Returns a cause if finalizers of external controllers block the object's deletion.
fn external_finalizers(kind: &str, meta: &ObjectMeta) -> Option<Cause> {
    let is_builtin = |finalizer: &str| {
        BUILTIN_FINALIZERS.contains(&finalizer) || snapshot::FINALIZERS.contains(&finalizer)
    };
    let others = meta.finalizers.iter().flatten().filter(|finalizer| !is_builtin(finalizer));
    let others: Vec<&str> = others.map(String::as_str).collect();
    (is_terminating(meta) && !others.is_empty()).then(|| {
        let object = format!("{} {}", kind.to_lowercase(), fix::shell_quote(name(meta)));
        let text = "their controllers must remove them; if those no longer exist, edit metadata.finalizers \
                    (this deletes the object and any data that goes with it)";
        Cause::new(format!("deletion is blocked by finalizers: {}", others.join(", "))).fix(edit_fix(
            text,
            &object,
            namespace(meta),
        ))
    })
}
