//! Tests operators built on third-party frameworks. Each manages a replicated database through a custom resource, which
//! it validates with a webhook that has a self-signed certificate.

pub(crate) mod known;
mod owned;
mod quorums;

use std::process::Command;

use crate::clients::{client_binary, clients_dir, successful_stdout};
use crate::harness::{Stead, StreamingCommand, command};

/// The directory of this module.
const MODULE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/operators");

#[test]
#[ignore = "needs root, x86-64"]
fn kopf_operator_manages_replicated_redis() {
    let stead = Stead::start("operator-kopf", &["redis"]);
    let dir = tempfile::tempdir().expect("a folder");
    // The chart installs the CRD and a custom resource together.
    let mut install = Command::new(client_binary("helm"));
    install.args(["install", "db", &format!("{MODULE_DIR}/chart")]);
    install.env("KUBECONFIG", stead.kubeconfig()).env("HOME", dir.path());
    successful_stdout(&command::run(&mut install));
    let mut operator = Command::new(clients_dir().join("python/bin/python"));
    operator.args([
        "-m",
        "kopf",
        "run",
        "--standalone",
        "--namespace=default",
        &format!("{MODULE_DIR}/keeper.py"),
    ]);
    operator.env("KUBECONFIG", stead.kubeconfig()).env("KEEPER_FOLDER", dir.path());
    let _operator = StreamingCommand::new("kopf run", operator);
    stead.wait("jsonpath={.status.replicas}=3", "cache/db");
    stead.shell("db-0", "redis-cli set colour red");
    // A replica returns the primary's value once replication has caught up.
    stead.shell("db-2", "until redis-cli get colour | grep red; do sleep 0.1; done");

    let error = stead.expect_failure("patch cache db --type=merge -p '{\"spec\": {\"replicas\": 2}}'");
    assert!(error.contains("half of an even number is no majority"), "{error}");
    stead.run("patch cache db --type=merge -p '{\"spec\": {\"replicas\": 1}}'");
    stead.wait("jsonpath={.status.replicas}=1", "cache/db");
    stead.apply("{apiVersion: example.com/v1, kind: Cache, metadata: {name: small}, spec: {replicas: 1}}\n");
    assert_eq!(
        stead.field("cache small", ".metadata.labels.kept-by"),
        "keeper",
        "the webhook marks new objects"
    );
    stead.run("delete cache small db");
    stead.wait("delete", "sts/db");
}
