//! A backup counts only while its repository has it, and what `stead protect` prints suffices for a recovery.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::schedules::SET;
use super::{Bucket, OffsiteStorage, largest_file, pvc_and_pod_yaml};
use crate::harness::{Stead, poll, stead_binary, until};

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "no {expected:?} in:\n{text}");
}

/// Runs `stead protect`, and returns its stdout and stderr.
pub(super) fn protect(stead: &Stead, flags: &str) -> String {
    let output = stead.try_run(&format!("protect --rehearse=false {flags}"));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{text}");
    text
}

/// Runs the commands that `stead protect` has printed, with only the `secrets` in the environment. `dir` has the files
/// that the user has kept. Returns the new data directory's copy of `/data/row` in the volume `volume`.
pub(super) fn recover(printed: &str, dir: &Path, secrets: &[(&str, &str)], volume: &str) -> String {
    let lines = printed.lines().skip_while(|line| !line.starts_with("  these commands")).skip(1);
    let commands = Vec::from_iter(lines.take_while(|line| line.starts_with("    "))).join("\n");
    let data_dir = dir.join("recovered");
    let bin = Path::new(stead_binary()).parent().expect("a directory");
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").expect("a PATH"));
    let mut shell = Command::new("sh");
    shell.arg("-ec").arg(format!("{commands} --data-dir \"$0\"")).arg(&data_dir).current_dir(dir);
    shell.env_clear().env("PATH", path).env("HOME", dir).envs(secrets.iter().copied());
    let output = crate::harness::command::run(&mut shell);
    assert!(output.status.success(), "{printed}\n{output:?}");
    fs::read_to_string(data_dir.join("volumes").join(volume).join("data/row")).expect("the row")
}

/// Waits until `status` and `why`, also for a namespace's user, and the metrics have the same answer for `sts/db`.
#[track_caller]
fn expect_answer(stead: &Stead, problem: Option<&str>) {
    let count = u8::from(problem.is_none());
    poll(|| {
        for flags in ["", "--as=ann"] {
            let output = stead.try_run(&format!("status -o json {flags}"));
            let status: Value = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
            let why = stead.run(&format!("why sts/db {flags}"));
            let agrees = match problem {
                Some(text) => status["findings"].to_string().contains(text) && why.contains(text),
                None => why.contains("the last complete backup is"),
            };
            if status["backedUp"] != count || !agrees {
                return Err(format!("not {problem:?} with {flags:?}: {status:#}\n{why}"));
            }
        }
        Ok(())
    });
    let metric = format!(
        r#"stead_backup_workload_backed_up{{namespace="default",workload="statefulset/db"}} {count}"#
    );
    assert_contains(&stead.run("get --raw /metrics"), &metric);
}

/// Waits for the verification and the prune that follow the last backup of the protection, and lock the repository.
pub(super) fn wait_for_maintenance(stead: &Stead) {
    let names = stead.field("backups.stead.dev -n kube-system", ".items[*].metadata.name");
    let last = names.split(' ').max().expect("a backup");
    let prune = format!("backupmaintenance/{last}-prune -n kube-system");
    stead.wait("create", &prune);
    stead.wait("jsonpath={.status.completionTime}", &prune);
    until("the check that damage causes has ended", || {
        stead.field("backuprepositories", ".items[*].status.checkRequested").is_empty()
    });
}

/// Makes the daily check due, as an upgrade does.
fn forget_check(stead: &Stead) {
    let patch = json!({"status": {"lastCheckTime": null}});
    stead.run(&format!("patch backuprepository db --subresource status --type merge -p '{patch}'"));
}

