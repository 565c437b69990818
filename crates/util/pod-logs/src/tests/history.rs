//! Tests archiving, reading, merging and retention.

use std::fs;
use std::io::{self, ErrorKind, Write};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use tempfile::tempdir;

use super::{Shim, list, time};
use crate::entry::TIME_LENGTH;
use crate::protocol::Request;
use crate::retention::{MAX_NAME_BYTES, MIN_FILE_BYTES};
use crate::{Archive, ExpiryClock, Merge, PodRecord, live_dir};

fn request(pod: &str) -> Request {
    Request { namespace: "a".into(), namespace_uid: "a".into(), pod: pod.into(), ..Request::default() }
}

fn read(archive: &Archive, request: &Request) -> String {
    let (response, mut reader) = archive.read(request, Timestamp::now()).unwrap();
    let bytes: Vec<u8> = std::iter::from_fn(|| reader.next_chunk().unwrap()).flatten().collect();
    let text = String::from_utf8(bytes).unwrap();
    let lines: Vec<&str> = text.lines().map(|line| &line[TIME_LENGTH..]).collect();
    assert!(request.tail_lines.is_none() || response.lines == lines.len() as u64);
    lines.join(" ")
}

fn namespace_exists(_: &str, uid: &str) -> bool {
    uid != "deleted"
}

/// Archives a pod with one file of this size.
fn add(archive: &Archive, namespace: &str, name: &str, second: i64, bytes: u64) {
    let uid = format!("{name}{second}");
    let shim = Shim::new(&archive.data_dir, namespace, name, &uid);
    shim.write(0, second, "F line");
    shim.open(0).set_len(bytes).unwrap();
    shim.open(0).set_modified(time(second).into()).unwrap();
    archive.add(&uid, |_, _| true).unwrap();
    shim.remove_pod();
}

#[test]
fn log_crosses_rotations_restarts_and_pods_at_each_step_of_archiving() {
    let dir = tempdir().unwrap();
    let archive = Archive::new(dir.path());
    let old = Shim::new(dir.path(), "a", "db-0", "z");
    old.write(0, 1, "F one");
    old.write(0, 2, "P tw");
    old.rotate();
    old.write(0, 3, "F o");
    old.write(2, 4, "P three");
    old.write(10, 5, "F four");
    old.open(10).write_all(b"\0\0\0\n1970-01-01T00:00:05.000000000Z stdout F torn").unwrap();
    old.open(10).set_modified(time(5).into()).unwrap();
    Shim::new(dir.path(), "a", "db-0", "y").write(0, 6, "F five");
    Shim::new(dir.path(), "a", "db-1", "x").write(0, 3, "F other");
    for archived in [0, 1, 3, 11] {
        archive.add("z", |_, attempt| attempt < archived).unwrap();
        for (since, tail_lines, expected) in [
            (0, None, "one two three four five"),
            (4, None, "three four five"),
            (0, Some(4), "two three four five"),
            (5, Some(4), "four five"),
            (0, Some(0), ""),
        ] {
            let request = Request { since: Some(time(since)), tail_lines, ..request("db-0") };
            assert_eq!(read(&archive, &request), expected, "{archived} {request:?}");
        }
    }
    assert!(list(&old.0).is_empty());
}

#[test]
fn request_reaches_neither_an_earlier_namespace_nor_another_pod() {
    let dir = tempdir().unwrap();
    let archive = Archive::new(dir.path());
    add(&archive, "a", "db-0", 1, 100);
    Shim::new(dir.path(), "a", "db-0", "own").write(0, 2, "F live");
    Shim::new(dir.path(), "b", "db-0", "foreign").write(0, 2, "F secret");
    let live = live_dir(dir.path(), "own");
    PodRecord { namespace_uid: Some("new".into()), ..PodRecord::read(&live).unwrap() }.save(&live).unwrap();
    assert_eq!(read(&archive, &request("db-0")), "line live");
    let recreated = Request { namespace_uid: "new".into(), ..request("db-0") };
    assert_eq!(read(&archive, &recreated), "");
    assert!(archive.read(&recreated, Timestamp::now()).unwrap().0.containers.is_empty());
    let container = Some("../../foreign/logs/main".to_owned());
    assert_eq!(read(&archive, &Request { container, ..request("db-0") }), "");
}

#[test]
fn files_are_deleted_after_a_week_or_with_their_namespace_or_record() {
    let dir = tempdir().unwrap();
    let archive = Archive::new(dir.path());
    for namespace in ["a", "b", "deleted"] {
        add(&archive, namespace, "p", 1, 100);
    }
    fs::write(archive.dir.join("b_p1/pod.json"), "").unwrap();
    fs::create_dir(archive.dir.join("a_interrupted")).unwrap();
    for (hours, expected) in [(-1000, &["a_p1"][..]), (167, &["a_p1"]), (169, &[])] {
        let now = Timestamp::now() + SignedDuration::from_hours(hours);
        assert_eq!(archive.read(&request("p"), now).unwrap().0.has_log, !expected.is_empty());
        archive.prune(Some(now), u64::MAX, &namespace_exists).unwrap();
        assert_eq!(list(&archive.dir), expected);
    }
}

