//! `stead protect`, and the copies that `stead restore` chooses.

use jiff::Timestamp;
use serde_json::json;

use super::{add_editor, assert_contains, deploy, expect_findings, expect_log, output_of};
use crate::backups::OffsiteStorage;
use crate::harness::{Disk, Hosts, Stead, kill_daemon_and_pods, until};

#[test]
#[ignore = "needs root"]
fn editor_protects_a_namespace_and_restores_from_each_kind_of_copy() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("protect-editor", &["busybox"]);
    stead.run(&offsite.backup_command("create", "--init -n kube-public"));
    add_editor(&stead);
    let run = |line: &str| output_of(&stead, &format!("--as=ann {line}"));
    let write = |text: &str| stead.shell("deploy/app", &format!("echo {text} >/data/log"));
    deploy(&stead, "deploy/app", "1");
    expect_findings(&stead, "--as=ann", &["unprotected deployment/app: no backup"]);
    let plan = run("protect --dry-run");
    for text in ["deploy/app", "in time zone UTC", "all within 48h", "at most 50Gi a month"] {
        assert_contains(&plan, text);
    }
    assert_contains(&stead.expect_failure("protect --time-zone Mars"), "unknown time zone Mars");
    assert_contains(&stead.expect_failure("protect --rehearsal-budget 200"), "such as 200Gi");
    assert_eq!(stead.run("get backupschedules -o name"), "");

    write("backup");
    let output = run("protect --time-zone Europe/Berlin --rehearsal-budget 20Gi");
    assert_contains(&output, "deploy/app in namespace default gets backups, rehearsals, snapshots\n");
    let generation = || stead.field("backupschedule/protect", ".metadata.generation");
    let before = generation();
    let plan = run("protect");
    assert_contains(&plan, "in time zone Europe/Berlin");
    assert_contains(&plan, "at most 20Gi a month");
    stead.apply(&run("protect --dry-run -o yaml"));
    assert_eq!(generation(), before);
    assert_eq!(stead.run("get backups -o name").lines().count(), 1);
    until("the backup is rehearsed", || stead.field("restores", ".items[*].status.phase") == "Completed");
    let downloaded = stead.field("restores", ".items[0].status.downloadSize");
    assert!(downloaded.parse::<u64>().is_ok_and(|bytes| bytes >= "backup\n".len() as u64), "{downloaded:?}");
    stead.wait(&format!("jsonpath={{.status.rehearsalUsage.bytes}}={downloaded}"), "backupschedule/protect");
    deploy(&stead, "sts/later", "1");
    stead.wait("create", "snapshotschedule/protect-sts-later");
    run("protect --remove");
    until("the schedules are gone", || stead.run("get backupschedules,snapshotschedules -o name").is_empty());

    write("snapshot");
    run("volume snapshot deploy/app --name manual");
    write("live");
    assert_contains(&stead.expect_failure("restore app"), "confirm with --yes");
    assert_contains(
        &stead.expect_failure("restore app --at 2020-01-01"),
        "has no snapshot or backup from 2020",
    );
    assert_contains(&run("restore app --yes"), "from snapshot manual");
    expect_log(&stead, "deploy/app", "snapshot 1-1-1");
    run("restore app --undo --yes");
    expect_log(&stead, "deploy/app", "live 1-1-1");
    stead.run("restore app --to-namespace copy --yes");
    expect_log(&stead, "deploy/app -n copy", "snapshot 1-1-1");

    for (deleted, text) in [("deploy/app", "kept"), ("deploy/app pvc/app", "trash")] {
        write(text);
        stead.run(&format!("delete {deleted} --cascade=foreground"));
        run("restore app --yes");
        expect_log(&stead, "deploy/app", &format!("{text} 1-1-1"));
    }
    // That volume is newer than the snapshot and the backup.
    assert_contains(&run("restore app --dry-run"), "from volume");
    let listed = stead.run("backup ls -n default");
    let backup = listed.lines().last().and_then(|line| line.split(' ').next()).expect("an ID");
    run(&format!("restore app --from {backup} --yes"));
    expect_log(&stead, "deploy/app", "backup 1-1-1");

    // A backup after the deletion has the PVC, but not the workload.
    write("left");
    stead.run("delete deploy/app --cascade=foreground");
    stead.run("backup create -n default");
    run("restore app --yes");
    expect_log(&stead, "deploy/app", "left 1-1-1");
}

