//! The objects that `stead restore` brings back with the data, and those that it names.

use serde_json::json;

use super::{add_editor, assert_contains, deploy, expect_log, findings, manifest, output_of};
use crate::backups::OffsiteStorage;
use crate::harness::{Stead, until};

const OTHERS: &str = "
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: site},
  spec: {defaultBackend: {service: {name: db, port: {number: 80}}}}}
---
{apiVersion: batch/v1, kind: CronJob, metadata: {name: report}, spec: {schedule: '0 0 1 1 *',
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: busybox}]}}}}}}
";

#[test]
#[ignore = "needs root"]
fn snapshot_brings_back_its_revision() {
    let stead = Stead::start("restore-revision", &["busybox"]);
    add_editor(&stead);
    let run = |line: &str| output_of(&stead, &format!("--as=ann {line}"));
    for (workload, name) in [("sts/db", "db"), ("deploy/app", "app")] {
        let records = || stead.run("get secrets -o name").matches(&format!("{name}-revision-")).count();
        deploy(&stead, workload, "1");
        stead.run(&format!(r#"patch {workload} -p '{{"spec": {{"revisionHistoryLimit": 0}}}}'"#));
        for suffix in ["a", "b"] {
            run(&format!("volume snapshot {workload} --name {name}-{suffix}"));
        }
        assert_eq!(records(), 1);
        assert!(!run(&format!("restore {workload} --dry-run")).contains("reverted"));

        deploy(&stead, workload, "2");
        assert_contains(&run(&format!("volume rollback {workload} --dry-run")), "keeps its pod template");
        run(&format!("restore {workload} --keep-objects --yes"));
        expect_log(&stead, workload, "1-1-1 2-2-2");
        let at = stead.field(&format!("groupsnapshot/{name}-b"), ".status.snapshotTime");
        run(&format!("restore {workload} --at {at} --yes"));
        expect_log(&stead, workload, "1-1-1");

        stead.run(&format!("delete groupsnapshot {name}-a {name}-b"));
        until("the record has expired", || records() == 0);
    }

    // A quota does not stop the snapshots, and a restore then refuses to start another version on their data.
    stead.run("create quota secrets --hard=secrets=0");
    stead.wait("jsonpath={.status.hard.secrets}=0", "quota/secrets");
    run("volume snapshot deploy/app --name unrecorded");
    run("restore app --dry-run");
    deploy(&stead, "deploy/app", "3");
    assert_contains(&stead.expect_failure("restore app --yes"), "add --keep-objects");
}

/// Deploys a StatefulSet in the namespace `shop`, with the labels and annotations of a database from `stead new`.
fn deploy_part(stead: &Stead, name: &str, annotations: &serde_json::Value) {
    let mut list = manifest(&format!("sts/{name}"), "1");
    for object in list["items"].as_array_mut().expect("a list") {
        object["metadata"]["namespace"] = "shop".into();
        object["metadata"]["labels"] =
            json!({"app.kubernetes.io/name": "test", "app.kubernetes.io/instance": "db"});
    }
    list["items"][2]["metadata"]["annotations"] = annotations.clone();
    stead.apply(&list.to_string());
    expect_log(stead, &format!("{name}-0 -n shop"), "1-1-1");
}

#[test]
#[ignore = "needs root"]
fn database_and_namespace_return_whole_and_other_restores_name_what_is_missing() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("restore-whole", &["busybox"]);
    let write =
        |pod: &str, text: &str| stead.shell(&format!("{pod} -n shop"), &format!("echo {text} >/data/log"));
    let is_alerting =
        || findings(&stead, "-n shop").iter().any(|line| line.contains("has no working archive"));
    stead.run("create namespace shop");
    deploy_part(&stead, "wal", &json!({}));
    let connect = "{secret: db, service: db, command: [sh], url: none}";
    let archive = "lag=2m,statefulset=wal,storage=volumes";
    deploy_part(&stead, "db", &json!({"stead.dev/connect": connect, "stead.dev/archive": archive}));
    stead.apply(&OTHERS.replace("metadata: {name:", "metadata: {namespace: shop, name:"));
    stead.run(&offsite.backup_command("create", "--init"));

    // The archive has what the restore discards.
    write("wal-0", "later");
    stead.run("backup restore --only sts/db -n shop --yes");
    stead.run("restore ns/shop --yes");
    expect_log(&stead, "wal-0 -n shop", "later");
    stead.run("scale sts/wal -n shop --replicas=0");
    until("the status reports the archive", is_alerting);
    assert_contains(&stead.run("why sts/db -n shop"), "statefulset/wal has no replicas");

    expect_log(&stead, "db-0 -n shop", "1-1-1");
    write("db-0", "newer");
    stead.run("delete namespace shop");
    let output = output_of(&stead, "restore db -n shop --yes");
    for missing in ["cronjob/report", "ingress/site"] {
        assert_contains(&output, &format!("missing and not restored: {missing}\n"));
    }
    expect_log(&stead, "db-0 -n shop", "newer 1-1-1");
    expect_log(&stead, "wal-0 -n shop", "later 1-1-1");
    assert!(!is_alerting());

    write("db-0", "newest");
    deploy_part(&stead, "late", &json!({}));
    stead.run("volume snapshot sts/db -n shop --name deleted");
    let snapshot = stead.field("volumesnapshot/deleted-data-db-0 -n shop", ".metadata.uid");
    stead.run("delete namespace shop");
    let output = output_of(&stead, "restore ns/shop --yes");
    assert!(!output.contains("missing and not restored"), "{output}");
    expect_log(&stead, "db-0 -n shop", "newest 1-1-1");
    expect_log(&stead, "wal-0 -n shop", "later 1-1-1");
    stead.run("get ingress/site cronjob/report -n shop");
    assert_contains(&output, "pvc/data-late-0 is not in the backup, and its volume stays in the trash");
    assert_contains(&output, "any missing objects return as they were in backup");

    write("db-0", "mistake");
    let error = stead.expect_failure(&format!("restore db -n shop --from snapshot-{snapshot} --yes"));
    assert_contains(&error, "is a deleted snapshot");
    stead.run("restore db -n shop --yes");
    expect_log(&stead, "db-0 -n shop", "newest 1-1-1");
}
