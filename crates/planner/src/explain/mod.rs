//! Why something is not as it should be: the chain of causes, down to one that somebody can act on.
//!
//! It reads what planners wait for (their `waiting_on`), what the node has seen (statuses, events) and what is
//! missing in the world. It guesses nothing: where the trail ends, the chain ends. For `stead why`.

mod alike;
mod budget;
mod cause;
mod claim;
mod closed;
mod company;
mod container;
mod crashes;
mod custom;
mod data_version;
mod fix;
mod full_volume;
mod governing;
mod hold;
mod image;
mod job;
mod kinds;
mod lost_replica;
mod moving;
mod node;
mod owner;
mod pod;
mod probe;
mod references;
mod remedy;
mod rules;
mod service;
mod set;
mod step;
mod stored;
mod survey;
mod unschedulable;
mod volume;
mod webhook;

use std::cell::OnceCell;
use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

pub use cause::{Cause, Chain, in_words};
pub use crashes::RECENT_CRASH;
pub use data_version::reports_version_mismatch;
pub use fix::Fix;
pub use full_volume::{VOLUME_FULL, reports_no_space, volume_full_message};
pub use moving::MOVE;
pub use remedy::Remedy;
pub use survey::{Explained, Survey, explained_kinds, survey};
pub(crate) use webhook::Webhooks;
pub use webhook::{blocked_deletion_event, is_held_by_webhook};

use crate::custom_resources::CLEANUP;
use crate::garbage_collector::{FOREGROUND, GarbageCollector, ORPHAN};
use crate::horizontal_pod_autoscaler::scaled_by;
use crate::objects::{annotation, is_terminating, name, namespace, spoken, uid};
use crate::plan::{ObjectRef, Plan, Waiting};
use crate::pods::claim_names;
use crate::scheduler::SELECTED_NODE;
use crate::service_cidrs;
use crate::snapshot;
use crate::volume_binder::protection::{CLAIM_FINALIZER, VOLUME_FINALIZER};
use crate::world::{Key, Object, World, plain};
use crate::{PLANNERS, Planner, is_acted_on};
use kinds::canonical;

/// What to do about something that is not there.
const CHECK_NAME: &str = "check the name and the namespace (-n)";

/// Explains the object `kind` (`StatefulSet`, also as `statefulset`, `sts`, `statefulsets`) of this name.
/// `events` are those of the namespace (of a cluster-scoped object: those in `default`), in any order; `object` is the
/// object as the API has it, or null.
pub fn explain(
    world: &World,
    events: &[Event],
    object: &Value,
    kind: &str,
    namespace: &str,
    name: &str,
    now: Timestamp,
) -> Chain {
    let mut walk = Walk { asked: object, ..Walk::new(world, events, now) };
    match canonical(world, kind) {
        Some(kind) => {
            let mut chain = walk.explain(kind, namespace, name);
            chain.causes.extend(walk.recent_crashes(|pod| {
                pod.metadata.namespace.as_deref() == Some(namespace) && walk.includes_pod(kind, name, pod)
            }));
            chain
        }
        None => Chain {
            causes: vec![Cause::new(format!("nothing is known about the kind {kind}")).fix(Fix::run(
                Remedy::Inspect,
                "see which kinds there are",
                "stead api-resources",
            ))],
        },
    }
}

/// The flag that a command needs for objects of this namespace.
pub fn flag(namespace: &str) -> String {
    if matches!(namespace, "" | "default") { String::new() } else { format!(" -n {namespace}") }
}

/// The command that makes a small object.
fn create(remedy: Remedy, object: &Value, flag: &str) -> Fix {
    Fix::run(remedy, "create it", format!("echo '{object}' | stead apply -f -{flag}"))
}

/// Advises editing `object` (`svc db`) by hand.
pub(crate) fn edit(text: impl Into<String>, object: &str, namespace: &str) -> Fix {
    Fix::run(Remedy::Edit, text, format!("stead edit {object}{}", flag(namespace)))
}

