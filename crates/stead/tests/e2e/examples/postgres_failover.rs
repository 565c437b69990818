//! Tests PostgreSQL under Patroni, which elects the primary.

use super::failover::fail_over;
use super::{Example, Writer, assert_no_lost_writes, until};
use crate::harness::Stead;

const WRITE: &str = "timeout 2 psql -q postgresql://postgres:swordfish@postgres \
    -c \"insert into written values ($n) on conflict do nothing\"";

/// Runs the liveness probe, also against an empty configuration that names no primary. Patroni would immediately repair
/// a change to the real one.
fn assert_liveness_fails_only_for_orphaned_replica(stead: &Stead, primary: &str, follower: &str) {
    let probe = stead.field(follower, ".spec.containers[0].livenessProbe.exec.command[2]");
    let probe_without_primary = probe.replace("/data/postgres/postgresql.conf", "/dev/null");
    let code =
        |pod: &str, script: &str| stead.run_with_stdin(&format!("exec -i {pod} -- sh"), script).status.code();
    assert_eq!([code(follower, &probe), code(primary, &probe_without_primary)], [Some(0); 2]);
    assert_eq!(code(follower, &probe_without_primary), Some(1));
}

#[test]
fn another_server_takes_over_with_every_acknowledged_write() {
    let example = Example::start("postgres-failover");
    example.wait_for_rollout("postgres");
    let stead = &example.stead;
    let primary = || stead.field("endpoints/postgres", ".metadata.annotations.leader");
    let sql = |pod: &str, query: &str| stead.run(&format!("exec {pod} -- psql -U postgres -Atc '{query}'"));
    until("a second server has each write", || {
        sql(&primary(), "select count(*) from pg_stat_replication where sync_state = $$sync$$").trim() == "1"
    });
    // Patroni records the synchronous standby two seconds later, and promotes only a recorded one.
    until("Patroni knows which one", || {
        let standby_query = "select application_name from pg_stat_replication where sync_state = $$sync$$";
        let recorded = stead.field("endpoints", ".items[*].metadata.annotations.sync_standby");
        !recorded.is_empty() && sql(&primary(), standby_query).trim() == recorded
    });
    sql(&primary(), "create table written (n int primary key)");
    let writer = Writer::start(stead, "writer", "ghcr.io/zalando/spilo-15:3.0-p1", WRITE);

    let others = ["postgres-0", "postgres-1", "postgres-2"].into_iter().filter(|pod| *pod != primary());
    let others: Vec<_> = others.map(|pod| format!("pod/{pod}")).collect();
    assert_liveness_fails_only_for_orphaned_replica(stead, &primary(), &others[0]);
    let restarts = |pod: &String| stead.field(pod, ".status.containerStatuses[0].restartCount");
    let before: Vec<_> = others.iter().map(restarts).collect();
    let old_primary = fail_over(stead, &writer, primary);
    assert_eq!(others.iter().map(restarts).collect::<Vec<_>>(), before, "the election is not disturbed");
    let last = writer.finish();
    let rows_query = "select $$w$$ || n from written";
    assert_no_lost_writes(last, &sql(&primary(), rows_query));
    // The old primary rejoins as a replica and catches up.
    until("the lost server follows", || {
        sql(&old_primary, rows_query).lines().count() == sql(&primary(), rows_query).lines().count()
    });
    assert_eq!(sql(&old_primary, "select pg_is_in_recovery()").trim(), "t");
}
