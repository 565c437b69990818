//! Tests the template `redis` with stalled replicas, damaged files, a lost node and scaling.

use std::fs;

use super::cluster::{self, apply, damage, volume, wait_for_all, wait_until_unready, while_stopped};
use super::{Guide, wait_for_output};
use crate::examples::{Writer, assert_no_lost_writes};
use crate::guides::scaling::Scaling;
use crate::harness::{Hosts, Stead, kill_daemon_and_pods, until};

const IMAGES: [&str; 2] = ["redis", "curl"];
const CLI: &str = "redis-cli -e -s /run/redis/redis.sock";

fn create(stead: &Stead, replicas: usize) {
    // A busy machine must not cause a failover.
    apply(stead, "redis", replicas, "--size 1Gi --memory 256Mi --set down-after-seconds=10");
    wait_for_output(stead, "connect db -- set greeting hello", "OK");
}

fn cli(stead: &Stead, pod: &str, command: &str) -> String {
    stead.run(&format!("exec {pod} -- {CLI} {command}")).trim().to_owned()
}

fn primary(stead: &Stead) -> String {
    stead.field("service/db", r".spec.selector.statefulset\.kubernetes\.io/pod-name")
}

/// Returns the primary, and then the replicas.
fn roles(stead: &Stead) -> [&'static str; 3] {
    let primary = primary(stead);
    let mut pods = ["db-0", "db-1", "db-2"];
    pods.sort_by_key(|pod| *pod != primary);
    pods
}

/// Restarts the primary until it hands over to `pod`.
fn elect(stead: &Stead, pod: &str) {
    until(&format!("{pod} is the primary"), || {
        let primary = primary(stead);
        if primary != pod {
            cli(stead, pod, "config set replica-priority 1");
            stead.replace_pod(&primary);
        }
        primary == pod
    });
}

fn assert_all_have(stead: &Stead, greeting: &str) {
    wait_for_all(stead);
    for pod in roles(stead) {
        assert_eq!(cli(stead, pod, "get greeting"), greeting, "{pod}");
    }
}

/// Overwrites 85 MB of keys in batches of 5 MB, at the pace of `replicas` replicas.
fn write_batches(stead: &Stead, batches: usize, replicas: usize) {
    let script =
        "for i = 1, 500 do redis.call('set', ARGV[1] .. ':' .. i, string.rep('x', 10000)) end return 'done'";
    for batch in 0..batches {
        let commands = format!("eval \"{script}\" 0 {}\nwait {replicas} 30000\n", batch % 17);
        until("the primary accepts a batch", || {
            stead.run_with_stdin(&format!("exec -i db-0 -- {CLI}"), &commands).stdout.starts_with(b"done")
        });
    }
}

#[test]
#[ignore = "needs root"]
fn nightly_slow_replicas_are_unready_and_spare_the_primary() {
    let stead = &Stead::start("redis-slow", &IMAGES);
    create(stead, 3);
    // The replica stays connected and responds to reads, but applies no writes.
    cli(stead, "db-1", "client pause 600000 write");
    cli(stead, "db-0", "set greeting again");
    wait_until_unready(stead, "db-1", "behind the primary db-0");
    cli(stead, "db-1", "client unpause");
    assert_all_have(stead, "again");

    write_batches(stead, 17, 2);
    cli(stead, "db-0", "config set repl-timeout 600");
    let info = cli(stead, "db-1", "info server");
    let pid = info.lines().find_map(|line| line.strip_prefix("process_id:")).expect("a process");
    stead.shell("db-1", &format!("kill -STOP {pid}"));
    write_batches(stead, 45, 1);
    wait_for_output(stead, "logs db-0", "output buffer limits");
    wait_until_unready(stead, "db-1", "does not respond");
    stead.shell("db-1", &format!("kill -CONT {pid}"));
    assert_all_have(stead, "again");
    assert_eq!(stead.field("pod/db-0", ".status.containerStatuses[*].restartCount"), "0 0 0");

    // The copy for an empty replica takes 4 ms per key.
    cli(stead, "db-0", "config set rdb-key-save-delay 4000");
    stead.run("delete pvc data-db-2 --wait=false");
    stead.replace_pod("db-2");
    assert_eq!(cli(stead, "db-2", "dbsize"), "8501");
    wait_for_output(stead, "get events", "copying the data of the primary db-0");
}

#[test]
#[ignore = "needs root"]
fn nightly_primary_does_not_hand_over_to_lagging_replicas() {
    let stead = &Stead::start("redis-handover", &IMAGES);
    create(stead, 3);
    // The replicas cannot reconnect, but remain candidates for the Sentinels.
    for pod in ["db-1", "db-2"] {
        cli(stead, pod, "config set masteruser unknown");
    }
    cli(stead, "db-0", "client kill type replica");
    cli(stead, "db-0", "config set min-replicas-to-write 0");
    cli(stead, "db-0", "set greeting again");
    for pod in ["db-1", "db-2"] {
        wait_until_unready(stead, pod, "waiting for the primary db-0");
    }
    stead.replace_pod("db-0");
    for pod in ["db-1", "db-2"] {
        cli(stead, pod, "config set masteruser default");
    }
    assert_all_have(stead, "again");
}

