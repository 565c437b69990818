//! The warnings about data outside PVCs, and about a volume that two pods share.

use serde_json::json;

use super::{
    assert_contains, container_of, expect_log, findings, healthy_status, manifest, output_of,
    require_snapshots, workload_of,
};
use crate::backups::OffsiteStorage;
use crate::guides::Guide;
use crate::harness::{Stead, until};

#[test]
#[ignore = "needs root"]
fn unprotected_paths_are_named_by_status_risks_backups_and_rehearsals() {
    let offsite = OffsiteStorage::new();
    let stead = Stead::start("inventory", &["busybox", "postgres"]);
    let host = tempfile::tempdir().expect("a directory");
    let mut files = manifest("sts/files", "1");
    let pod = &mut files["items"][2]["spec"]["template"]["spec"];
    pod["volumes"] = json!([{"name": "host", "hostPath": {"path": host.path()}}]);
    pod["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data"}, {"name": "host", "mountPath": "/uploads"}]);
    let applied = stead.run_with_stdin("apply -f -", &files.to_string());
    assert_contains(
        &String::from_utf8_lossy(&applied.stderr),
        "no backup or move includes /uploads (hostPath",
    );

    stead.apply(&manifest("sts/db", "1").to_string().replace("busybox", "postgres:17"));
    stead.wait_for_pod_ready("files-0");
    stead.wait_for_pod_ready("db-0");
    let beside = "/var/lib/postgresql/data (a VOLUME of the image";
    assert!(!findings(&stead, "").concat().contains(beside), "an empty directory is harmless");
    stead.shell("db-0", "echo 17 >/var/lib/postgresql/data/PG_VERSION");
    until("the node reports the files", || findings(&stead, "").concat().contains(beside));

    for output in [
        output_of(&stead, &offsite.backup_command("create", "--init")),
        healthy_status(&stead, "-n default --all"),
        output_of(&stead, "risks"),
        output_of(&stead, "protect --dry-run"),
    ] {
        assert_contains(&output, "/var/lib/postgresql/data");
        assert_contains(&output, "/uploads");
    }
    assert_contains(&output_of(&stead, "backup restore --rehearse sts/db"), "/var/lib/postgresql/data");
    assert_contains(&stead.expect_failure("rollout restart sts/db --yes"), beside);
    assert_eq!(stead.field("sts/db", ".metadata.generation"), "1");
    stead.run("rollout restart sts/db --discard-data");
}

#[test]
#[ignore = "needs root"]
fn two_pods_of_a_deployment_write_to_its_volume_only_on_request() {
    let stead = Stead::start("shared-volume", &["busybox"]);
    // A pod logs its start and, two seconds after SIGTERM, its end.
    let version = |version: &str| {
        let mut list = manifest("deploy/app", version);
        let script = format!(
            "trap 'sleep 2; echo -{version} >>/data/log; exit' TERM; echo +{version} >>/data/log; touch /started; \
             sleep 9999 & wait"
        );
        container_of(&mut list)["command"][2] = script.into();
        let spec = &mut workload_of(&mut list)["spec"];
        spec["strategy"] = json!({});
        spec["template"]["spec"]["terminationGracePeriodSeconds"] = 60.into();
        list
    };
    stead.apply(&version("1").to_string());
    stead.run("rollout status app");
    require_snapshots(&stead, "deploy/app");

    let mut second = version("2");
    container_of(&mut second)["image"] = "absent:1".into();
    container_of(&mut second)["env"] =
        json!([{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "later", "key": "key"}}}]);
    workload_of(&mut second)["spec"]["template"]["spec"]["serviceAccountName"] = "later".into();
    stead.apply(&second.to_string());
    for (obstacle, repair) in [
        ("serviceaccount", "create serviceaccount later"),
        ("secret/later does not exist", "create secret generic later --from-literal=key=1"),
        ("cannot get its image", "set image deploy/app main=busybox"),
    ] {
        let cause = || output_of(&stead, "rollout status app --watch=false");
        until(obstacle, || cause().contains(obstacle));
        expect_log(&stead, "deploy/app", "+1");
        stead.run(repair);
    }
    stead.run("rollout status app");
    expect_log(&stead, "deploy/app", "+1 -1 +2");
    stead.run("delete pods -l app=app --wait=false");
    expect_log(&stead, "deploy/app", "+1 -1 +2 -2 +2");
    stead.run("rollout undo app --with-data --yes");
    expect_log(&stead, "deploy/app", "+1");

    let mut third = version("3");
    workload_of(&mut third)["spec"]["strategy"] = json!({"rollingUpdate": {"maxUnavailable": 0}});
    stead.apply(&third.to_string());
    stead.run("rollout status app");
    until("the old pod has ended", || stead.run("get pods -l app=app -o name").lines().count() == 1);
    assert_eq!(stead.shell("deploy/app", "tail -n 2 /data/log | xargs").trim(), "+3 -1");
    let status = healthy_status(&stead, "-n default");
    let advice = status.lines().find_map(|line| Some(&line[line.find("stead patch")?..]));
    Guide::open("backup/protect.md").shell(&stead, advice.unwrap_or_else(|| panic!("no advice in {status}")));
    assert_eq!(stead.field("deploy/app", ".spec.strategy.type"), "Recreate");
    assert!(!findings(&stead, "").concat().contains("Recreate"));
}
