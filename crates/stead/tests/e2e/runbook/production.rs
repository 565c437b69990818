//! Runs `docs/start/production.md` on two servers, and checks `stead status` after each step.

use std::path::Path;

use super::Node;
use crate::backups::bucket::Bucket;
use crate::guides::Guide;
use crate::harness::{Hosts, poll};
use crate::protection::{expect_findings, findings};

/// Opens a page whose `stead protect` uses a bucket on the last host.
pub(super) fn guide_with_bucket(page: &str, hosts: &Hosts, storage: &Path) -> (Bucket, Guide) {
    let dir = storage.to_owned();
    let host = hosts.share(hosts.count() - 1);
    let address = format!("10.0.0.{}:9000", hosts.count());
    let serve = move || {
        host.enter_network();
        Bucket::serve_at(&dir, &address)
    };
    let bucket = std::thread::spawn(serve).join().expect("a bucket");
    let credentials = bucket.env_vars().map(|(name, value)| format!("{name}={value}")).join(" ");
    (bucket, Guide::open(page).replace("$ stead protect", &format!("$ {credentials} stead protect")))
}

#[test]
#[ignore = "needs root"]
fn protected_database_survives_an_update_a_deletion_and_a_lost_node() {
    let hosts = Hosts::new(3);
    let storage = tempfile::tempdir().expect("a directory");
    let (_bucket, guide) = guide_with_bucket("start/production.md", &hosts, storage.path());
    let mut a = Node(hosts.up(0, &["postgres"], &["--links=routes"]));

    guide.run(&a, "1. Deploy");
    let b = Node(hosts.join(1, &a.run("node token"), &["postgres"], &["--control-plane"]));
    a.wait_for_output("store show", "2 of 2 are healthy");
    expect_findings(&a, "", &["unprotected statefulset/db: no backup"]);

    for step in ["2. Protect", "3. Undo a bad update", "4. Restore a deleted namespace"] {
        guide.run(&a, step);
        expect_findings(&a, "", &[]);
    }
    assert_eq!(a.field("pod/db-0 -n shop", ".spec.containers[0].image"), "postgres:17");
    assert_eq!(a.field("pod/db-0 -n shop", ".spec.nodeName"), "a");
    assert_ne!(a.field("standbycopy/data-db-0 -n shop", ".status.syncTime"), "");
    a.write("stored");

    a.power_off(&hosts, 0);
    b.wait_for_output("status", "stead takeover a");
    b.expect_failure("status");
    let guide =
        guide.replace("$ stead takeover", &format!("$ stead --data-dir '{}' takeover", b.dir().display()));
    guide.run(&b, "5. Take over from a lost machine");
    poll(|| {
        let found = findings(&b, "").join("\n");
        let is_true =
            found.contains("unprotected statefulset/db") && !found.contains("broken statefulset/db");
        is_true.then_some(()).ok_or(found)
    });
}
