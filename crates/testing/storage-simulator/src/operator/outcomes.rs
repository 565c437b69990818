//! Checks that success means that all was done, and that everything ends or names a way out.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use apimachinery::value::{items, text};
use explain::{Cause, Chain};
use http::Method;
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::identity::object_ref;
use plan_core::objects::{is_terminating, name};
use plan_core::{ObjectRef, World};
use serde_json::{Value, json};
use storage_plan::backup::API_VERSION;
use store::Store;
use tokio::time::sleep;

use super::operations::{Goal, Operation};
use super::{Operator, SETTLE_TIMEOUT, Saved, home};
use crate::clock;
use crate::disk::{Role, Write};
use crate::report::Rule;
use crate::script::{Bug, NODES, Set};

/// The number of ticks that one attempt of a move can take.
const ATTEMPT_TICKS: usize = 10;

impl Operator {
    /// Waits for a tick, and checks the operations that had ended before it. The oracle has then seen their effects.
    pub(super) async fn tick(&mut self) {
        let store = Arc::clone(&self.site.server().store);
        let mut ended = Vec::new();
        for operation in self.pending.clone() {
            let (kind, namespace) = operation.goal.kind();
            let kind = registry::by_gvk(API_VERSION, kind).expect("a built-in kind");
            let (stored, _) =
                store.get(&registry::key(kind, namespace, &operation.name)).await.expect("a store");
            let object = stored.and_then(|stored| serde_json::from_slice(&stored.value).ok());
            let object = object.unwrap_or_else(|| json!({"status": {"phase": "Deleted"}}));
            if matches!(text(&object["status"]["phase"]), "Completed" | "Partial" | "Failed" | "Deleted") {
                ended.push((operation, object));
            }
        }
        sleep(clock::TICK).await;
        let Some(cache) = self.site.server().cache.clone() else { return };
        for (operation, object) in ended {
            self.finish(&cache.world(), &operation, &object);
        }
    }

    fn finish(&mut self, world: &World, operation: &Operation, object: &Value) {
        let name = &operation.name;
        let status = &object["status"];
        let phase = text(&status["phase"]);
        let message = text(&status["message"]);
        self.pending.retain(|other| other.name != *name);
        self.sim.report().trace(&format!("  {name} is {phase}: {message}"));
        self.sim.report().ended.push((name.clone(), phase.to_owned()));
        if phase == "Failed" && message.is_empty() {
            self.sim.check(Err((Rule::Stuck, format!("{name} has failed without a message"))));
        }
        let result = match operation.goal {
            _ if matches!(phase, "Failed" | "Deleted") => Ok(()),
            Goal::Backup => self.check_backup(operation, status),
            Goal::Prune => self.check_prune(status),
            Goal::Snapshot(set) => self.check_snapshot(world, operation, set, status),
            Goal::Restore(set) => self.check_restore(world, operation, set, status),
            Goal::Move(set) => self.check_move(world, set, object),
        };
        self.sim
            .check(result.map_err(|error| (Rule::FalseSuccess, format!("{name} is {phase}, but {error}"))));
        if let Goal::Restore(set) = operation.goal {
            let is_running = self.site.node_of(set).is_some();
            let mut oracle = self.sim.oracle();
            let history = oracle.history(set);
            history.is_restored |=
                phase == "Completed" && !is_running && history.forks == operation.before[&set].1;
            history.is_restoring = false;
            history.named.retain(|_| !is_running);
        }
    }

    /// Checks that a new copy has the writes from before its request, unless the set has returned to older data.
    fn check_fresh(&self, operation: &Operation, set: Set, last: Write) -> Result<()> {
        let (head, forks) = operation.before[&set];
        let mut oracle = self.sim.oracle();
        let history = oracle.history(set);
        let has_forked = history.forks != forks || history.may_fail_over || history.named.contains(&last);
        ensure!(
            has_forked || oracle.includes(last, head),
            "its copy of {set:?} ends at {last}, before write {head}"
        );
        Ok(())
    }

