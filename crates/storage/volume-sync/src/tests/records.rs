//! Replicas whose records are damaged.

use std::fs;
use std::path::PathBuf;

use storage_plan::copies::{Lineage, Role};
use volumes::FsType;

use super::harness::{NAME, Nodes, describe, directory, image, sync, write};
use crate::{Session, replica};

/// The files, and their content or `None` if they are lost.
const DAMAGE: [(&str, Option<&str>); 6] = [
    ("volume.json", Some("")),
    ("volume.json", None),
    ("replica.json", Some("garbage")),
    ("replica.json", Some("{}")),
    ("replica.json", None),
    ("synced.json", Some("")),
];

async fn synced(nodes: &Nodes) -> Session {
    nodes.write("table", 0, 10_000);
    nodes.synced().await
}

fn damage(nodes: &Nodes, (file, content): (&str, Option<&str>)) -> PathBuf {
    let path = nodes.b.dir().join(".replicas").join(NAME).join(file);
    content.map_or_else(|| fs::remove_file(&path), |content| fs::write(&path, content)).unwrap();
    path
}

#[tokio::test]
#[ignore = "needs root"]
async fn damaged_replica_is_reported_checked_and_promoted() {
    let cases = DAMAGE.map(|case| (directory(), case));
    for (spec, case) in cases.into_iter().chain([(image(Some(FsType::Ext4)), DAMAGE[0])]) {
        let nodes = Nodes::with(&directory(), spec);
        drop(synced(&nodes).await);
        let source = nodes.a.position(NAME).unwrap().unwrap();
        let path = damage(&nodes, case);
        assert_eq!(replica::check(&nodes.b, NAME), Ok(None), "{case:?}");
        assert_eq!(nodes.b.history(NAME).unwrap().damaged_record.as_deref(), path.to_str());
        assert_eq!(nodes.instants(), (Some(i64::from(case.0 != "replica.json")), None));
        assert_eq!(nodes.b.copies_of("", Some("")).unwrap()[0].role, Role::Standby);
        replica::fork(&nodes.b, NAME, &Lineage::default()).unwrap();
        assert_eq!(nodes.activate(), describe(&nodes.source), "{case:?}");
        assert!(nodes.b.position(NAME).unwrap().unwrap().follows(&source), "{case:?}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn idle_session_notices_damage_and_the_next_one_repairs_it() {
    for case in DAMAGE {
        let nodes = Nodes::new();
        let mut session = synced(&nodes).await;
        let path = damage(&nodes, case);
        assert!(session.precopy().await.unwrap_err().to_string().contains(path.to_str().unwrap()));
        let mut session = nodes.session().await;
        assert!(!session.precopy().await.unwrap().is_unchanged, "{case:?}");
        sync(&mut session, 2).await.unwrap();
        let history = nodes.b.history(NAME).unwrap();
        assert!(history.damaged_record.is_none() && history.replica_position.is_some(), "{case:?}");
        assert!(history.replica.is_empty());
        assert_eq!(nodes.activate(), describe(&nodes.source));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn replica_without_a_state_fails_its_check_unless_its_data_is_proven() {
    for case in ["journal", "checksums", "data"] {
        let nodes = Nodes::new();
        let mut session = synced(&nodes).await;
        match case {
            "journal" => {
                nodes.write("table", 0, 10);
                session.capture().await.unwrap();
                session.prepare(2).await.unwrap();
            }
            "checksums" => volumes::Checksums::discard(nodes.copy().parent().unwrap()).unwrap(),
            _ => write(&nodes.copy().join("table"), 0, 8, 1).unwrap(),
        }
        damage(&nodes, ("replica.json", None));
        assert!(replica::check(&nodes.b, NAME).unwrap().is_some(), "{case}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn unreadable_record_fails_a_session_and_deletes_nothing() {
    for file in ["volume.json", "replica.json"] {
        let nodes = Nodes::new();
        drop(synced(&nodes).await);
        let data = nodes.copy();
        // Reading a directory fails.
        fs::create_dir(damage(&nodes, (file, None))).unwrap();
        assert!(nodes.try_session().await.err().unwrap().to_string().contains(file));
        assert_eq!(describe(&data), describe(&nodes.source));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn interrupted_first_copy_is_not_damage() {
    let nodes = Nodes::new();
    nodes.write("table", 0, 10_000);
    nodes.session().await.precopy().await.unwrap();
    assert_eq!((nodes.instants(), nodes.b.history(NAME).unwrap().damaged_record), ((None, None), None));
}
