//! Pods that want to be near others, apart from them, or spread with them.

use planner::World;
use planner::scheduler::{PLACED, reserve};
use serde_json::{Value, json};

use crate::scheduling::{node, placed, pod};
use crate::sim::Sim;
use crate::why::why;

const HOST: &str = "kubernetes.io/hostname";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// A cluster with these nodes, each in a zone, and without `node-a` of other stories.
fn cluster(nodes: &[(&str, &str)]) -> Sim {
    let mut sim = Sim::new();
    sim.remove("Node", "node-a", &[]);
    for (name, zone) in nodes {
        sim.make(node(name, json!({HOST: name, "zone": zone})));
    }
    sim.settle();
    sim
}

/// A pod of an app, with a spec.
fn of(name: &str, app: &str, spec: Value) -> Value {
    let mut pod = pod(name, spec);
    pod["metadata"]["labels"] = json!({"app": app});
    pod
}

fn term(app: &str, key: &str) -> Value {
    json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key})
}

fn apart(term: Value) -> Value {
    json!({"affinity": {"podAntiAffinity": {REQUIRED: [term]}}})
}

fn near(term: Value) -> Value {
    json!({"affinity": {"podAffinity": {REQUIRED: [term]}}})
}

/// Where each pod is, after it was made and all have come to rest.
fn follow(sim: &mut Sim, pods: &[Value]) -> Vec<String> {
    let name = |pod: &Value| pod["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    for pod in pods {
        sim.make(pod.clone());
        sim.settle();
    }
    pods.iter().map(|pod| placed(sim, &name(pod))).collect()
}

#[test]
fn replicas_that_keep_apart_wait_for_a_node_of_their_own() {
    let mut sim = cluster(&[("a", "east")]);
    let pods = ["db-0", "db-1"].map(|name| of(name, "db", apart(term("db", HOST))));
    let expect = "0/1 nodes are available: 1 node(s) didn't match pod anti-affinity rules.";
    assert_eq!(follow(&mut sim, &pods), ["a", expect]);
    sim.make(node("b", json!({HOST: "b"})));
    sim.settle();
    assert_eq!(placed(&sim, "db-1"), "b");
}

#[test]
fn a_pod_that_keeps_apart_keeps_others_away_that_do_not() {
    let mut sim = cluster(&[("a", "east"), ("b", "east"), ("c", "west")]);
    let alone = of("alone", "db", apart(term("web", "zone")));
    assert_eq!(
        follow(&mut sim, &[alone, of("web", "web", json!({})), of("db", "db", json!({}))]),
        ["a", "c", "b"]
    );
    sim.remove("Node", "c", &[]);
    sim.settle();
    let expect = "0/2 nodes are available: 2 node(s) didn't satisfy existing pods anti-affinity rules.";
    assert_eq!(follow(&mut sim, &[of("more", "web", json!({}))]), [expect]);
    sim.remove("Pod", "alone", &[]);
    sim.settle();
    assert_eq!(placed(&sim, "more"), expect, "it has not ended yet");
    sim.finish("alone");
    sim.settle();
    assert_ne!(placed(&sim, "more"), expect);
}

#[test]
fn the_first_of_a_group_that_wants_to_be_together_begins_anywhere_and_the_others_follow() {
    let mut sim = cluster(&[("a", "east"), ("b", "west"), ("c", "west")]);
    let mut busy = pod("busy", crate::scheduling::asking(json!({"cpu": "3"})));
    busy["spec"]["nodeName"] = "a".into();
    let group = ["g-0", "g-1", "g-2"].map(|name| of(name, "g", near(term("g", "zone"))));
    sim.make(busy);
    let places = follow(&mut sim, &group);
    assert!(places.iter().all(|place| ["b", "c"].contains(&place.as_str())), "{places:?}");
    // Who wants to be near others waits for them.
    let expect = "0/3 nodes are available: 3 node(s) didn't match pod affinity rules.";
    assert_eq!(follow(&mut sim, &[of("side", "side", near(term("main", HOST)))]), [expect]);
    let main = of("main", "main", json!({"nodeSelector": {HOST: "a"}}));
    assert_eq!(follow(&mut sim, &[main]), ["a"]);
    assert_eq!(placed(&sim, "side"), "a");
}