    fn check_backup(&self, operation: &Operation, status: &Value) -> Result<()> {
        let stored = self
            .sim
            .oracle()
            .backups
            .iter()
            .find(|backup| backup.id.starts_with(text(&status["id"])))
            .cloned();
        let stored = stored.context("the repository does not have it")?;
        for set in operation.before.keys() {
            let is_named =
                |gap: &Value| set.claims().iter().any(|claim| gap["name"] == format!("default/{claim}"));
            if status["phase"] == "Completed" || !items(&status["gaps"]).iter().any(is_named) {
                let last =
                    stored.sets.get(set).with_context(|| format!("it has no consistent copy of {set:?}"))?;
                self.check_fresh(operation, *set, *last)?;
            }
        }
        Ok(())
    }

    fn check_prune(&self, status: &Value) -> Result<()> {
        if self.sim.bug == Some(Bug::PruneRemovesEverything) {
            std::fs::remove_dir_all(self.sim.repository().join("snapshots"))?;
        }
        for id in items(&status["removed"]) {
            ensure!(
                !self.sim.oracle().backups.iter().any(|backup| backup.id.starts_with(text(id))),
                "{id} exists"
            );
        }
        Ok(())
    }

    fn check_snapshot(
        &mut self,
        world: &World,
        operation: &Operation,
        set: Set,
        status: &Value,
    ) -> Result<()> {
        let handle = |name: &Value| {
            let content =
                plan_core::snapshots::ready_content(world, world.snapshots.get("default", text(name))?)?;
            Some(plan_core::snapshots::work::handle(content))
        };
        let handles: Vec<String> = items(&status["snapshots"]).iter().filter_map(handle).collect();
        let last =
            self.sim.oracle().find(set, |copy| copy.role == Role::Snapshot && handles.contains(&copy.name));
        let last = last.context("its snapshots are missing or from different instants")?;
        let spec = json!({"snapshots": status["snapshots"]});
        self.snapshots.insert(set, Saved { object: operation.name.clone(), spec, last });
        self.check_fresh(operation, set, last)
    }

    fn check_restore(
        &mut self,
        world: &World,
        operation: &Operation,
        set: Set,
        status: &Value,
    ) -> Result<()> {
        let (head, _) = operation.before[&set];
        let mut oracle = self.sim.oracle();
        let named = oracle.history(set).named.clone();
        let is_restored = |last, wanted| {
            oracle.includes(last, wanted) && oracle.includes(wanted, oracle.shared(last, head))
        };
        for copy in
            oracle.copies.iter().filter(|copy| copy.role == Role::Live && set.claims().contains(&copy.claim))
        {
            let is_right = home(world, copy.claim) != Some(copy.node)
                || named.iter().any(|wanted| is_restored(copy.last, *wanted));
            ensure!(is_right, "{} does not continue from write {named:?}", copy.claim);
        }
        let staged = |name: &str| items(&status["volumes"]).iter().any(|volume| volume["stagedAs"] == name);
        let object = operation.name.clone();
        let spec = json!({"undo": operation.name});
        self.replaced.extend(
            oracle.find(set, |copy| staged(&copy.name)).map(|last| (set, Saved { object, spec, last })),
        );
        Ok(())
    }

    fn check_move(&self, world: &World, set: Set, object: &Value) -> Result<()> {
        let target = object["spec"]["toNode"].as_str().unwrap_or(text(&object["status"]["targetNode"]));
        ensure!(object["spec"]["fromNode"] != target, "the volumes are still on {target}");
        // While a move waits for its pod to start, a later one may take the volumes from its target.
        let created: Time = serde_json::from_value(object["metadata"]["creationTimestamp"].clone())?;
        let others = world.volume_moves.iter().filter(|other| {
            object["metadata"]["name"] != name(&other.metadata)
                && other.metadata.creation_timestamp.as_ref() >= Some(&created)
        });
        let mut moved_on = others.flat_map(|other| &other.status.volumes);
        if moved_on.any(|moved| moved.source_node == target && set.claims().contains(&&*moved.claim)) {
            return Ok(());
        }
        for claim in set.claims() {
            ensure!(home(world, claim) == Some(target), "the PV of {claim} does not point at {target}");
        }
        let last = self.sim.oracle().find(set, |copy| copy.role == Role::Live && copy.node == target);
        ensure!(
            last.is_some() || self.site.machine(target).disk.is_none(),
            "{target} has no consistent copy"
        );
        Ok(())
    }

