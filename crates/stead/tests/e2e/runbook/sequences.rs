//! Several faults in a row, and takeovers that must ask the other nodes first.

use std::time::Duration;

use serde_json::json;

use super::Node;
use super::pair::{start_pair, start_pair_with, start_waiting};
use super::witness::{FENCING, join_witness, wait_for_fencing};
use crate::harness::{Hosts, PacketLoss, children_of, shim_of, until, within};

fn cut(hosts: &Hosts, one: usize, other: usize) -> [PacketLoss; 2] {
    [(one, other), (other, one)].map(|direction| PacketLoss::new(hosts, direction, 100))
}

/// Returns whether the pod with this uid has a process.
fn is_running(uid: &str) -> bool {
    shim_of(uid).is_some_and(|shim| !children_of(shim).is_empty())
}

#[test]
#[ignore = "needs root"]
fn takeover_follows_a_volume_that_moved_while_the_server_was_off() {
    let hosts = Hosts::new(3);
    let [mut a, mut b] = start_pair(&hosts);
    a.protect_db();
    a.run("annotate sts db stead.dev/when-node-lost=promote");
    a.wait_for_standby("b");
    let c = Node(hosts.join(2, &a.run("node token"), &["busybox"], &[]));
    until("b knows the worker", || {
        std::fs::read_to_string(b.dir().join("network/node-addresses"))
            .is_ok_and(|text| text.contains("\nc "))
    });
    a.wait_for_standby("b");
    {
        // Only the worker can tell b that a is still running.
        let _cut = cut(&hosts, 0, 1);
        b.expect_refusal("takeover a --force --yes", "where node c reaches it");
    }

    b.power_off(&hosts, 1);
    a.run("volume move data-db-0 --to c");
    a.expect_starts("db", 3);
    a.shell("db-0", "touch /data/only-on-c");
    a.power_off(&hosts, 0);
    hosts[1].set_link_up(true);
    start_waiting(&b, "stead takeover a", || {
        let output = b.run("takeover a --yes --accept-outdated");
        assert!(!output.contains("pvc/data-db-0"), "{output}");
    });
    b.expect_starts("db", 4);
    assert!(b.shell("db-0", "ls /data").contains("only-on-c"));
    assert_eq!(b.field("pod/db-0", ".spec.nodeName"), "c");
    assert_eq!(b.run("get volumemoves -o name"), "");
    // The worker's kubeconfig names a.
    assert!(c.run("volume ls").contains("default/data-db-0"));
}