#[test]
#[ignore = "needs root"]
fn deleted_volume_that_does_not_fit_twice_is_renamed() {
    let disk = Disk::new("256m");
    let stead = Stead::start_in(disk.path(), "restore-renamed", &["busybox"], &[]);
    deploy(&stead, "sts/db", "1");
    stead.shell("db-0", "dd if=/dev/urandom of=/data/table bs=1M count=140 2>/dev/null");
    let describe = || stead.shell("db-0", "stat -c %i /data/table; md5sum /data/table");
    let expected = describe();
    let volume = stead.field("pvc/data-db-0", ".spec.volumeName");
    stead.run("scale sts/db --replicas=0");
    stead.run("delete pvc/data-db-0");
    stead.wait("delete", &format!("pv/{volume}"));
    stead.run("restore db --yes");
    stead.run("scale sts/db --replicas=1");
    stead.wait_for_pod_ready("db-0");
    assert_eq!(describe(), expected);
}

#[test]
#[ignore = "needs root"]
fn empty_pvc_of_a_cancelled_restore_is_never_taken_for_the_data() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("restore-cancelled", &["busybox"]);
    deploy(&stead, "sts/db", "1");
    stead.run(&offsite.backup_command("create", "--init -n default"));
    let node = stead.field("pod/db-0", ".spec.nodeName");
    // A restore leaves such a PVC if it is cancelled before the exchange.
    let annotations =
        json!({"stead.dev/restoring": "default/cancelled", "volume.kubernetes.io/selected-node": node});
    let placeholder = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data-db-0", "annotations": annotations},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    for (text, is_deleted) in [("first", false), ("second", true)] {
        stead.shell("db-0", &format!("echo {text} >/data/log"));
        let delete_claim = || {
            let volume = stead.field("pvc/data-db-0", ".spec.volumeName");
            stead.run("delete pvc/data-db-0");
            stead.wait("delete", &format!("pv/{volume}"));
        };
        stead.run("delete sts/db --cascade=foreground");
        delete_claim();
        stead.apply(&placeholder.to_string());
        stead.wait("jsonpath={.status.phase}=Bound", "pvc/data-db-0");
        is_deleted.then(delete_claim);
        stead.run("restore db --yes");
        expect_log(&stead, "db-0", &format!("{text} 1-1-1"));
    }
}

#[test]
#[ignore = "needs root"]
fn restore_promotes_the_standby_copy_of_a_lost_volume_and_undoes_that() {
    let offsite = OffsiteStorage::new();
    let hosts = Hosts::new(2);
    let a = hosts.up(0, &["busybox"], &["--links=routes"]);
    let mut b = hosts.join(1, &a.run("node token --worker"), &["busybox"], &[]);
    a.run("cordon a");
    deploy(&a, "sts/db", "1");
    a.run("uncordon a");
    a.run(&offsite.backup_command("create", "--init"));
    assert_contains(&a.run("protect db --rehearse=false"), "gets backups, snapshots, standby copies");
    a.wait("create", "standbycopy/data-db-0");
    // The first sync may precede the first backup, which would then be the newest copy.
    a.wait("condition=Complete", "backups.stead.dev --all");
    a.shell("db-0", "touch /data/after-the-backup");
    let written = Timestamp::now();
    until("a sync follows the backup", || {
        let synced = a.field("standbycopy/data-db-0", ".status.syncTime");
        synced.parse::<Timestamp>().is_ok_and(|synced| synced > written)
    });
    let volume = a.field("pvc/data-db-0", ".spec.volumeName");

    hosts[1].set_link_up(false);
    kill_daemon_and_pods(&mut b);
    std::fs::write(b.dir().join("volumes").join(volume).join("data/log"), "unsynced\n").expect("a file");
    until("the node is declared off", || a.try_run("node off b").status.success());
    assert_eq!(a.run("get volumemoves -o name"), "", "no promotion is automatic");
    assert_contains(&a.run("restore db --yes"), "from the standby copy");
    expect_log(&a, "db-0", "1-1-1");
    assert_contains(&a.expect_failure("restore db --undo --yes"), "start its former node");

    hosts[1].set_link_up(true);
    b.up();
    until("the former volume is set aside", || a.run("volume copies data-db-0").contains("-superseded-"));
    assert_contains(&a.run("restore db --undo --yes"), "undoing the promotion");
    expect_log(&a, "db-0", "unsynced 1-1-1");
}