/// Advises listing the pods of a namespace with their labels.
fn show_pod_labels(text: &str, namespace: &str) -> Fix {
    Fix::run(Remedy::Inspect, text, format!("stead get pods{} --show-labels", flag(namespace)))
}

/// Kind, namespace and name.
type Name = (String, String, String);

struct Walk<'w> {
    world: &'w World,
    /// The object that is asked about, or null: of most kinds the world has more than this, of some only metadata.
    asked: &'w Value,
    events: &'w [Event],
    now: Timestamp,
    /// What this chain has explained already: causes can go in a circle.
    seen: BTreeSet<Name>,
    /// What chains have explained that people read before this one.
    told: BTreeSet<Name>,
    /// What the scheduler is about to do: one plan of it is about all pods.
    scheduling: OnceCell<Plan>,
}

impl<'w> Walk<'w> {
    fn new(world: &'w World, events: &'w [Event], now: Timestamp) -> Self {
        let (seen, told) = (BTreeSet::new(), BTreeSet::new());
        Self { world, asked: &Value::Null, events, now, seen, told, scheduling: OnceCell::new() }
    }

    /// Everything about one object.
    fn explain(&mut self, kind: &str, namespace: &str, name: &str) -> Chain {
        let mut causes = match kind {
            "StatefulSet" => self.stateful_set(namespace, name),
            "Pod" => {
                let mut causes = vec![self.object(kind, namespace, name)];
                causes.extend(self.unevictable(namespace, name));
                causes.extend(self.closed(namespace, name));
                causes.extend(self.pod_not_rebuilt(namespace, name));
                let pod = self.world.pods.get(namespace, name);
                let mounts = |claim: &str| pod.is_some_and(|pod| claim_names(pod).any(|held| held == claim));
                causes.extend(self.left_behind(namespace, |claim| mounts(claim).then(|| name.to_owned())));
                causes
            }
            "Node" => {
                let mut causes = vec![self.object(kind, namespace, name)];
                causes.extend(self.stranded_pods(name));
                causes
            }
            kind => vec![self.object(kind, namespace, name)],
        };
        causes.extend(scaled_by(self.world, kind, namespace, name).map(Cause::well));
        Chain { causes }
    }

    /// Whether the object was explained already, here or before.
    fn has_seen(&self, kind: &str, namespace: &str, name: &str) -> bool {
        let key = (kind.to_owned(), namespace.to_owned(), name.to_owned());
        self.seen.contains(&key) || self.told.contains(&key)
    }

    /// Explains one object in one line and what lies behind it.
    fn object(&mut self, kind: &str, namespace: &str, name: &str) -> Cause {
        let namespace = if self.world.is_cluster_scoped(kind) { "" } else { namespace };
        let key = (kind.to_owned(), namespace.to_owned(), name.to_owned());
        let see_above = || format!("{}/{name}: see above", kind.to_lowercase());
        if self.told.contains(&key) {
            return Cause::told(see_above());
        }
        if !self.seen.insert(key) {
            return Cause::new(see_above());
        }
        if let Some(blocked) = self.blocked_deletion(kind, namespace, name) {
            return blocked;
        }
        match kind {
            "Pod" => self.pod(namespace, name),
            "PersistentVolumeClaim" => self.claim(namespace, name),
            "Service" => self.service(namespace, name),
            "PodDisruptionBudget" => self.budget(namespace, name),
            "NetworkPolicy" => self.network_policy(namespace, name),
            "Node" => self.node(name),
            "StatefulSet" => {
                let mut causes = self.stateful_set(namespace, name);
                match causes.len() {
                    1 => causes.remove(0),
                    _ => Cause::new(format!("statefulset/{name}")).because(causes),
                }
            }
            kind => self.other(kind, namespace, name),
        }
    }

