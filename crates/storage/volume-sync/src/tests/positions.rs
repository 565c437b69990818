//! The positions of replicas.

use storage_plan::copies::{Lineage, Position};
use volumes::Volumes;

use super::harness::{NAME, Nodes, sync};
use crate::protocol::{Message, Outcome};
use crate::replica;

fn committed(nodes: &Nodes) -> Option<Position> {
    nodes.b.history(NAME).unwrap().replica_position
}

fn head(volumes: &Volumes) -> Position {
    volumes.position(NAME).unwrap().unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn position_changes_with_the_commit_and_survives_the_promotion() {
    let mut nodes = Nodes::new();
    nodes.synced().await;
    let first = committed(&nodes).unwrap();
    nodes.a = Volumes::open(nodes.a.dir()).unwrap();
    nodes.write("row", 0, 10);
    let mut session = nodes.session().await;
    session.capture().await.unwrap();
    session.prepare(2).await.unwrap();
    assert_eq!(committed(&nodes).as_ref(), Some(&first));
    replica::commit_prepared(&nodes.b, NAME).unwrap();
    let second = committed(&nodes).unwrap();
    assert!(second.includes(&first) && second.clone().open() == head(&nodes.a));

    let later = nodes.a.begin_capture(NAME).unwrap().record().unwrap();
    let [promoted, repeated] = [(); 2].map(|()| {
        replica::fork(&nodes.b, NAME, &Lineage::default()).unwrap();
        committed(&nodes).unwrap()
    });
    nodes.activate();
    assert_eq!(head(&nodes.b), repeated.open());
    assert_eq!(head(&nodes.b).point, promoted.point);
    assert!(promoted.includes(&second) && promoted.follows(&later) && !promoted.includes(&later));
}

#[tokio::test]
#[ignore = "needs root"]
async fn idle_replica_equals_later_captures_and_causes_none() {
    let nodes = Nodes::new();
    let mut session = nodes.synced().await;
    let backup = nodes.a.begin_capture(NAME).unwrap().record().unwrap();
    assert!(session.precopy().await.unwrap().is_unchanged);
    assert_eq!(committed(&nodes).as_ref(), Some(&backup));
    assert_eq!(head(&nodes.a), backup.open());
}

#[tokio::test]
#[ignore = "needs root"]
async fn commit_without_a_position_drops_the_previous_one() {
    let nodes = Nodes::new();
    let mut session = nodes.synced().await;
    nodes.write("row", 0, 10);
    session.capture().await.unwrap();
    nodes.a.end_branch(NAME);
    session.prepare(2).await.unwrap();
    session.commit().await.unwrap();
    assert_eq!(committed(&nodes), None);
    sync(&mut session, 3).await.unwrap();
    assert!(committed(&nodes).is_some());
}

#[test]
fn messages_work_with_release_0_5() {
    let sent = serde_json::to_value(Outcome::default()).unwrap();
    assert!(
        ["can_connect", "can_verify", "has_origins", "has_reserve"].iter().all(|flag| sent[flag] == true)
    );
    assert_eq!(serde_json::from_value::<Outcome>(sent).unwrap(), Outcome::default());
    let digest = Outcome::default().digest;
    let received = serde_json::json!({"Prepare": {"captured_at": 1, "digest": digest, "difference": null}});
    let expected = Message::Prepare { captured_at: 1, digest, difference: None, position: None };
    assert_eq!(serde_json::from_value::<Message>(received).unwrap(), expected);
}
