//! Upgrades three servers under load, with a generated database, a site, snapshots, a standby copy and backups.

use jiff::Timestamp;
use storage_plan::backup::{Backup, Phase};

use super::{container_runs, items, older_and_newer};
use crate::backups::OffsiteStorage;
use crate::examples::{Writer, assert_no_lost_writes, missing};
use crate::guides::Guide;
use crate::harness::{Hosts, Pebble, Stead, TIMEOUT_SECS, poll};
use crate::https::{SITE, URL, assert_served, publish, stored_key};
use crate::servers::{healthy_leader, start_three};
use crate::volumes::moves::ledger::Ledger;
use crate::volumes::moves::standby::{STANDBY, wait_for_sync};
use crate::volumes::moves::{Cluster, create_class};

/// The node of the ledger and of the database's client.
const WRITER_NODE: &str = "b";
const WRITER_POD: &str = "writer";
const READ_ROWS: &str = "select $$w$$ || n from written";

/// Retries a query until it succeeds, and returns its output.
#[track_caller]
fn sql(stead: &Stead, query: &str) -> String {
    poll(|| match stead.try_run(&format!("connect shop -- -Atc '{query}'")) {
        output if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        output => Err(format!("{output:?}")),
    })
}

fn start_database_and_writer(stead: &Stead) {
    stead.run(&format!("new postgres shop --memory 256Mi --size 1Gi --apply --timeout={TIMEOUT_SECS}s"));
    sql(stead, "create table if not exists written (n int)");
    let url = stead.run("connect shop --url --internal");
    let write = format!(r#"timeout 10 psql "{}" -c "insert into written values ($n)""#, url.trim());
    let image = stead.field("pod/shop-0", ".spec.containers[0].image");
    Writer::start_on(WRITER_NODE, stead, WRITER_POD, &image, &write);
}

/// Waits for new standby syncs and for new writes of both clients. Returns the database's last acknowledged write.
fn wait_for_progress(stead: &Stead, ledger: &Ledger) -> u64 {
    for claim in ["data-db-0", "wal-db-0"] {
        assert_ne!(wait_for_sync(stead, claim), WRITER_NODE);
    }
    // This also waits for the node's tunnel, through which the writer's log is read.
    ledger.assert_complete(stead, 0, WRITER_NODE);
    let writer = Writer::existing(stead, WRITER_POD);
    writer.wait_for_ack_after(writer.wait_for_ack_after(0))
}

/// Waits for a complete backup that the schedule created after `time`, and returns its ID.
#[track_caller]
fn wait_for_backup_after(stead: &Stead, time: Timestamp) -> String {
    poll(|| {
        let backups: Vec<Backup> =
            serde_json::from_value(items(stead, "backups.stead.dev")).expect("backups");
        let complete = backups.iter().find(|backup| {
            backup.status.phase == Phase::Completed
                && backup.metadata.creation_timestamp.as_ref().is_some_and(|created| created.0 > time)
        });
        complete.map(|backup| backup.status.id.clone()).ok_or_else(|| {
            let statuses = Vec::from_iter(backups.iter().map(|backup| &backup.status));
            format!("no backup after {time} is complete: {statuses:?}")
        })
    })
}

/// Updates the database to this release's template, and stops its client. Returns the last acknowledged write.
fn update_database(stead: &Stead, ledger: &Ledger) -> u64 {
    Guide::open("databases/overview.md").run(stead, "Updating to a newer template");
    assert_eq!(stead.run("new postgres shop --diff"), "");
    let why = stead.run("why sts/shop");
    assert!(!why.contains("older template"), "{why}");
    wait_for_progress(stead, ledger);
    let last = Writer::existing(stead, WRITER_POD).finish();
    assert_no_lost_writes(last, &sql(stead, READ_ROWS));
    last
}

/// Takes a snapshot of the ledger, which contains its own name in a file.
fn take_snapshot(stead: &Stead, name: &str) {
    stead.shell("db-0", &format!("echo {name} > /data/snapshot"));
    stead.run(&format!("volume snapshot sts/db --name {name}"));
    stead.shell("db-0", "rm /data/snapshot");
}

#[track_caller]
fn assert_rolls_back(stead: &Stead, name: &str) {
    stead.run(&format!("volume rollback sts/db {name} --yes"));
    stead.wait_for_pod_ready("db-0");
    assert_eq!(stead.shell("db-0", "cat /data/snapshot").trim(), name);
}

#[test]
#[ignore = "needs root, pebble, image timescaledb-ha, image traefik, local images"]
fn nightly_upgrade_under_load_keeps_writes_copies_and_the_site() {
    let (older, newer) = older_and_newer();
    let (offsite, hosts) = (OffsiteStorage::new(), Hosts::new(4));
    let visitor = hosts.share(3);
    let ca = Pebble::start(hosts.share(3));
    (0..4).for_each(|host| ca.serve_dns_to(&hosts[host]));
    ca.set_records(SITE, &[&hosts[0].address()]);
    // The first leader is upgraded second, so that the older release also leads a newer server.
    let upgrade_order = [1, 0, 2].map(|number| hosts.share(number));
    upgrade_order.iter().for_each(|host| host.install(&older));
    let [a, b, c] = start_three(&hosts, &["busybox", "timescaledb-ha", "traefik"], &[]);
    let mut cluster = Cluster { a, b, c, _hosts: hosts };
    publish(&cluster.a, &ca);
    assert_served(&ca, &visitor);
    let site_key = stored_key(&cluster.a);
    start_database_and_writer(&cluster.a);
    create_class(&cluster.a, "protected", STANDBY);
    let ledger = cluster.only_on(WRITER_NODE, |a| Ledger::files(a, "db", 1, ["protected"; 2]));
    let (backed_up_write, before_backup) = (wait_for_progress(&cluster.a, &ledger), Timestamp::now());
    // A backup of the whole cluster would spend most of its time on the imported images.
    cluster.a.run(&offsite.backup_command("schedule", "-n default --cron '@every 15s'"));
    let older_backup = wait_for_backup_after(&cluster.a, before_backup);
    take_snapshot(&cluster.a, "older");
    let runs = container_runs(&cluster.a);

    for host in &upgrade_order {
        let server = cluster.node(host.name());
        server.stop_with("stop");
        assert_eq!(
            ca.get(&visitor, &["-f", URL]).as_deref(),
            Ok("shop\n"),
            "while {} is stopped",
            host.name()
        );
        host.install(&newer);
        server.up();
        println!("{} is upgraded; {} leads", host.name(), ["a", "b", "c"][healthy_leader(server)]);
        wait_for_progress(server, &ledger);
        take_snapshot(server, &format!("after-{}", host.name()));
        assert_served(&ca, &visitor);
        assert_eq!(container_runs(server), runs, "upgrading {} restarted a container", host.name());
    }

    let (a, after_upgrade) = (&cluster.a, Timestamp::now());
    let last_write = update_database(a, &ledger);
    a.run("new ingress --apply");
    assert_served(&ca, &visitor);
    assert_eq!(stored_key(a), site_key, "the certificate was ordered again");
    wait_for_backup_after(a, after_upgrade);
    a.run("backup schedule -n default --suspend");
    println!("{}", a.run("get backups.stead.dev"));

    for snapshot in ["older", "after-b", "after-c"] {
        assert_rolls_back(a, snapshot);
    }
    let last_row = ledger.last_row_on(WRITER_NODE);
    let sets = "--only sts/db --only sts/shop --only sts/shop-archive";
    a.run(&offsite.backup_command("restore", &format!("{older_backup} -n default {sets} --yes")));
    ledger.assert_restored(a, WRITER_NODE, before_backup);
    assert!(a.shell("db-0", "cat /data/rows").lines().all(|row| row != last_row), "sts/db was not restored");
    a.run(&format!("rollout status sts/shop --timeout={TIMEOUT_SECS}s"));
    let restored = sql(a, READ_ROWS);
    assert_no_lost_writes(backed_up_write, &restored);
    assert!(missing(last_write, &restored).contains(&last_write), "sts/shop was not restored");
    sql(a, "insert into written values (0)");
}
