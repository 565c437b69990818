use jiff::ToSpan;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

const MI: u64 = 1 << 20;
/// Upstream's, where images lie on the same disk as all else.
const UPSTREAM: &str = "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%";

fn start() -> Timestamp {
    "2026-01-01T00:00:00Z".parse().unwrap()
}

fn room(available: u64, capacity: u64) -> Room {
    Room { available, capacity }
}

/// A machine of 1000 Mi of memory, 1000 Mi of disk and 1000 files, of which so much is left.
fn left(memory: u64, disk: u64, inodes: u64) -> Observed {
    Observed {
        memory: room(memory * MI, 1000 * MI),
        disk: room(disk * MI, 1000 * MI),
        inodes: room(inodes, 1000),
    }
}

fn short_of(thresholds: &str, observed: &Observed) -> Vec<&'static str> {
    let thresholds: Thresholds = thresholds.parse().unwrap();
    thresholds.met(observed).into_iter().map(|lack| lack.resource.name()).collect()
}

fn lack(resource: Resource) -> Lack {
    let observed = left(99, 99, 49);
    let thresholds: Thresholds = UPSTREAM.parse().unwrap();
    thresholds.met(&observed).into_iter().find(|lack| lack.resource == resource).unwrap()
}

/// A pod with one container, `main`, with these resources and more of its spec.
#[expect(clippy::needless_pass_by_value, reason = "json! literals read best as they are")]
fn pod(name: &str, priority: i32, resources: Value, more: Value) -> Pod {
    let mut pod = json!({"metadata": {"name": name, "namespace": "default", "uid": name},
        "spec": {"priority": priority, "containers": [{"name": "main", "resources": resources}]}});
    for (field, value) in more.as_object().into_iter().flatten() {
        pod["spec"][field] = value.clone();
    }
    serde_json::from_value(pod).unwrap()
}

fn asks(resource: &str, amount: &str) -> Value {
    json!({"requests": {resource: amount}})
}

/// So many Mi of memory, and as many on disk.
fn uses(amount: u64) -> PodUse {
    let disk = DiskUse { bytes: amount * MI, inodes: amount };
    let main = ContainerUse { memory: amount * MI, disk };
    PodUse { memory: amount * MI, containers: [("main".to_owned(), main)].into(), ..PodUse::default() }
}

#[test]
fn so_much_must_be_left_unless_somebody_says_otherwise() {
    let check = |observed, expected: &[&str]| {
        assert_eq!(short_of(DEFAULT_THRESHOLDS, &observed), expected, "{observed:?}");
    };
    check(left(100, 500, 50), &[]);
    check(left(99, 500, 50), &["memory"]);
    check(left(100, 499, 50), &["ephemeral-storage"]);
    check(left(100, 500, 49), &["inodes"]);
    check(left(0, 0, 0), &["memory", "ephemeral-storage", "inodes"]);
    assert_eq!(Thresholds::default(), DEFAULT_THRESHOLDS.parse().unwrap());
}

#[test]
fn thresholds_are_written_as_for_a_kubelet() {
    let some = left(500, 500, 500);
    let check = |text: &str, expected: &[&str]| assert_eq!(short_of(text, &some), expected, "{text}");
    check("", &[]);
    check("nodefs.available<501Mi, memory.available<50.1%", &["memory", "ephemeral-storage"]);
    check("memory.available<100%,nodefs.available<0%", &[]);
    check("memory.available<1Gi,memory.available<1Mi", &[]);
    check("imagefs.available<60%,imagefs.inodesFree<501", &["ephemeral-storage", "inodes"]);
    // Some file systems make as many files as there is room for, and count none.
    let endless = Observed { inodes: room(0, 0), ..some };
    assert_eq!(short_of("nodefs.inodesFree<5", &endless), [""; 0]);
    for (text, why) in [
        ("memory.available", "\"memory.available\" is not like memory.available<100Mi"),
        (
            "pid.available<5%",
            "there is no signal \"pid.available\": use one of memory.available, nodefs.available, nodefs.inodesFree, \
             imagefs.available, imagefs.inodesFree",
        ),
        (
            "memory.available<-1Mi",
            "memory.available<-1Mi: write an amount above 0 (100Mi), or a share up to 100% (10%)",
        ),
        (
            "nodefs.available<101%",
            "nodefs.available<101%: write an amount above 0 (100Mi), or a share up to 100% (10%)",
        ),
    ] {
        assert_eq!(text.parse::<Thresholds>().unwrap_err().to_string(), why);
    }
}

