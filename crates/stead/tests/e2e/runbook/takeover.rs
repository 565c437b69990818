//! Loses each of two machines, and takes over by hand.

use super::pair::{start_pair, start_waiting};
use crate::guides::Guide;
use crate::harness::runbook::run_section;
use crate::harness::{Hosts, kill_daemon_and_pods};

const HEALTHY: &str = "2 of 2 are healthy";

#[test]
#[ignore = "needs root"]
fn nightly_pair_survives_the_loss_and_return_of_the_learner_and_of_the_voter() {
    let hosts = Hosts::new(2);
    let [mut a, mut b] = start_pair(&hosts);
    a.protect_db();
    a.run("volume move data-db-0 --to b");
    a.expect_starts("db", 3);
    a.wait_for_standby("a");

    kill_daemon_and_pods(&mut b.0);
    a.wait_for_output("takeover b", "its pods may be running");
    a.expect_refusal("takeover b --force", "nothing was changed");
    hosts[1].set_link_up(false);
    a.expect_refusal("takeover b", "nothing was changed");
    // The second prompt is declined, which leaves the takeover unfinished.
    let line = format!(
        r#"! script -qec "stead --data-dir '{}' takeover b" /dev/null <<<$'y\nn'"#,
        a.dir().display()
    );
    let declined = Guide::open("cluster/two-machines.md").shell(&a, &line);
    assert!(declined.contains("no copy was promoted"), "{declined}");
    assert!(a.run("takeover b --yes").contains("now uses the copy on node a"));
    a.expect_starts("db", 4);
    // The survivor starts without the other.
    a.power_off(&hosts, 0);
    a.power_on(&hosts, 0);
    a.expect_starts("db", 5);
    b.power_on(&hosts, 1);
    assert_eq!(b.superseded_starts(), 3);
    b.wait_for_output("store show", HEALTHY);
    // The automatic promotion competes with that of the command.
    a.run("annotate sts db stead.dev/when-node-lost=promote");
    a.wait_for_standby("b");

    a.power_off(&hosts, 0);
    b.wait_for_output("get nodes", "stead takeover a");
    b.expect_refusal("takeover x --yes", "etcd has no quorum");
    run_section("One of two machines is lost", &[&a, &b]);
    b.expect_starts("db", 6);
    start_waiting(&a, "is waiting for the other servers (b)", || hosts[0].set_link_up(true));
    assert_eq!(a.superseded_starts(), 5);
    a.wait_for_output("store show", HEALTHY);
    a.wait_for_standby("a");
    a.expect_starts("db", 6);
}
