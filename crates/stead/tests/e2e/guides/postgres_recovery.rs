//! `databases/postgres-recovery.md`. With `STEAD_FAULTS=all`, the archive also goes through faults on three nodes.

use std::time::Instant;

use super::Guide;
use crate::alerts::{FAST, Receiver};
use crate::backups::OffsiteStorage;
use crate::harness::{Hosts, Stead, poll, until};

pub(super) const IMAGE: &str = "timescaledb-ha";
pub(super) const SMALL: &str = "--memory 256Mi --size 1Gi";
pub(super) const ROWS: &str = "select string_agg(n::text, ',' order by n) from orders";

fn guide() -> Guide {
    Guide::open("databases/postgres-recovery.md").replace("--apply", &format!("{SMALL} --apply"))
}

/// The database `shop`, with the table `orders`.
pub(super) struct Shop<'a>(pub(super) &'a Stead);

impl<'a> Shop<'a> {
    pub(super) fn create(stead: &'a Stead, replicas: u8) -> Self {
        let shop = Self(stead);
        shop.shell(&format!("stead new postgres shop --replicas {replicas} {SMALL} --apply"));
        shop.sql("shop", "create table orders (n int primary key)");
        shop
    }

    pub(super) fn shell(&self, command: &str) -> String {
        guide().shell(self.0, command).trim().to_owned()
    }

    pub(super) fn sql(&self, database: &str, query: &str) -> String {
        self.shell(&format!("stead connect {database} -- -qAtc \"{query}\""))
    }

    /// Inserts a row as soon as there is a primary, and returns a time after the commit.
    pub(super) fn insert(&self, n: u8) -> String {
        let insert = format!("connect shop -- -c 'insert into orders values ({n}) on conflict do nothing'");
        until("a write succeeds", || self.0.try_run(&insert).status.success());
        self.sql("shop", "select now()")
    }

    pub(super) fn switch_wal(&self, segments: usize) {
        let switch = " -c 'select pg_current_xact_id()' -c 'select pg_switch_wal()'".repeat(segments);
        self.0.run(&format!("connect shop --admin --{switch}"));
    }

    pub(super) fn primary(&self) -> String {
        self.0.field("configmap/shop-leader", ".metadata.annotations.leader")
    }

    fn in_archive(&self, script: &str) -> String {
        self.shell(&format!("stead exec shop-archive-0 -c write -- sh -c '{script}'"))
    }

    pub(super) fn expect_output(&self, command: &str, text: &str) -> String {
        poll(|| {
            let output = String::from_utf8_lossy(&self.0.try_run(command).stdout).into_owned();
            if output.contains(text) { Ok(output) } else { Err(format!("{text:?} is not in {output}")) }
        })
    }

    /// Waits until the archive has exactly these stanzas, each with a base backup.
    fn expect_stanzas(&self, expected: &[u32]) {
        let info = "exec shop-archive-0 -c read -- env -u PGBACKREST_STANZA pgbackrest info";
        poll(|| {
            let output = String::from_utf8_lossy(&self.0.try_run(info).stdout).into_owned();
            let stanzas = output.split("stanza: ").skip(1).filter(|stanza| stanza.contains("full backup"));
            let numbers: Vec<u32> = stanzas.map(|stanza| stanza[..6].parse().unwrap()).collect();
            (numbers == expected).then_some(()).ok_or(output)
        });
        self.0.wait_for_pod_ready("shop-archive-0");
    }

    fn copy(&self, flags: &str) {
        self.shell(&format!(
            "stead new postgres shop-copy --replicas 1 --set archive=off {SMALL} {flags} --apply"
        ));
    }

    fn delete_copy(&self) {
        guide().run(self.0, "Delete the copy");
        assert_eq!(self.0.run("get pod,pvc,cm -l app.kubernetes.io/instance=shop-copy -o name"), "");
    }

