//! Damage below the file system, to the replica or to its source.

use std::fs;
use std::path::Path;
use std::process::Command;

use fs_tree::scrub::PERIOD_SECONDS;

use super::costs::{evict, nodes_with_table, round};
use super::harness::{MIB, NAME, Nodes, describe, sync, write};
use crate::replica::{self, lock::ReplicaLock};

/// Changes the first block of a file below the loop device, where neither the file system nor the tracker sees it.
fn corrupt(nodes: &Nodes, path: &Path) {
    evict(path);
    let map =
        String::from_utf8(Command::new("filefrag").arg("-e").arg(path).output().unwrap().stdout).unwrap();
    let extent = map.lines().find(|line| line.trim().starts_with("0:")).unwrap();
    let block: u64 = extent.split([':', '.']).nth(4).unwrap().trim().parse().unwrap();
    write(&nodes.dir.path().join("image"), block * 4096, 8, rand::random()).unwrap();
}

async fn synced_nodes() -> Nodes {
    let nodes = nodes_with_table("ext4 -b 4096", 4 * MIB);
    nodes.write("small", 0, 100);
    round(&mut nodes.session().await).await;
    nodes
}

async fn scrub_for_a_week(nodes: &Nodes) {
    make_scrub_due(nodes).await;
    finish_scrub(nodes).await;
    assert_eq!(describe(&nodes.copy()), describe(&nodes.source));
}

async fn make_scrub_due(nodes: &Nodes) {
    assert_eq!(round(&mut nodes.session().await).await, 0);
    assert_ne!(describe(&nodes.copy()), describe(&nodes.source));
    drop(ReplicaLock::acquire(&nodes.b, NAME, &Default::default()).unwrap());
    let state_file = nodes.copy().with_file_name("replica.json");
    let mut state: serde_json::Value = serde_json::from_slice(&fs::read(&state_file).unwrap()).unwrap();
    state["scrubbedUntil"] = (state["scrubbedUntil"].as_u64().unwrap() - PERIOD_SECONDS).into();
    fs::write(state_file, state.to_string()).unwrap();
}

async fn finish_scrub(nodes: &Nodes) {
    let mut session = nodes.session().await;
    // A sixth of the week per round, of which the request for fingerprints repeats one.
    for _ in 0..7 {
        assert!(round(&mut session).await < MIB);
    }
}

/// Returns the file whose repair the source has recorded, and whether it has found an unexplained difference.
fn findings(nodes: &Nodes) -> (Option<String>, bool) {
    let repaired = nodes.a.findings().damage(NAME).filter(|damage| damage.is_repaired);
    (repaired.map(|damage| damage.file), nodes.a.tracking_status(&nodes.source).missed_write.is_some())
}

#[tokio::test]
#[ignore = "needs root"]
async fn scrub_repairs_a_replica_that_fails_its_checksums() {
    for file in ["small", "table"] {
        let nodes = synced_nodes().await;
        let source = describe(&nodes.source);
        corrupt(&nodes, &nodes.copy().join(file));
        scrub_for_a_week(&nodes).await;
        assert_eq!(describe(&nodes.source), source);
        assert_eq!(findings(&nodes), (Some(file.to_owned()), false));
        assert!(!nodes.b.dir().join(".differences").exists());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn both_versions_are_kept_if_the_source_differs_from_an_intact_replica() {
    for (file, is_move) in [("small", false), ("table", false), ("table", true)] {
        let nodes = synced_nodes().await;
        let path = nodes.source.join(file);
        let intact = fs::read(&path).unwrap();
        corrupt(&nodes, &path);
        let source = describe(&nodes.source);
        if is_move {
            let mut session = nodes.session().await;
            session.verify().await.unwrap();
            sync(&mut session, 2).await.unwrap();
        } else {
            scrub_for_a_week(&nodes).await;
        }
        assert_eq!([describe(&nodes.source), describe(&nodes.copy())], [source.clone(), source]);
        assert_eq!(findings(&nodes), (None, true));
        let kept = nodes.b.dir().join(".differences").read_dir().unwrap().next().unwrap().unwrap().path();
        let length = intact.len().min(4096);
        assert_eq!(fs::read_to_string(kept.join("ranges.txt")).unwrap(), format!("0 {length} {file}\n"));
        assert!(fs::read(kept.join("data").join(file)).unwrap() == intact[..length]);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn verification_repairs_a_replica_before_it_becomes_the_volume() {
    for has_checksums in [true, false] {
        let nodes = synced_nodes().await;
        if !has_checksums {
            volumes::Checksums::discard(nodes.copy().parent().unwrap()).unwrap();
        }
        corrupt(&nodes, &nodes.copy().join("table"));
        let mut session = nodes.session().await;
        // The first sync to a replica without checksums compares everything by itself.
        let first = session.precopy().await.unwrap().sent_bytes;
        assert_eq!(first == 0, has_checksums, "{first}");
        assert!((1..MIB).contains(&session.verify().await.unwrap().sent_bytes));
        sync(&mut session, 2).await.unwrap();
        drop(session);
        assert_eq!(nodes.activate(), describe(&nodes.source));
        assert_eq!(findings(&nodes), (has_checksums.then(|| "table".to_owned()), false));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn damage_is_found_without_the_source_and_reported_at_the_activation() {
    let nodes = synced_nodes().await;
    nodes.write("table", 100, MIB);
    round(&mut nodes.session().await).await;
    assert_eq!(replica::check(&nodes.b, NAME), Ok(None));
    corrupt(&nodes, &nodes.copy().join("small"));
    assert_eq!(replica::check(&nodes.b, NAME).unwrap().unwrap().file, "small");
    nodes.activate();
    assert!(!nodes.b.findings().damage(NAME).unwrap().is_repaired);
}

/// Returns the uncached parts of a table of which 1 Mi was cached, after a scrub.
async fn cold_ranges_after_scrub() -> Vec<std::ops::Range<u64>> {
    let nodes = synced_nodes().await;
    corrupt(&nodes, &nodes.copy().join("small"));
    let [source, copy] = [nodes.source.clone(), nodes.copy()].map(|dir| {
        let path = dir.join("table");
        fs_tree::OpenFile { file: fs::File::open(&path).unwrap(), path, size: 4 * MIB }
    });
    make_scrub_due(&nodes).await;
    [&source, &copy].into_iter().for_each(|table| evict(&table.path));
    rustix::fs::fadvise(&source.file, 0, None, rustix::fs::Advice::Random).unwrap();
    source.read_at(&mut vec![0; MIB as usize], MIB).unwrap();
    finish_scrub(&nodes).await;
    assert_eq!(findings(&nodes), (Some("small".to_owned()), false));
    assert_eq!(fs_tree::cold_ranges(&copy, 0..4 * MIB).first(), Some(&(0..4 * MIB)));
    fs_tree::cold_ranges(&source, 0..4 * MIB)
}

#[tokio::test]
#[ignore = "needs root"]
async fn scrub_leaves_the_page_cache_as_it_was() {
    let mut attempts = Vec::new();
    // The kernel may reclaim a page at any time, whereas a fault shows in every attempt.
    while attempts.last() != Some(&vec![0..MIB, 2 * MIB..4 * MIB]) {
        assert!(attempts.len() < 4, "{attempts:?}");
        attempts.push(cold_ranges_after_scrub().await);
    }
}
