//! Operators on frameworks that others wrote: each looks after a replicated database through a custom resource, and
//! guards it with a webhook whose certificate it has made itself.

mod quorums;

use std::process::Command;

use crate::clients::{clients, program, said};
use crate::harness::{Followed, Stead, command};

/// The folder of this module.
const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/operators");

#[test]
fn an_operator_on_kopf_keeps_a_replicated_redis() {
    let stead = Stead::start("operator-kopf", &["redis"]);
    let folder = tempfile::tempdir().expect("a folder");
    match program("helm") {
        // The definition and an object of it in one go.
        Some(helm) => {
            let mut install = Command::new(helm);
            install.args(["install", "db", &format!("{HERE}/chart")]);
            install.env("KUBECONFIG", stead.kubeconfig()).env("HOME", folder.path());
            said(&command::run(&mut install));
        }
        None => {
            stead.run(&format!("apply -f '{HERE}/chart/crds/caches.yaml'"));
            stead.apply("{apiVersion: example.com/v1, kind: Cache, metadata: {name: db}}\n");
        }
    }
    let mut keeper = Command::new(clients().join("python/bin/python"));
    keeper.args(["-m", "kopf", "run", "--standalone", "--namespace=default", &format!("{HERE}/keeper.py")]);
    keeper.env("KUBECONFIG", stead.kubeconfig()).env("KEEPER_FOLDER", folder.path());
    let _keeper = Followed::new("kopf run", keeper);
    stead.wait("jsonpath={.status.replicas}=3", "cache/db");
    stead.shell("db-0", "redis-cli set colour red");
    // A replica answers with what the primary has once it follows it.
    stead.shell("db-2", "until redis-cli get colour | grep red; do sleep 0.1; done");

    let refused = stead.fails("patch cache db --type=merge -p '{\"spec\": {\"replicas\": 2}}'");
    assert!(refused.contains("half of an even number is no majority"), "{refused}");
    stead.run("patch cache db --type=merge -p '{\"spec\": {\"replicas\": 1}}'");
    stead.wait("jsonpath={.status.replicas}=1", "cache/db");
    stead.apply("{apiVersion: example.com/v1, kind: Cache, metadata: {name: small}, spec: {replicas: 1}}\n");
    assert_eq!(
        stead.field("cache small", ".metadata.labels.kept-by"),
        "keeper",
        "the webhook marks what is new"
    );
    stead.run("delete cache small db");
    stead.wait("delete", "sts/db");
}