    fn rows_at(&self, time: &str) -> String {
        self.copy(&format!("--set restore-from=shop --set 'restore-time={time}'"));
        let rows = self.sql("shop-copy", ROWS);
        self.delete_copy();
        rows
    }

    /// Returns the text between `reason` and the advice in the error of a copy that cannot be restored.
    pub(super) fn expect_failed_copy(&self, flags: &str, reason: &str) -> String {
        let error = self.0.expect_failure(&format!(
            "new postgres shop-copy --replicas 1 --set archive=off {SMALL} {flags} --apply"
        ));
        assert!(error.contains(reason), "{error}");
        self.expect_output("why sts/shop-copy", "cannot restore from");
        self.delete_copy();
        error.split_once(reason).unwrap().1.split(';').next().unwrap().trim().to_owned()
    }

    fn expect_no_copy(&self, source: &str, time: &str, reason: &str) -> String {
        self.expect_failed_copy(&format!("--set restore-from={source} --set 'restore-time={time}'"), reason)
    }

    /// Waits until the archive has all complete WAL segments.
    pub(super) fn wait_until_archived(&self) {
        let query = "select not exists (select from pg_ls_archive_statusdir() where name ~ $$ready$$)";
        self.expect_output(&format!("connect shop --admin -- -Atc '{query}'"), "t\n");
    }

    fn renew_certificate(&self) {
        let serial = |port: u16| {
            let client = "openssl s_client -cert /tls/tls.crt -key /tls/tls.key -connect";
            self.in_archive(&format!(
                "{client} localhost:{port} < /dev/null 2>&1 | openssl x509 -noout -serial || true"
            ))
        };
        let old = self.in_archive("openssl x509 -noout -serial -in /tls/tls.crt");
        self.0.run("delete secret shop-tls");
        let is_new = |served: String| served.starts_with("serial=") && served != old;
        until("the archive serves the new certificate", || [8432, 8433].into_iter().map(serial).all(is_new));
    }

