//! Two servers, of which the first is a quorum by itself.

use serde_json::json;

use super::Node;
use crate::harness::runbook::run_section;
use crate::harness::{Hosts, kill_daemon_and_pods, until};

const WAITING: &str = "server a is waiting for the other servers (b)";

/// Starts two servers, and the StatefulSet `db`, which has its volume on the first and may run on either.
pub(super) fn start_pair(hosts: &Hosts) -> [Node; 2] {
    start_pair_with(hosts, &["busybox"], &[])
}

pub(super) fn start_pair_with(hosts: &Hosts, images: &[&str], flags: &[&str]) -> [Node; 2] {
    let first = ["--links=routes", "--service-cidr=10.77.0.0/24"];
    let a = Node(hosts.up(0, images, &[&first[..], flags].concat()));
    a.start_set("db", "a", true);
    let spec = json!({"updateStrategy": {"type": "OnDelete", "rollingUpdate": null},
        "template": {"spec": {"nodeSelector": null}}});
    a.run(&format!("patch sts db --type=merge -p '{}'", json!({"spec": spec})));
    a.replace_pod("db-0");
    a.expect_starts("db", 2);
    let b = Node(hosts.join(1, &a.run("node token"), images, &[&["--control-plane"][..], flags].concat()));
    a.wait_for_output("store show", "2 of 2 are healthy");
    [a, b]
}

/// Starts a server, and calls `release` once it has refused to serve with `message`.
pub(super) fn start_waiting(server: &Node, message: &str, release: impl FnOnce()) {
    std::thread::scope(|scope| {
        let up = scope.spawn(|| server.try_run("up --detach"));
        until("the server explains its wait", || {
            let output = server.try_run("why node/a");
            assert!(!output.status.success(), "it serves its state: {output:?}");
            String::from_utf8_lossy(&output.stderr).contains(message)
        });
        release();
        up.join().expect("the command ends");
    });
}

#[test]
#[ignore = "needs root"]
fn nightly_first_server_starts_no_pod_until_it_reaches_the_second_which_was_reset() {
    let hosts = Hosts::new(2);
    let [mut a, b] = start_pair(&hosts);
    let volume = a.field("pvc/data-db-0", ".spec.volumeName");
    let class = a.field("pvc/data-db-0", ".spec.storageClassName");
    a.run(&format!("delete storageclass {class}"));
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": class},
        "provisioner": "stead.dev/local", "parameters": {"standbyCopies": "1", "standbyInterval": "1h"}});
    a.apply(&class.to_string());
    a.wait_for_output("volume ls", " old on b");
    a.write("last");
    until("the learner has the last write", || {
        std::fs::read(b.dir().join("etcd/member/snap/db"))
            .is_ok_and(|data| memchr::memmem::find(&data, b"/configmaps/default/last").is_some())
    });
    kill_daemon_and_pods(&mut a.0);
    for line in ["store reset --yes", "node off a", "volume promote data-db-0 --yes"] {
        b.run(line);
    }
    b.expect_starts("db", 3);

    hosts[1].set_link_up(false);
    start_waiting(&a, WAITING, || hosts[1].set_link_up(true));
    let starts = a.dir().join(format!("volumes/{volume}-superseded-0/data/starts"));
    until("the old copy is set aside", || starts.exists());
    assert_eq!(std::fs::read_to_string(starts).expect("a file"), "started\n".repeat(2));
    a.expect_starts("db", 3);
}

#[test]
#[ignore = "needs root"]
fn first_server_resumes_without_the_second_only_on_request() {
    let hosts = Hosts::new(2);
    let [mut a, b] = start_pair(&hosts);
    assert!(a.run("store resume").contains("nothing to resume"));
    b.expect_refusal("takeover a --force --yes", "node a is still running");
    b.expect_refusal("takeover b --yes", "b is this machine");
    b.expect_refusal("takeover x --yes", "there is no node \"x\"");
    // Neither has a leader to ask.
    a.0.kill();
    b.crash();
    std::thread::scope(|scope| {
        scope.spawn(|| b.run("up --detach"));
        a.0.up();
    });

    b.crash();
    kill_daemon_and_pods(&mut a.0);
    start_waiting(&a, WAITING, || {
        assert!(a.expect_failure("store reset --yes").contains("stead store resume --yes"));
        assert!(a.expect_failure("store resume").contains("nothing was changed"));
        run_section("A server is waiting for the others", &[&a]);
    });
    a.expect_starts("db", 3);
}

#[test]
#[ignore = "needs root"]
fn removed_first_server_takes_no_setting_along_and_blocks_nothing() {
    let hosts = Hosts::new(2);
    let [mut a, b] = start_pair(&hosts);
    let links = |object| b.field(object, r".metadata.annotations.stead\.dev/links");
    // A cluster of an earlier release has the setting only on Nodes.
    a.run("annotate namespace kube-system stead.dev/links-");
    until("the setting is adopted", || links("namespace/kube-system") == "routes");
    a.apply(
        "{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: old}, \
         spec: {source: {persistentVolumeClaimName: data-db-0}}}",
    );
    a.wait("jsonpath={.status.readyToUse}=true", "volumesnapshot/old");
    let saved = b.run("store snapshot");

    a.expect_refusal("down --purge --yes", "remove it first");
    b.expect_refusal("node remove a", "volumesnapshot default/old");
    b.run("node remove a --accept CopiesOnNode");
    a.purge();
    a.0.wait_for_exit();
    b.expect_starts("db", 3);
    assert_eq!(links("node/b"), "routes");
    assert_eq!(b.field("svc/kubernetes", ".spec.clusterIP"), "10.77.0.1");

    b.run(&format!("store restore {} --yes", saved.trim().trim_start_matches("saved snapshot ")));
    b.expect_starts("db", 4);
    until("the snapshot of the removed node is gone again", || {
        b.run("get volumesnapshots,volumesnapshotcontents -o name").is_empty()
    });
}

#[test]
#[ignore = "needs root"]
fn server_that_was_removed_while_it_was_off_joins_again() {
    let hosts = Hosts::new(2);
    let [a, mut b] = start_pair(&hosts);
    kill_daemon_and_pods(&mut b.0);
    a.run("node off b");
    a.run("node remove b");
    until("the first server is standalone", || !a.dir().join("node-kubeconfig").exists());
    a.write("alone");

    for line in ["up --detach", "get pods"] {
        let error = b.expect_failure(line);
        assert!(error.contains("server b was removed from the cluster"), "{error}");
    }
    b.run("stop");

    let line = a.wait_for_output("node token", "stead join");
    let join = line.lines().next().expect("a line").trim_start_matches("stead ");
    b.run(&format!("{join} --control-plane --detach"));
    a.wait_for_output("store show", "2 of 2 are healthy");
    b.version("alone");
}