#[test]
fn who_was_put_on_a_node_by_hand_is_found_by_who_waits_for_it() {
    let mut sim = cluster(&[("a", "east"), ("b", "west")]);
    follow(&mut sim, &[of("side", "side", near(term("main", HOST)))]);
    assert_eq!(follow(&mut sim, &[of("main", "main", json!({"nodeName": "b"}))]), ["b"]);
    assert_eq!(placed(&sim, "side"), "b");
}

#[test]
fn terms_mean_pods_of_the_namespaces_that_they_name() {
    let placed_beside = |more: Value| {
        let mut sim = cluster(&[("a", "east")]);
        sim.make(json!({"apiVersion": "v1", "kind": "Namespace",
            "metadata": {"name": "other", "labels": {"team": "data"}}}));
        let mut there = of("there", "db", json!({"nodeName": "a"}));
        there["metadata"]["namespace"] = "other".into();
        sim.make(there);
        let mut term = term("db", HOST);
        more.as_object().into_iter().flatten().for_each(|(field, value)| term[field] = value.clone());
        follow(&mut sim, &[of("new", "db", apart(term))])[0] == "a"
    };
    assert!(placed_beside(json!({})), "its own namespace");
    assert!(!placed_beside(json!({"namespaces": ["other"]})));
    assert!(!placed_beside(json!({"namespaceSelector": {}})), "all");
    assert!(!placed_beside(json!({"namespaceSelector": {"matchLabels": {"team": "data"}}})));
    assert!(placed_beside(json!({"namespaceSelector": {"matchLabels": {"team": "web"}}})));
}

#[test]
fn label_keys_compare_with_the_pods_own_values() {
    let placed_beside = |keys: Value| {
        let mut sim = cluster(&[("a", "east")]);
        let revised = |name: &str, revision: &str, spec: Value| {
            let mut pod = of(name, "db", spec);
            pod["metadata"]["labels"]["revision"] = revision.into();
            pod
        };
        let mut term = term("db", HOST);
        keys.as_object().into_iter().flatten().for_each(|(field, value)| term[field] = value.clone());
        let new = |name, revision| revised(name, revision, apart(term.clone()));
        let pods = [revised("old", "1", json!({})), new("same", "1"), new("next", "2")];
        let places = follow(&mut sim, &pods);
        [places[1] == "a", places[2] == "a"]
    };
    assert_eq!(placed_beside(json!({})), [false, false]);
    assert_eq!(placed_beside(json!({"matchLabelKeys": ["revision"]})), [false, true]);
    assert_eq!(placed_beside(json!({"mismatchLabelKeys": ["revision"]})), [true, false]);
}

fn spread(constraint: Value) -> Value {
    let mut whole = json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}}});
    constraint.as_object().into_iter().flatten().for_each(|(field, value)| whole[field] = value.clone());
    json!({"topologySpreadConstraints": [whole]})
}

/// How many of four pods with this constraint are in each of the zones, and what the last one is told that waits.
fn zones(sim: &mut Sim, constraint: Value) -> (usize, usize, String) {
    let pods = ["w-0", "w-1", "w-2", "w-3"].map(|name| of(name, "web", spread(constraint.clone())));
    let places = follow(sim, &pods);
    let of_zone = |nodes: &[&str]| places.iter().filter(|place| nodes.contains(&place.as_str())).count();
    let waiting = places.iter().rfind(|place| place.contains(' ')).cloned().unwrap_or_default();
    (of_zone(&["a", "b"]), of_zone(&["c"]), waiting)
}

