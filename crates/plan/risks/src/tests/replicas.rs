//! Applications that replicate their own data.

use apimachinery::annotations::{REBUILD, REPLICATION, WHEN_NODE_LOST};
use insta::assert_snapshot;
use serde_json::json;

use super::{Cluster, NOW, annotated};
use crate::{Extent, Mode, Risk, Scope, worsened_by_drain};

const SERVERS: &str = "voter voter voter";
const RAFT: &str = "writes=majority,failover=majority";
const PATRONI: &str = "writes=two,failover=api";

fn shop(roles: &str, nodes: &str, replication: &str) -> Cluster {
    let mut cluster = Cluster::new(roles);
    cluster.set(
        "shop",
        nodes,
        "plain",
        &json!({"metadata": {"annotations": {REPLICATION: replication, WHEN_NODE_LOST: REBUILD}}}),
    );
    cluster
}

#[test]
fn members_on_one_node_break_the_protection() {
    for replication in [RAFT, PATRONI] {
        assert_eq!(
            shop(SERVERS, "abc", replication).lose("shop", "node/b"),
            "Info | none | automatically, on the other members"
        );
        assert_eq!(
            shop(SERVERS, "bba", replication).lose("shop", "node/b"),
            "Alert | none if b returns, else the latest writes | not until b returns: 2 of 3 members run there\n\
             → spread the members: stead volume move data-shop-1 --to c"
        );
    }
    let mut cordoned = shop(SERVERS, "bba", RAFT);
    cordoned.patch("Node", "/c", &json!({"spec": {"unschedulable": true}}));
    assert!(cordoned.lose("shop", "node/b").ends_with("stead node uncordon c"));
}

/// Tries every set of members that can have acknowledged a write, in every placement.
#[test]
fn no_loss_is_promised_exactly_if_every_write_has_a_surviving_member() {
    for (writes, copies) in [("one", 1), ("two", 2), ("majority", 3), ("all", 4)] {
        for nodes in ["baca", "bbac", "bbba", "bbbb"] {
            let survivors: u32 =
                (0..).zip(nodes.chars()).map(|(bit, node)| u32::from(node != 'b') << bit).sum();
            let is_safe =
                (0..16_u32).filter(|set| set.count_ones() == copies).all(|set| set & survivors != 0);
            let risk =
                shop(SERVERS, nodes, &format!("writes={writes},failover=majority")).risk("shop", "node/b");
            assert_eq!(risk.data_loss.extent == Extent::None, is_safe, "{writes} on {nodes}: {risk}");
            assert_eq!(
                risk.recovery.mode == Mode::Automatic,
                survivors.count_ones() > 2,
                "{writes} on {nodes}: {risk}"
            );
        }
    }
}

#[test]
fn unready_member_does_not_count_and_has_its_own_alert() {
    let mut cluster = shop(SERVERS, "abc", RAFT);
    cluster.patch("Pod", "shop-2", &json!({"status": {"conditions": []}}));
    assert_eq!(
        cluster.lose("shop", "node/b"),
        "Warning | none | not until b returns: only 2 of 3 members are Ready now"
    );
}

