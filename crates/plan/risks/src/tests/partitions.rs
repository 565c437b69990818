//! Applications whose members each have a part of the data, and of which only the first ones vote.

use apimachinery::annotations::{PARTITIONS, REPLICATION};
use serde_json::json;
use storage_plan::backup::EXCLUDE_ANNOTATION;

use super::{Cluster, annotated};
use crate::{Extent, Mode};

const AUTOMATIC: &str = "Info | none | automatically, on the other members";

fn brokers(nodes: &str) -> Cluster {
    let mut cluster = Cluster::new("voter voter voter worker worker");
    let annotations = json!({REPLICATION: "writes=two,failover=majority", PARTITIONS: "voters=3,copies=3"});
    cluster.set("events", nodes, "plain", &json!({"metadata": {"annotations": annotations}}));
    cluster
}

#[test]
fn node_with_one_voter_and_most_members_can_be_lost() {
    for node in ["node/a", "node/b", "node/c"] {
        assert_eq!(brokers("abcbb").lose("events", node), AUTOMATIC);
    }
}

#[test]
fn further_members_do_not_make_up_for_two_voters_on_one_node() {
    assert_eq!(
        brokers("bbacc").lose("events", "node/b"),
        "Alert | none if b returns, else the latest writes | not until b returns: 2 of 3 voters run there\n\
         → spread the members: stead volume move data-events-1 --to c"
    );
}

#[test]
fn partitions_need_their_own_copies_although_all_voters_run() {
    let risk = brokers("abcde").risk("events", "node/d,node/e");
    assert_eq!((risk.data_loss.extent, risk.recovery.mode), (Extent::Unreplicated, Mode::Unavailable));
    assert_eq!(brokers("abcde").risk("events", "node/c,node/d,node/e").data_loss.extent, Extent::Everything);

    let mut degraded = brokers("abcde");
    degraded.patch("Pod", "events-4", &json!({"status": {"conditions": []}}));
    assert_eq!(degraded.risk("events", "node/d").recovery.mode, Mode::Unavailable);
}

#[test]
fn with_two_nodes_either_can_have_two_copies() {
    assert_eq!(brokers("aabbb").risk("events", "node/b").recovery.mode, Mode::Unavailable);
}

#[test]
fn backup_needs_every_member() {
    let mut cluster = brokers("abcd");
    cluster.back_up("far", &json!({"url": "s3://acme"}), 60);
    assert_eq!(cluster.risk("events", "all").data_loss.extent, Extent::Bounded);
    cluster.patch("PersistentVolumeClaim", "data-events-3", &annotated(EXCLUDE_ANNOTATION, "true"));
    assert_eq!(cluster.risk("events", "all").data_loss.text, "everything: backups skip pvc/data-events-3");
}
