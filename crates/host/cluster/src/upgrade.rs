//! The first start of this release on a data directory: it checks the other members, and converts older data.
//!
//! Later starts skip both, so an outdated node that returns cannot keep a server from restarting.
//!
//! **Invariant: each conversion can be repeated after a kill, and release [`MINIMUM`] can read its result.** The data
//! directory therefore needs no new format number.

use std::path::PathBuf;

use anyhow::{Context, Result};
use datadir::{Instance, files};
use images::ImageStore;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::{Api, Client};
use plan_core::releases::{self, MINIMUM, Release};
use store::Store;

/// The refusal to start among outdated members, each with its release.
#[derive(Debug)]
pub struct OutdatedMembers(Vec<(String, Release)>);

impl std::error::Error for OutdatedMembers {}

impl std::fmt::Display for OutdatedMembers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let members =
            Vec::from_iter(self.0.iter().map(|(member, release)| format!("{member} runs stead {release}")));
        write!(
            f,
            "{}, and this release works only with {MINIMUM} and later: first upgrade every machine to {MINIMUM}, \
             starting with the servers, and remove those that are gone with `stead node remove`; pods keep running",
            members.join(", ")
        )
    }
}

/// Returns the file that exists after the migration. Every release purges its directory.
fn marker(instance: &Instance) -> PathBuf {
    instance.dir.join("images/migrated")
}

/// Checks the members in the state that this server is about to write to.
///
/// # Errors
///
/// Fails with [`OutdatedMembers`], or if the state cannot be read.
pub async fn check_state(instance: &Instance, store: &dyn Store) -> Result<()> {
    if files::exists(&marker(instance))? {
        return Ok(());
    }
    let stored = store.list("/core/nodes/", None, 0, None).await.context("cannot list the nodes")?.items;
    // A Node that does not decode was not written by a node.
    let nodes: Vec<Node> =
        stored.iter().filter_map(|node| serde_json::from_slice(&node.value).ok()).collect();
    check(instance, &nodes, None)
}

/// Checks the members of the cluster that this node is about to register with, and its leader, which may have no Node.
///
/// # Errors
///
/// Fails with [`OutdatedMembers`], or if no server responds.
pub async fn check_cluster(instance: &Instance, client: &Client) -> Result<()> {
    if files::exists(&marker(instance))? {
        return Ok(());
    }
    let nodes = Api::<Node>::all(client.clone()).list(&ListParams::default()).await?.items;
    check(instance, &nodes, releases::outdated_version(&client.apiserver_version().await?.git_version))
}

fn check(instance: &Instance, nodes: &[Node], leader: Option<Release>) -> Result<()> {
    let local = instance.node_name()?.unwrap_or_default();
    let nodes = releases::preventing_upgrade(nodes, &local).into_iter();
    let mut members = Vec::from_iter(nodes.map(|(name, release)| (format!("node {name}"), release)));
    if members.is_empty() {
        members.extend(leader.map(|release| ("the server".to_owned(), release)));
    }
    if members.is_empty() { Ok(()) } else { Err(OutdatedMembers(members).into()) }
}

/// Converts what older releases have stored, unless that is done. Blocks.
///
/// # Errors
///
/// Fails on an I/O error. The data stays usable, and the next start continues.
pub fn migrate(instance: &Instance) -> Result<()> {
    if files::exists(&marker(instance))? {
        return Ok(());
    }
    ImageStore::open(&instance.dir.join("images"))?.restrict_private_layers()?;
    files::replace(&marker(instance), "", 0o600)
}

#[cfg(test)]
mod tests {
    use http::Method;
    use plan_core::nodes::JOINED;
    use serde_json::{Value, json};
    use store::{Durability, Expect, Memory, Write};

    use super::*;
    use crate::test_api::TestApi;

    fn worker(version: &str) -> Value {
        json!({"metadata": {"name": "b", "annotations": {JOINED: "true"}},
            "status": {"conditions": [{"type": "Ready", "status": "True"}],
                "nodeInfo": {"kubeletVersion": format!("v1.36.0+stead{version}")}}})
    }

    #[tokio::test]
    async fn only_the_first_start_of_a_server_is_refused() {
        let (dir, store) = (tempfile::tempdir().unwrap(), Memory::new());
        let instance = Instance::open(dir.path()).unwrap();
        let (key, value) = ("/core/nodes/b".into(), worker("0.4.0").to_string().into());
        store
            .write(Write {
                key,
                value: Some(value),
                expect: Expect::Absent,
                durability: Durability::Deferred,
            })
            .await
            .unwrap();
        let error = check_state(&instance, &store).await.unwrap_err();
        assert!(error.is::<OutdatedMembers>());
        let message = error.to_string();
        assert!(
            message.starts_with("node b runs stead 0.4, ") && message.contains("every machine to 0.5"),
            "{message}"
        );
        migrate(&instance).unwrap();
        check_state(&instance, &store).await.unwrap();
    }

    #[tokio::test]
    async fn worker_waits_for_the_other_members_but_not_for_its_own_node() {
        let api = TestApi::start().await;
        let instance = Instance::open(&api.dir.path().join("data")).unwrap();
        check_cluster(&instance, &api.admin).await.unwrap();
        informers::send_json(&api.admin, Method::POST, "/api/v1/nodes", &worker("0.4.0")).await.unwrap();
        assert!(check_cluster(&instance, &api.admin).await.unwrap_err().is::<OutdatedMembers>());
        instance.save_node_name("b").unwrap();
        check_cluster(&instance, &api.admin).await.unwrap();
        let error = check(&instance, &[], releases::outdated_version("v1.36.0+stead0.3.0")).unwrap_err();
        assert!(error.to_string().starts_with("the server runs stead 0.3, "), "{error}");
    }

    #[test]
    fn failed_migration_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(dir.path()).unwrap();
        let records = instance.dir.join("images/pulls.json");
        std::fs::create_dir(&records).unwrap();
        migrate(&instance).unwrap_err();
        assert!(!marker(&instance).exists());
        std::fs::remove_dir(records).unwrap();
        migrate(&instance).unwrap();
        assert!(marker(&instance).exists());
    }
}
