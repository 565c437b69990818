//! Tests of eviction under disk pressure.

use serde_json::json;

use crate::fixture::{TestNode, is_ready};
use crate::flaky::FailPoint;

#[test]
#[ignore = "needs root"]
fn eviction_waits_for_background_deletions() {
    let mut node = TestNode::start_on_small_disk();
    let container = json!({"name": "main", "image": "app", "command": ["run"],
        "volumeMounts": [{"name": "cache", "mountPath": "/cache"}]});
    let uid = node
        .create("db", &json!({"containers": [container], "volumes": [{"name": "cache", "emptyDir": {}}]}));
    node.wait_ready("db");
    std::fs::write(node.volumes_of(&uid).join("cache/full"), vec![1; 10 << 20]).unwrap();
    node.crash();
    node.eviction_hard = "nodefs.available<50%";
    node.runtime.fail(Some(FailPoint::SlowDeletions));
    node.up();

    node.runtime_until(|runtime| runtime.failures() > 0);
    assert!(is_ready(&node.pod("db")) && node.events("db", "Evicted").is_empty());
    node.runtime.fail(None);
    assert!(node.event("db", "Evicted").contains("ephemeral-storage"));
}