#[test]
#[ignore = "needs root"]
fn nightly_damaged_files_are_replaced_unless_they_are_the_last_copy() {
    let stead = &Stead::start("redis-damage", &IMAGES);
    create(stead, 1);
    let files = |pod| volume(stead, pod).join("appendonlydir");
    let length = fs::metadata(files("db-0").join("appendonly.aof.1.incr.aof")).expect("a file").len();
    damage(&files("db-0"), "incr.aof", length);
    stead.run("delete pod db-0");
    wait_until_unready(stead, "db-0", "there is no primary to copy from");
    Guide::open("databases/redis.md").replace("cache", "db").run(stead, "Repair the last copy");
    apply(stead, "redis", 3, "");
    assert_all_have(stead, "hello");

    while_stopped(stead, || {
        let [_, first, second] = roles(stead);
        damage(&files(first), "incr.aof", 0);
        damage(&files(second), "base.rdb", 20);
        damage(&volume(stead, second), "sentinel.conf", 0);
    });
    assert_all_have(stead, "hello");
    let [primary, replica, _] = roles(stead);
    assert!(volume(stead, replica).join("damaged/appendonly.aof.manifest").exists());

    // Redis itself would start empty, and the replicas would copy that.
    while_stopped(stead, || fs::remove_file(files(primary).join("appendonly.aof.manifest")).expect("a file"));
    assert_all_have(stead, "hello");
}

#[test]
#[ignore = "needs root"]
fn nightly_newest_replica_takes_over_after_an_outage_without_the_primarys_node() {
    let hosts = Hosts::new(3);
    let [stead, b, c] = &mut cluster::start(&hosts, &IMAGES);
    create(stead, 3);
    stead.run("annotate sts db stead.dev/when-node-lost=rebuild");
    if cluster::host_of(stead, "db-0") == 0 {
        stead.replace_pod("db-0");
    }
    let [primary, current, outdated] = roles(stead);
    wait_for_all(stead);
    cli(stead, outdated, "client pause 600000 write");
    wait_for_output(stead, "connect db -- set greeting again", "OK");
    until("a replica has the write", || cli(stead, current, "get greeting") == "again");

    let (name, lost, other) = if cluster::host_of(stead, primary) == 1 { ("b", b, c) } else { ("c", c, b) };
    for node in [&mut *stead, &mut *other, lost] {
        kill_daemon_and_pods(node);
    }
    stead.up();
    other.up();
    wait_until_unready(stead, current, "stead node off");
    stead.wait("condition=Ready=Unknown", &format!("node/{name}"));
    stead.run(&format!("node off {name}"));
    stead.event("sts/db", "RebuildingReplica");
    assert_all_have(stead, "again");
    assert_eq!(roles(stead)[0], current);
    wait_for_output(stead, "connect db -- set greeting hello", "OK");
}

#[test]
#[ignore = "needs root"]
fn nightly_server_that_was_down_during_a_snapshot_is_not_the_primary_after_its_restore() {
    let stead = &Stead::start("redis-restore", &IMAGES);
    create(stead, 3);
    stead.run("cordon -l kubernetes.io/hostname");
    stead.run("delete pod db-0");
    wait_for_output(stead, "connect db -- set greeting again", "OK");
    stead.run("volume snapshot sts/db --name uneven");
    stead.run("uncordon -l kubernetes.io/hostname");
    wait_for_all(stead);
    elect(stead, "db-0");

    stead.run("restore sts/db --from uneven --to-namespace copy");
    wait_for_output(stead, "connect db -n copy -- getset greeting copied", "again");
    stead.run("restore sts/db --from uneven --yes");
    assert_all_have(stead, "again");
    wait_for_output(stead, "connect db -- set greeting hello", "OK");
}

#[test]
#[ignore = "needs root"]
fn nightly_scaling_and_settings_keep_writes_and_the_quorum() {
    let stead = &Stead::start("redis-scale", &IMAGES);
    create(stead, 1);
    let guide = Guide::open("databases/redis.md").replace("cache", "db");
    let password = super::secret(&guide, stead, "db-credentials", "password");
    let client =
        format!("redis-cli -e --tls --insecure --user app --pass {password} --no-auth-warning -h db");
    let writer =
        Writer::start(stead, "writer", "redis:7.4.11", &format!("sleep 1; timeout 9 {client} sadd w w$n"));
    let scaling = Scaling { stead, writer: &writer, app: "redis", name: "db" };
    let wait_for_rule = |pods: usize, rule: &str| {
        for pod in (0..pods).map(|ordinal| format!("db-{ordinal}")) {
            until("the rule applies", || {
                cli(stead, &pod, "config get min-replicas-to-write").ends_with(rule)
            });
        }
    };
    // Only the primary gets a node again. The new pods are held by PVCs that wait for a restore.
    scaling.grow(3, || {
        let hold =
            |value: &str| stead.run(&format!("annotate pvc data-db-1 data-db-2 stead.dev/restoring{value}"));
        hold("=default/none");
        stead.run("uncordon -l kubernetes.io/hostname");
        stead.replace_pod("db-0");
        writer.wait_for_ack_after(writer.wait_for_ack_after(0));
        assert_eq!(stead.field("pod/db-1 pod/db-2", ".items[*].status.phase"), "Pending Pending");
        hold("-");
    });
    wait_for_rule(3, "1");
    scaling.grow(5, || ());
    wait_for_rule(5, "2");
    assert_eq!(scaling.shrink(3), 0);
    wait_for_rule(3, "1");

    // This scale-down removes the primary.
    apply(stead, "redis", 5, "");
    elect(stead, "db-4");
    guide.run(stead, "Scale");
    assert_ne!(primary(stead), "db-4", "it stopped without a handover");
    println!("measured: writes paused for {:.1?}", writer.longest_ack_gap());
    for pod in roles(stead) {
        let info = format!("exec {pod} -- redis-cli -s /run/redis/sentinel.sock info sentinel");
        wait_for_output(stead, &info, "slaves=2,sentinels=3");
        wait_for_output(stead, &info.replace("info sentinel", "sentinel master db"), "quorum\n2\n");
    }
    cluster::reject_misspelt_setting(stead, "redis");
    guide.run(stead, "Change a setting");
    assert_no_lost_writes(writer.finish(), &stead.run("connect db -- smembers w"));
}
