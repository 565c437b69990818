//! Servers whose etcd has an unsuitable version, or keeps exiting.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use crate::harness::{Hosts, Stead, command, etcd_of, poll, root, stead_binary, until};

/// Runs the real etcd, but reports the version in the file `etcd.version` and adds the flags in `etcd.flags`.
const ETCD: &str = r#"#!/bin/sh
[ "$1" = --version ] && [ -s "$0.version" ] && exec echo "etcd Version: $(cat "$0.version")"
PATH=${PATH#*:} exec etcd "$@" $(cat "$0.flags")
"#;
/// Unsuitable versions, and a part of the error for each.
const REFUSED: [(&str, &str); 2] =
    [("3.3.25", "etcd 3.3.25, which is older than the cluster's"), ("3.99.0", "cannot skip a minor version")];

fn wait_for_explanation(server: &Stead, texts: &[&str]) {
    poll(|| {
        let output = String::from_utf8_lossy(&server.try_run("why node/b").stdout).into_owned();
        if texts.iter().all(|text| output.contains(text)) { Ok(()) } else { Err(output) }
    });
}

#[test]
#[ignore = "needs root"]
fn unsuitable_etcd_is_refused_and_a_crashing_member_is_unhealthy() {
    let hosts = Hosts::new(2);
    let dir = tempfile::tempdir_in(root()).unwrap();
    let set = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    set("etcd", ETCD);
    set("etcd.flags", "");
    fs::set_permissions(dir.path().join("etcd"), Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap());

    // The advice must not lead to Ubuntu 22.04's package, and the refusal of that package names another source.
    set("etcd.version", "3.3.25");
    for (path, cause) in
        [("/nowhere", "Ubuntu 24.04 or later: apt-get"), (&path, "stead needs 3.4.0 or newer")]
    {
        let mut up = hosts[0].command("env");
        up.arg(format!("PATH={path}")).arg(stead_binary()).arg("--data-dir").arg(dir.path().join("first"));
        let output = command::run(up.args(["up", "--no-node", "--store=etcd"]));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains(cause) && error.contains("the etcd project's release"), "{error}");
    }

    let a = hosts.up(0, &[], &["--links=vxlan", "--store=etcd"]);
    let line = format!("{} --control-plane", a.run("node token").trim_end());
    let assert_joins_are_refused = |nodes: &str| {
        for (version, expected) in REFUSED.into_iter().chain([("unknown", "no working etcd")]) {
            set("etcd.version", version);
            let mut join = hosts[1].command(stead_binary());
            join.env("PATH", &path).arg("--data-dir").arg(dir.path().join("data"));
            let output = command::run(join.args(line.split_whitespace().skip(1)).arg("--node-name=new"));
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && error.contains(expected), "{error}");
            assert_eq!(a.run("get nodes -o name"), nodes);
        }
    };
    assert_joins_are_refused("node/a\n");
    assert!(!a.dir().join("node-kubeconfig").exists(), "the server stays standalone");
    let mut b = hosts.join(1, &line, &[], &[]);
    until("the member's version is recorded", || b.dir().join("etcd/version.json").exists());
    b.stop();
    assert_joins_are_refused("node/a\nnode/b\n");

    b.set_env([("PATH", path.clone())]);
    for (version, expected) in REFUSED {
        set("etcd.version", version);
        let error = b.expect_failure("up");
        assert!(error.contains(expected), "{error}");
    }
    let report = String::from_utf8_lossy(&b.try_run("check -o json").stdout).into_owned();
    assert!(report.contains(REFUSED[1].1), "{report}");
    set("etcd.version", "");
    b.up();

    // The member is a learner, so the cluster works without it.
    set("etcd.flags", "--peer-key-file=/no/such/key");
    nix::sys::signal::kill(etcd_of(&b.dir().join("etcd")), nix::sys::signal::Signal::SIGKILL).unwrap();
    wait_for_explanation(&a, &["1 of 2 are healthy", "the etcd of b keeps exiting", "/no/such/key"]);
    // A package upgrade replaces etcd while stead runs.
    set("etcd.version", REFUSED[1].0);
    wait_for_explanation(&a, &["1 of 2 are healthy", REFUSED[1].1]);
    set("etcd.flags", "");
    set("etcd.version", "");
    wait_for_explanation(&a, &["2 of 2 are healthy"]);
}
