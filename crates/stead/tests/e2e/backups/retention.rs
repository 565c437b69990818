//! When backups expire, what remains of the last one of a deleted PVC, and the ceiling over all copies.

use std::process::Command;

use serde_json::Value;

use super::OffsiteStorage;
use super::selective::{in_pod, stateful_set};
use crate::harness::{Stead, until};

fn list(stead: &Stead) -> Vec<Value> {
    serde_json::from_str(&stead.run("backup ls -o json")).expect("json")
}

#[track_caller]
fn assert_contains(output: &str, text: &str) {
    assert!(output.contains(text), "{text}: {output}");
}

/// Backs up `db` in two namespaces, deletes that of `shop`, and backs up again.
fn with_deleted_workload(name: &str, offsite: &OffsiteStorage) -> Stead {
    let stead = Stead::start(name, &["busybox"]);
    stead.run("create namespace shop");
    for namespace in ["default", "shop"] {
        stead.apply(&stateful_set(namespace, 1, "standard").to_string());
        in_pod(&stead, &format!("db-0 -n {namespace}"), &format!("echo {namespace} > /data/row"));
    }
    stead.run(&offsite.backup_command("create", "--init"));
    let volume = stead.field("pvc/data-db-0 -n shop", ".spec.volumeName");
    stead.run("delete sts/db pvc/data-db-0 -n shop");
    until("the volume is in the trash", || !stead.run("get pv -o name").contains(&volume));
    stead.run("backup create");
    stead
}

#[test]
#[ignore = "needs root"]
fn last_backup_of_a_deleted_pvc_keeps_only_its_group() {
    let offsite = OffsiteStorage::new();
    let stead = with_deleted_workload("backup-remnant", &offsite);
    assert_contains(&stead.run(&offsite.backup_command("ls", "")), "never: it is a manual backup");
    assert_contains(&stead.run("backup prune --keep-last 1"), "(shop/data-db-0)");
    let backups = list(&stead);
    assert_eq!((backups.len(), &backups[0]["namespace"]), (2, &Value::from("shop")));
    let id = backups[0]["id"].as_str().expect("an ID");
    let files = offsite.run_restic(offsite.repository.as_ref(), &["ls", id]);
    assert!(files.matches("/data/row").count() == 1 && !files.contains("/pki"), "{files}");
    offsite.check_with_restic(offsite.repository.as_ref());
    let recovery =
        offsite.backup_command("restore", &format!("{id} --data-dir {}", offsite.path("new").display()));
    assert_contains(&stead.expect_failure(&recovery), "has only one namespace");
    stead.run(&format!("restore db -n shop --from {id} --yes"));
    assert_eq!(in_pod(&stead, "db-0 -n shop", "cat /data/row"), "shop");

    let (copy, password) = (offsite.path("copy"), offsite.path("password"));
    for verb in [&["init", "--copy-chunker-params"][..], &["copy"]] {
        let mut restic = Command::new("restic");
        restic.args(verb).args(["--no-cache", "--from-repo", &offsite.repository, "--from-password-file"]);
        let output =
            crate::harness::command::run(restic.arg(&password).arg("-p").arg(&password).arg("-r").arg(&copy));
        assert!(output.status.success(), "{output:?}");
    }
    let line = format!("backup ls {} --password-file {} -o json", copy.display(), password.display());
    let copied: Vec<Value> = serde_json::from_str(&stead.run(&line)).expect("json");
    let sizes = |backups: &[Value]| Vec::from_iter(backups.iter().map(|backup| backup["size"].clone()));
    assert_eq!(sizes(&copied), sizes(&backups));
}

#[test]
#[ignore = "needs root"]
fn ceiling_removes_all_copies_but_the_last_backup_of_a_live_workload() {
    let offsite = OffsiteStorage::new();
    let stead = with_deleted_workload("backup-ceiling", &offsite);
    stead.apply(
        "{apiVersion: stead.dev/v1, kind: GroupSnapshot, metadata: {name: manual}, spec: {statefulSet: db}}",
    );
    stead.wait("jsonpath={.status.phase}=Completed", "groupsnapshot/manual");
    stead.run("protect --rehearse=false --cron '0 0 29 2 *'");
    assert!(list(&stead)[2]["expires"].is_string());

    assert_contains(&stead.expect_failure("protect --keep-at-most 6m --yes"), "in d, h or s, such as 30d");
    assert_contains(&stead.expect_failure("protect --keep-at-most 15s"), "confirm with --yes");
    until("the preview has each kind of copy", || {
        let preview = stead.run("protect --keep-at-most 15s --dry-run");
        ["trash entry", "groupsnapshot/manual", "cannot be restored"]
            .iter()
            .all(|text| preview.contains(text))
    });
    assert_eq!(list(&stead).len(), 3);

    assert_contains(&stead.run("protect --keep-at-most 15s --yes"), "the ceiling of 15s removed");
    let status = || stead.try_run("status");
    until("the last backup exceeds the ceiling", || {
        let status = status();
        let text = String::from_utf8_lossy(&status.stdout);
        !status.status.success() && text.contains("it is the last usable backup of default/data-db-0")
    });
    assert_contains(&stead.run("why backupschedule/protect -n kube-system"), "exceeds the ceiling of 15s");
    stead.run("create rolebinding ada --clusterrole edit --user ada -n kube-system");
    let explanation = stead.run("why backupschedule/protect -n kube-system --as ada");
    assert!(
        explanation.contains("exceeds the ceiling") && !explanation.contains("about to"),
        "{explanation}"
    );
    assert_eq!(list(&stead).len(), 1);
    assert!(!stead.run("get groupsnapshots -o name").contains("manual"));
    assert!(!stead.run("volume copies data-db-0 -n shop -o json").contains("trash"));
    offsite.check_with_restic(offsite.repository.as_ref());

    stead.run("protect --keep-at-most off");
    until("the finding ends", || !String::from_utf8_lossy(&status().stdout).contains("the ceiling"));
}