    /// What a plan waits for, one cause each; what it waits on is explained in turn.
    fn waits(&mut self, waits: impl IntoIterator<Item = Waiting>) -> Vec<Cause> {
        let mut told: BTreeSet<ObjectRef> = BTreeSet::new();
        let mut causes = Vec::new();
        for mut waiting in waits {
            let way_on = hold::way_on(self.world, &mut waiting);
            let cause = Cause::new(self.sentence(&waiting));
            let on = &waiting.on;
            let itself = on.kind == waiting.who.kind && on.name == waiting.who.name;
            // Several waits for one thing are explained once.
            let is_news = !itself && told.insert(on.clone());
            let blocked = self.blocked_content(&waiting);
            let behind = blocked
                .or_else(|| is_news.then(|| self.object(&self.world.kind_of(on), &on.namespace, &on.name)));
            let failed_job = Some(&waiting.who).filter(|_| waiting.reason == crate::job::reasons::FAILED);
            let deleted = failed_job.and_then(|job| self.deleted_pod_of_job(&job.namespace, &job.name));
            let cause = cause.because(behind).because(deleted);
            let unused = waiting.reason == snapshot::reasons::IN_USE && self.is_mounted_by_nobody(on);
            let way_out = unused.then(|| {
                let claim = format!("{}{}", on.name, flag(&on.namespace));
                Fix::run(
                    Remedy::CancelRestore,
                    "let a pod mount that PVC, or delete it",
                    format!("stead delete pvc {claim}"),
                )
            });
            causes.push(match way_on.or(way_out).or(waiting.fix) {
                Some(fix) => cause.fix(fix),
                None => cause,
            });
        }
        causes
    }

    /// Whether a claim has no volume yet because no pod that mounts it has a node.
    fn is_mounted_by_nobody(&self, claim: &ObjectRef) -> bool {
        let claim = self.world.claims.get(&claim.namespace, &claim.name);
        claim.is_some_and(|claim| annotation(&claim.metadata, SELECTED_NODE).is_none())
    }

    /// What waits and for what; a message that does not say who gets it said.
    fn sentence(&self, waiting: &Waiting) -> String {
        let (who, said) = (spoken(&waiting.who), &waiting.message);
        let long = waiting.since.filter(|since| self.now.duration_since(*since).as_secs() > 0);
        let since = long.map_or(String::new(), |since| format!(" (waiting for {})", self.age(since)));
        match said.strip_prefix("it ") {
            Some(rest) => format!("{who} {rest}{since}"),
            None if said.starts_with(&who) => format!("{said}{since}"),
            None => format!("{who}: {said}{since}"),
        }
    }

    /// Any other kind: what its planners are about to do, what any planner says that the object waits for, and how it
    /// is when that is nothing. A new kind needs nothing here.
    fn other(&mut self, kind: &str, namespace: &str, name: &str) -> Cause {
        let spoken = format!("{}/{name}", kind.to_lowercase());
        let Some(object) = self.world.find(kind, namespace, name) else {
            return Cause::new(format!("{spoken} does not exist")).fix(CHECK_NAME);
        };
        let mut causes = Vec::new();
        let (version, _) = object.kind();
        let own = || PLANNERS.iter().filter(|planner| planner.acts_on().contains(&object.kind()));
        // What is done for all of a namespace, or of the cluster, is no step that somebody waits for.
        for planner in own().filter(|_| !namespace.is_empty()) {
            let plan = planner.plan(self.world, &Key::new(namespace, name), self.now);
            causes.extend(self.next_step(kind, namespace, name, &plan));
        }
        causes.extend(self.waits(self.waits_of(&object)));
        let held = held_by_others(kind, object.metadata());
        causes.extend(held.map(|held| Cause::new(format!("{spoken} is being deleted")).because([held])));
        match causes.len() {
            0 if !is_acted_on(version, kind) => self.stored(kind, namespace, name),
            0 => self.rule(kind, &spoken).unwrap_or_else(|| {
                let standing = own().find_map(|planner| planner.standing(self.world, &object, self.now));
                let standing = standing.unwrap_or_else(|| "exists and waits for nothing".to_owned());
                Cause::well(format!("{spoken} {standing}"))
            }),
            1 => causes.remove(0),
            _ => Cause::new(format!("{spoken} waits")).because(causes),
        }
    }

