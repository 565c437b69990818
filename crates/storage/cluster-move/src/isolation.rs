//! Keeps the StatefulSet that `--copy` starts from acting as the original, as a restore into another namespace does.

use apimachinery::meta::ObjectExt;
use plan_core::World;
use serde_json::{Value, json};
use stead_api::change::Hazard;
use storage_plan::restore::{ISOLATION_POLICY, adapt, generated};

/// The reason that `--trust-policies` accepts: the destination may ignore NetworkPolicies.
pub const UNENFORCED_POLICY: &str = "UnenforcedPolicy";

const DNS_PORT: u16 = 53;

/// The destination of a copy.
#[derive(Clone, Debug, Default)]
pub struct Isolation {
    /// Whether the copy gets a NetworkPolicy, and no access to its host.
    pub is_enabled: bool,
    /// Whether the cluster is stead, which lets that policy override all others.
    pub is_stead: bool,
}

impl Isolation {
    /// Adapts an object of the copy.
    pub fn adapt(&self, mut object: Value) -> Value {
        adapt::detach(&mut object);
        // In a namespace of the same name, the copy would write to the archive of the original.
        generated::suspend_archive(&mut object, "a copy");
        if self.is_enabled {
            adapt::hide_sockets(&mut object);
        }
        // Kubernetes allows what any policy allows.
        if self.is_enabled && !self.is_stead && object["kind"] == "NetworkPolicy" {
            object["spec"].as_object_mut().and_then(|spec| spec.remove("egress"));
        }
        let namespace = json!({"metadata": {"name": object.namespace()}});
        adapt::without_preemption(&world_with(("v1", "Namespace"), namespace), object)
    }

    /// Returns the policy for a namespace that the copy creates. Otherwise it applies only to the pods of `set`, which
    /// also cannot reach the namespace's other pods. `api` is the EndpointSlice of the API, or `null`.
    pub fn policy(&self, set: &Value, namespace: &str, is_new_namespace: bool, api: Value) -> Value {
        let world = world_with(("discovery.k8s.io/v1", "EndpointSlice"), api);
        let mut policy = adapt::isolation_policy(&world, namespace);
        if !is_new_namespace {
            policy["metadata"]["name"] = scoped_name(set).into();
            policy["spec"]["podSelector"] = set["spec"]["selector"].clone();
            policy["spec"]["egress"][0] = json!({"to": [{"podSelector": set["spec"]["selector"]}]});
        }
        if !self.is_stead
            && let Value::Array(rules) = &mut policy["spec"]["egress"]
        {
            let ports = ["UDP", "TCP"].map(|protocol| json!({"protocol": protocol, "port": DNS_PORT}));
            rules.push(json!({"ports": ports}));
        }
        policy
    }

    /// Returns the ways in which the copy of `set` could still reach the data of the original.
    pub fn hazards(&self, set: &Value, place: &str) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        if let Some(feature) = adapt::host_access(set) {
            let message =
                format!("the copy of statefulset/{} cannot be isolated: it uses {feature}", set.name());
            let hazard = Hazard::new("HostAccess", message);
            hazards.push(
                hazard.with_choice(&["--no-isolation"], "lets the copy write wherever the original does"),
            );
        }
        if !self.is_stead {
            let message = format!(
                "the copy in {place} can reach whatever the original does, unless that cluster enforces \
                 NetworkPolicies and none allows more"
            );
            let hazard = Hazard::new(UNENFORCED_POLICY, message);
            hazards.push(hazard.with_choice(&["--trust-policies"], "confirms both"));
        }
        if self.is_enabled { hazards } else { Vec::new() }
    }
}

/// Returns whether `object` is a policy that isolates a copy of `set`.
pub fn is_policy(object: &Value, set: &Value) -> bool {
    object["kind"] == "NetworkPolicy"
        && (object.name() == ISOLATION_POLICY || object.name() == scoped_name(set))
}

fn scoped_name(set: &Value) -> String {
    format!("{ISOLATION_POLICY}-{}", set.name())
}

fn world_with(kind: plan_core::KindName, object: Value) -> World {
    let mut world = World::default();
    // Without the EndpointSlice, the policy only allows less.
    world.apply(kind, object).ok();
    world
}
