//! Cuts the power of a QEMU node while PostgreSQL's volume is synced from it and to it.

use std::process::Command;

use serde_json::json;

use super::create_class;
use super::standby::{STANDBY, wait_for_sync};
use crate::harness::{Hosts, Stead, VirtualMachine, until};

/// Recovers the copy in `/copy`, checks it, and prints its number of transactions.
const CHECK: &str = r#"set -e; export PGDATA=/copy/data; rm -f $PGDATA/postmaster.pid
pg_ctl -s start -l /tmp/log || { cat /tmp/log >&2; exit 1; }
pg_amcheck --install-missing --heapallindexed --parent-check postgres >&2
psql -tAc "select count(*) from pgbench_history having sum(delta) = (select sum(abalance) from pgbench_accounts)"
pg_ctl -s stop; pg_checksums --check >&2"#;

/// Starts the database and, on the same node, a pod for its load and the checks.
fn start_database(stead: &Stead, copy: &std::path::Path) {
    let env = [
        ("POSTGRES_HOST_AUTH_METHOD", "trust"),
        ("POSTGRES_PASSWORD", "unused"),
        ("POSTGRES_INITDB_ARGS", "-k"),
    ];
    // With few buffers, the tables are overwritten constantly.
    let server = json!({"name": "postgres", "image": "postgres:17", "args": ["postgres", "-c", "shared_buffers=1MB"],
        "env": env.map(|(name, value)| json!({"name": name, "value": value})),
        "volumeMounts": [{"name": "data", "mountPath": "/var/lib/postgresql/data"}]});
    let claim = json!({"storageClassName": "protected", "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}});
    let (name, labels) = (json!({"name": "pg"}), json!({"app": "pg"}));
    for object in [
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": name, "spec": {
            "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": {"containers": [server]}},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": name, "spec": {"selector": labels, "ports": [{"port": 5432}]}}),
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": {
            "terminationGracePeriodSeconds": 0, "securityContext": {"runAsUser": 999},
            "volumes": [{"name": "copy", "hostPath": {"path": copy}}],
            "containers": [{"name": "client", "image": "postgres:17", "command": ["sleep", "infinity"],
                "volumeMounts": [{"name": "copy", "mountPath": "/copy"}]}]}}),
    ] {
        stead.apply(&object.to_string());
    }
    stead.wait_for_pod_ready("client");
}

/// Waits until the database has committed more transactions, and returns their total.
fn wait_for_transactions(stead: &Stead) -> u64 {
    let query = "exec client -- timeout 10 psql -h pg -tAc 'select count(*) from pgbench_history'";
    let (mut first, mut count) = (None, None);
    until("pgbench commits transactions", || {
        count = String::from_utf8_lossy(&stead.try_run(query).stdout).trim().parse::<u64>().ok();
        count.is_some_and(|count| count > *first.get_or_insert(count) + 20)
    });
    count.expect("a count")
}

/// Runs several syncs under load. Returns the number of transactions that the copy must have.
fn sync_under_load(stead: &Stead, node: &str) -> u64 {
    stead.shell(
        "client",
        "until pg_isready -q -h pg; do sleep 0.2; done; pgbench -h pg -n -R 30 -T 3600 >/dev/null 2>&1 &",
    );
    let mut committed = 0;
    for _ in 0..3 {
        committed = wait_for_transactions(stead);
        assert_eq!(wait_for_sync(stead, "data-pg-0"), node);
    }
    // Let the next sync begin.
    wait_for_transactions(stead);
    committed
}

#[test]
#[ignore = "needs root, QEMU"]
fn nightly_power_cuts_on_either_side_leave_a_valid_postgres_copy() {
    let (hosts, copy) = (Hosts::new(1), tempfile::tempdir().expect("a directory"));
    let a = hosts.up(0, &["postgres"], &["--links=vxlan"]);
    create_class(&a, "protected", STANDBY);
    std::os::unix::fs::chown(&copy, Some(999), None).expect("an owner");
    start_database(&a, copy.path());
    a.shell("client", "until pg_isready -q -h pg; do sleep 0.2; done; pgbench -h pg -i -q");
    let (port, token) = (hosts.vm_port(), a.run("node token"));
    let join = format!("{} --pod-cidr={}", token.trim().trim_start_matches("stead "), port.pod_cidr());
    let mut vm = VirtualMachine::new(port, &[], &["postgres"], &join);
    let data = a.dir().join("volumes").join(a.field("pvc/data-pg-0", ".spec.volumeName"));

    // The target loses power, and the source its data, so that no later sync can repair the copy.
    let (console, _) = vm.boot();
    let committed = sync_under_load(&a, "b");
    drop(console);
    a.run("scale sts pg --replicas=0");
    a.wait("delete", "pod/pg-0");
    std::fs::remove_dir_all(&data).expect("the data is lost");
    let (console, _) = vm.boot();
    until("the copy is promoted", || a.try_run("volume promote data-pg-0 --yes").status.success());
    a.run("scale sts pg --replicas=1");
    let count = "until pg_isready -q -h pg; do sleep 0.2; done; psql -h pg -tAc \"select count(*) from pgbench_history\"";
    assert!(a.shell("client", count).trim().parse::<u64>().expect("a count") >= committed);

    // The source loses power, and with it the tracked writes. It returns, syncs again, and is lost for good.
    sync_under_load(&a, "a");
    drop(console);
    let (console, _) = vm.boot();
    let committed = sync_under_load(&a, "a");
    drop(console);
    a.run("scale sts pg --replicas=0");
    until("node b is declared off", || a.try_run("node off b").status.success());
    a.run("volume promote data-pg-0 --yes");

    // This copy descends from the first, so it has any damage from either side.
    assert!(
        Command::new("cp").arg("-a").arg(data.join("data")).arg(copy.path()).status().expect("cp").success()
    );
    assert!(a.shell("client", CHECK).trim().parse::<u64>().expect("the balances match") >= committed);
}