#[test]
#[ignore = "needs root"]
fn nightly_takeover_promotes_shards_names_obstacles_and_can_be_undone() {
    let hosts = Hosts::new(2);
    let [mut a, b] = start_pair(&hosts);
    a.protect_db();
    a.run("create secret generic login --from-literal=password=x");
    a.run(r#"patch node b -p '{"spec":{"unschedulable":true}}'"#);
    for (name, replicas, env) in
        [("shards", 2, json!([])), ("wiki", 1, json!([{"secretRef": {"name": "login"}}]))]
    {
        let container = json!({"name": "main", "image": "busybox", "imagePullPolicy": "Never", "envFrom": env,
            "command": ["sleep", "1000000"],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
        let claim = json!({"metadata": {"name": "data"},
            "spec": {"storageClassName": "standby", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "volumeClaimTemplates": [claim],
            "template": {"metadata": {"labels": {"app": name}},
                "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]}}});
        let metadata = json!({"name": name, "annotations": {"stead.dev/replication": "none"}});
        a.apply(
            &json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec})
                .to_string(),
        );
        a.wait(&format!("jsonpath={{.status.readyReplicas}}={replicas}"), &format!("sts/{name}"));
    }
    a.run("node uncordon b");
    for set in ["shards", "wiki"] {
        a.wait_for_output(
            &format!("risks sts/{set} --lose node/a"),
            "by hand: `stead takeover a` on b, in about ",
        );
    }
    a.run("delete secret login");
    a.wait_for_output("risks sts/wiki --lose node/a", "it needs secret/login, which does not exist");
    a.expect_refusal("volume move data-wiki-0 --to b", "it needs secret/login");
    a.wait_for_standby("b");

    a.power_off(&hosts, 0);
    b.expect_refusal("takeover a --yes", "cannot promote pvc/data-wiki-0 in namespace default");
    for pod in ["shards-0", "shards-1"] {
        b.wait_for_output(
            &format!("get pod {pod} -o jsonpath={{.spec.nodeName}}/{{.status.phase}}"),
            "b/Running",
        );
    }
    b.run("create secret generic login --from-literal=password=x");
    assert!(b.run("takeover a --yes").contains("pvc/data-wiki-0 now uses the copy on node b"));

    a.power_on(&hosts, 0);
    let volume = b.field("pvc/data-db-0", ".spec.volumeName");
    let kept = format!("{volume}-superseded-0");
    a.wait_for_output("volume ls", &kept);
    b.run("scale sts db --replicas 0");
    b.run("delete pvc data-db-0");
    a.run(&format!("volume adopt {kept} --claim default/data-db-0"));
    b.run("scale sts db --replicas 1");
    b.expect_starts("db", 3);
    let copies = b.run("volume copies data-db-0");
    let first: Vec<&str> = copies.lines().nth(1).expect("a copy").split_whitespace().collect();
    assert_eq!([first[0], first[1], first[first.len() - 1]], ["live", "newest", &kept], "{copies}");
}

#[test]
#[ignore = "needs root"]
fn pair_raises_no_alert_and_keeps_its_api_when_the_drained_voter_is_off() {
    let hosts = Hosts::new(2);
    let [mut a, b] = start_pair(&hosts);
    assert!(!a.run("why").contains("cannot lose another server"));
    a.run("volume move data-db-0 --to b --class standby");
    a.wait_for_output("risks sts/db --lose node/b", "by hand: `stead takeover b` on a");

    assert!(a.run("node drain a").contains("handing the etcd vote of node/a to another server"));
    a.0.down();
    hosts[0].set_link_up(false);
    b.write("without-a");
    a.power_on(&hosts, 0);
    b.wait_for_output("store show", "2 of 2 are healthy");

    let restarted = b.try_run("up --restart --fence-after 30s");
    assert!(
        String::from_utf8_lossy(&restarted.stderr).contains("with --fence-after and no witness"),
        "{restarted:?}"
    );
    a.wait_for_output("risks -A", "with --fence-after and no witness");
}

#[test]
#[ignore = "needs root"]
fn nightly_old_standby_copy_is_not_promoted_after_a_power_failure() {
    let hosts = Hosts::new(3);
    let [mut a, mut b] = start_pair_with(&hosts, &["busybox"], &[FENCING, "--alert-delay=1s"]);
    let mut c = join_witness(&hosts, &a, &[]);
    a.protect_db();
    a.run("annotate sts db stead.dev/when-node-lost=promote stead.dev/max-standby-age=10s");
    wait_for_fencing(&a, "20 a b c");
    a.wait_for_standby("b");

    b.power_off(&hosts, 1);
    let time = |object, path| {
        let output = a.try_run(&format!("get {object} -o jsonpath={{{path}}}"));
        String::from_utf8_lossy(&output.stdout).parse::<jiff::Timestamp>().ok()
    };
    until("the copy is too old", || {
        let seen = time("lease/a -n kube-node-lease", ".spec.renewTime");
        let synced = time("standbycopy/data-db-0", ".status.syncTime");
        seen.zip(synced).is_some_and(|(seen, synced)| seen.duration_since(synced).as_secs() > 12)
    });
    a.shell("db-0", "touch /data/late");
    a.write("stored");
    a.power_off(&hosts, 0);
    c.power_off(&hosts, 2);
    std::thread::scope(|scope| {
        scope.spawn(|| c.power_on(&hosts, 2));
        b.power_on(&hosts, 1);
    });
    b.wait_for_output("get alerts -A -o yaml", "too old for an automatic promotion");
    let why = b.run("why sts/db");
    assert!(why.contains("promote data-db-0 --yes"), "{why}");
    assert_eq!(b.run("get volumemoves -o name"), "");
    a.power_on(&hosts, 0);
    b.expect_starts("db", 3);
    assert!(b.shell("db-0", "ls /data").contains("late"));
}

#[test]
#[ignore = "needs root"]
fn nightly_witness_backs_the_leader_and_vetoes_a_takeover_when_the_servers_are_cut_off() {
    let hosts = Hosts::new(3);
    let [a, b] = start_pair(&hosts);
    let _c = join_witness(&hosts, &a, &["--auto-failover"]);
    a.protect_db();
    a.run("volume move data-db-0 --to b");
    a.expect_starts("db", 3);
    wait_for_fencing(&a, "30 a b c");
    a.wait_for_standby("a");
    assert!(a.run("store show").contains("a (leader)"));
    a.wait_for_output("risks sts/db --lose node/b", "up to 80s (3s after a power failure)");
    let first = a.field("pod/db-0", ".metadata.uid");
    assert!(is_running(&first));

    let cut = cut(&hosts, 0, 1);
    for (server, line) in [(&a, "takeover b --force --yes"), (&a, "node off b"), (&b, "takeover a --yes")] {
        server.expect_refusal(line, "where node c reaches it");
    }
    within(Duration::from_secs(200), "the pod has failed over", || {
        a.try_run("get pod db-0 -o jsonpath={.spec.nodeName}").stdout == b"a"
    });
    assert!(!is_running(&first));
    a.expect_starts("db", 4);
    drop(cut);
    assert_eq!(b.superseded_starts(), 3);

    a.run("annotate node c stead.dev/auto-failover-");
    until("the nodes no longer fence themselves", || {
        !a.run("get leases -n kube-node-lease -o yaml").contains("30 a b c")
    });
}

#[test]
#[ignore = "needs root"]
fn nightly_former_majority_kills_its_pods_at_the_first_contact_after_a_takeover() {
    let hosts = Hosts::new(3);
    let [mut a, b] = start_pair(&hosts);
    let mut c = join_witness(&hosts, &a, &[]);
    a.protect_db();
    // An orderly termination of this pod would outlast the test.
    let command = json!(["sh", "-c", "trap '' TERM; echo started >> /data/starts; sleep 1000000"]);
    let spec =
        json!({"terminationGracePeriodSeconds": 3600, "containers": [{"name": "main", "command": command}]});
    a.run(&format!(
        "patch sts db -p '{}'",
        json!({"spec": {"template": {"spec": spec}}}).to_string().replace('\'', r"\u0027")
    ));
    a.replace_pod("db-0");
    a.expect_starts("db", 3);
    a.wait_for_standby("b");
    a.power_off(&hosts, 0);
    c.power_off(&hosts, 2);
    b.run("takeover a c --yes");
    b.expect_starts("db", 4);

    let cuts = [cut(&hosts, 0, 1), cut(&hosts, 2, 1)];
    std::thread::scope(|scope| {
        scope.spawn(|| c.power_on(&hosts, 2));
        a.power_on(&hosts, 0);
    });
    a.expect_starts("db", 4);
    let outdated = a.field("pod/db-0", ".metadata.uid");
    assert!(is_running(&outdated));
    let healed = std::time::Instant::now();
    drop(cuts);
    until("the second writer has stopped", || !is_running(&outdated));
    println!("it stopped {:.1?} after the link returned", healed.elapsed());
    assert_eq!(a.superseded_starts(), 4);
    b.wait_for_output("store show", "3 of 3 are healthy");
    b.expect_starts("db", 4);
    b.run("delete sts db --wait=false");
    b.run("delete pod db-0 --grace-period=1");
}
