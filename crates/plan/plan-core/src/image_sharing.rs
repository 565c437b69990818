//! Chooses the node from which another node copies an imported image.
//!
//! Each node of a cluster lists its imported images in an annotation. Pulled images are never listed, so registries
//! remain in control of who can use them.
//!
//! A copy cannot be verified against the image's digest, and workers are not trusted. A worker's image is therefore a
//! last resort, for pods that cannot take over their node ([`accepts_untrusted`]).

use std::cmp::Reverse;

use apimachinery::image_reference::Reference;
use k8s_openapi::api::core::v1::{Node, Pod, SecurityContext};
use serde::{Deserialize, Serialize};

use crate::nodes::{is_ready, is_worker};
use crate::objects::{annotation, name, uid};
use crate::world::World;

/// The Node annotation with a JSON list of [`SharedImage`]s.
pub const IMPORTED_IMAGES: &str = "stead.dev/imported-images";
/// The maximum number of names that a node lists, which keeps the annotation far below the API's limit.
pub const MAX_SHARED_IMAGES: usize = 200;

/// An imported image that a node offers to the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SharedImage {
    /// The normalized reference.
    pub name: String,
    /// The image ID.
    pub id: String,
    /// The digest of the manifest or index.
    pub digest: String,
    /// The size in bytes.
    pub size: u64,
    /// When the node stored the image, in Unix seconds.
    pub added_at: u64,
    /// Whether the node copied the image from another node.
    pub is_copy: bool,
    /// Whether the content has passed through a worker.
    pub is_untrusted: bool,
    /// The time of the import in Unix milliseconds, which copies keep. It is 0 if unknown.
    pub imported_at: u64,
    /// Whether the image was imported through the API, and so is meant for every node.
    pub is_uploaded: bool,
}

impl SharedImage {
    /// Returns the time of the import in Unix milliseconds.
    pub fn version(&self) -> u64 {
        if self.imported_at == 0 { self.added_at.saturating_mul(1000) } else { self.imported_at }
    }

    fn matches(&self, reference: &str) -> bool {
        self.name == reference
            || reference.split_once('@').is_some_and(|(repository, digest)| {
                let version = self.name.strip_prefix(repository);
                digest == self.digest && version.is_some_and(|version| version.starts_with([':', '@']))
            })
    }
}

/// A node from which an image can be copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageSource {
    /// The node's name.
    pub node: String,
    /// The image on that node.
    pub image: SharedImage,
}

/// The imported images of all nodes.
pub struct Imports<'w> {
    world: &'w World,
    offers: Vec<(&'w Node, SharedImage)>,
}

impl<'w> Imports<'w> {
    /// Reads the nodes' annotations.
    pub fn new(world: &'w World) -> Self {
        let of_node = |node: &'w Node| offered_by(node).into_iter().map(move |image| (node, image));
        Self { world, offers: world.nodes.iter().flat_map(|node| of_node(node)).collect() }
    }

    /// Returns the nodes that have the import which a pod of the namespace gets for `image`.
    pub fn holders(&self, namespace: &str, image: &str) -> Vec<(&'w Node, &SharedImage)> {
        let Ok(reference) = Reference::parse(image) else { return Vec::new() };
        let shared = reference.key();
        let find = |key: &str| {
            let matching = self.offers.iter().filter(|(_, image)| image.matches(key));
            Vec::from_iter(matching.map(|(node, image)| (*node, image)))
        };
        // This is the format of `node_rpc::images::scoped`.
        let mut own =
            scopes(self.world, namespace).into_iter().map(|scope| find(&format!("{scope}#{shared}")));
        own.find(|holders| !holders.is_empty()).unwrap_or_else(|| find(&shared))
    }
}

/// Returns the scopes of the imports that a namespace's pods can use: its own, and then that of a branch's source.
pub fn scopes(world: &World, namespace: &str) -> Vec<String> {
    let Some(found) = world.namespaces.get("", namespace) else { return Vec::new() };
    let inherited = annotation(&found.metadata, stead_api::branch::IMAGE_SCOPE).map(str::to_owned);
    // This is the format of `node_rpc::images::scope`.
    [format!("{namespace}.{}", uid(&found.metadata))].into_iter().chain(inherited).collect()
}

