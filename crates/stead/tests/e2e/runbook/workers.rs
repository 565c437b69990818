//! A worker that is given the token of another cluster.

use super::Node;
use crate::harness::{Hosts, until};

#[test]
#[ignore = "needs root"]
fn worker_joins_only_a_cluster_that_replaces_its_own_and_keeps_its_volumes() {
    let hosts = Hosts::new(3);
    let mut a = Node(hosts.up(0, &[], &["--links=routes"]));
    let b = Node(hosts.join(1, &a.run("node token --worker"), &["busybox"], &[]));
    a.start_set("db", "b", true);
    let volume = a.field("pvc/data-db-0", ".spec.volumeName");
    let join = |server: &Node| {
        format!("{} --detach", server.run("node token --worker").trim().trim_start_matches("stead "))
    };

    let other = Node(hosts.up(2, &[], &["--links=routes"]));
    b.expect_refusal(&join(&other), "belongs to another cluster");
    a.expect_starts("db", 1);

    // The server is reinstalled without a backup.
    a.0.down();
    std::fs::remove_dir_all(a.dir()).expect("nothing is mounted there");
    a.0.up();
    b.run(&join(&a));
    a.wait("condition=Ready", "node/b");
    let instance = datadir::Instance::find(b.dir()).expect("a data directory");
    until("the old cluster's pod has stopped", || !instance.has_sandboxes());
    assert!(b.wait_for_output("volume ls", "Found").contains(&volume));
    let starts = std::fs::read_to_string(b.dir().join("volumes").join(volume).join("data/starts"));
    assert_eq!(starts.expect("the data is kept"), "started\n");
}
