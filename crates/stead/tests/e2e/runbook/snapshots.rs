//! Restores of the embedded store.

use super::Node;
use crate::harness::Hosts;
use crate::harness::runbook::run_section;

#[test]
fn restore_keeps_volumes_and_never_runs_an_identity_twice() {
    let hosts = Hosts::new(2);
    let a = &Node(hosts.up(0, &["busybox"], &["--links=vxlan"]));
    a.start_set("kept", "a", true);
    a.start_set("deleted", "a", true);
    a.start_set("moved", "a", false);
    a.run("create secret generic login --from-literal=password=swordfish");
    a.wait_for_output("store snapshots", "scheduled-1-");
    a.run("store snapshot");
    assert!(a.expect_failure("store restore nothing --yes").contains("there is no snapshot \"nothing\""));

    // The snapshot knows neither this node, nor its pod, nor the new volume, nor the new key.
    let b = &Node(hosts.join(1, &a.run("node token"), &["busybox"], &[]));
    a.run("delete sts moved deleted --cascade=foreground");
    a.run("delete pvc data-deleted-0");
    a.wait_for_output("volume ls", "InTrash");
    a.start_set("moved", "b", false);
    a.start_set("newer", "a", true);
    let newer_volume = a.field("pvc/data-newer-0", ".spec.volumeName");
    let mark = planner::state_restore::UNCONFIRMED;
    assert!(b.expect_failure(&format!("annotate node b {mark}=1")).contains("is not allowed to set"));
    b.crash();
    for line in ["stop", "secrets rotate-key", "up --detach"] {
        a.run(line);
    }
    let before = a.write("later");

    run_section("Objects were deleted or changed by mistake", &[a]);
    assert!(a.expect_failure("get configmap later").contains("NotFound"));
    assert!(a.write("restored") > before);
    assert_eq!(a.field("secret login", ".data.password"), "c3dvcmRmaXNo");
    a.wait_for_output(
        "get events --field-selector involvedObject.name=moved-0",
        "node b may still run newer pods",
    );
    a.wait_for_output("why pod/moved-0", "node b has not confirmed");
    a.expect_failure("exec moved-0 -- true");
    b.run("up --detach");
    a.expect_starts("moved", 1);
    assert!(!datadir::Instance::find(b.dir()).expect("a data directory").has_sandboxes());
    a.expect_starts("deleted", 2);
    a.run(&format!("volume adopt {newer_volume}"));

    let before = a.write("lost");
    b.run("down");
    a.crash();
    std::fs::write(a.dir().join("state.redb"), [7; 8192]).expect("the store is overwritten");
    println!("{}", a.expect_failure("up --detach"));
    assert!(run_section("The store is damaged", &[a]).contains("the unreadable store is kept in"));
    assert!(a.write("repaired") > before);
    a.wait_for_output("why pod/kept-0", "Running and Ready");
    a.run("node off b");
    a.replace_pod("moved-0");
    a.expect_starts("kept", 1);
    assert!(a.dir().join("volumes").join(newer_volume).join("data/starts").exists());
}