/// Returns the images that a node offers. Those of a worker are untrusted, whatever it reports.
pub fn offered_by(node: &Node) -> Vec<SharedImage> {
    let listed = annotation(&node.metadata, IMPORTED_IMAGES).and_then(|list| serde_json::from_str(list).ok());
    let mut images: Vec<SharedImage> = listed.unwrap_or_default();
    for image in &mut images {
        image.is_untrusted |= is_worker(node);
    }
    images
}

/// Returns the other Ready nodes that can supply a pod's image, in order of preference: trusted before untrusted,
/// imports before copies, and newest first. `reference` is normalized. A node stores only its own platform of an image,
/// so nodes of another architecture are left out.
pub fn sources(world: &World, pod: &Pod, reference: &str) -> Vec<ImageSource> {
    let is_local = |node: &Node| crate::pods::node_name(pod) == Some(name(&node.metadata));
    let wanted = world.nodes.iter().find(|node| is_local(node)).and_then(|node| architecture(node));
    let is_peer = |node: &Node| is_ready(node) && !is_local(node) && architecture(node) == wanted;
    let offers = world.nodes.iter().filter(|node| is_peer(node)).filter_map(|node| {
        let image = offered_by(node).into_iter().find(|image| image.matches(reference))?;
        Some(ImageSource { node: name(&node.metadata).to_owned(), image })
    });
    let mut sources: Vec<_> =
        offers.filter(|source| !source.image.is_untrusted || accepts_untrusted(pod, reference)).collect();
    sources.sort_by_key(|ImageSource { image, .. }| {
        (image.is_untrusted, image.is_copy && !image.is_uploaded, Reverse(image.version()), image.is_copy)
    });
    sources
}

/// Returns the servers that have a trusted import of `reference`, whatever their state and architecture.
pub fn servers_with<'w>(world: &'w World, reference: &str) -> Vec<&'w Node> {
    let has_image =
        |node: &&Node| offered_by(node).iter().any(|image| !image.is_untrusted && image.matches(reference));
    world.nodes.iter().map(|node| &**node).filter(|node| !is_worker(node)).filter(has_image).collect()
}

/// Returns a node's architecture, such as `amd64`.
pub fn architecture(node: &Node) -> Option<&str> {
    Some(&node.status.as_ref()?.node_info.as_ref()?.architecture)
}

/// Returns the source that supersedes a local image. A trusted image replaces an untrusted one, and never the reverse.
/// If either was uploaded, the later import wins. Otherwise only a copy is replaced, by a different import.
pub fn replacement<'s>(sources: &'s [ImageSource], local: &SharedImage) -> Option<&'s ImageSource> {
    sources.first().filter(|ImageSource { image, .. }| match (local.is_untrusted, image.is_untrusted) {
        (true, false) => true,
        (false, true) => false,
        _ if image.id == local.id => false,
        _ if image.is_uploaded || local.is_uploaded => image.version() > local.imported_at,
        _ => local.is_copy && !image.is_copy,
    })
}

/// Returns whether a pod may run an image from a worker. It may not if it pins the content by digest, expects a private
/// registry, or has access to its host.
pub fn accepts_untrusted(pod: &Pod, reference: &str) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut contexts = containers
        .map(|container| &container.security_context)
        .chain(spec.ephemeral_containers.iter().flatten().map(|container| &container.security_context))
        .flatten();
    let is_privileged = |context: &SecurityContext| {
        let added = context.capabilities.as_ref().and_then(|capabilities| capabilities.add.as_ref());
        context.privileged == Some(true) || added.is_some_and(|added| !added.is_empty())
    };
    let has_host_access = contexts.any(is_privileged)
        || [spec.host_network, spec.host_pid, spec.host_ipc].contains(&Some(true))
        || spec.volumes.iter().flatten().any(|volume| volume.host_path.is_some());
    !has_host_access
        && !reference.contains("sha256:")
        && spec.image_pull_secrets.as_ref().is_none_or(Vec::is_empty)
}

#[cfg(test)]
mod tests {
    use codec::Codec;
    use serde_json::{Value, json};

    use super::*;
    use crate::nodes::JOINED;

    const APP: &str = "docker.io/library/app:1";