#[test]
fn a_shortage_is_told_for_some_time_after_it() {
    let (mut pressure, mut now) = (Pressure::default(), start());
    let told = |pressure: &Pressure, now| pressure.conditions(TRANSITION_PERIOD, now);
    assert_eq!(told(&pressure, now), []);
    pressure.note(&[lack(Resource::Memory)], now);
    now = now.checked_add(1.minutes()).unwrap();
    pressure.note(&[lack(Resource::Inodes)], now);
    assert_eq!(told(&pressure, now), Condition::ALL);
    pressure.note(&[], now);
    now = now.checked_add(4.minutes()).unwrap();
    assert_eq!(told(&pressure, now), [Condition::DiskPressure]);
    assert_eq!(told(&pressure, now.checked_add(1.minutes()).unwrap()), []);
}

/// Who is evicted, one after the other, until nobody is left that may be.
fn order(resource: Resource, mut pods: Vec<(Pod, PodUse)>) -> Vec<String> {
    let mut order = Vec::new();
    loop {
        let candidates: Vec<(&Pod, PodUse)> = pods.iter().map(|(pod, used)| (pod, used.clone())).collect();
        let Some((place, _)) = choose(&lack(resource), &candidates) else { return order };
        order.push(pods.remove(place).0.metadata.name.unwrap());
    }
}

#[test]
fn who_uses_more_than_it_asked_for_goes_first_then_who_matters_least_then_who_uses_most() {
    for resource in [Resource::Memory, Resource::EphemeralStorage] {
        let name = resource.name();
        let pods = vec![
            (pod("modest", -10, asks(name, "500Mi"), json!({})), uses(400)),
            (pod("greedy", 0, asks(name, "100Mi"), json!({})), uses(300)),
            (pod("greedier", 0, json!({}), json!({})), uses(201)),
            (pod("precious", 1000, json!({}), json!({})), uses(900)),
            (pod("cheap", -5, json!({}), json!({})), uses(1)),
            (pod("node-agent", 2_000_001_000, json!({}), json!({})), uses(999)),
        ];
        assert_eq!(order(resource, pods), ["cheap", "greedier", "greedy", "precious", "modest"], "{name}");
    }
}

#[test]
fn what_counts_of_the_disk_is_all_that_goes_with_the_pod() {
    let mut cache = uses(1);
    cache.volumes.insert("cache".to_owned(), DiskUse { bytes: 10 * MI, inodes: 1 });
    let pods = vec![
        (pod("logs", 0, json!({}), json!({})), uses(10)),
        (pod("cache", 0, json!({}), json!({})), cache),
    ];
    assert_eq!(order(Resource::EphemeralStorage, pods.clone()), ["cache", "logs"]);
    assert_eq!(order(Resource::Inodes, pods), ["logs", "cache"]);
}

#[test]
fn nobody_goes_from_a_disk_that_is_full_of_something_else() {
    let thresholds: Thresholds = UPSTREAM.parse().unwrap();
    let chosen = |observed: &Observed, used: u64| {
        let (pod, lack) = (pod("db", 0, json!({}), json!({})), &thresholds.met(observed)[0]);
        choose(lack, &[(&pod, uses(used))]).is_some()
    };
    // 100 Mi should be left. Claims and the machine's own files may have the rest.
    assert!(!chosen(&left(500, 60, 500), 39));
    assert!(chosen(&left(500, 60, 500), 40));
    assert!(!chosen(&left(500, 500, 10), 39));
    assert!(chosen(&left(60, 500, 500), 1), "without memory the kernel would choose");
}

