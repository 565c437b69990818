//! Keeps a copy from running a registry's image in place of one that was imported for the original's namespace.

use std::collections::BTreeSet;

use images::Reference;
use node_rpc::images::{scope, scoped};
use plan_core::image_sharing::offered_by;
use plan_core::nodes::is_ready;
use plan_core::objects::{name, uid};
use serde_json::Value;
use storage_plan::restore::{Rejection, adapt};

use super::Job;
use super::source::Source;
use crate::data::connect;
use crate::{Result, blocking};

impl Job {
    /// Fails if a copy lacks an import of the original, and returns a warning for each that a shared one replaces.
    pub(super) async fn check_imports(&self, source: &Source) -> Result<Vec<String>> {
        let used = BTreeSet::from_iter(source.objects.iter().filter_map(adapt::pod_spec).flat_map(images_of));
        // A branch can use the imports of its source.
        if !self.restore.is_copy() || self.restore.is_disposable() || used.is_empty() {
            return Ok(Vec::new());
        }
        let refs = self.read_refs().await?;
        let world = self.cx.informers.world();
        let offered =
            BTreeSet::from_iter(world.nodes.iter().flat_map(|node| offered_by(node)).map(|image| image.name));
        let exists = |name: &str| offered.contains(name) || refs["names"].get(name).is_some();
        let exists_in = |ns: &str, key: &str| {
            world
                .namespaces
                .get("", ns)
                .is_some_and(|found| exists(&scoped(&scope(ns, uid(&found.metadata)), key)))
        };
        let mut warnings = Vec::new();
        for image in used {
            let Ok(key) = Reference::parse(image).map(|reference| reference.key()) else { continue };
            if !exists_in(self.restore.source_namespace(), &key) || exists_in(&self.namespace, &key) {
                continue;
            }
            if !exists(&key) {
                let (image, namespace) = (image.to_owned(), self.namespace.clone());
                return Err(Rejection::CopyLacksImage { image, namespace }.into());
            }
            warnings
                .push(format!("the copy runs the import of {image} for all namespaces, not the original's"));
        }
        Ok(warnings)
    }

    /// Reads the imports of the leader's node, or of the only node. A Node lists them only if it has peers.
    async fn read_refs(&self) -> Result<Value> {
        let nodes = Vec::from_iter(self.cx.informers.world().nodes.iter().cloned());
        let node = nodes.iter().find(|node| nodes.len() == 1 || name(&node.metadata) == self.cx.host);
        let Some(node) = node.filter(|node| is_ready(node)) else { return Ok(Value::Null) };
        let connection = connect(&self.cx, name(&node.metadata), &self.cancel).await?;
        Ok(blocking(move || connection.list_images()).await?.refs)
    }
}

fn images_of(pod: &Value) -> impl Iterator<Item = &str> {
    let items = |list: &str| pod[list].as_array().into_iter().flatten();
    let containers = items("initContainers").chain(items("containers")).map(|container| &container["image"]);
    containers.chain(items("volumes").map(|volume| &volume["image"]["reference"])).filter_map(Value::as_str)
}
