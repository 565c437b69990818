//! A second repository, a change of password, and a change of provider.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::OffsiteStorage;
use super::bucket::Bucket;
use super::selective::{in_pod, stateful_set};
use crate::harness::{Stead, command, until};
use crate::protection::{assert_contains, findings, output_of};

fn start(name: &str) -> Stead {
    let stead = Stead::start(name, &["busybox"]);
    stead.run("create rolebinding ann --clusterrole=edit --user=ann");
    stead.apply(&stateful_set("default", 1, "standard").to_string());
    in_pod(&stead, "db-0", "echo first > /data/row; head -c 3000000 /dev/urandom > /data/table");
    stead
}

/// Runs `stead protect`, and waits until this many repositories have been verified and pruned.
fn protect(stead: &Stead, flags: &str, repositories: usize) -> String {
    let output = stead.run(&format!("protect {flags} --cron @yearly --rehearse=false --yes"));
    until("the maintenance has ended", || {
        let runs = stead.run("get backupmaintenances -n kube-system");
        runs.lines().filter(|run| run.contains(" prune ") && run.contains("Completed")).count()
            >= repositories
    });
    output
}

fn ids(stead: &Stead, repository: &str) -> Vec<String> {
    stead.run(&format!("backup ls {repository} -o name")).lines().map(str::to_owned).collect()
}

/// Writes a row and backs it up. Returns the ID and the output.
fn back_up(stead: &Stead, row: &str) -> (String, String) {
    in_pod(stead, "db-0", &format!("echo {row} > /data/row"));
    let output = output_of(stead, "backup create");
    let id = output.split_once(" is stored").and_then(|(start, _)| start.rsplit(' ').next());
    (id.expect(&output).to_owned(), output)
}

fn passes_restic_check(repository: &Path, password_file: &Path) -> bool {
    let mut restic = Command::new("restic");
    restic.args(["check", "--read-data", "--no-cache", "--no-lock", "-r"]).arg(repository);
    command::run(restic.arg("-p").arg(password_file)).status.success()
}

fn set_mounted(repository: &Path, is_mounted: bool) {
    let away = repository.with_extension("away");
    let (from, to) = if is_mounted { (&*away, repository) } else { (repository, &*away) };
    fs::rename(from, to).expect("renamed");
}

#[test]
#[ignore = "needs root"]
fn second_repository_catches_up_and_is_enough_for_a_recovery_after_a_change_of_password() {
    let offsite = OffsiteStorage::new();
    let [near, far] = ["near", "far"].map(|name| offsite.path(name));
    let mut stead = start("also-to");
    let output = protect(&stead, &format!("--backup-to {} --also-to {}", near.display(), far.display()), 2);
    let [_, recovery] = [&near, &far].map(|repository| {
        let start = format!("backup restore {} ", repository.display());
        let line = output
            .lines()
            .find_map(|line| line.trim().strip_prefix("stead ").filter(|rest| rest.starts_with(&start)));
        line.expect(&output).to_owned()
    });
    assert_contains(&back_up(&stead, "both").1, "copied 1 backup to ");
    assert_eq!(ids(&stead, "near"), ids(&stead, "far"));
    assert_contains(&stead.expect_failure("protect --backup-to far --yes"), "both the first and the second");

    survive_outages(&stead, &near, &far);
    assert_contains(&stead.run("backup create --as ann"), " is stored");

    let files = ["backup-password", "backup-password.2"].map(|name| stead.dir().join(name));
    let former = offsite.path("former");
    fs::copy(&files[1], &former).expect("a password");
    assert_contains(&stead.expect_failure("backup password --as ann"), "only an administrator");
    let same = format!("backup password far --new-password-file {}", former.display());
    assert_contains(&stead.expect_failure(&same), "has the current password");
    let output = stead.run("backup password");
    for (repository, file) in [&near, &far].into_iter().zip(&files) {
        assert_contains(&output, fs::read_to_string(file).expect("a password").trim());
        assert!(passes_restic_check(repository, file), "{}", repository.display());
    }
    assert!(!passes_restic_check(&far, &former) && !passes_restic_check(&far, &files[0]));

    // All backups have the former passwords.
    let password = offsite.path("current");
    fs::copy(&files[1], &password).expect("a password");
    fs::remove_dir_all(&near).expect("removed");
    let recovery = recovery.replace("-file password", &format!("-file {}", password.display()));
    stead.replace("also-to-found", &format!("{recovery} --replacement --node-name also-to-found"));
    assert_eq!(in_pod(&stead, "db-0", "cat /data/row"), "last");
    let (recovered, _) = back_up(&stead, "recovered");
    assert!(ids(&stead, "far").contains(&recovered));
    assert_contains(&stead.expect_failure("backup retire near --yes"), "--abandon-backups");
    assert_contains(&stead.run("backup retire near --abandon-backups --yes"), "backs up to far only");
    assert!(!back_up(&stead, "alone").1.contains("warning"));
}

