//! Selects the container whose user gets the files that are uploaded to a PVC.

use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaimVolumeSource, Pod, PodSpec, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::World;
use plan_core::objects::name;
use plan_core::pods::{claimed_volumes, is_terminal};
use plan_core::stateful_sets::{claim_name, claim_templates, ordinal_of_claim};
use plan_core::workload::Workload;

/// The owners of uploaded files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owners {
    /// Those that the sender has given.
    Sender,
    /// The user and the group of the pod.
    Pod(u32, u32),
    /// The sender's, until the volume's first pod starts.
    FirstPod,
}

/// The ways in which a container is unlikely to be the user of a path. Less is better.
type Rank = [bool; 3];

/// The time for which a starting container gets the files that wait for [`Owners::FirstPod`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adoption {
    /// Until a later container of its pod gets them.
    Temporary,
    /// Permanently.
    Final,
}

/// Returns whether a container gets the files that were uploaded to a PVC before its first pod.
pub fn adoption(pod: &Pod, claim: &str, container: &str) -> Option<Adoption> {
    if ranked_container(pod, claim, "")?.1.name == container {
        return Some(Adoption::Final);
    }
    let init = pod.spec.as_ref()?.init_containers.iter().flatten().find(|init| init.name == container)?;
    let is_writer = mounts_of(pod, init, claim).any(|mount| mount.read_only != Some(true));
    is_writer.then_some(Adoption::Temporary)
}

fn mounts_of<'p>(
    pod: &'p Pod,
    container: &'p Container,
    claim: &str,
) -> impl Iterator<Item = &'p VolumeMount> {
    container.volume_mounts.iter().flatten().filter(move |mount| {
        claimed_volumes(pod).any(|(volume, mounted)| volume.name == mount.name && mounted == claim)
    })
}

/// Returns the container of a pod that most likely uses a normal path in a PVC.
fn ranked_container<'p>(pod: &'p Pod, claim: &str, path: &str) -> Option<(Rank, &'p Container)> {
    let spec = pod.spec.as_ref()?;
    let regular = spec.containers.iter().map(|container| (false, container));
    let init = spec.init_containers.iter().flatten().map(|container| (true, container));
    let mut candidates = Vec::new();
    for (is_init, container) in regular.chain(init) {
        for mount in mounts_of(pod, container, claim) {
            let sub_path = mount.sub_path.as_deref().unwrap_or_default().trim_matches('/');
            let sees_path = sub_path.is_empty() || format!("{path}/").starts_with(&format!("{sub_path}/"));
            candidates.push(([is_init, !sees_path, mount.read_only == Some(true)], container));
        }
    }
    candidates.into_iter().min_by_key(|(rank, _)| *rank)
}

/// Returns a pod with only the container that uses a normal path in a PVC, and only the fields that determine its
/// user. A workload counts even while it has no pods.
pub fn user_of(world: &World, ns: &str, claim: &str, path: &str) -> Option<Pod> {
    let mut pods = Vec::new();
    for workload in Workload::of_claim(world, ns, claim) {
        // Only a pod has the pull Secrets of its ServiceAccount.
        pods.extend(workload.pods(world).into_iter().cloned());
        pods.push(from_template(workload, claim));
    }
    let others = world.pods.in_namespace(ns).filter(|pod| !is_terminal(pod));
    let all = pods.iter().chain(others.map(|pod| &**pod));
    let ranked = all.filter_map(|pod| Some((pod, ranked_container(pod, claim, path)?)));
    let (pod, (_, container)) = ranked.min_by_key(|(_, (rank, _))| *rank)?;
    let spec = pod.spec.as_ref()?;
    let container = Container {
        name: container.name.clone(),
        image: container.image.clone(),
        image_pull_policy: container.image_pull_policy.clone(),
        security_context: container.security_context.clone(),
        ..Container::default()
    };
    let spec = PodSpec {
        containers: vec![container],
        image_pull_secrets: spec.image_pull_secrets.clone(),
        security_context: spec.security_context.clone(),
        ..PodSpec::default()
    };
    let metadata = ObjectMeta { namespace: Some(ns.to_owned()), ..ObjectMeta::default() };
    Some(Pod { metadata, spec: Some(spec), status: None })
}

/// Returns the pod that a workload would create for one of its PVCs.
fn from_template(workload: Workload<'_>, claim: &str) -> Pod {
    let mut spec = workload.pod_spec().cloned().unwrap_or_default();
    if let Workload::StatefulSet(set) = workload
        && let Some(ordinal) = ordinal_of_claim(set, claim)
    {
        for template in claim_templates(set) {
            let source = PersistentVolumeClaimVolumeSource {
                claim_name: claim_name(set, template, ordinal),
                read_only: None,
            };
            spec.volumes.get_or_insert_default().push(Volume {
                name: name(&template.metadata).to_owned(),
                persistent_volume_claim: Some(source),
                ..Volume::default()
            });
        }
    }
    Pod { spec: Some(spec), ..Pod::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_go_to_the_writer_of_their_path_also_before_its_pod_exists() {
        let container = |name: &str, sub_path: &str, read_only: bool| {
            let mount =
                json!({"name": "data", "mountPath": "/d", "subPath": sub_path, "readOnly": read_only});
            json!({"name": name, "volumeMounts": [mount]})
        };
        let pod = json!({"initContainers": [container("chown", "", false)], "containers":
            [container("proxy", "web", true), container("app", "web", false), container("db", "db", false)]});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"namespace": "shop", "name": "s"},
            "spec": {"selector": {}, "template": {"spec": pod}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}});
        let mut world = World::default();
        world.apply(("apps/v1", "StatefulSet"), set).unwrap();
        let user = |claim, path| Some(user_of(&world, "shop", claim, path)?.spec?.containers.remove(0).name);
        for (path, expected) in [("web/a", "app"), ("db", "db"), ("db2", "app"), ("", "app")] {
            assert_eq!(user("data-s-0", path).as_deref(), Some(expected), "{path}");
        }
        assert_eq!(user("other", ""), None);
    }

    #[test]
    fn init_container_that_writes_gets_early_uploads_until_the_main_one_starts() {
        let container = |name: &str, read_only: bool| {
            let mount = json!({"name": "v", "mountPath": "/d", "readOnly": read_only});
            json!({"name": name, "volumeMounts": [mount]})
        };
        let spec = json!({"initContainers": [container("migrate", false), container("check", true), {"name": "wait"}],
            "containers": [container("app", false), container("proxy", false)],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]});
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        let found = ["migrate", "check", "wait", "app", "proxy"].map(|name| adoption(&pod, "data", name));
        assert_eq!(found, [Some(Adoption::Temporary), None, None, Some(Adoption::Final), None]);
    }
}