    /// Returns the operations with work left, including stead's own, and the sets whose pods do not run.
    pub(super) fn unfinished(&self, world: &World) -> Vec<ObjectRef> {
        let mut found = Vec::new();
        macro_rules! add {
            ($table:ident, $object:ident => $has_work:expr) => {
                found.extend(
                    world.$table.iter().filter(|$object| $has_work).map(|object| object_ref(&**object)),
                )
            };
        }
        add!(backups, backup => !backup.status.phase.is_finished());
        add!(backup_maintenances, run => !run.status.phase.is_finished());
        add!(group_snapshots, group => group.has_work());
        add!(snapshots, snapshot => is_terminating(&snapshot.metadata));
        add!(restores, restore => restore.has_work());
        add!(volume_moves, current => current.is_running());
        let stopped = self.sets.iter().filter(|set| self.site.node_of(**set).is_none());
        found.extend(
            stopped.filter_map(|set| Some(object_ref(&**world.stateful_sets.get("default", set.name())?))),
        );
        found
    }

    pub(super) async fn settle(&mut self) -> Result<()> {
        let is_settled = |this: &Self| {
            let cache = this.site.server().cache.clone();
            this.pending.is_empty() && cache.is_some_and(|cache| this.unfinished(&cache.world()).is_empty())
        };
        self.cache().await;
        self.tick().await;
        self.wait(SETTLE_TIMEOUT, is_settled).await;
        *self.sim.fault.lock() = None;
        if is_settled(self) {
            return Ok(());
        }
        // An operation that keeps retrying shows its error only between two attempts.
        for _ in 0..ATTEMPT_TICKS {
            if self.explain_unfinished().await?.iter().all(|(_, why)| why.causes.iter().any(has_fix)) {
                break;
            }
            self.tick().await;
        }
        let explained = self.explain_unfinished().await?;
        let cache = self.cache().await;
        let world = cache.world();
        let is_down = |node: &&str| world.nodes.get("", node).is_some() && self.site.agent(node).is_none();
        let may_wait = self.has_lost_disk || self.sim.oracle().has_damage || NODES.iter().any(is_down);
        for (ObjectRef { kind, name, .. }, why) in explained {
            self.sim.report().trace(&format!("  {}", why.to_string().trim_end()));
            if !may_wait || !why.causes.iter().any(has_fix) {
                let problem =
                    if may_wait { "and `stead why` names no way out" } else { "in a healthy cluster" };
                self.sim.check(Err((Rule::Stuck, format!("{kind} {name} is stuck {problem}"))));
            }
        }
        Ok(())
    }

    /// Returns what `stead why` prints for each unfinished object.
    async fn explain_unfinished(&self) -> Result<Vec<(ObjectRef, Chain)>> {
        let mut events = self.send(Method::GET, "/api/v1/events", Value::Null).await?;
        let events: Vec<Event> = serde_json::from_value(events["items"].take())?;
        let cache = self.cache().await;
        let world = cache.world();
        let now = jiff::Timestamp::now();
        let explain = |object: ObjectRef| {
            let ObjectRef { kind, namespace, name, .. } = &object;
            let why = explain::explain(&world, &events, &Value::Null, kind, namespace, name, now);
            (object, why)
        };
        Ok(self.unfinished(&world).into_iter().map(explain).collect())
    }
}

fn has_fix(cause: &Cause) -> bool {
    cause.fix.is_some() || cause.text.contains("`stead ") || cause.because.iter().any(has_fix)
}
