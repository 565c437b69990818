//! The purpose of a cluster that a disaster recovery has created, and the isolation of a rehearsal.
//!
//! One annotation of `kube-system` holds the user's answer. The restrictions derive from it, so they also cover later
//! objects, and no manifest can lift them.

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};
use stead_api::SYSTEM_NAMESPACE;

use crate::objects::{annotation, name, namespace};
use crate::pods::{claim_names, spec, writes_to};
use crate::storage::matching::volume_of;
use crate::storage::provisioner::is_provisioned_by_stead;
use crate::world::{World, to_value};
use crate::{host_path, inventory};

/// The annotation of `kube-system` with the [`Purpose`]. A cluster in production lacks it.
pub const ANNOTATION: &str = "stead.dev/recovery";
/// The command that declares a recovered cluster the replacement of its original.
pub const CONFIRM_REPLACEMENT: &str = "stead backup confirm --replacement";

/// The purpose of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    /// It is an original, or has replaced one.
    #[default]
    Production,
    /// It was recovered, and its original may still run.
    Unconfirmed,
    /// It was recovered as a test. Its pods cannot connect to the outside, and nothing is scheduled or notified.
    Rehearsal,
}

impl Purpose {
    /// Returns the purpose of a cluster.
    pub fn of(world: &World) -> Self {
        world
            .namespaces
            .get("", SYSTEM_NAMESPACE)
            .map_or(Self::Production, |system| Self::read(&system.metadata))
    }

    /// Reads the purpose from the metadata of `kube-system`.
    pub fn read(system: &ObjectMeta) -> Self {
        match annotation(system, ANNOTATION) {
            None => Self::Production,
            value if value == Self::Rehearsal.value() => Self::Rehearsal,
            Some(_) => Self::Unconfirmed,
        }
    }

    /// Returns the value of [`ANNOTATION`].
    pub fn value(self) -> Option<&'static str> {
        match self {
            Self::Production => None,
            Self::Unconfirmed => Some("unconfirmed"),
            Self::Rehearsal => Some("rehearsal"),
        }
    }
}

/// Returns the egress rules of a NetworkPolicy that admit the API.
pub fn api_egress(world: &World) -> Vec<Value> {
    let Some(api) = world.endpoint_slices.get("default", "kubernetes") else { return Vec::new() };
    let api = to_value(&**api);
    let rule = |endpoint: &Value| {
        let address: std::net::Ipv4Addr = endpoint["addresses"][0].as_str()?.parse().ok()?;
        let port = api["ports"][0]["port"].as_i64()?;
        Some(json!({"to": [{"ipBlock": {"cidr": format!("{address}/32")}}], "ports": [{"port": port}]}))
    };
    api["endpoints"].as_array().into_iter().flatten().filter_map(rule).collect()
}

/// Checks that a pod cannot escape the isolation of a rehearsal.
///
/// # Errors
///
/// Returns the problem, and after a semicolon the ways out.
pub fn check_start(world: &World, pod: &Pod) -> Result<(), String> {
    if Purpose::of(world) != Purpose::Rehearsal {
        return Ok(());
    }
    let Some(spec) = spec(pod) else { return Ok(()) };
    let confirm = format!("if the original is gone, run `{CONFIRM_REPLACEMENT}`");
    if spec.host_network == Some(true) {
        return Err(format!("a rehearsal cannot isolate a pod with hostNetwork; {confirm}"));
    }
    let is_external = |volume: &&PersistentVolume| !is_provisioned_by_stead(volume);
    let claims = claim_names(pod).filter(|claim| writes_to(pod, claim));
    let volumes =
        claims.filter_map(|claim| volume_of(world, world.claims.get(namespace(&pod.metadata), &claim)?));
    let volumes = volumes.filter(is_external).map(|volume| format!("pv/{}", name(&volume.metadata)));
    let mut shared = volumes.chain(inventory::of_spec(spec).into_iter().map(|path| path.to_string()));
    match shared.next().filter(|_| !host_path::is_accepted(pod)) {
        None => Ok(()),
        Some(storage) => Err(format!(
            "a rehearsal cannot isolate a pod that writes to {storage}; if the original does not use that storage, \
             run `{}`, or {confirm}",
            host_path::accept_command(pod)
        )),
    }
}

#[cfg(test)]
mod tests {
    use codec::Codec;

    use super::*;

    #[test]
    fn rehearsal_starts_no_pod_that_could_reach_the_original() {
        let mounting = |is_read_only: bool, source: &str| {
            let mount = json!({"name": "v", "mountPath": "/data", "readOnly": is_read_only});
            json!({"containers": [{"name": "c", "volumeMounts": [mount]}],
                "volumes": [{"name": "v", source: {"path": "/srv", "server": "nas"}}]})
        };
        for (spec, is_isolated) in [
            (json!({"containers": []}), true),
            (json!({"containers": [], "hostNetwork": true}), false),
            (mounting(true, "nfs"), true),
            (mounting(false, "nfs"), false),
            (mounting(false, "hostPath"), false),
        ] {
            let pod: Pod = Codec::read(json!({"metadata": {"name": "p"}, "spec": spec}).into()).unwrap();
            for purpose in [Purpose::Unconfirmed, Purpose::Rehearsal] {
                let mut world = World::default();
                let metadata =
                    json!({"name": SYSTEM_NAMESPACE, "annotations": {ANNOTATION: purpose.value()}});
                world.apply(("v1", "Namespace"), json!({"metadata": metadata})).unwrap();
                assert_eq!(Purpose::of(&world), purpose);
                let may_start = is_isolated || purpose == Purpose::Unconfirmed;
                assert_eq!(check_start(&world, &pod).is_ok(), may_start, "{spec}");
            }
        }
    }
}