    fn assert_copy_cannot_write(&self) {
        assert_eq!(self.sql("shop-copy", "show max_logical_replication_workers"), "0");
        self.sql("shop-copy", "insert into orders values (99)");
        assert_eq!(
            self.in_archive("find /archive -name \"00000002*\""),
            "",
            "the copy's timeline is archived"
        );
        let connects = |port: u16| {
            let connect = format!("exec shop-copy-0 -- timeout 2 bash -c ': < /dev/tcp/shop-archive/{port}'");
            self.0.try_run(&connect).status.success()
        };
        until("the copy reaches the port for reads", || connects(8433));
        assert!(!connects(8432), "the copy reaches the port for writes");
        let error = self.0.expect_failure("exec shop-archive-0 -c read -- touch /archive/file");
        assert!(error.contains("Read-only file system"), "{error}");
    }
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn a_dropped_table_is_recovered_and_a_failing_archive_raises_an_alert() {
    let stead = Stead::start_with("postgres-recovery", &[IMAGE], FAST);
    let shop = Shop::create(&stead, 1);
    assert!(guide().run(&stead, "List the base backups").contains("full backup"));

    // The short alert delay also reports the wait for the first backup.
    until("the archive has no alert", || {
        !String::from_utf8_lossy(&stead.try_run("alerts").stdout).contains("statefulset/shop-archive")
    });
    let receiver = Receiver::start().add_to(&stead);
    shop.in_archive("chmod -R a-w /archive/pgbackrest");
    shop.switch_wal(1);
    let alert = receiver.expect("firing StatefulSetDegraded shop-archive");
    assert!(
        alert.contains("shop-0 cannot archive its WAL") && alert.contains("Permission denied"),
        "{alert}"
    );
    shop.insert(1);
    shop.in_archive("chmod -R u+w /archive/pgbackrest");
    receiver.expect("resolved StatefulSetDegraded shop-archive");

    shop.renew_certificate();
    let time = shop.insert(2);
    shop.insert(3);
    shop.sql("shop", "drop table orders");
    shop.expect_no_copy("shop", "2001-01-01 00:00Z", "is too early: the archive covers");
    guide().replace("2026-12-20T14:30:00Z", &format!("'{time}'")).run(&stead, "Recover a dropped table");
    shop.assert_copy_cannot_write();
    assert_eq!(shop.sql("shop", ROWS), "1,2");
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_a_deleted_database_returns_with_its_archive_and_the_printed_command_recovers_a_time() {
    let storage = OffsiteStorage::new();
    let stead = Stead::start("postgres-whole", &[IMAGE]);
    let shop = Shop(&stead);
    let sql = |database: &str, query: &str| {
        shop.shell(&format!("stead connect {database} -n shop -- -qAtc \"{query}\""))
    };
    stead.run("create namespace shop");
    shop.shell(&format!("stead new postgres shop -n shop --replicas 1 {SMALL} --apply"));
    sql("shop", "create table orders (n int primary key)");
    stead.run(&storage.backup_command("create", "--init"));
    sql("shop", "insert into orders values (1)");
    let time = sql("shop", "select now()");
    sql("shop", "insert into orders values (2)");

    stead.run("delete namespace shop");
    let output = shop.shell("stead restore shop -n shop --yes");
    assert!(!output.contains("missing and not restored"), "{output}");
    ["shop-0", "shop-archive-0"]
        .into_iter()
        .for_each(|pod| stead.wait_for_pod_ready(&format!("{pod} -n shop")));
    assert_eq!(sql("shop", ROWS), "1,2");

    let output = shop.shell(&format!("stead restore shop -n shop --at '{time}' --yes"));
    shop.shell(output.lines().find(|line| line.starts_with("  stead new ")).expect("a command"));
    assert_eq!(sql("shop-copy", ROWS), "1");
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_the_archive_survives_failovers_restores_and_lost_volumes() {
    let hosts = Hosts::new(3);
    let stead = hosts.up(0, &[IMAGE], &["--links=vxlan"]);
    let _workers = [1, 2].map(|host| hosts.join(host, &stead.run("node token --worker"), &[IMAGE], &[]));
    let shop = Shop::create(&stead, 3);
    shop.expect_no_copy("shpo", "2001-01-01 00:00Z", "has no such database");
    shop.expect_no_copy("shop", "2999-01-01 00:00Z", "is in the future");
    shop.expect_no_copy("shop", "2001-02-30 00:00Z", "is not a valid time");
    shop.insert(1);
    let storage = OffsiteStorage::new();
    stead.run(&storage.backup_command("create", "--init"));

    // The new primary archives what the former one could not.
    stead.run("scale sts/shop-archive --replicas 0");
    stead.wait("delete", "pod/shop-archive-0");
    shop.insert(2);
    shop.switch_wal(2);
    let start = Instant::now();
    stead.run(&format!("delete pod {}", shop.primary()));
    let after_failover = shop.insert(3);
    println!("measured: stopping the primary without an archive took {:.1?}", start.elapsed());
    stead.run("scale sts/shop-archive --replicas 1");
    shop.expect_stanzas(&[1]);
    assert_eq!(shop.rows_at(&after_failover), "1,2,3", "the database has been idle since that time");

    // The restored servers use timeline 2 again.
    shop.shell(&format!("stead {}", storage.backup_command("restore", "--only sts/shop --yes")));
    shop.expect_stanzas(&[1, 2]);
    shop.insert(4);
    assert_eq!(shop.rows_at(&after_failover), "1,2,3");
    assert_eq!(shop.rows_at(&shop.insert(5)), "1,4,5");

    stead.run("delete pvc/archive-shop-archive-0 pod/shop-archive-0");
    shop.expect_stanzas(&[1]);

    // More than half of the volume has waited for the archive for an hour.
    shop.in_archive("chmod -R a-w /archive/pgbackrest");
    shop.switch_wal(36);
    let age = "find /data/current/pg_wal -name '*.ready' -exec touch -d '1 hour ago' {} +";
    stead.run(&format!("exec {} -c postgres -- {age}", shop.primary()));
    shop.expect_output(&format!("logs {} -c postgres", shop.primary()), "WARNING: discarded pg_wal/");
    stead.run("connect shop --admin -- -c checkpoint");
    shop.in_archive("chmod -R u+w /archive/pgbackrest");
    shop.expect_stanzas(&[1, 2]);

    shop.shell("stead new postgres shop --set backup-interval=20s --set archive-retention=30s --apply");
    shop.expect_stanzas(&[2]);
    shop.insert(6);
    stead.run("delete sts/shop pvc/data-shop-0 pvc/data-shop-1 pvc/data-shop-2");
    let now = shop.in_archive("date -Ins");
    let range = shop.expect_no_copy("shop", &now, "after the last archived commit: the archive covers");
    assert_eq!(shop.rows_at(range.split_once(" to ").unwrap().1), "1,4,5,6");
    guide().run(&stead, "Replace a lost database");
    assert_eq!(shop.sql("shop-new", ROWS), "1,4,5,6");
    shop.expect_output("why sts/shop-archive", "a base backup is overdue");
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_patroni_with_the_limit_of_spilo_elects_a_primary_after_a_restore() {
    let stead = Stead::start("patroni-position", &[IMAGE]);
    let shop = Shop(&stead);
    stead.run(&format!("new postgres shop --replicas 1 --set archive=off {SMALL} --apply"));
    stead
        .run("exec shop-0 -c postgres -- patronictl edit-config --force -s maximum_lag_on_failover=33554432");
    // A restore deletes the records of a database that stead has generated.
    stead.run("label sts/shop app.kubernetes.io/name=spilo --overwrite");
    shop.sql("shop", "create table orders (n int primary key)");
    shop.insert(1);
    stead.run("volume snapshot sts/shop --name early");
    shop.insert(2);
    shop.switch_wal(5);
    let position = || stead.field("configmap/shop-leader", ".metadata.annotations.optime").parse::<u64>();
    let written: u64 = shop.sql("shop", "select pg_current_wal_lsn() - '0/0'").parse().unwrap();
    until("Patroni records its position", || position().is_ok_and(|recorded| recorded >= written));

    let restore = "restore sts/shop --from early --yes";
    stead.run(restore);
    shop.expect_output("logs shop-0 -c postgres", "My wal position exceeds maximum replication lag");
    stead.run("label sts/shop application=spilo cluster-name=shop");
    stead.run(restore);
    shop.insert(3);
    assert_eq!(shop.sql("shop", ROWS), "1,3");
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_server_that_was_down_during_a_snapshot_is_not_elected_after_its_restore() {
    let stead = Stead::start("patroni-election", &[IMAGE]);
    let shop = Shop(&stead);
    stead.run(&format!("new postgres shop --replicas 2 --set archive=off {SMALL} --apply"));
    shop.sql("shop", "create table orders (n int primary key)");
    shop.insert(1);
    let node = stead.field("nodes", ".items[0].metadata.name");
    stead.run(&format!("cordon {node}"));
    stead.run("delete pod shop-0");
    shop.insert(2);
    stead.run("volume snapshot sts/shop --name uneven");
    stead.run(&format!("uncordon {node}"));
    // Patroni's records now favour the server that lacks a row in the snapshot.
    stead.wait_for_pod_ready("shop-0");
    stead.run("delete pod shop-1");
    shop.insert(3);
    assert_eq!(shop.primary(), "shop-0");

    for (restore, flag) in [("--to-namespace copy", " -n copy"), ("--yes", "")] {
        stead.run(&format!("restore sts/shop --from uneven {restore}"));
        shop.expect_output(&format!("logs shop-0 -c postgres{flag}"), "waiting for shop-1");
        stead.run(&format!("wait --for=condition=Ready pod/shop-0 pod/shop-1 --timeout=5m{flag}"));
        assert_eq!(shop.sql(&format!("shop{flag}"), ROWS), "1,2");
    }
}
