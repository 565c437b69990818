//! An installation that `stead protect` has looked after for a year.

use std::fs;
use std::path::PathBuf;

use old_installation::{DATA_FILE, Fixture, SEED_DATA, Shape};
use serde_json::Value;

use super::{assert_contains, output_of};
use crate::harness::{Client, Stead, poll, until};

const SHAPE: Shape = Shape::TYPICAL;
/// The StatefulSets have one volume each, and the ten Deployments have two.
const VOLUMES: usize = 40;
const OF_DB: &str = "groupsnapshots -l stead.dev/snapshot-schedule=protect-sts-db-1";
/// A Deployment whose pod admission refuses. Only the scan for stuck objects alerts about it.
const STUCK: &str = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: stuck}, \
    spec: {selector: {matchLabels: {app: stuck}}, template: {metadata: {labels: {app: stuck}}, \
    spec: {serviceAccountName: missing, containers: [{name: main, image: busybox}]}}}}";

#[test]
#[ignore = "needs root"]
fn node_responds_and_keeps_protecting() {
    let scratch = tempfile::tempdir().expect("a directory");
    let mut stead = Stead::start_with("after-a-year", &["busybox"], &["--alert-delay=4s"]);
    let fixture = Fixture::new(SHAPE, &stead.client_command(Client::Stead, ""), stead.dir(), scratch.path());
    fixture.deploy().expect("running workloads");
    fixture.protect().expect("protected workloads");
    stead.stop();
    fixture.age().expect("an old installation");
    let snapshots = snapshots_on_disk(&stead);
    assert!(snapshots.len() > VOLUMES * SHAPE.snapshots, "{} snapshots", snapshots.len());
    stead.up();

    // Scans raise the alert and then resolve it, and each command in between needs the API.
    expect_broken(&stead, &[]);
    stead.apply(STUCK);
    wait_for_alert(&stead, true);
    expect_broken(&stead, &["deployment/stuck"]);
    stead.run("delete deploy/stuck");
    wait_for_alert(&stead, false);
    expect_broken(&stead, &[]);

    let before = stead.field(OF_DB, ".items[*].metadata.name");
    let before: Vec<&str> = before.split(' ').collect();
    stead.shell("db-1-0", &format!("echo new >/data/{DATA_FILE}"));
    fixture.run_schedules().expect("a run of each schedule");
    let (oldest, others) = snapshots.split_at(VOLUMES);
    until("the snapshots of a day ago have expired", || !oldest.iter().any(|dir| dir.exists()));
    assert_eq!(others.iter().filter(|dir| !dir.exists()).count(), 0, "younger snapshots remain");

    let read = || stead.try_run(&format!("exec db-1-0 -- cat /data/{DATA_FILE}")).stdout;
    let restore = |flags: &str, expected: &str| {
        let output = output_of(&stead, &format!("restore db-1 --yes {flags}"));
        until("the pod has the restored data", || read() == expected.as_bytes());
        output
    };
    let latest = stead.field(OF_DB, ".items[-1].metadata.name");
    assert!(!before.contains(&latest.as_str()), "{latest} is a new snapshot");
    assert_contains(&restore(&format!("--from {}", before[1]), SEED_DATA), before[1]);
    restore(&format!("--from {latest}"), "new\n");
    expect_broken(&stead, &[]);
}

/// Returns the directories of the snapshots, oldest first.
fn snapshots_on_disk(stead: &Stead) -> Vec<PathBuf> {
    let mut snapshots = Vec::new();
    for entry in fs::read_dir(stead.dir().join("volumes")).expect("a directory") {
        let dir = entry.expect("an entry").path();
        let Ok(record) = fs::read(dir.join("volume.json")) else { continue };
        let record: Value = serde_json::from_slice(&record).expect("JSON");
        snapshots.extend(record["snapshot"]["takenAt"].as_i64().map(|time| (time, dir)));
    }
    snapshots.sort();
    snapshots.into_iter().map(|(_, dir)| dir).collect()
}

/// Waits until the alert about the stuck Deployment fires, or no longer does. DNS must respond all the while.
fn wait_for_alert(stead: &Stead, is_firing: bool) {
    until("the alert has changed", || {
        let name = "db-0-0.db-0.default.svc.cluster.local";
        assert_contains(&stead.shell("db-3-0", &format!("nslookup -type=a {name}")), name);
        let states = stead.field("alerts", r#".items[?(@.spec.subject.name=="stuck")].status.state"#);
        states.contains("Firing") == is_firing
    });
}

/// Waits until `stead status` reports exactly these objects of the workloads' namespace as broken. The node does not
/// count: with so short an alert delay, other tests' writes to its disk can look like sustained growth.
fn expect_broken(stead: &Stead, expected: &[&str]) {
    poll(|| {
        let output = stead.try_run("status -o json");
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        assert_eq!(status["workloadsWithData"], SHAPE.workloads);
        assert_eq!(status["backedUp"], SHAPE.workloads);
        let mut broken = status["findings"].as_array().expect("a list").clone();
        broken.retain(|finding| finding["category"] == "broken" && finding["namespace"] == "default");
        let objects = broken.iter().map(|finding| finding["object"].as_str().unwrap_or_default());
        let matches = objects.eq(expected.iter().copied());
        matches.then_some(()).ok_or_else(|| format!("{broken:#?} instead of {expected:?}"))
    });
}