#[test]
fn pods_are_spread_evenly_where_they_must_be() {
    let nodes = [("a", "east"), ("b", "east"), ("c", "west")];
    let uneven = |nodes| {
        format!(
            "0/{nodes} nodes are available: {nodes} node(s) didn't match pod topology spread constraints."
        )
    };
    let check = |constraint: Value, expect: (usize, usize, &str)| {
        let (east, west, waiting) = zones(&mut cluster(&nodes), constraint.clone());
        assert_eq!((east, west, waiting.as_str()), expect, "{constraint}");
    };
    check(json!({}), (2, 2, ""));
    check(json!({"minDomains": 3}), (1, 1, &uneven(3)));
    let no_label = "0/3 nodes are available: 3 node(s) didn't match pod topology spread constraints (missing required \
                    label).";
    check(json!({"topologyKey": "rack"}), (0, 0, no_label));
    // A zone that takes no pods counts, unless its taints are honored.
    let tainted = |policy: Value| {
        let mut sim = cluster(&nodes);
        sim.edit("Node", "c", |node| node["spec"]["taints"] = json!([{"key": "db", "effect": "NoSchedule"}]));
        zones(&mut sim, policy).0
    };
    assert_eq!((tainted(json!({})), tainted(json!({"nodeTaintsPolicy": "Honor"}))), (1, 4));
}

#[test]
fn one_node_holds_any_number_of_pods_that_are_to_be_spread() {
    let mut sim = cluster(&[("a", "east")]);
    assert_eq!(zones(&mut sim, json!({"topologyKey": HOST})).0, 4);
}

#[test]
fn wishes_decide_between_nodes_that_would_do() {
    let mut sim = cluster(&[("a", "east"), ("b", "east"), ("c", "west")]);
    let wish = |kind: &str, app: &str| {
        let wish = json!({"weight": 100, "podAffinityTerm": term(app, "zone")});
        json!({"affinity": {kind: {"preferredDuringSchedulingIgnoredDuringExecution": [wish]}}})
    };
    let cache = of("cache", "cache", json!({"nodeSelector": {HOST: "c"}}));
    assert_eq!(follow(&mut sim, &[cache, of("near", "x", wish("podAffinity", "cache"))]), ["c", "c"]);
    assert_eq!(follow(&mut sim, &[of("far", "x", wish("podAntiAffinity", "cache"))]), ["a"]);
    assert_eq!(zones(&mut sim, json!({"whenUnsatisfiable": "ScheduleAnyway"})).2, "");
}

#[test]
fn pods_of_a_service_are_spread_over_nodes_though_nobody_asks_for_it() {
    let mut sim = cluster(&[("a", "east"), ("b", "east"), ("c", "west")]);
    sim.make(
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "default"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}}),
    );
    // The emptiest nodes are those where the pods of the service are.
    let mut large = pod("large", crate::scheduling::asking(json!({"cpu": "1", "memory": "2Gi"})));
    large["spec"]["nodeName"] = "c".into();
    sim.make(large);
    let mut places = follow(&mut sim, &["w-0", "w-1", "w-2"].map(|name| of(name, "web", json!({}))));
    places.sort();
    assert_eq!(places, ["a", "b", "c"]);
}