#[test]
fn an_evicted_pod_is_told_what_was_short_and_what_it_used() {
    let told = |resource, asked: Value| {
        let pod = pod("web", 0, asked, json!({}));
        let (_, eviction) = choose(&lack(resource), &[(&pod, uses(300))]).unwrap();
        assert!(eviction.is_disruption);
        eviction.message
    };
    assert_eq!(
        told(Resource::Memory, asks("memory", "100Mi")),
        "The node was low on resource: memory. Threshold quantity: 100Mi, available: 99Mi. \
         Container main was using 300Mi, request is 100Mi, has larger consumption of memory. "
    );
    assert_eq!(
        told(Resource::EphemeralStorage, json!({})),
        "The node was low on resource: ephemeral-storage. Threshold quantity: 100Mi, available: 99Mi. \
         Container main was using 300Mi, request is 0, has larger consumption of ephemeral-storage. "
    );
    assert_eq!(
        told(Resource::Inodes, json!({})),
        "The node was low on resource: inodes. Threshold quantity: 50, available: 49. "
    );
}

proptest! {
    /// Of whoever stays, none should have gone before the one that goes.
    #[test]
    fn nobody_goes_before_who_should(given in prop::collection::vec((0u64..4, 0u64..4, -1i32..2, any::<bool>()), 0..6)) {
        let pods: Vec<(Pod, PodUse)> = given.iter().enumerate().map(|(i, (asked, used, priority, critical))| {
            let priority = if *critical { 2_000_000_000 } else { *priority };
            (pod(&i.to_string(), priority, asks("memory", &format!("{asked}Mi")), json!({})), uses(*used))
        }).collect();
        let candidates: Vec<(&Pod, PodUse)> = pods.iter().map(|(pod, used)| (pod, used.clone())).collect();
        let chosen = choose(&lack(Resource::Memory), &candidates);
        prop_assert_eq!(chosen.is_none(), given.iter().all(|(.., critical)| *critical));
        if let Some((place, _)) = chosen {
            let (asked, used, priority, critical) = given[place];
            prop_assert!(!critical);
            for (other_asked, other_used, other_priority, _) in given.iter().filter(|(.., critical)| !critical) {
                let (over, other_over) = (used > asked, other_used > other_asked);
                prop_assert!(over || !other_over, "one within its requests went before one beyond them");
                if over == other_over {
                    prop_assert!(priority <= *other_priority);
                    if priority == *other_priority {
                        prop_assert!(used + other_asked >= other_used + asked);
                    }
                }
            }
        }
    }
}

#[test]
fn a_pod_goes_for_limits_of_its_own() {
    let limit = |amount: &str| json!({"limits": {"ephemeral-storage": amount}});
    let check = |pod: &Pod, used: PodUse, expected: Option<&str>| {
        assert!(has_limits(pod));
        let found = over_limit(pod, &used);
        assert!(!found.as_ref().is_some_and(|eviction| eviction.is_disruption));
        assert_eq!(found.map(|eviction| eviction.message).as_deref(), expected);
    };
    let one = pod("one", 0, limit("8Mi"), json!({}));
    check(&one, uses(8), None);
    check(
        &one,
        uses(9),
        Some("Pod ephemeral local storage usage exceeds the total limit of containers 8Mi. "),
    );
    let idle = json!({"name": "idle", "resources": limit("8Mi")});
    let main = json!({"name": "main", "resources": limit("8Mi")});
    let two = pod("two", 0, json!({}), json!({"containers": [idle, main]}));
    check(&two, uses(9), Some("Container main exceeded its local ephemeral storage limit \"8Mi\". "));
    check(
        &two,
        uses(17),
        Some("Pod ephemeral local storage usage exceeds the total limit of containers 16Mi. "),
    );

    let volumes = json!({"volumes": [{"name": "cache", "emptyDir": {"sizeLimit": "1Mi"}},
        {"name": "scratch", "emptyDir": {"sizeLimit": "1Mi", "medium": "Memory"}}]});
    let cached = pod("cached", 0, json!({}), volumes.clone());
    let mut used = uses(100);
    used.volumes.insert("cache".to_owned(), DiskUse { bytes: MI, inodes: 1 });
    check(&cached, used.clone(), None);
    used.volumes.insert("cache".to_owned(), DiskUse { bytes: MI + 4096, inodes: 2 });
    check(&cached, used.clone(), Some("Usage of EmptyDir volume \"cache\" exceeds the limit \"1Mi\". "));
    check(&pod("critical", 2_000_000_000, json!({}), volumes), used, None);
    assert!(!has_limits(&pod("free", 0, asks("ephemeral-storage", "1Mi"), json!({}))));
}