#[test]
fn no_recovery_is_automatic_while_ready_members_accept_no_writes() {
    let mut cluster = shop(SERVERS, "abc", RAFT);
    cluster.patch("Pod", "shop-2", &json!({"status": {"conditions": []}}));
    let mut with_report = |reason| {
        let conditions = json!([{"type": "Ready", "status": "True"}, {"type": "stead.dev/WritesAccepted", "reason": reason}]);
        for pod in ["shop-0", "shop-1"] {
            cluster.patch("Pod", pod, &json!({"status": {"conditions": conditions}}));
        }
        cluster.lose("shop", "node/c")
    };
    assert_eq!(with_report("Accepted"), "Info | none | automatically, on the other members");
    assert_snapshot!(with_report("MembersMissing"), @r"
    Warning | none if c returns, else the latest writes | not by itself: it accepts no writes now
    → see why: stead why sts/shop
    ");
}

#[test]
fn replication_is_unknown_unless_declared() {
    let mut cluster = Cluster::new(SERVERS);
    cluster.set("plain", "abc", "plain", &json!({}));
    cluster.set("shards", "abc", "plain", &annotated(REPLICATION, "none"));
    cluster.set("primary", "abc", "plain", &annotated(REPLICATION, "writes=one,failover=manual"));
    assert_snapshot!(["plain", "shards", "primary"].map(|set| cluster.lose(set, "node/a")).join("\n"), @r"
    Warning | unknown | unknown: the members may or may not replicate
    → declare it with the annotation stead.dev/replication (docs/operate/risks.md)
    Warning | everything: there is no backup | not until a returns: pvc/data-shards-0 has no standby copy
    → use a StorageClass with standbyCopies (docs/storage/standby.md)
    Warning | the latest writes | by hand: promote another member
    ");
    assert_eq!(cluster.risk("primary", "node/b").data_loss.extent, Extent::None);
}

#[test]
fn stock_servers_without_replication_share_no_data() {
    let mut cluster = Cluster::new(SERVERS);
    let containers = json!([{"name": "main", "image": "postgres:17"}]);
    let mut stock = json!({"spec": {"template": {"spec": {"containers": containers}}}});
    cluster.set("db", "abc", "plain", &stock);
    stock["metadata"] = json!({"annotations": {REPLICATION: "none"}});
    cluster.set("shards", "abc", "plain", &stock);
    assert_eq!(cluster.risk("db", "node/a").data_loss.extent, Extent::Everything);
    let notices = crate::survey(&cluster.0, crate::Scope::default(), super::NOW).unreplicated;
    let commands = Vec::from_iter(notices.iter().map(|notice| notice.advice.command.as_deref()));
    assert_eq!(commands, [Some("stead new postgres db-ha --import-from pod/db-0 --apply")]);
}

#[test]
fn failover_needs_the_control_plane() {
    let recovery =
        |roles, nodes, replication| shop(roles, nodes, replication).risk("shop", "node/a").recovery.text;
    let waits = "not until a returns: it needs the control plane, and no other server runs";
    assert_eq!(recovery("server worker worker", "abc", RAFT), waits);
    assert_eq!(recovery("server worker worker", "bc", PATRONI), waits);
    assert_eq!(recovery("server worker worker", "bcc", RAFT), "not affected");
    assert_eq!(recovery("voter learner", "ab", PATRONI), "by hand: `stead takeover a` on b, in about 25s");
    assert_eq!(recovery("voter voter witness", "ab", PATRONI), "automatically, on the other members");

    let mut fenced = shop("server worker", "b", "none");
    fenced.fence("b", "30");
    assert_eq!(
        fenced.risk("shop", "node/a").recovery.text,
        "not until a returns: node b stops its pods without a server (--fence-after)"
    );
}

#[test]
fn witness_gives_no_majority_to_an_application() {
    let cluster = shop("voter voter witness", "aba", RAFT);
    assert_snapshot!(cluster.lose("shop", "node/a"), @r"
    Warning | none if a returns, else the latest writes | not until a returns: 2 of 3 members run there
    → it needs its own majority: run three members on three nodes, not counting a witness
    ");
    assert_eq!(cluster.risk("servers", "node/b,node/c").recovery.mode, Mode::Manual);
    assert_eq!(cluster.risk("servers", "node/a,node/b").recovery.mode, Mode::Unavailable);
}

#[test]
fn drain_reports_only_what_gets_worse() {
    let drain = |roles, leaves_volumes| {
        let mut cluster = shop(roles, "abc", RAFT);
        cluster.set("wiki", "c", "plain", &json!({}));
        let report = worsened_by_drain(&cluster.0, "c", leaves_volumes, Scope::default(), NOW);
        let stopped = report.stopped.iter().map(|subject| format!("{subject} stops"));
        Vec::from_iter(stopped.chain(report.items.iter().map(Risk::to_string))).join("\n")
    };
    assert_eq!(drain("voter voter voter worker", false), "");
    assert_eq!(
        drain(SERVERS, false),
        "sts/shop without node b: data lost: none if b returns, else the latest writes; \
         back in service: not until b returns: 2 of 3 members run there"
    );
    assert_snapshot!(drain(SERVERS, true), @r"
    sts/wiki stops
    sts/shop without node a: data lost: none; back in service: not until a returns: only 2 of 3 members are Ready now
    sts/shop without node b: data lost: none; back in service: not until b returns: only 2 of 3 members are Ready now
    ");
}
