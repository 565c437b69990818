//! The imported images that each server keeps, because a lost server may have had their only copy.
//!
//! Only images in use are copied, so that `stead image rm` on one server is final for all others. A worker's import is
//! not trusted, and stays where it is.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Node, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::World;
use plan_core::image_sharing::{
    IMPORTED_IMAGES, ImageSource, Imports, SharedImage, architecture, replacement,
};
use plan_core::nodes::{is_ready, is_worker};
use plan_core::objects::{annotation, name, namespace};
use plan_core::pod_owners::PodOwner;
use plan_core::pods::is_terminal;

use crate::volume_move::images::Prefetch;

/// An image that a server lacks.
#[derive(Clone)]
pub struct MissingImage {
    /// The server.
    pub node: String,
    /// The image on another server.
    pub image: SharedImage,
    /// The request that makes the server copy it.
    pub request: Prefetch,
}

fn servers(world: &World) -> impl Iterator<Item = &Node> {
    world.nodes.iter().map(|node| &**node).filter(|node| !is_worker(node) && is_ready(node))
}

/// Returns whether [`missing`] can find anything. This is much cheaper.
pub fn may_be_missing(world: &World) -> bool {
    servers(world).nth(1).is_some()
        && servers(world).any(|node| annotation(&node.metadata, IMPORTED_IMAGES).is_some())
}

/// Returns the images of pods and pod templates that one Ready server has, and another has not or only in an older
/// version.
pub fn missing(world: &World) -> Vec<MissingImage> {
    let imports = Imports::new(world);
    let mut missing = Vec::new();
    for ((ns, image), user) in images_in_use(world) {
        let holders = imports.holders(ns, image);
        for server in servers(world) {
            let is_source = |(node, image): &&(&Node, &SharedImage)| {
                is_ready(node) && !image.is_untrusted && architecture(node) == architecture(server)
            };
            let newest =
                holders.iter().filter(is_source).max_by_key(|(_, image)| (image.version(), !image.is_copy));
            let Some((node, newest)) = newest else { continue };
            let source = [ImageSource { node: name(&node.metadata).to_owned(), image: (*newest).clone() }];
            let own = holders.iter().find(|(node, _)| node.metadata.name == server.metadata.name);
            if own.is_none_or(|(_, own)| replacement(&source, own).is_some()) {
                let node = name(&server.metadata).to_owned();
                let request = request(user, image, &node);
                missing.push(MissingImage { node, image: (*newest).clone(), request });
            }
        }
    }
    missing
}

/// Returns one user of each image, by namespace and reference. A pod is preferred, because it gets the events.
fn images_in_use(world: &World) -> BTreeMap<(&str, &str), &ObjectMeta> {
    let pods = world.pods.iter().filter(|pod| !is_terminal(pod));
    let mut users: Vec<(&ObjectMeta, &PodSpec)> =
        pods.filter_map(|pod| Some((&pod.metadata, pod.spec.as_ref()?))).collect();
    for ns in world.namespaces.iter() {
        let owners = PodOwner::in_namespace(world, name(&ns.metadata)).into_iter();
        users.extend(owners.filter_map(|owner| Some((owner.metadata, owner.pod_spec()?))));
    }
    let mut images = BTreeMap::new();
    for (user, spec) in users {
        for image in plan_core::pods::images(spec) {
            images.entry((namespace(user), image)).or_insert(user);
        }
    }
    images
}

fn request(user: &ObjectMeta, image: &str, node: &str) -> Prefetch {
    let container = Container {
        name: "main".to_owned(),
        image: Some(image.to_owned()),
        image_pull_policy: Some("IfNotPresent".to_owned()),
        ..Container::default()
    };
    let metadata = ObjectMeta {
        name: user.name.clone(),
        namespace: user.namespace.clone(),
        uid: user.uid.clone(),
        ..ObjectMeta::default()
    };
    let spec =
        PodSpec { containers: vec![container], node_name: Some(node.to_owned()), ..PodSpec::default() };
    Prefetch { pod: Pod { metadata, spec: Some(spec), status: None }, secrets: Vec::new() }
}

#[cfg(test)]
mod tests {
    use plan_core::nodes::{JOINED, SERVER};
    use serde_json::{Value, json};

    use super::*;
    use crate::volume_move::tests::Cluster;

    fn offer(names: &[&str], time: u64) -> Value {
        let image = |name: &&str| json!({"name": name, "id": time.to_string(), "importedAt": time, "isUploaded": true});
        json!({"metadata": {"annotations": {IMPORTED_IMAGES: Value::from_iter(names.iter().map(image)).to_string()}}})
    }

    #[test]
    fn servers_get_the_newest_trusted_import_of_each_image_in_use() {
        const OWN: &str = "ns.ns#docker.io/library/report:1";
        const SHARED: &str = "docker.io/library/app:latest";
        let mut cluster = Cluster::new(&[]);
        cluster.put("Node", "b", json!({"metadata": {"annotations": {JOINED: "yes", SERVER: ""}}}));
        cluster.put("Node", "c", json!({"metadata": {"annotations": {JOINED: "yes"}}}));
        let template =
            |image: &str| json!({"spec": {"template": {"spec": {"containers": [{"image": image}]}}}});
        cluster.put("Deployment", "app", template("app"));
        cluster.put("Deployment", "local", template("local"));
        cluster.put("CronJob", "report", json!({"spec": {"jobTemplate": template("report:1")}}));
        let found = |cluster: &Cluster| {
            let mut world = cluster.world();
            world.apply(("v1", "Namespace"), json!({"metadata": {"name": "ns", "uid": "ns"}})).unwrap();
            Vec::from_iter(missing(&world).iter().map(|one| format!("{} {}", one.node, one.image.name)))
        };
        cluster.put("Node", "a", offer(&[SHARED, OWN, "docker.io/library/unused:1"], 1));
        cluster.put("Node", "c", offer(&["docker.io/library/local:latest"], 1));
        assert_eq!(found(&cluster), [format!("b {SHARED}"), format!("b {OWN}")]);
        cluster.put("Node", "b", offer(&[SHARED, OWN], 1));
        assert_eq!(found(&cluster), [""; 0]);
        cluster.put("Node", "b", offer(&[SHARED], 2));
        assert_eq!(found(&cluster), [format!("a {SHARED}"), format!("b {OWN}")]);
    }
}
