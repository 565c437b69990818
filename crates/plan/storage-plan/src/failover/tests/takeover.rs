//! The plans of `stead takeover`.

use super::*;
use crate::failover::takeover::Request;

fn request() -> Request {
    Request { lost: ["a".to_owned()].into(), ..Request::default() }
}

#[test]
fn survivor_that_was_down_is_a_hazard_until_the_user_accepts_it() {
    assert_eq!(request().plan_start(false).hazards, []);
    assert_eq!(request().plan_start(true).hazards[0].choices[0].arguments, ["--accept-outdated"]);
    assert_eq!(Request { accepts_outdated: true, ..request() }.plan_start(true).hazards, []);
}

#[test]
fn node_that_does_not_respond_is_a_hazard_until_the_user_names_it() {
    let hazards = |node: Value, request: Request| {
        let mut cluster = cluster();
        cluster.put("Node", "c", json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}));
        cluster.put("Node", "c", node);
        let world = cluster.world();
        let promotions = request.plan_promotions(&world, IN_AN_HOUR);
        assert_eq!(promotions.groups.len(), 1);
        promotions.plan.hazards
    };
    assert_eq!(hazards(json!({}), request())[0].choices[1].arguments, ["--without-node", "c"]);
    assert_eq!(hazards(json!({}), Request { without_nodes: ["c".to_owned()].into(), ..request() }), []);
    assert_eq!(hazards(json!({}), Request { lost: ["a", "c"].map(str::to_owned).into(), ..request() }), []);
    assert_eq!(hazards(annotated(WITNESS, "true"), request()), []);
}