/// Adds a pod that declares the bucket's port on the host, and follows the advice about its volume.
fn exclude_volume_of_server(stead: &Stead, bucket: &Bucket) {
    let [(_, endpoint), ..] = bucket.env_vars();
    let port = endpoint.rsplit(':').next().expect("a port");
    let usage = format!("volumeMounts: [{{name: it, mountPath: /data}}], ports: [{{containerPort: {port}}}]");
    let manifest = pvc_and_pod_yaml("server", "standard", "Filesystem", &usage);
    stead.apply(&manifest.replace("containers:", "hostNetwork: true, containers:"));
    stead.wait_for_pod_ready("server");
    let printed = protect(stead, "");
    let advice = printed.lines().find(|line| line.contains(" annotate pvc server "));
    crate::advice::paste(advice.unwrap_or_else(|| panic!("{printed}")));
    assert!(!protect(stead, "").contains("stores the earlier ones again"));
}

#[test]
#[ignore = "needs root"]
fn backup_counts_until_its_bucket_loses_it_and_the_printed_commands_recover_it() {
    let offsite = OffsiteStorage::new();
    let (bucket, certificate) = Bucket::serve_tls(&offsite.path("server"), "127.0.0.1", 0);
    fs::write(offsite.path("server.pem"), certificate).expect("a file");
    let mut stead = Stead::start("backup-coverage", &["busybox"]);
    let env = bucket.env_vars().map(|(name, value)| (name, value.replace("http:", "https:")));
    stead.set_env(env.clone());
    stead.run("create rolebinding ann --clusterrole=edit --user=ann");
    stead.apply(SET);
    stead.wait_for_pod_ready("db-0");
    stead.shell("db-0", "echo precious >/data/row; head -c 3000000 /dev/urandom >/data/large");
    assert_contains(&stead.expect_failure("protect --dry-run --cron '0 0 31 2 *'"), "matches no date");
    let [password, ca] = ["password", "server.pem"].map(|file| offsite.path(file).display().to_string());
    let location = format!("--backup-to s3://backups/db --password-file '{password}' --ca-file '{ca}'");

    let printed = protect(&stead, &location);
    assert_contains(&printed, "runs in this cluster");
    assert!(!printed.contains("swordfish") && !printed.contains("somebody"), "{printed}");
    let keys = [("AWS_ACCESS_KEY_ID", "somebody"), ("AWS_SECRET_ACCESS_KEY", "swordfish")];
    let volume = stead.field("pvc/data-db-0", ".spec.volumeName");
    wait_for_maintenance(&stead);
    assert_eq!(recover(&printed, offsite.dir.path(), &keys, &volume), "precious\n");
    expect_answer(&stead, None);

    stead.run(r#"patch snapshotschedule protect-sts-db --type merge -p '{"spec": {"schedule": "@hourly"}}'"#);
    let again = protect(&stead, "");
    assert_contains(&again, "snapshots of sts/db in namespace default at '@hourly'");
    assert!(!again.contains("15 minutes") && !again.contains(" is stored"), "{again}");

    let files = bucket.dir().join("db");
    fs::remove_file(largest_file(&files.join("data"))).expect("a pack");
    forget_check(&stead);
    expect_answer(&stead, Some("is damaged or removed"));
    assert_contains(&protect(&stead, ""), " is stored");
    expect_answer(&stead, None);

    wait_for_maintenance(&stead);
    fs::remove_dir_all(&files).expect("an empty bucket");
    assert_contains(
        &stead.expect_failure("protect"),
        "its repository cannot be read: there are no backups in",
    );
    expect_answer(&stead, Some("repository db is unavailable"));
    stead.run("delete backuprepository db");
    stead.run(&format!("backup schedule {} -n default --cron @yearly", location.replace("--backup-to ", "")));
    expect_answer(&stead, Some("is damaged or removed"));
    assert_contains(&protect(&stead, ""), " is stored");
    expect_answer(&stead, None);

    stead.run("delete pvc/data-db-0 pod/db-0");
    stead.wait_for_pod_ready("db-0");
    expect_answer(&stead, Some("no backup has the present volume of pvc/data-db-0"));

    exclude_volume_of_server(&stead, &bucket);
    wait_for_maintenance(&stead);
    let mut other = Stead::start_with("backup-coverage-other", &[], &["--no-node"]);
    other.set_env(env);
    assert_contains(&protect(&other, &location), " of another cluster, the newest from ");
}
