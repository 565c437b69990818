//! The compiled rules against what the documentation says, in random clusters that change.

mod reference;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use reference::{End, may_connect};
use serde_json::{Value, json};

use super::*;
use crate::world::{KindName, World};

const SEED: u64 = 24;
const NAMESPACES: [&str; 3] = ["a", "b", "c"];
const PODS: u8 = 6;
/// Somebody who is no pod.
const OUTSIDE: [Ipv4Addr; 2] = [Ipv4Addr::new(192, 0, 2, 7), Ipv4Addr::new(198, 51, 100, 7)];

const POLICY: KindName = ("networking.k8s.io/v1", "NetworkPolicy");
const POD: KindName = ("v1", "Pod");
const NAMESPACE: KindName = ("v1", "Namespace");

/// What a node does with the rules: all that it knows, by uid.
#[derive(Default)]
struct Kernel(BTreeMap<String, PodRules>);

impl Kernel {
    fn learn(&mut self, changes: BTreeMap<String, Option<PodRules>>) {
        for (uid, rules) in changes {
            match rules {
                Some(rules) => {
                    let before = self.0.get(&uid).cloned().unwrap_or_default();
                    assert_ne!(rules, before, "only what changed is told");
                    self.0.insert(uid, rules)
                }
                None => self.0.remove(&uid),
            };
        }
    }

    fn passes(&self, from: &End, to: &End, protocol: &str, port: u16) -> bool {
        let rules = |end: &End| end.uid.as_ref().and_then(|uid| self.0.get(uid)).cloned().unwrap_or_default();
        let (source, target) = (rules(from), rules(to));
        if from.ip == to.ip {
            return true;
        }
        let is_port = |allowed: &Port| match allowed {
            Port::Any => true,
            Port::Range { protocol: of, first, last } => *of == protocol && (*first..=*last).contains(&port),
            Port::Named { protocol: of, name } => {
                *of == protocol && target.ports.contains(&(name.clone(), of, port))
            }
        };
        let lets = |gate: &Option<Arc<Gate>>, other: &PodRules, ip: Ipv4Addr| {
            let is_in = |(first, len): &(Ipv4Addr, u8)| {
                let mask = u32::MAX.checked_shl(32 - u32::from(*len)).unwrap_or(0);
                ip.to_bits() & mask == first.to_bits()
            };
            let is_peer = |peer: &Peer| match peer {
                Peer::Anybody => true,
                Peer::Group(group) => other.groups.contains(group),
                Peer::Block { range, except } => is_in(range) && !except.iter().any(is_in),
            };
            let lets = |rule: &Rule| rule.peers.iter().any(is_peer) && rule.ports.iter().any(is_port);
            gate.as_ref().is_none_or(|gate| gate.rules.iter().any(lets))
        };
        lets(&source.egress, &target, to.ip) && lets(&target.ingress, &source, from.ip)
    }
}

fn labels() -> impl Strategy<Value = Value> {
    let value = || prop::option::of(prop::sample::select(vec!["x", "y"]));
    (value(), value()).prop_map(|(app, tier)| {
        let pairs = [("app", app), ("tier", tier)].into_iter().filter_map(|(key, value)| Some((key, value?)));
        json!(pairs.collect::<BTreeMap<_, _>>())
    })
}

fn selector() -> impl Strategy<Value = Value> {
    let key = || prop::sample::select(vec!["app", "tier"]);
    let operator = prop::sample::select(vec!["In", "NotIn", "Exists", "DoesNotExist"]);
    let term = (key(), operator).prop_map(|(key, operator)| match operator {
        "In" | "NotIn" => json!({"matchExpressions": [{"key": key, "operator": operator, "values": ["x"]}]}),
        _ => json!({"matchExpressions": [{"key": key, "operator": operator}]}),
    });
    prop_oneof![Just(json!({})), labels().prop_map(|labels| json!({"matchLabels": labels})), term]
}