    /// Returns a node that offers `APP`. Its name selects its role and readiness.
    fn node(name: &str, id: &str, added_at: u64, is_copy: bool) -> Value {
        let image =
            json!({"name": APP, "id": id, "digest": "sha256:d", "addedAt": added_at, "isCopy": is_copy});
        let mut annotations = json!({IMPORTED_IMAGES: json!([image]).to_string()});
        if name == "worker" {
            annotations[JOINED] = json!("token");
        }
        json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name, "uid": name, "resourceVersion": "1", "annotations": annotations},
            "status": {"conditions": [{"type": "Ready", "status": if name == "lost" { "Unknown" } else { "True" }}]}})
    }

    fn sources_for(nodes: Vec<Value>, mut spec: Value, reference: &str) -> Vec<ImageSource> {
        let mut world = World::default();
        let _ = world.replace(("v1", "Node"), nodes, 1);
        spec["nodeName"] = json!("local");
        sources(&world, &Pod::read(json!({"spec": spec}).into()).unwrap(), reference)
    }

    fn names(sources: &[ImageSource]) -> Vec<&str> {
        sources.iter().map(|source| source.node.as_str()).collect()
    }

    #[test]
    fn newest_import_on_a_server_is_preferred() {
        let nodes = [
            ("worker", 9, false),
            ("copy", 8, true),
            ("first", 1, false),
            ("second", 2, false),
            ("lost", 9, false),
            ("local", 9, false),
        ];
        let nodes = nodes.map(|(name, added_at, is_copy)| node(name, "1", added_at, is_copy)).to_vec();
        assert_eq!(names(&sources_for(nodes.clone(), json!({}), APP)), ["second", "first", "copy", "worker"]);
        assert_eq!(sources_for(nodes, json!({}), "docker.io/library/app:2"), []);
    }

    #[test]
    fn images_are_copied_only_within_an_architecture() {
        let nodes =
            [("local", "arm64"), ("same", "arm64"), ("other", "amd64")].map(|(name, architecture)| {
                let mut node = node(name, "1", 1, false);
                node["status"]["nodeInfo"] = json!({"architecture": architecture});
                node
            });
        assert_eq!(names(&sources_for(nodes.to_vec(), json!({}), APP)), ["same"]);
    }

    #[test]
    fn workers_do_not_supply_sensitive_pods() {
        let container = |context| json!([{"name": "c", "securityContext": context}]);
        for (spec, reference) in [
            (json!({}), "docker.io/library/app@sha256:d"),
            (json!({"imagePullSecrets": [{"name": "s"}]}), APP),
            (json!({"hostPID": true}), APP),
            (json!({"hostNetwork": true}), APP),
            (json!({"volumes": [{"name": "v", "hostPath": {"path": "/"}}]}), APP),
            (json!({"initContainers": container(json!({"privileged": true}))}), APP),
            (json!({"containers": container(json!({"capabilities": {"add": ["SYS_ADMIN"]}}))}), APP),
        ] {
            let nodes = vec![node("worker", "1", 1, false), node("server", "1", 1, false)];
            assert_eq!(names(&sources_for(nodes, spec.clone(), reference)), ["server"], "{spec}");
        }
    }

    #[test]
    fn copy_is_replaced_only_by_an_import_that_is_at_least_as_trusted() {
        for (source, id, is_copy, is_local_untrusted, expected) in [
            ("server", "local", false, false, false),
            ("server", "other", false, false, true),
            ("server", "other", true, false, false),
            ("server", "local", false, true, true),
            ("worker", "other", false, false, false),
            ("worker", "other", false, true, true),
        ] {
            let sources = sources_for(vec![node(source, id, 1, is_copy)], json!({}), APP);
            let local = SharedImage {
                id: "local".into(),
                is_copy: true,
                is_untrusted: is_local_untrusted,
                ..SharedImage::default()
            };
            assert_eq!(replacement(&sources, &local).is_some(), expected, "{sources:?}");
        }
    }

    #[test]
    fn later_import_wins_if_either_was_uploaded() {
        let image = |(imported_at, is_uploaded): (u64, bool)| SharedImage {
            id: imported_at.to_string(),
            imported_at,
            is_uploaded,
            ..SharedImage::default()
        };
        for (offered, local, expected) in [
            ((2, true), (1, true), true),
            ((1, true), (2, true), false),
            ((1, true), (0, false), true),
            ((2, false), (1, true), true),
            ((2, false), (1, false), false),
        ] {
            let sources = [ImageSource { node: "server".into(), image: image(offered) }];
            assert_eq!(replacement(&sources, &image(local)).is_some(), expected, "{offered:?} {local:?}");
        }
    }
}
