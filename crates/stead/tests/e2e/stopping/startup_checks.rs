//! stead does not start when a key or a disk has gone missing while it was stopped.

use std::fs;

use rustix::mount::{UnmountFlags, mount_bind, unmount};

use crate::harness::{Disk, Hosts, Stead};

#[test]
#[ignore = "needs root"]
fn lost_keys_are_regenerated_only_on_request() {
    let mut stead = Stead::start_with("lost-keys", &[], &["--no-node"]);
    stead.run("create configmap kept");
    stead.wait("create", "-n kube-system configmap/extension-apiserver-authentication");
    stead.stop();
    let moved_path = stead.dir().join("aside");
    for name in ["pki/ca.key", "pki/ca.crt", "pki/sa.key", "pki/front-proxy-ca.key", "pki"] {
        fs::rename(stead.dir().join(name), &moved_path).expect("moved");
        let error = stead.expect_failure("up --detach");
        assert!(error.contains(&format!("is missing {name}")), "{error}");
        assert!(error.contains("`stead up --regenerate-missing-keys --data-dir "), "{error}");
        fs::rename(&moved_path, stead.dir().join(name)).expect("moved back");
    }
    fs::remove_file(stead.dir().join("pki/ca.key")).expect("removed");
    let started = stead.try_run("up --detach --regenerate-missing-keys");
    let warning = String::from_utf8_lossy(&started.stderr);
    assert!(warning.contains("regenerating pki/ca.key: every copied kubeconfig"), "{warning}");
    stead.run("get configmap kept");
}

#[test]
#[ignore = "needs root"]
fn worker_joins_again_after_the_ca_was_regenerated() {
    let hosts = Hosts::new(2);
    let mut server = hosts.up(0, &[], &["--links=routes"]);
    let mut worker = hosts.join(1, &server.run("node token --worker"), &[], &[]);
    server.stop();
    fs::remove_file(server.dir().join("pki/ca.key")).expect("removed");
    server.run("up --detach --regenerate-missing-keys");

    let line = server.run("node token --worker");
    let join = format!("{} --detach", line.trim().trim_start_matches("stead "));
    assert!(worker.expect_failure(&join).contains("node b already exists"));
    worker.wait_for_exit();
    server.run("delete node b");
    worker.run(&join);
    server.wait("condition=Ready", "node/b");
}

#[test]
#[ignore = "needs root"]
fn stead_does_not_start_on_an_unmounted_disk() {
    let (disk, mount_point) = (Disk::new("64m"), tempfile::tempdir().expect("a folder"));
    mount_bind(disk.path(), mount_point.path()).expect("mounted");
    let mut stead = Stead::start_in(mount_point.path(), "unmounted", &[], &["--no-node"]);
    stead.run("create configmap kept");
    stead.stop();
    unmount(mount_point.path(), UnmountFlags::DETACH).expect("unmounted");
    let error = stead.expect_failure("up --detach --no-node --listen 127.0.0.1:0");
    assert!(error.contains("which is not mounted: mount it"), "{error}");
    assert!(!stead.dir().exists());

    // Data that was moved off the disk on purpose is accepted.
    let copy = std::process::Command::new("cp").arg("-aT").arg(disk.path()).arg(mount_point.path()).status();
    assert!(copy.expect("cp runs").success());
    let (volumes, volume_disk) = (stead.dir().join("volumes"), Disk::new("1m"));
    mount_bind(volume_disk.path(), &volumes).expect("mounted");
    stead.up();
    stead.stop();
    unmount(&volumes, UnmountFlags::DETACH).expect("unmounted");
    let error = stead.expect_failure("up --detach");
    assert!(error.contains("volumes, which is not mounted"), "{error}");
    let advice = error.split('`').nth(1).expect("a command");
    assert!(std::process::Command::new("sh").args(["-c", advice]).status().expect("a shell").success());
    stead.up();
    stead.run("get configmap kept");
}