fn peer() -> impl Strategy<Value = Value> {
    let block = prop::sample::select(vec![
        json!({"cidr": "0.0.0.0/0"}),
        json!({"cidr": "0.0.0.0/0", "except": ["10.42.0.0/30", "192.0.2.0/24"]}),
        json!({"cidr": "10.42.0.0/24", "except": ["10.42.0.2/32"]}),
        json!({"cidr": "192.0.2.7/32"}),
        json!({"cidr": "2001:db8::/32"}),
    ]);
    prop_oneof![
        selector().prop_map(|pods| json!({"podSelector": pods})),
        selector().prop_map(|namespaces| json!({"namespaceSelector": namespaces})),
        (selector(), selector()).prop_map(|(n, p)| json!({"namespaceSelector": n, "podSelector": p})),
        block.prop_map(|block| json!({"ipBlock": block})),
    ]
}

fn port() -> impl Strategy<Value = Value> {
    prop::sample::select(vec![
        json!({"port": 80}),
        json!({"port": "web"}),
        json!({"port": "web", "protocol": "UDP"}),
        json!({"port": 80, "endPort": 81, "protocol": "TCP"}),
        json!({"protocol": "SCTP"}),
        json!({"port": 80, "protocol": "UDP"}),
    ])
}

fn policy() -> impl Strategy<Value = Value> {
    let entry = |peers: &'static str| {
        (prop::collection::vec(peer(), 0..3), prop::collection::vec(port(), 0..3))
            .prop_map(move |(all, ports)| json!({peers: all, "ports": ports}))
    };
    let types = prop::sample::select(vec![
        json!(null),
        json!(["Ingress"]),
        json!(["Egress"]),
        json!(["Ingress", "Egress"]),
    ]);
    let (ingress, egress) =
        (prop::collection::vec(entry("from"), 0..3), prop::collection::vec(entry("to"), 0..2));
    (selector(), types, ingress, egress).prop_map(|(pods, types, ingress, egress)| {
        json!({"podSelector": pods, "policyTypes": types, "ingress": ingress, "egress": egress})
    })
}

/// An object in the place of the one of its name.
#[derive(Clone, Debug)]
enum Step {
    Namespace(usize, Value),
    /// Its labels, the number of the port that it calls `web`, and whether it is in the host's network.
    Pod(u8, Value, u16, bool),
    NoPod(u8),
    Policy(usize, u8, Option<Value>),
}

fn step() -> impl Strategy<Value = Step> {
    let namespace = || 0..NAMESPACES.len();
    prop_oneof![
        1 => (namespace(), labels()).prop_map(|(at, labels)| Step::Namespace(at, labels)),
        3 => (0..PODS, labels(), 80_u16..82, prop::bool::weighted(0.1)).prop_map(|(at, l, p, h)| Step::Pod(at, l, p, h)),
        1 => (0..PODS).prop_map(Step::NoPod),
        4 => (namespace(), 0_u8..2, prop::option::weighted(0.8, policy())).prop_map(|(at, n, p)| Step::Policy(at, n, p)),
    ]
}

/// Two pods to a namespace.
fn home(pod: u8) -> &'static str {
    NAMESPACES[usize::from(pod / 2)]
}

