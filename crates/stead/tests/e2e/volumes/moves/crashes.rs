//! Kills the leader, the source and the target at each step of a move, and restores the state from before one.

use std::fs;

use nix::unistd::Pid;

use super::ledger::Ledger;
use super::{
    Cluster, assert_contains, create_class, create_move, forbid_evictions, wait_for_output, wait_for_phase,
};
use crate::harness::{Suspended, until};

#[test]
#[ignore = "needs root"]
fn move_survives_a_kill_at_every_step_and_a_restore_of_the_state() {
    let mut cluster = Cluster::start(&["busybox"], &[]);
    create_class(&cluster.a, "image", "backing: image");
    let ledger = cluster.only_on("b", |a| Ledger::files(a, "db", 1, ["standard", "image"]));
    let volumes =
        ["data", "wal"].map(|claim| cluster.a.field(&format!("pvc/{claim}-db-0"), ".spec.volumeName"));
    let claim_uid = cluster.a.field("pvc/data-db-0", ".metadata.uid");
    let snapshot = cluster.save_state();
    for (role, victim, target) in [("leader", "a", "c"), ("source", "c", "b"), ("target", "c", "c")] {
        move_with_kills(&mut cluster, &ledger, (role, victim), target, &volumes[1]);
        ledger.assert_complete(&cluster.a, 0, target);
        until("one copy is left", || volumes.iter().all(|volume| cluster.holders(volume) == [target]));
    }
    assert_eq!(cluster.a.field("pvc/data-db-0", ".metadata.uid"), claim_uid);
    let listing = cluster.b.run("volume ls");
    let old_copy = listing.lines().find(|line| line.starts_with(&format!("{}-moved-", volumes[0])));
    assert_contains(old_copy.unwrap_or(&listing), "InTrash");

    // The snapshot has the PVs and the pod on node b.
    let pod = cluster.a.field("pod/db-0", ".metadata.uid");
    cluster.restore_state(&snapshot);
    wait_for_output(&cluster.a, "get pod db-0 -o jsonpath=on-{.spec.nodeName}", "on-c");
    assert_ne!(cluster.a.field("pod/db-0", ".metadata.uid"), pod);
    ledger.assert_complete(&cluster.a, 0, "c");
    assert!(volumes.iter().all(|volume| cluster.holders(volume) == ["c"]));

    // Only the controller can point a PV elsewhere, and a worker cannot request a move.
    let patch = format!(r#"patch pv {} -p '{{"spec": {{"local": {{"path": "/other"}}}}}}'"#, volumes[0]);
    assert_contains(&cluster.a.expect_failure(&patch), "immutable");
    let promotion = format!("annotate pv {} stead.dev/promoting=9,1,b", volumes[0]);
    for line in [&promotion, "volume move data-db-0 --to b"] {
        [&cluster.b, &cluster.c]
            .iter()
            .for_each(|worker| assert_contains(&worker.expect_failure(line), "forbidden"));
    }
}

/// Holds a move at each step in turn, and kills the victim there.
fn move_with_kills(
    cluster: &mut Cluster,
    ledger: &Ledger,
    (name, victim): (&str, &str),
    target: &str,
    last_volume: &str,
) {
    let why = format!("why volumemove/{name}");
    // A suspended target holds the move in a step that transfers data.
    let kill_during_transfer = |cluster: &mut Cluster, phase: &str, enter: &dyn Fn(&Cluster)| {
        for node in ["b", "c"] {
            let probe = format!("get --raw /api/v1/nodes/{node}/proxy/metrics");
            until("the node has its tunnel", || cluster.a.try_run(&probe).status.success());
        }
        let suspended = Suspended::new(Pid::from_raw(cluster.node(target).pid().cast_signed()));
        enter(cluster);
        wait_for_phase(&cluster.a, name, phase);
        cluster.node(victim).kill();
        drop(suspended);
        cluster.node(victim).up();
    };
    forbid_evictions(&cluster.a, "db");
    let spec = format!("claimName: data-db-0, toNode: {target}");
    kill_during_transfer(cluster, "Copying", &|cluster| create_move(&cluster.a, name, &spec));

    wait_for_output(&cluster.a, &why, "waiting for poddisruptionbudget/db to allow an eviction");
    cluster.crash_and_restart(victim);

    ledger.hold("stop", true);
    cluster.a.run("delete pdb db");
    wait_for_output(&cluster.a, &why, "waiting for pod/db-0 to terminate");
    cluster.crash_and_restart(victim);

    let obstacle = cluster.block_record(target, last_volume);
    kill_during_transfer(cluster, "Switching", &|_| ledger.hold("stop", false));

    // The source has handed both volumes over, and the target has activated only the first.
    wait_for_output(&cluster.a, &why, &format!(".placement.{last_volume}"));
    ledger.hold("start", true);
    cluster.node(victim).kill();
    fs::remove_dir(obstacle).expect("the obstacle is removed");
    cluster.node(victim).up();

    wait_for_phase(&cluster.a, name, "Starting");
    cluster.crash_and_restart(victim);
    ledger.hold("start", false);
    wait_for_phase(&cluster.a, name, "Completed");
}
