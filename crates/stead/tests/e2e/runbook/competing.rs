//! Two servers that have each taken over from the other.

use super::Node;
use super::pair::{start_pair, start_waiting};
use crate::harness::runbook::run_section;
use crate::harness::{Hosts, poll, until};

const HEALTHY: &str = "2 of 2 are healthy";
const SUSPENDED: &str = "have each taken over from the other";

/// Returns two servers that are powered off. Each has a file and a ConfigMap with its name, which the other lacks.
fn take_over_in_turn(hosts: &Hosts) -> [Node; 2] {
    let [mut a, mut b] = start_pair(hosts);
    a.protect_db();
    a.wait_for_standby("b");
    a.power_off(hosts, 0);
    b.run("takeover a --yes");
    b.expect_starts("db", 3);
    b.shell("db-0", "touch /data/only-on-b");
    b.write("only-on-b");

    b.power_off(hosts, 1);
    hosts[0].set_link_up(true);
    start_waiting(&a, "stead takeover b", || {
        a.expect_refusal("takeover b --yes", "takeover b --yes --accept-outdated");
        a.run("takeover b --yes --accept-outdated");
    });
    a.expect_starts("db", 3);
    a.shell("db-0", "touch /data/only-on-a");
    a.write("only-on-a");
    a.power_off(hosts, 0);
    [a, b]
}

/// Returns the name of the node's volume that has the file, and the number of starts on it.
fn volume_with(node: &Node, file: &str) -> (String, usize) {
    poll(|| {
        let mut volumes = std::fs::read_dir(node.dir().join("volumes")).expect("a directory").flatten();
        let volume =
            volumes.find(|volume| volume.path().join("data").join(file).exists()).ok_or("no such volume")?;
        let starts =
            std::fs::read_to_string(volume.path().join("data/starts")).map_err(|error| error.to_string())?;
        Ok((volume.file_name().to_string_lossy().into_owned(), starts.lines().count()))
    })
}

/// Checks that the cluster continues with the data of the server `chosen`, and that `other` has set its own aside.
fn assert_chosen(chosen: &str, other: &Node, other_name: &str) {
    other.wait_for_output("store show", HEALTHY);
    other.version(&format!("only-on-{chosen}"));
    other.wait_for_output("exec db-0 -- ls /data", &format!("only-on-{chosen}"));
    let file = format!("only-on-{other_name}");
    until("the other volume is set aside", || volume_with(other, &file).0.contains("-superseded-"));
    assert!(other.run("store snapshots").contains("replaced"));
    assert!(!other.run("why").contains(SUSPENDED));
}

#[test]
#[ignore = "needs root"]
fn server_that_starts_second_keeps_everything_until_the_user_chooses_it() {
    let hosts = Hosts::new(2);
    let [a, mut b] = take_over_in_turn(&hosts);
    b.power_on(&hosts, 1);
    b.expect_starts("db", 4);
    b.expect_refusal("store choose b --yes", "there is nothing to choose");

    hosts[0].set_link_up(true);
    a.expect_refusal("up --detach", SUSPENDED);
    b.wait_for_output("get alerts -A -o yaml", "CompetingTakeovers");
    assert!(b.run("why node/a").contains("`stead store choose a` on a"));
    for line in ["get pods", "takeover b --yes", "store reset --yes"] {
        a.expect_refusal(line, "store choose a");
    }
    a.expect_refusal("store choose b --yes", "run this command there");
    a.expect_refusal("store choose a", "nothing was changed");
    // It also stays suspended without the other.
    hosts[1].set_link_up(false);
    a.crash();
    a.expect_refusal("up --detach", SUSPENDED);
    hosts[1].set_link_up(true);
    let (volume, starts) = volume_with(&a, "only-on-a");
    assert!(!volume.contains("-superseded-") && starts == 3, "{volume} has {starts} starts");

    run_section("Two servers have taken over from each other", &[&a]);
    a.expect_starts("db", 4);
    assert_chosen("a", &b, "b");
}

#[test]
#[ignore = "needs root"]
fn nightly_one_of_two_servers_that_start_together_serves_and_can_be_chosen() {
    let hosts = Hosts::new(2);
    let [a, b] = take_over_in_turn(&hosts);
    hosts[0].set_link_up(true);
    hosts[1].set_link_up(true);
    let started = std::thread::scope(|scope| {
        let starts = [&a, &b].map(|server| scope.spawn(|| server.try_run("up --detach").status.success()));
        starts.map(|start| start.join().expect("the command ends"))
    });
    let [(serving, serving_name), (other, other_name)] = match started {
        [true, false] => [(&a, "a"), (&b, "b")],
        [false, true] => [(&b, "b"), (&a, "a")],
        _ => panic!("not exactly one server has started: {started:?}"),
    };
    serving.expect_starts("db", 4);
    serving.wait_for_output("why", SUSPENDED);
    assert_eq!(volume_with(other, &format!("only-on-{other_name}")).1, 3);
    serving.run(&format!("store choose {serving_name} --yes"));
    assert_chosen(serving_name, other, other_name);
    serving.expect_starts("db", 4);
}
