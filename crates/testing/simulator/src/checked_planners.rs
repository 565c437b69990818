//! Wraps the planners to check that no plan violates an invariant, uses a cache older than the last write response, or
//! panics. The checks run in every build, independently of debug assertions.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock};

use jiff::Timestamp;
use plan_core::{Key, Object, Plan, Planner, World};
use planner::ALL_PLANNERS;

use crate::sim::Sim;

thread_local! {
    /// The simulation running on this thread.
    static CURRENT: RefCell<Option<Arc<Sim>>> = const { RefCell::new(None) };
}

/// All planners, wrapped to report violations to the current thread's simulation.
pub(crate) static CHECKED_PLANNERS: LazyLock<Vec<&'static dyn Planner>> = LazyLock::new(|| {
    let checked =
        ALL_PLANNERS.iter().map(|planner| &*Box::leak(Box::new(CheckedPlanner(*planner))) as &dyn Planner);
    checked.collect()
});

/// A guard that sets the current thread's simulation until it is dropped.
pub(crate) struct SimGuard;

impl SimGuard {
    pub(crate) fn enter(sim: &Arc<Sim>) -> Self {
        CURRENT.with(|current| *current.borrow_mut() = Some(Arc::clone(sim)));
        Self
    }
}

impl Drop for SimGuard {
    fn drop(&mut self) {
        CURRENT.with(|current| *current.borrow_mut() = None);
    }
}

struct CheckedPlanner(&'static dyn Planner);

impl Planner for CheckedPlanner {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn user(&self) -> &'static str {
        self.0.user()
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        self.0.keys(world, object)
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let Some(sim) = CURRENT.with(|current| current.borrow().clone()) else {
            return self.0.plan(world, key, now);
        };
        let name = self.name();
        if let Some(process) = sim.controllers() {
            let exists = |object_key: &_, uid: &_| sim.checker().exists(object_key, uid);
            for violation in process.stale_reads(world, exists) {
                sim.fail(format!("the {name} used a stale cache: {violation}"));
            }
        }
        let is_stateful_set = name == "statefulset-controller";
        if is_stateful_set && let Some(set) = world.stateful_sets.get(&key.namespace, &key.name) {
            let revision = set.metadata.resource_version.as_deref().and_then(|v| v.parse().ok());
            sim.checker().record_plan(&key.name, revision.unwrap_or(0));
        }
        let sabotage = if is_stateful_set { sim.options.sabotage } else { None };
        let planned = catch_unwind(AssertUnwindSafe(|| match sabotage {
            Some(sabotage) => sabotage.plan(self.0.plan(&sabotage.world(world), key, now)),
            None => self.0.plan(world, key, now),
        }));
        let plan = planned.unwrap_or_else(|panic| {
            sim.fail(format!("the {name} panicked on {}: {}", key.name, panic_message(&*panic)));
            Plan::default()
        });
        if !sim.options.unchecked {
            for violation in self.0.violations(world, key, &plan, now) {
                sim.fail(format!("the {name}'s plan for {}: {violation}", key.name));
            }
        }
        plan
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use registry::rbac::{Attributes, Policy, Subject, defaults};

    use super::*;

    #[test]
    fn every_planner_user_has_rbac_rules() {
        let mut policy = Policy::default();
        for object in defaults::objects() {
            let meta_field = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
            let plural = format!("{}s", object["kind"].as_str().unwrap_or_default().to_lowercase());
            policy.apply(&plural, meta_field("namespace"), meta_field("name"), Some(&object));
        }
        for planner in ALL_PLANNERS.iter() {
            let user = Subject { name: planner.user(), groups: &[] };
            let is_allowed = |verb, resource| {
                let attributes = Attributes { verb, resource, namespace: "default", ..Attributes::default() };
                policy.decide(user, &attributes).allowed
            };
            // Some planners have permissions in only one namespace.
            let has_rules = |namespace| !policy.rules_for(user, namespace).rules.is_empty();
            assert!(has_rules("default") || has_rules("kube-system"), "{}", planner.user());
            // Only the garbage collector and the namespace controller may delete everything.
            let collectors = ["generic-garbage-collector", "namespace-controller"];
            let expected = collectors.iter().any(|name| planner.user().ends_with(name));
            assert_eq!(is_allowed("delete", "limitranges"), expected, "{}", planner.user());
            let deletes_secrets = expected || planner.user().ends_with("update-snapshot-controller");
            assert_eq!(is_allowed("delete", "secrets"), deletes_secrets, "{}", planner.user());
            let writes_secrets = ["application-secret-controller", "update-snapshot-controller"]
                .iter()
                .any(|name| planner.user().ends_with(name));
            assert_eq!(is_allowed("create", "secrets"), writes_secrets, "{}", planner.user());
        }
    }
}
