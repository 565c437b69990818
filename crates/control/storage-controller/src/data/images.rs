//! Backs up the imported images of all nodes as one image store.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use plan_core::image_sharing::architecture;
use plan_core::nodes::is_worker;
use restic_repo::{Content, Error, Source, Writer};
use serde_json::{Map, Value, json};

use super::{connect, start_session};
use crate::layout::IMAGES_PATH;
use crate::{Context, blocking};

/// The images stored so far.
#[derive(Default)]
struct Stored {
    paths: BTreeSet<PathBuf>,
    names: Map<String, Value>,
    /// The architecture of the node that supplied each name.
    architectures: BTreeMap<String, String>,
}

impl Stored {
    /// Adds the names of a node. A server that was off during an upload has the earlier image, so another server of
    /// its architecture can replace it.
    fn add_names(&mut self, names: &Value, architecture: &str, is_server: bool) {
        for (name, target) in names.as_object().into_iter().flatten() {
            let supplied = self.architectures.entry(name.clone()).or_insert_with(|| architecture.to_owned());
            let may_replace = is_server && supplied.as_str() == architecture;
            if self.names.get(name).is_none_or(|first| may_replace && is_later_upload(target, first)) {
                self.names.insert(name.clone(), target.clone());
            }
        }
    }
}

/// Stores the images. Returns the nodes whose images are missing, each with the reason.
pub(crate) async fn capture_images(
    cx: &Context,
    writer: &Arc<Writer>,
    nodes: &[String],
) -> Result<Vec<(String, String)>, Error> {
    let mut stored = Stored::default();
    let mut failures = Vec::new();
    // The first node that has a name or a layer supplies it, so a worker cannot replace the leader's.
    let mut nodes: Vec<&String> = nodes.iter().collect();
    nodes.sort_by_key(|node| (**node != cx.host, *node));
    for node in nodes {
        match capture_node(cx, writer, node, &mut stored).await {
            Err(Error::Node(reason)) => failures.push((node.clone(), reason)),
            captured => captured?,
        }
    }
    if !stored.paths.is_empty() {
        let writer = Arc::clone(writer);
        let refs = format!("{:#}", json!({"names": stored.names}));
        blocking(move || writer.add(&Path::new(IMAGES_PATH).join("refs.json"), Content::Bytes(refs.into())))
            .await?;
    }
    Ok(failures)
}

async fn capture_node(
    cx: &Context,
    writer: &Arc<Writer>,
    node: &str,
    stored: &mut Stored,
) -> Result<(), Error> {
    let connection = connect(cx, node, &writer.transfer().cancel).await?;
    let images = blocking(move || connection.list_images()).await?;
    if let Some(path) = images.paths.iter().find(|path| !is_blob_or_layer(path)) {
        return Err(Error::Node(format!("{} is not a blob or a layer of an image", path.display())));
    }
    let paths = &BTreeSet::from_iter(images.paths) - &stored.paths;
    let in_backup = |path: &Path| Path::new(IMAGES_PATH).join(path);
    let sources = paths.iter().map(|path| (Source::Image(path.clone()), in_backup(path))).collect();
    let mut session = start_session(cx, writer, node, sources, Vec::new()).await?;
    // Images have no writers to freeze.
    let trees = blocking(move || {
        session.copy_live()?;
        session.copy_frozen(false)?;
        session.finish()
    });
    for (path, tree) in paths.into_iter().zip(trees.await?) {
        tree.map_err(Error::Node)?.add_to(writer, &in_backup(&path))?;
        stored.paths.insert(path);
    }
    let node = cx.informers.world().nodes.get("", node).cloned();
    let is_server = node.as_deref().is_some_and(|node| !is_worker(node));
    stored.add_names(
        &images.refs["names"],
        node.as_deref().and_then(architecture).unwrap_or_default(),
        is_server,
    );
    Ok(())
}

fn is_later_upload(target: &Value, other: &Value) -> bool {
    let time = |target: &Value| target["version"]["importedAt"].as_u64();
    target["version"]["isUploaded"] == true && time(target) > time(other)
}

fn is_blob_or_layer(path: &Path) -> bool {
    let is_digest = |hex: &str| hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    matches!(path.to_string_lossy().split_once("/sha256/"), Some(("blobs" | "layers", hex)) if is_digest(hex))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_of_the_same_architecture_replaces_a_name() {
        let mut stored = Stored::default();
        for (time, architecture, is_server, expected) in
            [(1, "amd64", true, 1), (3, "arm64", true, 1), (3, "amd64", false, 1), (2, "amd64", true, 2)]
        {
            let names = json!({"app": {"version": {"importedAt": time, "isUploaded": true}}});
            stored.add_names(&names, architecture, is_server);
            assert_eq!(stored.names["app"]["version"]["importedAt"], expected);
        }
    }

    #[test]
    fn nodes_supply_only_blobs_and_layers() {
        let accepts = |path: &str| is_blob_or_layer(path.replace("HEX", &"a".repeat(64)).as_ref());
        assert!(["blobs/sha256/HEX", "layers/sha256/HEX"].into_iter().all(accepts));
        assert!(
            !["refs.json", "/pki", "../blobs/sha256/HEX", "layers/sha256/HEX/bin"].into_iter().any(accepts)
        );
    }
}