fn survive_outages(stead: &Stead, near: &Path, far: &Path) {
    set_mounted(far, false);
    let (only_near, output) = back_up(stead, "near");
    assert_contains(&output, "do not have the same backups yet");
    let found = findings(stead, "");
    assert!(found.iter().any(|one| one.starts_with("broken backupmaintenance/protect-copy-")), "{found:?}");
    set_mounted(near, false);
    set_mounted(far, true);
    assert_contains(
        &stead.expect_failure("restore sts/db --yes"),
        &format!("backup {only_near} may be newer"),
    );
    let (only_far, _) = back_up(stead, "far");
    assert!(!ids(stead, "far").contains(&only_near));
    set_mounted(near, true);
    until("both have caught up", || ids(stead, "near") == ids(stead, "far"));
    assert!(ids(stead, "near").ends_with(&[only_near, only_far.clone()]));
    until("the failed copies are superseded", || !stead.run("why -A").contains("backupmaintenance/"));

    // A backup that is removed from one does not return from the other, even if it is the newest.
    stead.run(&format!("backup prune near --remove {only_far} --yes"));
    back_up(stead, "last");
    assert!(!ids(stead, "near").contains(&only_far) && ids(stead, "far").contains(&only_far));
}

#[test]
#[ignore = "needs root"]
fn backups_move_to_another_provider_which_a_second_repository_can_stand_in_for() {
    let offsite = OffsiteStorage::new();
    let (old, bucket) = (offsite.path("old"), Bucket::serve(&offsite.path("server")));
    let mut stead = start("provider");
    stead.set_env(bucket.env_vars());
    protect(&stead, &format!("--backup-to {}", old.display()), 1);
    let (kept, _) = back_up(&stead, "kept");
    assert_contains(&stead.expect_failure("backup copy old nwe"), "there is no BackupRepository \"nwe\"");

    // The leader is killed between the data and the snapshots.
    bucket.throttle(Some("/snapshots/"));
    let copy = stead.follow("backup copy old s3://backups/new");
    until("the data is copied", || {
        fs::read_dir(bucket.dir().join("new/index")).is_ok_and(|files| files.count() > 0)
    });
    stead.kill();
    bucket.throttle(None);
    stead.up();
    assert_contains(&copy.remaining_lines().join("\n"), ", and verified ");
    assert_eq!(ids(&stead, "new"), ids(&stead, "old"));

    stead.run("backup create --as ann");
    let (last, _) = back_up(&stead, "last");
    assert_contains(&stead.run("backup copy old new --as ann"), "copied 1 backup ");
    assert_contains(
        &stead.expect_failure("backup retire old --yes"),
        "has 1 backup that no other repository has",
    );
    assert_contains(&stead.run("backup copy old new"), "copied 1 backup ");
    let history = ids(&stead, "old");
    assert_contains(&stead.run("backup retire old --yes"), "stead backup restore s3://backups/new ");
    assert_eq!(stead.field("backupschedule/protect -n kube-system", ".spec.repository"), "new");
    assert_eq!(stead.run("get backuprepositories -o name").lines().count(), 1);
    assert_eq!(ids(&stead, &old.display().to_string()), history, "no stored data is deleted");
    assert_contains(
        &stead.run("why sts/db"),
        &format!("the last complete backup is {last} in repository new"),
    );

    stead.run(&format!("restore sts/db --from {kept} --yes"));
    assert_eq!(in_pod(&stead, "db-0", "cat /data/row"), "kept");
    assert_contains(&stead.run("backup prune --keep-last 1 --yes"), "removed ");
    assert!(!ids(&stead, "new").contains(&kept));
    assert!(passes_restic_check(&bucket.dir().join("new"), &stead.dir().join("backup-password.2")));

    let [(_, endpoint), ..] = bucket.env_vars();
    let alias = format!("protect --also-to s3:{endpoint}/backups/new --yes");
    assert_contains(&stead.expect_failure(&alias), "are the same repository");
    protect(&stead, &format!("--also-to {}", old.display()), 2);
    bucket.throttle(Some("/"));
    let (during_outage, _) = back_up(&stead, "outage");
    assert!(ids(&stead, "old").contains(&during_outage));
    bucket.throttle(None);
    until("the bucket has caught up", || ids(&stead, "new").contains(&during_outage));
}
