//! Prunes and restores never lose or pass over the newest backup of a volume.

use std::fs;
use std::process::Command;

use rustix::mount::{UnmountFlags, unmount};
use serde_json::json;

use super::OffsiteStorage;
use super::selective::{in_pod, stateful_set};
use crate::harness::{Disk, Hosts, Stead};

const LOCAL: &str = "
{apiVersion: v1, kind: PersistentVolume, metadata: {name: ssd}, spec: {storageClassName: ssd,
  capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], local: {path: PATH}, nodeAffinity: {required: {
  nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [backup-unmounted]}]}]}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: ssd}, spec: {storageClassName: ssd,
  accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
";
const PRUNE: &str = "backup prune --keep-last 1";

fn ids(stead: &Stead) -> Vec<String> {
    stead.run("backup ls -o name").lines().map(str::to_owned).collect()
}

/// Writes a row, and returns the ID of a backup that has it.
fn back_up(stead: &Stead, row: &str) -> String {
    in_pod(stead, "db-0", &format!("echo {row} > /data/row"));
    stead.run("backup create --allow-partial");
    ids(stead).pop().expect("a backup")
}

#[track_caller]
fn assert_default_backup(stead: &Stead, id: &str) {
    assert_contains(&stead.run("backup restore --only sts/db --dry-run"), &format!("backup {id}"));
}

#[track_caller]
fn assert_contains(output: &str, text: &str) {
    assert!(output.contains(text), "{text}: {output}");
}

#[test]
#[ignore = "needs root"]
fn unmounted_disk_makes_backups_partial_for_its_group_only() {
    let (offsite, disk) = (OffsiteStorage::new(), Disk::new("1m"));
    let stead = Stead::start("backup-unmounted", &["busybox"]);
    fs::write(disk.path().join("row"), "precious").expect("a file");
    stead.apply(&LOCAL.replace("PATH", &json!(disk.path()).to_string()));
    stead.wait("jsonpath={.status.phase}=Bound", "pvc/ssd");
    stead.run(&offsite.backup_command("create", "--init"));
    let good = ids(&stead).remove(0);
    unmount(disk.path(), UnmountFlags::DETACH).expect("unmounted");
    let error = stead.expect_failure("backup create");
    assert_contains(&error, "missing: PVC default/ssd (its disk is not mounted");

    stead.apply(&stateful_set("default", 1, "standard").to_string());
    let only = back_up(&stead, "one");
    stead.run("annotate pvc data-db-0 stead.dev/restoring=default/other");
    assert_contains(&stead.expect_failure("backup create"), "missing: PVC default/data-db-0");
    stead.run("annotate pvc data-db-0 stead.dev/restoring-");
    assert_contains(&stead.run(PRUNE), "removed 1 backup ");
    assert_eq!(ids(&stead)[..2], [&*good, &*only]);
    assert_contains(&stead.run("why sts/db"), &format!("the last complete backup is {only}"));
    assert_default_backup(&stead, &only);

    let advice = error.split('`').find_map(|part| part.strip_prefix("stead annotate")).expect("a command");
    stead.run(&format!("annotate {advice}"));
    stead.run("backup create");
    let output = stead.run(PRUNE);
    let remnant = ids(&stead).remove(0);
    assert_contains(&output, &format!("--remove ID`: {remnant} (default/ssd)"));
    stead.run(&format!("backup prune --remove {remnant}"));
    assert_eq!(ids(&stead).len(), 1);
}

#[test]
#[ignore = "needs root"]
fn drill_and_clone_do_not_affect_the_backups_of_the_original() {
    let (offsite, hosts) = (OffsiteStorage::new(), Hosts::new(2));
    let mut stead = hosts.up(0, &["busybox"], &[]);
    stead.run(&offsite.backup_command("create", "--init"));
    stead.apply(&stateful_set("default", 1, "standard").to_string());
    let shared = back_up(&stead, "shared");
    let (drill, _) =
        Stead::start_prepared_on(&hosts.share(1), &offsite.backup_command("restore", "--node-name b"));
    let output = stead.run("store snapshot");
    let state = output.trim_end().strip_prefix("saved snapshot ").expect("a name");
    let production = back_up(&stead, "production");
    assert_default_backup(&drill, &shared);
    back_up(&drill, "drill");
    assert_contains(&drill.run(PRUNE), "removed 0 backups");
    assert_default_backup(&stead, &production);
    let recover = offsite.backup_command("restore", &format!("--data-dir {}", offsite.path("new").display()));
    let refusal = stead.expect_failure(&recover);
    assert_contains(&refusal, &format!("backup {production} of an original cluster"));
    let advice = refusal.lines().find(|line| line.contains(&format!("{production} --cluster-id ")));
    let advice = advice.and_then(|line| line.trim().strip_prefix("stead ")).expect("a command");
    assert_contains(&stead.run(advice), &format!("backup {production} is restored"));

    stead.stop();
    stead.run(&format!("store restore {state} --yes"));
    stead.up();
    let is_in_doubt = || stead.run("get pv -o yaml").contains("stead.dev/unverified-location");
    crate::harness::until("the volume's location is confirmed", || !is_in_doubt());
    assert_default_backup(&stead, &production);
    assert_contains(&stead.run(&format!("{PRUNE} --dry-run")), "would remove 2 backups");

    // Release 0.2 recorded no machine, and the next start must do that without a backup.
    let recorded = |stead: &Stead| {
        stead.run(r"get ns kube-system -o 'jsonpath={.metadata.annotations.stead\.dev/backup-ancestry}'")
    };
    let old = recorded(&stead).replace("servers", "unknown");
    stead.run(&format!("annotate ns kube-system --overwrite 'stead.dev/backup-ancestry={old}'"));
    stead.stop();
    stead.up();
    crate::harness::until("the machine is recorded", || recorded(&stead).contains("servers"));

    stead.stop();
    let clone = r#"mv "$0" "$0.old"; cp -al "$0.old" "$0"; rm -r "$0.old""#;
    assert!(Command::new("sh").args(["-ec", clone]).arg(stead.dir()).status().expect("sh").success());
    stead.up();
    stead.run("backup create");
    assert_contains(&stead.run(PRUNE), "removed 0 backups");
    let original = offsite.list(&stead)[0]["cluster"].as_str().expect("an ID").to_owned();
    assert_contains(&stead.run(&format!("{PRUNE} --cluster-id {original}")), "removed 2 backups");
}
