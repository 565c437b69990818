//! Tests snapshots, rollbacks and backups of a StatefulSet whose pods are on three nodes.

mod ring;

use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::harness::{Hosts, Stead, poll, until};
use ring::{Ring, is_frozen};

const COMPLETED: &str = "jsonpath={.status.phase}=Completed";

/// A daemon that is stopped by SIGSTOP until this is dropped.
struct Suspended(Pid);

impl Suspended {
    fn new(stead: &Stead) -> Self {
        let pid = Pid::from_raw(stead.pid().cast_signed());
        kill(pid, Signal::SIGSTOP).expect("stead is running");
        Self(pid)
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGCONT);
    }
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected {expected:?} in: {text}");
}

fn create_snapshot(server: &Stead, name: &str) {
    server.apply(&format!(
        "{{apiVersion: stead.dev/v1, kind: GroupSnapshot, metadata: {{name: {name}}}, spec: {{statefulSet: ring}}}}"
    ));
}

/// Starts a snapshot, and returns while it waits for the hook on node b.
fn start_held_snapshot(server: &Stead, ring: &Ring, name: &str) {
    fs::write(ring.on("b").data.join("hold"), "").expect("a file");
    create_snapshot(server, name);
    until("all hooks start", || ring.0.iter().all(|member| member.data.join("hooked").exists()));
}

fn wait_for_after_hooks(ring: &Ring) {
    until("all after-snapshot hooks run", || {
        ring.0.iter().all(|member| !member.data.join("hooked").exists())
    });
}

fn assert_completes_on_retry(server: &Stead, ring: &Ring, name: &str) {
    let snapshot = format!("groupsnapshot/{name}");
    server.wait(COMPLETED, &snapshot);
    assert_ne!(server.field(&snapshot, ".status.attempts"), "1");
    ring.check_snapshot(server, name);
    server.wait("delete", &format!("vs/{name}-data-ring-0"));
}

fn failed_hook_fails_the_whole_snapshot(server: &Stead, ring: &Ring) {
    let marker = ring.on("c").data.join("fail");
    fs::write(&marker, "").expect("a file");
    create_snapshot(server, "failed");
    server.wait("jsonpath={.status.phase}=Failed", "groupsnapshot/failed");
    let why = server.try_run("why groupsnapshot/failed").stdout;
    assert_contains(
        &String::from_utf8_lossy(&why),
        &format!("pod/{} failed with exit code 1", ring.on("c").pod),
    );
    until("no VolumeSnapshot is left", || server.run("get vs -o name").is_empty());
    wait_for_after_hooks(ring);
    fs::remove_file(marker).expect("the marker");
}

fn pods_thaw_while_the_leader_hangs(server: &Stead, node_c: &Stead, ring: &Ring) {
    let pods = [&*ring.on("a").pod, &*ring.on("b").pod, "observer"].map(|pod| format!("pod/{pod}"));
    let uids = pods.each_ref().map(|pod| server.field(pod, ".metadata.uid"));
    let restarts = || server.field(&pods[1], ".status.containerStatuses[0].restartCount");
    let restarts_before = restarts();
    start_held_snapshot(server, ring, "hung");
    server.shell(&ring.on("c").pod, "while ps | grep -q \"[t]ouch hooked\"; do sleep 0.1; done");
    // The other nodes stay frozen while the leader waits for this one.
    let straggler = Suspended::new(node_c);
    fs::remove_file(ring.on("b").data.join("hold")).expect("the marker");
    until("the pods on a and b are frozen", || uids.iter().all(|uid| is_frozen(uid)));
    let leader = Suspended::new(server);
    until("the pods are thawed", || !uids.iter().any(|uid| is_frozen(uid)));
    drop((leader, straggler));
    assert_completes_on_retry(server, ring, "hung");
    assert_eq!(restarts(), restarts_before, "the freeze must not fail the liveness probe");
}

fn snapshot_resumes_after_a_kill(server: &mut Stead, ring: &Ring) {
    start_held_snapshot(server, ring, "killed");
    server.kill();
    fs::remove_file(ring.on("b").data.join("hold")).expect("the marker");
    until("the worker runs its after-snapshot hook", || !ring.on("b").data.join("hooked").exists());
    server.up();
    assert_completes_on_retry(server, ring, "killed");
}

fn schedule_expires_old_snapshots(server: &Stead, ring: &Ring) {
    server.run("volume schedule sts/ring --cron '@every 3s'");
    let first = poll(|| {
        let names = server.run("get groupsnapshots -l stead.dev/snapshot-schedule=ring -o name");
        names.lines().next().map(str::to_owned).ok_or("no scheduled snapshot".to_owned())
    });
    server.wait(COMPLETED, &first);
    assert_contains(&server.field(&first, ".metadata.annotations"), "lineage");
    let dirs = ring.snapshot_dirs(server, first.rsplit('/').next().expect("a name"));
    assert!(dirs.iter().all(|dir| dir.exists()), "{dirs:?}");
    server.run("volume schedule sts/ring --cron '@every 3s' --keep-last 1 --keep-within 1s");
    until("the data of the first snapshot is deleted", || dirs.iter().all(|dir| !dir.exists()));
    server.run("delete snapshotschedule ring");
    until("no snapshot is running", || {
        let table = server.run("get groupsnapshots");
        !table.contains("Running") && !table.contains("Pending")
    });
}

#[test]
#[ignore = "needs root"]
fn set_is_captured_at_one_instant_across_nodes() {
    let hosts = Hosts::new(3);
    let mut server = hosts.up(0, &["busybox"], &["--links=vxlan"]);
    let [_b, c] = [1, 2].map(|host| hosts.join(host, &server.run("node token"), &["busybox"], &[]));
    let ring = Ring::deploy(&server);
    assert_contains(&server.expect_failure("volume snapshot sts/none"), "statefulset/none does not exist");
    failed_hook_fails_the_whole_snapshot(&server, &ring);
    assert_contains(&server.expect_failure("volume rollback sts/ring --yes"), "has no complete snapshot");

    server.run("create rolebinding ann --clusterrole=edit --user=ann");
    print!("measured: {}", server.run("volume snapshot sts/ring --name first --as=ann"));
    let why = server.run("why vs/first-data-ring-0 --as=ann");
    assert!(!why.contains("is missing"), "{why}");
    let captured = ring.check_snapshot(&server, "first");
    pods_thaw_while_the_leader_hangs(&server, &c, &ring);
    snapshot_resumes_after_a_kill(&mut server, &ring);
    schedule_expires_old_snapshots(&server, &ring);

    ring.wait_for_progress();
    assert_contains(
        &server.expect_failure("volume rollback pvc/data-ring-0 first"),
        "will not be consistent",
    );
    assert_contains(
        &server.expect_failure("volume rollback sts/ring first --yes"),
        "pod/observer is in the group",
    );
    server.run("volume rollback sts/ring first --accept RunningMember --yes --as=ann");
    assert_eq!(ring.check_start(&server), captured);
    ring.wait_for_progress();

    let repository = tempfile::tempdir_in(crate::harness::root()).expect("a directory");
    server.run(&format!("backup create '{}' --init -n default", repository.path().display()));
    server.run("backup restore --only sts/ring --accept RunningMember --yes");
    assert!(ring.check_start(&server) > captured, "the backup is newer than the snapshot");
    ring.wait_for_progress();
}
