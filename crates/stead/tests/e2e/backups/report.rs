//! A protection backs up a new workload by itself, and its report survives the cluster.

use serde_json::{Value, json};

use super::OffsiteStorage;
use super::coverage::{protect, wait_for_maintenance};
use super::schedules::SET;
use crate::harness::{Stead, poll, until};

/// Waits until the report has these workloads, each with these fields.
#[track_caller]
fn expect_rows(stead: &Stead, flags: &str, expected: &Value) {
    poll(|| {
        let report: Value =
            serde_json::from_str(&stead.run(&format!("backup report -o json {flags}"))).unwrap();
        let rows = report["items"].as_array().unwrap();
        let has_fields = |row: &Value| {
            let fields = expected[row["workload"].as_str().unwrap()].as_object();
            fields.is_some_and(|fields| fields.iter().all(|(key, value)| row[key] == *value))
        };
        let agrees = rows.len() == expected.as_object().unwrap().len() && rows.iter().all(has_fields);
        agrees.then_some(()).ok_or_else(|| format!("{report:#}"))
    });
}

#[test]
#[ignore = "needs root"]
fn new_workload_is_backed_up_and_each_has_its_own_results() {
    let offsite = OffsiteStorage::new();
    let mut stead = Stead::start("backup-report", &["busybox"]);
    stead.run("create rolebinding ann --clusterrole=view --user=ann");
    stead.apply(SET);
    stead.wait_for_pod_ready("db-0");
    let password = offsite.path("password");
    protect(
        &stead,
        &format!("--backup-to '{}' --password-file '{}'", offsite.repository, password.display()),
    );
    wait_for_maintenance(&stead);

    // Its copy never becomes Ready.
    let probe = "readinessProbe: {exec: {command: [grep, -q, default, /var/run/secrets/kubernetes.io/serviceaccount/namespace]}, \
        periodSeconds: 1}, volumeMounts";
    stead.apply(&SET.replace("db", "web").replace("volumeMounts", probe));
    until("the new workload has a backup", || {
        String::from_utf8_lossy(&stead.try_run("status").stdout)
            .contains("with data: 2, of which backed up: 2")
    });
    stead.apply(
        "{apiVersion: stead.dev/v1, kind: Restore, metadata: {name: both},
          spec: {only: [sts/db, sts/web], rehearsal: {timeoutSeconds: 15}}}",
    );
    stead.wait("jsonpath={.status.passed[0]}=sts/db", "restore/both");
    let rows = json!({
        "sts/db": {"made": 2, "missed": 0, "verificationsPassed": 1, "rehearsalsPassed": 1, "rehearsalsFailed": 0},
        "sts/web": {"made": 1, "verificationsPassed": 0, "rehearsalsPassed": 0, "rehearsalsFailed": 1}});
    expect_rows(&stead, "--since 90d", &rows);
    expect_rows(&stead, "--as=ann", &rows);
    assert!(stead.expect_failure("backup report -A --as=ann").contains("forbidden"));

    stead.run("delete sts/web pvc/data-web-0");
    stead.run("backup create");
    stead.replace("backup-report", &offsite.backup_command("restore", "--node-name backup-report"));
    let rows = json!({"sts/db": {"rehearsalsPassed": 1}, "sts/web": {"deleted": true, "made": 1, "rehearsalsFailed": 1}});
    expect_rows(&stead, "", &rows);
    let table = stead.run("backup report");
    let row = table.lines().find(|line| line.contains("sts/web (deleted)"));
    assert!(row.is_some_and(|row| !row.contains("<none>")), "{table}");
}