impl Step {
    fn take(&self, turn: usize, world: &mut World) -> Option<crate::Change> {
        let made = |world: &mut World, kind, object| world.apply(kind, object).expect("an object");
        match self {
            Self::Namespace(at, labels) => {
                made(world, NAMESPACE, json!({"metadata": {"name": NAMESPACES[*at], "labels": labels}}))
            }
            Self::Pod(at, labels, port, on_host) => {
                let key = Key::new(home(*at), &format!("pod-{at}"));
                let known = world
                    .pods
                    .get(&key.namespace, &key.name)
                    .map(|pod| crate::objects::uid(&pod.metadata).to_owned());
                let uid = known.unwrap_or_else(|| format!("{turn}"));
                // Ports never change: another number is another pod.
                let named = json!({"name": "web", "containerPort": port});
                let is_other = world.pods.get(&key.namespace, &key.name).is_some_and(|pod| {
                    let spec = pod.spec.as_ref().expect("a spec");
                    spec.host_network != Some(*on_host) || json!(spec.containers[0].ports) != json!([named])
                });
                let uid = if is_other { format!("{turn}") } else { uid };
                made(
                    world,
                    POD,
                    json!({
                    "metadata": {"name": key.name, "namespace": key.namespace, "uid": uid, "labels": labels},
                    "spec": {"hostNetwork": on_host, "containers": [{"name": "main", "ports": [named]}]},
                    "status": {"podIP": format!("10.42.0.{}", at + 2)}}),
                )
            }
            Self::NoPod(at) => world.remove(POD, &Key::new(home(*at), &format!("pod-{at}")), 0),
            Self::Policy(at, number, Some(spec)) => made(
                world,
                POLICY,
                json!({
                "metadata": {"name": format!("p{number}"), "namespace": NAMESPACES[*at]}, "spec": spec}),
            ),
            Self::Policy(at, number, None) => {
                world.remove(POLICY, &Key::new(NAMESPACES[*at], &format!("p{number}")), 0)
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 400,
        rng_seed: RngSeed::Fixed(SEED),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// Whatever came and went: who may connect to whom is what the documentation says, for whoever was told of changes
    /// alone.
    #[test]
    fn pods_reach_whom_the_documentation_lets_them_reach(steps in prop::collection::vec(step(), 1..24)) {
        let (mut world, mut enforcer, mut kernel) = (World::default(), Enforcer::default(), Kernel::default());
        for namespace in NAMESPACES {
            world.apply(NAMESPACE, json!({"metadata": {"name": namespace}})).expect("a namespace");
        }
        for (turn, step) in steps.iter().enumerate() {
            let mut changed = Changed::default();
            if let Some(change) = step.take(turn, &mut world) {
                changed.note(&change, "");
            }
            kernel.learn(enforcer.update(&world, changed));
        }
        let pods = world.pods.iter().filter(|pod| is_selectable(pod));
        let ends: Vec<End> = pods.map(|pod| End::of(pod)).chain(OUTSIDE.map(End::outside)).collect();
        for from in &ends {
            for to in &ends {
                for (protocol, port) in [("TCP", 80), ("TCP", 81), ("TCP", 82), ("UDP", 80), ("SCTP", 80)] {
                    let expected = may_connect(&world, from, to, protocol, port);
                    let found = kernel.passes(from, to, protocol, port);
                    prop_assert_eq!(found, expected, "{:?} to {:?}, {} {}", from, to, protocol, port);
                }
            }
        }
    }
}

#[test]
fn without_policies_nothing_is_said() {
    let mut world = World::default();
    let pod = json!({"metadata": {"name": "a", "namespace": "a", "uid": "1"}, "spec": {"containers": []}});
    let change = world.apply(POD, pod).unwrap().unwrap();
    let mut changed = Changed::default();
    assert!(changed.note(&change, ""));
    assert_eq!(Enforcer::default().update(&world, changed), BTreeMap::new());
}

#[test]
fn a_status_of_a_pod_is_no_news() {
    let mut world = World::default();
    let pod = json!({"metadata": {"name": "a", "namespace": "a", "uid": "1"}, "spec": {"containers": []}});
    world.apply(POD, pod.clone()).unwrap();
    let mut ready = pod;
    ready["status"] = json!({"phase": "Running"});
    let change = world.apply(POD, ready).unwrap().unwrap();
    assert!(!Changed::default().note(&change, ""));
}

#[test]
fn one_pod_more_among_a_thousand_is_the_only_one_that_is_told() {
    let mut world = World::default();
    world.apply(NAMESPACE, json!({"metadata": {"name": "a"}})).unwrap();
    let pod = |number: u32| {
        let labels = json!({"app": format!("app-{}", number % 100)});
        json!({"metadata": {"name": format!("pod-{number}"), "namespace": "a", "uid": number.to_string(), "labels": labels},
            "spec": {"containers": []}})
    };
    for number in 0..1000 {
        world.apply(POD, pod(number)).unwrap();
    }
    for number in 0..100 {
        let app = |number: u32| json!({"matchLabels": {"app": format!("app-{}", number % 100)}});
        let spec =
            json!({"podSelector": app(number), "ingress": [{"from": [{"podSelector": app(number + 1)}]}]});
        let meta = json!({"name": format!("policy-{number}"), "namespace": "a"});
        world.apply(POLICY, json!({"metadata": meta, "spec": spec})).unwrap();
    }
    let mut enforcer = Enforcer::default();
    assert_eq!(enforcer.update(&world, Changed::all()).len(), 1000);
    let mut changed = Changed::default();
    changed.note(&world.apply(POD, pod(1000)).unwrap().unwrap(), "");
    let changes = enforcer.update(&world, changed);
    let rules = changes["1000"].as_ref().unwrap();
    assert_eq!((changes.len(), rules.groups.len()), (1, 1));
    assert!(rules.ingress.is_some() && rules.egress.is_none());
}

#[test]
fn a_pod_of_another_node_is_known_by_its_address_as_long_as_it_has_it() {
    let mut world = World::default();
    world.apply(NAMESPACE, json!({"metadata": {"name": "a"}})).unwrap();
    let peers = json!([{"from": [{"podSelector": {"matchLabels": {"app": "x"}}}]}]);
    let spec = json!({"podSelector": {}, "ingress": peers});
    world.apply(POLICY, json!({"metadata": {"name": "p", "namespace": "a"}, "spec": spec})).unwrap();
    let pod = |ip: Option<&str>, phase: &str| {
        json!({"metadata": {"name": "far", "namespace": "a", "uid": "1", "labels": {"app": "x"}},
            "spec": {"containers": [], "nodeName": "b"}, "status": {"podIP": ip, "phase": phase}})
    };
    world.apply(POD, pod(None, "Pending")).unwrap();
    let mut enforcer = Enforcer::on("a");
    assert_eq!(enforcer.update(&world, Changed::all()), BTreeMap::new(), "nobody there yet");
    let mut turn = |ip, phase| {
        let mut changed = Changed::default();
        let is_news = changed.note(&world.apply(POD, pod(ip, phase)).unwrap().unwrap(), "a");
        (is_news, enforcer.update(&world, changed).remove("1").flatten())
    };
    let (is_news, rules) = turn(Some("10.44.0.2"), "Running");
    let rules = rules.unwrap();
    assert!(is_news && rules.ingress.is_none(), "its own node keeps others away from it");
    assert_eq!((rules.groups.len(), rules.elsewhere), (1, Some(Ipv4Addr::new(10, 44, 0, 2))));
    assert!(!turn(Some("10.44.0.2"), "Running").0);
    assert_eq!(turn(Some("10.44.0.2"), "Succeeded"), (true, Some(PodRules::default())), "it has ended");
}

#[test]
fn many_selectors_and_port_names_compile_to_one_group_and_one_alias() {
    let ports: Vec<Value> = (0..20).map(|n| json!({"port": format!("p{n}")})).collect();
    let rule =
        |n| json!({"from": [{"podSelector": {"matchLabels": {"app": format!("a{n}")}}}], "ports": ports});
    let policy = json!({"metadata": {"namespace": "a", "name": "large"},
        "spec": {"podSelector": {}, "ingress": (0..100).map(rule).collect::<Vec<_>>()}});
    let mut world = World::default();
    world.network_policies.insert(serde_json::from_value(policy).unwrap());
    for (app, port) in [("a99", "p19"), ("a100", "p20")] {
        let pod = json!({"metadata": {"namespace": "a", "name": app, "uid": app, "labels": {"app": app}},
            "spec": {"containers": [{"name": "c", "ports": [{"name": port, "containerPort": 80}]}]}});
        world.pods.insert(serde_json::from_value(pod).unwrap());
    }
    let changes = Enforcer::default().update(&world, Changed::all());
    let [listed, unlisted] = ["a99", "a100"].map(|uid| changes[uid].clone().unwrap());
    let [rule] = &listed.ingress.as_ref().unwrap().rules[..] else { panic!("{listed:?}") };
    let ([Peer::Group(group)], [Port::Named { name, .. }]) = (&rule.peers[..], &rule.ports[..]) else {
        panic!("{rule:?}")
    };
    assert_eq!(listed.groups, [Arc::clone(group)].into());
    assert_eq!(listed.ports, [(name.clone(), "TCP", 80)].into());
    assert!(unlisted.groups.is_empty() && unlisted.ports.is_empty());
}