#[test]
fn init_containers_count_with_the_sidecars_before_them() {
    let container = |name: &str, amount: &str, policy: Value| json!({"name": name, "restartPolicy": policy, "resources": {"limits": {"ephemeral-storage": amount}}});
    let init = json!({"initContainers": [container("proxy", "1Mi", "Always".into()), container("setup", "9Mi", Value::Null)]});
    let total = |main: &str| {
        let pod = pod("p", 0, json!({"limits": {"ephemeral-storage": main}}), init.clone());
        over_limit(&pod, &uses(1000)).unwrap().message
    };
    assert!(total("2Mi").contains("of containers 10Mi."), "{}", total("2Mi"));
    assert!(total("20Mi").contains("of containers 21Mi."), "{}", total("20Mi"));
}

#[test]
fn images_go_when_nothing_has_used_them_for_longest() {
    let minutes = |count: i64| start().checked_add(count.minutes()).unwrap();
    let mut uses = ImageUses::default();
    let mut at = |now: i64, images: &[(&str, i64, bool)]| {
        let images = images.iter().map(|(id, came, is_used)| ((*id).to_owned(), minutes(*came), *is_used));
        uses.note(images, minutes(now));
        uses.unused(minutes(now))
    };
    assert_eq!(at(1, &[("a", 0, true), ("b", 0, false)]), [""; 0], "they just came");
    assert_eq!(at(5, &[("a", 0, false), ("b", 0, true), ("c", 4, false)]), ["a"]);
    assert_eq!(
        at(9, &[("a", 0, false), ("b", 0, false), ("c", 4, false), ("d", 0, false)]),
        ["d", "c", "a", "b"]
    );
    assert_eq!(at(10, &[("a", 0, true), ("b", 0, true)]), [""; 0]);
}

#[test]
fn images_go_from_85_percent_down_to_80() {
    let band = Band::default();
    let check = |available: u64, expected: bool| {
        assert_eq!(band.is_passed(room(available, 1000)), expected, "{available}");
    };
    check(160, false);
    check(159, true);
    check(0, true);
    assert_eq!(band.target(room(0, 1000)), 200);
    assert!(!Band { high: 100, low: 80 }.is_passed(room(0, 1000)));
    assert!(!band.is_passed(room(0, 0)), "nothing is known");
}

#[test]
fn a_node_that_is_short_takes_only_who_can_bear_it() {
    let node = |conditions: &[&str]| -> Node {
        let conditions: Vec<Value> =
            conditions.iter().map(|kind| json!({"type": kind, "status": "True"})).collect();
        serde_json::from_value(json!({"status": {"conditions": conditions}})).unwrap()
    };
    let of_class = |class: &str, priority: i32, tolerations: Value| {
        let mut pod = pod("p", priority, json!({}), json!({"tolerations": tolerations}));
        pod.status = serde_json::from_value(json!({"qosClass": class})).unwrap();
        pod
    };
    let refused = |conditions: &[&str], pod: &Pod| admit(&node(conditions), pod).err().map(|why| why.message);
    let plain = of_class("BestEffort", 0, json!([]));
    let (memory, disk) = (&["MemoryPressure"][..], &["DiskPressure"][..]);
    assert_eq!(refused(&["Ready"], &plain), None);
    assert_eq!(refused(memory, &plain).as_deref(), Some("The node had condition: [MemoryPressure]. "));
    assert_eq!(refused(disk, &plain).as_deref(), Some("The node had condition: [DiskPressure]. "));
    let burstable = of_class("Burstable", 0, json!([]));
    assert_eq!(refused(memory, &burstable), None);
    assert!(refused(disk, &burstable).is_some());
    assert!(refused(&["DiskPressure", "MemoryPressure"], &burstable).is_some());
    let tolerant = of_class(
        "BestEffort",
        0,
        json!([{"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}]),
    );
    assert_eq!(refused(memory, &tolerant), None);
    assert!(refused(disk, &tolerant).is_some());
    assert_eq!(refused(disk, &of_class("BestEffort", 2_000_000_000, json!([]))), None);
}
