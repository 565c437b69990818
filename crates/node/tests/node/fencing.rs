//! A node that ends its pods when it is not heard, and what it does when it is heard again.

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use planner::fencing::{FENCE_AFTER, FENCED_ANNOTATION};
use serde_json::json;

use crate::fixture::TestNode;

/// Longer than anything here takes on a busy machine: what ends pods is what the lease says.
const FENCE_TIMEOUT: Duration = Duration::from_secs(100);

fn has_failed(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Failed"))
}

#[test]
fn fenced_pods_terminate_before_node_accepts_new_ones() {
    let mut fixture = TestNode::start();
    fixture.crash();
    fixture.fence_after = Some(FENCE_TIMEOUT);
    fixture.up();
    fixture.wait_for_lease_annotation(FENCE_AFTER, Some("100"));
    fixture.create("db-0", &json!({}));
    fixture.wait_ready("db-0");
    fixture.mark_fenced();
    let deadline = fixture.fence_deadline().expect("a promise");
    fixture.pod_until("db-0", has_failed);
    fixture.wait_for_lease_annotation(FENCED_ANNOTATION, None);
    fixture.create("db-1", &json!({}));
    fixture.wait_ready("db-1");
    fixture.wait_for_lease_annotation(FENCE_AFTER, Some("100"));
    // It is heard again, and shims are told a moment after the lease.
    let started = Instant::now();
    while fixture.fence_deadline().expect("a promise") <= deadline {
        assert!(started.elapsed() < FENCE_TIMEOUT, "pods may run on");
        std::thread::yield_now();
    }

    // The same, heard of by a stead that has just been started.
    fixture.crash();
    fixture.mark_fenced();
    fixture.up();
    fixture.pod_until("db-1", has_failed);
    fixture.wait_for_lease_annotation(FENCED_ANNOTATION, None);

    // Nobody promises anything any more: the lease says so first.
    fixture.crash();
    fixture.fence_after = None;
    fixture.up();
    fixture.wait_for_lease_annotation(FENCE_AFTER, None);
    assert_eq!(fixture.fence_deadline(), None);
}