#[test]
fn pods_of_a_replication_controller_are_spread_as_those_of_a_set() {
    let mut sim = cluster(&[("a", "east"), ("b", "east"), ("c", "west")]);
    // The emptiest nodes are others.
    let mut large = pod("large", crate::scheduling::asking(json!({"cpu": "1", "memory": "2Gi"})));
    large["spec"]["nodeName"] = "c".into();
    sim.make(large);
    sim.make(json!({"apiVersion": "v1", "kind": "ReplicationController",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"replicas": 3, "selector": {"app": "web"}, "template": {"metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "web", "image": "a"}]}}}}));
    sim.settle();
    let pods = sim.names("Pod").into_iter().filter(|name| name != "large");
    let mut places: Vec<String> = pods.map(|name| placed(&sim, &name)).collect();
    places.sort();
    assert_eq!(places, ["a", "b", "c"]);
}

#[test]
fn a_pod_is_made_with_its_node_only_where_its_company_suits_it() {
    let mut world = World::default();
    world.apply(("v1", "Node"), node("a", json!({HOST: "a"}))).unwrap();
    let new = |spec| planner::Object::read(PLACED, of("new", "db", spec)).unwrap();
    let alone = new(apart(term("db", HOST)));
    assert_eq!(reserve(&mut world, &alone).as_deref(), Some("a"));
    assert_eq!(reserve(&mut world, &alone), None, "the one that is being made keeps it away");
    assert_eq!(reserve(&mut world, &new(json!({}))), None, "and this one, too");
    // What its class adds to it is not known yet.
    assert_eq!(reserve(&mut world, &new(json!({"runtimeClassName": "vm"}))), None);
}

#[test]
fn why_names_the_pod_that_is_in_the_way_and_the_way_out() {
    let mut sim = cluster(&[("a", "east")]);
    sim.make(json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "default"},
        "spec": {"replicas": 2, "serviceName": "db", "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": {"app": "db"}},
            "template": {"metadata": {"labels": {"app": "db"}}, "spec": {
                "affinity": {"podAntiAffinity": {REQUIRED: [term("db", HOST)]}},
                "containers": [{"name": "db", "image": "a"}]}}}}));
    sim.settle();
    let expect = r#"pod/db-1 has no node: 0/1 nodes are available
└ pod/db-0 runs on node/a, and its podAntiAffinity forbids both on one node; there is no other node
  → let them share a node: set the Helm chart's value for it (often podAntiAffinityPreset: soft)
  → or remove the rule: stead patch statefulset/db --type merge -p '{"spec":{"template":{"spec":{"affinity":{"podAntiAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":null}}}}}}'
"#;
    assert_eq!(why(&sim, "pod/db-1"), expect);
    sim.edit("StatefulSet", "db", |set| {
        set["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"][REQUIRED] = Value::Null;
    });
    sim.settle();
    let expect = "pod/db-1 has no node: 0/1 nodes are available
└ pod/db-0 runs on node/a, and that pod's podAntiAffinity forbids both on one node; there is no other node
  → replace that pod, whose template has changed since: stead delete pod db-0
";
    assert_eq!(why(&sim, "pod/db-1"), expect);
    sim.finish("db-0");
    sim.settle();
    assert_eq!([placed(&sim, "db-0"), placed(&sim, "db-1")], ["a", "a"], "{:#?}", sim.log);
}

#[test]
fn why_tells_of_places_and_of_pods_that_are_missed() {
    let check = |name: &str, spec: Value, expect: &str| {
        let mut sim = cluster(&[("a", "east")]);
        follow(&mut sim, &[of(name, "web", spec)]);
        assert_eq!(why(&sim, &format!("pod/{name}")), expect);
    };
    check(
        "side",
        near(term("main", HOST)),
        "pod/side has no node: 0/1 nodes are available
└ node/a is not near the pods that spec.affinity.podAffinity requires: app=main (kubernetes.io/hostname)
  → start such a pod first, or make it a wish: preferredDuringSchedulingIgnoredDuringExecution
",
    );
    check(
        "web",
        spread(json!({"topologyKey": "topology.kubernetes.io/zone"})),
        "pod/web has no node: 0/1 nodes are available
└ node/a lacks the label topology.kubernetes.io/zone, by which spec.topologySpreadConstraints spread pods
  → say where the node is: stead label node a topology.kubernetes.io/zone=here
",
    );
    let mut sim = cluster(&[("a", "east")]);
    zones(&mut sim, json!({"minDomains": 2}));
    let expect = "pod/w-1 has no node: 0/1 nodes are available
└ with this pod on node/a, pods would be spread more unevenly by zone than spec.topologySpreadConstraints allow
  → set its whenUnsatisfiable to ScheduleAnyway, or add nodes elsewhere
";
    assert_eq!(why(&sim, "pod/w-1"), expect);
}