#[test]
fn expiry_pauses_after_a_start_and_after_a_clock_step() {
    let mut clock = ExpiryClock::default();
    for (uptime, step, expected) in
        [(0, 0, false), (1, 0, true), (2, 999, false), (25, 999, false), (26, 999, true)]
    {
        let now =
            clock.check(time((uptime + step) * 3600), SignedDuration::from_hours(uptime).unsigned_abs());
        assert_eq!(now.is_some(), expected, "{uptime}");
    }
}

#[test]
fn record_that_a_power_cut_has_emptied_is_replaced() {
    let dir = tempdir().unwrap();
    Shim::new(dir.path(), "a", "db-0", "u").write(0, 1, "F before");
    fs::write(live_dir(dir.path(), "u").join("pod.json"), "").unwrap();
    Shim::new(dir.path(), "a", "db-0", "u");
    assert_eq!(read(&Archive::new(dir.path()), &request("db-0")), "before");
}

#[test]
fn noisy_pod_loses_only_its_own_oldest_files() {
    let dir = tempdir().unwrap();
    let archive = Archive::new(dir.path());
    add(&archive, "a", "quiet", 1, 100);
    for second in 2..6 {
        add(&archive, "a", "noisy", second, MAX_NAME_BYTES / 2);
    }
    for (limit, expected) in [
        (u64::MAX, &["a_noisy4", "a_noisy5", "a_quiet1"][..]),
        (MAX_NAME_BYTES, &["a_noisy5", "a_quiet1"]),
        (0, &[]),
    ] {
        assert!(archive.prune(None, limit, &namespace_exists).unwrap() <= limit);
        assert_eq!(list(&archive.dir), expected);
    }
}

#[test]
fn many_small_pods_do_not_displace_another_namespace() {
    let dir = tempdir().unwrap();
    let archive = Archive::new(dir.path());
    add(&archive, "a", "db", 1, 2 * MIN_FILE_BYTES);
    for second in 2..10 {
        add(&archive, "b", &format!("p{second}-"), second, 100);
    }
    archive.prune(None, 4 * MIN_FILE_BYTES, &namespace_exists).unwrap();
    assert_eq!(list(&archive.dir), ["a_db1", "b_p8-8", "b_p9-9"]);
}

#[test]
fn generated_names_share_the_limit_of_their_workload() {
    for (kind, owner, expected) in [
        ("StatefulSet", "db", "pod"),
        ("ReplicaSet", "web-5d8f", "ReplicaSet/web"),
        ("Job", "dump-29000000", "Job/dump"),
        ("Job", "dump-once", "Job/dump-once"),
    ] {
        let mut pod = Pod::default();
        (pod.metadata.name, pod.metadata.generate_name) = (Some("pod".into()), Some("p".into()));
        let (kind, name, controller) = (kind.into(), owner.into(), Some(true));
        pod.metadata.owner_references =
            Some(vec![OwnerReference { kind, name, controller, ..Default::default() }]);
        assert_eq!(PodRecord::new(&pod, None).group, expected);
    }
}

async fn merge(nodes: &[&str], skip: u64, timestamps: bool, limit: Option<u64>) -> io::Result<String> {
    let mut merge = Merge::new(nodes.iter().map(|text| text.as_bytes()).collect(), skip, timestamps, limit);
    let mut out = Vec::new();
    while let Some(chunk) = merge.next_chunk().await? {
        out.extend(chunk);
    }
    Ok(String::from_utf8(out).unwrap())
}

#[tokio::test]
async fn overlapping_nodes_are_merged_by_whole_lines() {
    let long = "x".repeat(100_000);
    let a = format!("{:.9} {long}\n{:.9} three\n\n", time(1), time(3));
    let b = format!("{:.9} \n{:.9} four\n\n", time(2), time(4));
    let nodes = [b.as_str(), "\n", a.as_str()];
    assert_eq!(merge(&nodes, 0, false, None).await.unwrap(), format!("{long}\n\nthree\nfour\n"));
    assert_eq!(merge(&nodes, 2, false, Some(8)).await.unwrap(), "three\nfo");
    assert_eq!(merge(&nodes, 3, true, None).await.unwrap(), "1970-01-01T00:00:04.000000000Z four\n");
}

#[tokio::test(start_paused = true)]
async fn truncated_malformed_and_stalled_logs_are_errors() {
    let truncated = format!("{:.9} one\n", time(1));
    assert_eq!(merge(&[&truncated], 0, false, None).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    assert_eq!(merge(&["one\n\n"], 0, false, None).await.unwrap_err().kind(), ErrorKind::InvalidData);
    let (_node, stalled) = tokio::io::duplex(1);
    let error = Merge::new(vec![stalled], 0, false, None).next_chunk().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
}

#[test]
fn files_are_kept_while_their_record_is_unreadable() {
    let dir = tempdir().unwrap();
    let archive = Archive::new(dir.path());
    add(&archive, "a", "p", 1, 100);
    let (record, moved) = (archive.dir.join("a_p1/pod.json"), dir.path().join("record"));
    fs::rename(&record, &moved).unwrap();
    fs::create_dir(&record).unwrap();
    archive.prune(None, u64::MAX, &namespace_exists).unwrap_err();
    fs::remove_dir(&record).unwrap();
    fs::rename(moved, record).unwrap();
    assert_eq!(read(&archive, &request("p")), "line");
}
