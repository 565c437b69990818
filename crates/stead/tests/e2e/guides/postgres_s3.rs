//! `databases/postgres-recovery.md`, with a bucket on a separate host.

use super::Guide;
use super::postgres_recovery::{IMAGE, ROWS, SMALL, Shop};
use crate::alerts::{FAST, Receiver};
use crate::backups::OffsiteStorage;
use crate::backups::bucket::Bucket;
use crate::harness::{Hosts, Stead, until};

const URL: &str = "https://10.0.0.3:9000/backups/main";

fn guide() -> Guide {
    Guide::open("databases/postgres-recovery.md")
        .replace("s3.example.com", "10.0.0.3:9000")
        .replace("=KEY_ID", "=somebody")
        .replace("=KEY_SECRET", "=swordfish --from-file ca.crt")
        .replace("--apply", &format!("--replicas 2 {SMALL} --apply"))
}

/// Returns the bucket and its CA.
fn serve_bucket(hosts: &Hosts, dir: &std::path::Path) -> (Bucket, String) {
    let (host, path) = (hosts.share(2), dir.to_owned());
    let serve = std::thread::spawn(move || {
        host.enter_network();
        Bucket::serve_tls(&path, "10.0.0.3", 9000)
    });
    serve.join().unwrap()
}

fn store_credentials(stead: &Stead, ca: &str) {
    std::fs::write(guide().dir(stead).join("ca.crt"), ca).unwrap();
    guide().run(stead, "1. Store the credentials");
}

/// More than half of the volume waits for the bucket, and none of it is discarded.
fn survive_outage(shop: &Shop<'_>, hosts: &Hosts, bucket: &Bucket) {
    until("the archive has no alert", || {
        !String::from_utf8_lossy(&shop.0.try_run("alerts").stdout).contains("statefulset/shop-s3")
    });
    let receiver = Receiver::start_on(hosts, 0).add_to(shop.0);
    bucket.throttle(Some("/"));
    shop.insert(2);
    shop.switch_wal(34);
    let alert = receiver.expect("firing StatefulSetDegraded shop-s3");
    assert!(alert.contains("cannot archive its WAL") && alert.contains("503"), "{alert}");
    bucket.throttle(None);
    receiver.expect("resolved StatefulSetDegraded shop-s3");
    shop.wait_until_archived();
    assert!(!shop.0.run(&format!("logs {} -c postgres", shop.primary())).contains("discarded"));
}

/// Starts a later stanza, as a clone in another cluster does, and follows the advice.
fn report_clone(shop: &Shop<'_>) {
    let create = "stanza-create --stanza=000003-clone --pg1-path=/data/current";
    shop.0.run(&format!("exec shop-0 -c archive -- python3 /archive-scripts/archive.py {create}"));
    shop.expect_output("why sts/shop-s3", "a clone of this database has also archived");
    shop.0.run("delete pod shop-0");
    shop.0.wait("condition=Ready", "pod/shop-s3-0");
}

