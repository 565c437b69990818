//! Scheduled backups, their status, and the backups of a namespace's user.

use super::OffsiteStorage;
use crate::harness::{Stead, poll};

pub(super) const SET: &str = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 0, containers: [{name: main,
    image: busybox, command: [sleep, infinity], volumeMounts: [{name: data, mountPath: /data}]}]}},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}}]}}";

fn wait_for_output(stead: &Stead, line: &str, expected: &[&str]) {
    poll(|| {
        let output = stead.run(line);
        if expected.iter().all(|text| output.contains(text)) {
            Ok(())
        } else {
            Err(format!("no {expected:?} in {output}"))
        }
    });
}

fn back_up_as_namespace_user(stead: &Stead, offsite: &OffsiteStorage) {
    stead.run("create rolebinding ann --clusterrole=edit --user=ann");
    let output = stead.run("backup create --as ann");
    assert!(
        output.contains(" is stored: 1 volume, ") && output.contains(" of namespace default"),
        "{output}"
    );
    let id = output.split(' ').nth(1).expect("an ID");
    assert!(stead.run("why sts/db --as ann").contains(&format!("the last complete backup is {id}")));
    wait_for_output(
        stead,
        "risks sts/db --lose all --as ann",
        &["everything: the only repository is on node "],
    );
    for scope in ["-A", "-n kube-system"] {
        assert!(stead.expect_failure(&format!("risks {scope} --as ann")).contains("forbidden"));
    }
    let restic = |args: &[&str]| offsite.run_restic(&offsite.path("backups"), args);
    assert!(!restic(&["ls", id]).contains("/pki"));
    let objects = restic(&["dump", id, "/objects.jsonl"]);
    assert!(
        objects.contains(r#""name":"db""#) && !objects.contains(r#""namespace":"kube-system""#),
        "{objects}"
    );

    assert!(stead.expect_failure("backup create -A --as ann").contains("forbidden"));
    let elsewhere = offsite.path("elsewhere");
    let error = stead.expect_failure(&format!("backup create '{}' --as ann", elsewhere.display()));
    assert!(error.contains("no BackupRepository has the name or URL") && !elsewhere.exists(), "{error}");
    stead.run(r#"patch backuprepository backups -p '{"spec":{"namespaces":["shop"]}}'"#);
    let error = stead.expect_failure("backup create --as ann");
    assert!(error.contains("namespace default may not use the repository"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn a_schedule_backs_up_and_reports_failures() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("backup-schedule", &["busybox"]);
    stead.apply(SET);
    stead.wait("condition=Available", "sts/db");
    assert!(!stead.run("why sts/db").contains("backup "));
    let error = stead.expect_failure(&offsite.backup_command("schedule", "--cron '61 * * * *'"));
    assert!(error.contains("'61 * * * *' for '--cron") && !offsite.path("backups").exists(), "{error}");
    let error = stead.expect_failure(&offsite.backup_command("schedule", "--cron '0 0 30 2 *'"));
    assert!(error.contains("matches no date") && !offsite.path("backups").exists(), "{error}");
    let output = stead.run(&offsite.backup_command("schedule", "--cron '@every 3s' --verify=false"));
    assert!(output.contains("backupschedule.stead.dev/backups created"), "{output}");
    wait_for_output(&stead, "why", &["statefulset/db: the last complete backup is "]);
    let metrics = ["age_seconds{", "size_bytes{", "duration_seconds{", "statefulset_age_seconds{"]
        .map(|name| format!("stead_backup_{name}"));
    wait_for_output(&stead, "get --raw /metrics", &metrics.each_ref().map(String::as_str));

    let secret = stead.field("backuprepository/backups", ".spec.secretName");
    stead.run(&format!(
        r#"patch secret {secret} -n kube-system -p '{{"stringData":{{"password":"sardine"}}}}'"#
    ));
    for why in ["why", "why sts/db"] {
        wait_for_output(&stead, why, &["is overdue", "failed: wrong password", "and is retried at "]);
    }
    // The right password replaces the one in the Secret.
    stead.run(&offsite.backup_command("schedule", "--suspend"));
    wait_for_output(&stead, "why sts/db", &["is suspended"]);
    stead.run("backup create");
    let output = stead.run("backup schedule --resume --cron @yearly");
    assert!(output.contains("configured") && output.contains("@yearly"), "{output}");
    wait_for_output(&stead, "why", &["no objects are waiting"]);

    back_up_as_namespace_user(&stead, &offsite);
    let before = offsite.list(&stead).len();
    stead.run("delete backupschedules,backups --all -n kube-system");
    assert_eq!(offsite.list(&stead).len(), before, "deleting objects deletes no data");
    offsite.check_with_restic(&offsite.path("backups"));
}