    /// What planners say that this object waits for.
    fn waits_of(&self, object: &Object) -> Vec<Waiting> {
        let about = object.reference();
        let mut waits: Vec<Waiting> = Vec::new();
        for planner in PLANNERS {
            let plans = planner
                .keys(self.world, object)
                .into_iter()
                .map(|key| planner.plan(self.world, &key, self.now));
            for waiting in plans.flat_map(|plan| plan.waiting_on) {
                if waiting.who == about && !waits.contains(&waiting) {
                    waits.push(waiting);
                }
            }
        }
        waits
    }

    /// What the garbage collector makes of an object.
    fn garbage(&self, kind: &str, namespace: &str, name: &str) -> Plan {
        GarbageCollector.plan(self.world, &Key::new(namespace, &format!("{kind} {name}")), self.now)
    }

    /// The latest event about the object with one of these reasons; of all Warnings when none are named.
    fn event(&self, kind: &str, namespace: &str, name: &str, reasons: &[&str]) -> Option<&'w Event> {
        self.event_that(kind, namespace, name, reasons, |_| true)
    }

    /// The latest such event that is as wanted.
    fn event_that(
        &self,
        kind: &str,
        namespace: &str,
        name: &str,
        reasons: &[&str],
        is_wanted: impl Fn(&Event) -> bool,
    ) -> Option<&'w Event> {
        let held = self.world.find(kind, namespace, name);
        let about = |event: &&Event| {
            let object = &event.involved_object;
            // What was said of an earlier object of that name is not said of this one.
            let is_this = match (object.uid.as_deref(), &held) {
                (Some(told), Some(held)) if !told.is_empty() => told == uid(held.metadata()),
                _ => true,
            };
            object.kind.as_deref() == Some(plain(kind))
                && object.name.as_deref() == Some(name)
                && object.namespace.as_deref().unwrap_or_default() == namespace
                && is_this
        };
        let wanted = |event: &&Event| match reasons {
            [] => event.type_.as_deref() == Some("Warning"),
            reasons => event.reason.as_deref().is_some_and(|reason| reasons.contains(&reason)),
        };
        let events = self.events.iter().filter(about).filter(wanted);
        events.filter(|event| is_wanted(event)).max_by_key(|event| moment(event))
    }

    /// How long ago a moment was, in a few words.
    fn age(&self, then: Timestamp) -> String {
        match apimachinery::time::human_age(then, self.now) {
            age if age == "0s" => "less than a second".to_owned(),
            age => age,
        }
    }
}

/// What an event says.
fn message(event: &Event) -> &str {
    event.message.as_deref().unwrap_or_default()
}

/// When an event was told last.
fn moment(event: &Event) -> Option<Timestamp> {
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref());
    let last = series.map(|time| time.0).or(event.last_timestamp.as_ref().map(|time| time.0));
    let told = last.or(event.event_time.as_ref().map(|time| time.0));
    told.or(event.metadata.creation_timestamp.as_ref().map(|time| time.0))
}

/// Finalizers that this program takes off by itself, when it is time.
const OUR_FINALIZERS: &[&str] =
    &[FOREGROUND, ORPHAN, CLAIM_FINALIZER, VOLUME_FINALIZER, CLEANUP, service_cidrs::FINALIZER];

/// What keeps an object that is being deleted, where somebody else must let it go.
fn held_by_others(kind: &str, meta: &ObjectMeta) -> Option<Cause> {
    let is_ours = |held: &str| OUR_FINALIZERS.contains(&held) || snapshot::FINALIZERS.contains(&held);
    let others = meta.finalizers.iter().flatten().filter(|held| !is_ours(held));
    let others: Vec<&str> = others.map(String::as_str).filter(|_| is_terminating(meta)).collect();
    (!others.is_empty()).then(|| {
        let object = format!("{} {}", kind.to_lowercase(), fix::shell_quote(name(meta)));
        let text = "their controllers must remove them; if those no longer exist, edit metadata.finalizers \
                    (this deletes the object and any data that goes with it)";
        Cause::new(format!("finalizers hold it: {}", others.join(", "))).fix(edit(
            text,
            &object,
            namespace(meta),
        ))
    })
}