fn reject_mistakes(shop: &Shop<'_>) {
    let stead = shop.0;
    stead.run("create secret generic no-ca --from-literal AWS_ACCESS_KEY_ID=a --from-literal AWS_SECRET_ACCESS_KEY=b");
    for (flags, reason) in [
        ("shpo", "has no base backup"),
        ("shop --set s3-secret=no-ca", "unable to verify certificate"),
        ("shop --set restore-time=2001-01-01T00:00Z", "is too early: the archive covers"),
    ] {
        shop.expect_failed_copy(&format!("--set restore-url={URL}/default/{flags}"), reason);
    }
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_an_outage_raises_an_alert_and_an_empty_cluster_recovers_every_archived_commit() {
    let (hosts, dir) = (Hosts::new(3), tempfile::tempdir().unwrap());
    let (bucket, ca) = serve_bucket(&hosts, dir.path());

    let first = hosts.up(0, &[IMAGE], FAST);
    let shop = Shop::create(&first, 1);
    shop.insert(1);
    store_credentials(&first, &ca);
    guide().run(&first, "2. Enable the archive");
    shop.expect_failed_copy("--set restore-from=shop", &format!("needs restore-url={URL}/default/shop"));
    first.run("delete sts/shop-archive svc/shop-archive pvc/archive-shop-archive-0");
    survive_outage(&shop, &hosts, &bucket);
    first.run(&format!("delete pod {}", shop.primary()));
    shop.insert(3);
    // Only archive_timeout archives this commit.
    let segment = shop
        .sql("shop", "insert into orders values (4) returning pg_walfile_name(pg_current_wal_insert_lsn())");
    let query = format!("select last_archived_wal >= $${segment}$$ from pg_stat_archiver");
    shop.expect_output(&format!("connect shop -- -Atc '{query}'"), "t\n");
    let info = guide().run(&first, "3. Verify");
    assert!(info.contains("cipher: aes-256-cbc") && info.matches("stanza: ").count() == 1, "{info}");
    bucket.throttle(Some("/"));
    drop(first);
    bucket.throttle(None);

    let second = hosts.up(1, &[IMAGE], &[]);
    let shop = Shop(&second);
    store_credentials(&second, &ca);
    reject_mistakes(&shop);
    shop.shell(&format!(
        "stead new postgres shop --replicas 1 {SMALL} --set archive-url={URL} --apply --wait=false"
    ));
    shop.expect_output("why sts/shop-s3", "is the archive of another database");
    Guide::open("databases/postgres.md").run(&second, "Delete the database");
    guide()
        .replace("--replicas 2", "--replicas 1 --set backup-interval=10s --set archive-retention=10s")
        .run(&second, "Recover in an empty cluster");
    assert_eq!(shop.sql("shop", ROWS), "1,2,3,4");

    // A rollback starts a second stanza, and the first one expires.
    shop.shell("stead volume snapshot sts/shop --name early");
    shop.switch_wal(3);
    shop.wait_until_archived();
    shop.shell("stead volume rollback sts/shop early --yes");
    until("the first stanza expires", || {
        let info = guide().run(&second, "3. Verify");
        info.contains("stanza: 000002") && !info.contains("stanza: 000001")
    });
    report_clone(&shop);
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_a_missing_segment_stops_a_recovery_and_raises_an_alert() {
    let (hosts, dir) = (Hosts::new(3), tempfile::tempdir().unwrap());
    let (_bucket, ca) = serve_bucket(&hosts, dir.path());
    let stead = hosts.up(0, &[IMAGE], FAST);
    let shop = Shop(&stead);
    store_credentials(&stead, &ca);
    guide().replace("--replicas 2", "--replicas 1").run(&stead, "2. Enable the archive");
    shop.sql("shop", "create table orders (n int primary key)");
    let insert = |n: u8| {
        let query =
            format!("insert into orders values ({n}) returning pg_walfile_name(pg_current_wal_insert_lsn())");
        let written = (shop.sql("shop", &query), shop.sql("shop", "select now()"));
        shop.switch_wal(1);
        written
    };
    let written = [1, 2, 3, 4, 5].map(insert);
    shop.wait_until_archived();
    let lose = |segment: &str| {
        let deleted =
            shop.shell(&format!("find '{}' -name '{segment}-*.zst' -print -delete", dir.path().display()));
        assert_ne!(deleted, "");
    };
    lose(&written[2].0);

    let source = format!("--set restore-url={URL}/default/shop");
    let keys = "--from-literal AWS_ACCESS_KEY_ID=somebody --from-literal AWS_SECRET_ACCESS_KEY=swordfish --from-file ca.crt";
    for (secret, password, reason) in
        [("none", "", "lacks the key password"), ("wrong", "--from-literal password=x", "does not decrypt")]
    {
        shop.shell(&format!("stead create secret generic {secret} {keys} {password}"));
        shop.expect_failed_copy(&format!("{source} --set s3-secret={secret}"), reason);
    }
    shop.expect_failed_copy(
        &format!("{source} --set 'restore-time={}'", written[3].1),
        "which ends the recovery at",
    );
    let copy = format!("new postgres shop-copy --replicas 1 --set archive=off {SMALL} {source} --apply");
    assert!(stead.expect_failure(&copy).contains(&format!("lacks the file {}", written[2].0)));
    let output = shop.shell(&format!("stead {copy} --set restore-accept-gap=true"));
    assert!(output.contains("/default/shop as of 20") && output.contains("without the commits"), "{output}");
    assert_eq!(shop.sql("shop-copy", ROWS), "1,2");

    shop.shell("stead new postgres shop --set backup-interval=10s --apply");
    let receiver = Receiver::start_on(&hosts, 0).add_to(&stead);
    let written = [6, 7].map(insert);
    shop.wait_until_archived();
    lose(&written[0].0);
    shop.expect_output("why sts/shop-s3", &format!("has lost the WAL file {}", written[0].0));
    receiver.expect("firing StatefulSetDegraded shop-s3");
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_a_clone_leaves_the_archive_alone_and_an_unencrypted_one_stays_readable() {
    let (hosts, dir, offsite) = (Hosts::new(3), tempfile::tempdir().unwrap(), OffsiteStorage::new());
    let (_bucket, ca) = serve_bucket(&hosts, dir.path());
    let info = |stead: &Stead, name: &str| {
        stead.run(&format!("exec {name}-s3-0 -- python3 /archive-scripts/archive.py info"))
    };
    let first = hosts.up(0, &[IMAGE], &[]);
    let original = Shop(&first);
    store_credentials(&first, &ca);
    first.run(r#"patch secret postgres-s3 -p '{"data": {"password": null}}'"#);
    first.run(&format!(
        "new postgres shop --replicas 1 {SMALL} --set archive-url={URL} --set s3-password=optional --apply"
    ));
    original.sql("shop", "create table orders (n int primary key)");
    original.insert(1);
    first.run(&offsite.backup_command("create", "--init"));
    original.insert(2);
    original.switch_wal(1);
    original.wait_until_archived();

    let second = hosts.up(1, &[IMAGE], &[]);
    let clone = Shop(&second);
    second.run(&offsite.backup_command("restore", "--only sts/shop --yes"));
    clone.expect_output("why sts/shop-s3", "it is suspended since a recovery or a copy");
    clone.insert(3);
    second.run(&format!("new postgres shop --set archive-url={URL}/2 --apply"));
    let archive = info(&first, "shop");
    assert!(archive.contains("cipher: none") && archive.matches("stanza: ").count() == 1, "{archive}");

    second.run(r#"patch secret postgres-s3 -p '{"stringData": {"password": "secret"}}'"#);
    let urls = format!("--set restore-url={URL}/default/shop --set archive-url={URL}/3");
    second.run(&format!("new postgres new --replicas 1 {SMALL} {urls} --apply"));
    assert_eq!(clone.sql("new", ROWS), "1,2");
    assert!(info(&second, "new").contains("cipher: aes-256-cbc"));
}
