use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::{Key, KindName, World};
use planner::alert::Alert;
use serde_json::{Value, json};
use storage_plan::change_tracking::{Damage, Forecast, TrackingReport, UntrackedFile};

use super::*;
use crate::growth::next_size;
use crate::measurements::*;

const MI: u64 = 1 << 20;
const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

/// A directory volume of 100Mi on a disk of 1000Mi on node a.
#[derive(Default)]
struct Cluster {
    world: World,
    measured: Measurements,
    firing: Vec<Alert>,
    revision: u64,
}

impl Cluster {
    fn new(limit: Option<&str>) -> Self {
        let mut this = Self::default();
        let annotations = limit.map(|limit| json!({"stead.dev/grow-up-to": limit}));
        let meta = json!({"name": "data", "namespace": "shop", "uid": "1", "annotations": annotations});
        this.add(("v1", "Node"), json!({"metadata": {"name": "a"}}));
        this.allow_expansion(true);
        let claim = json!({"metadata": meta, "status": {"phase": "Bound", "capacity": {"storage": "100Mi"}},
            "spec": {"volumeName": "pv", "storageClassName": "c", "resources": {"requests": {"storage": "100Mi"}}}});
        this.add(("v1", "PersistentVolumeClaim"), claim);
        let volume = json!({"spec": {"claimRef": meta},
            "metadata": {"name": "pv", "annotations": {"pv.kubernetes.io/provisioned-by": "stead.dev/local"}}});
        this.add(("v1", "PersistentVolume"), volume);
        let level = |size| Level { used: 0, capacity: size * MI, trend: Trend::Stable };
        let bytes = level(100);
        let inodes = level(0);
        *this.volume() = VolumeMeasurement {
            uid: "1".into(),
            node: "a".into(),
            size: 100 * MI,
            bytes,
            inodes,
            ..Default::default()
        };
        this.node("a").disks =
            vec![DiskMeasurement { path: "/d".into(), volume_paths: vec![None], bytes: level(1000), inodes }];
        this
    }

    fn add(&mut self, kind: KindName, mut object: Value) {
        self.revision += 1;
        object["metadata"]["resourceVersion"] = self.revision.to_string().into();
        self.world.apply(kind, object).unwrap();
    }

    fn allow_expansion(&mut self, is_allowed: bool) {
        let class =
            json!({"metadata": {"name": "c"}, "provisioner": "p", "allowVolumeExpansion": is_allowed});
        self.add(("storage.k8s.io/v1", "StorageClass"), class);
    }

    fn volume(&mut self) -> &mut VolumeMeasurement {
        self.measured.volumes.entry(Key::new("shop", "data")).or_default()
    }

    fn node(&mut self, name: &str) -> &mut NodeMeasurement {
        self.measured.nodes.entry(name.to_owned()).or_default()
    }

    fn next_mi(&self) -> Option<i64> {
        next_size(&self.world, &self.measured, self.world.claims.get("shop", "data")?)
            .map(|size| size.value() >> 20)
    }

    /// Evaluates, and checks that exactly one alert fires for each expected text.
    #[track_caller]
    fn check(&mut self, expected: &[&str]) {
        let firing = self.firing.iter().collect::<Vec<_>>();
        let mut found = Evaluation::default();
        let world = &self.world;
        let measurements = &self.measured;
        let delay = SignedDuration::ZERO;
        evaluate(&Inputs { world, events: &[], measurements, firing: &firing, delay, now: NOW }, &mut found);
        self.firing.retain(|alert| found.unchanged.contains(&key_of(alert)));
        for warning in found.warnings.iter().filter(|warning| warning.covered_by.is_none()) {
            let alert = json!({"metadata": {"namespace": warning.key.namespace}, "spec": {"key": warning.key.name,
                "alertName": warning.name, "severity": warning.severity, "subject": warning.subject,
                "advisory": warning.is_advisory, "description": warning.chain.to_string()}});
            self.firing.push(serde_json::from_value(alert).unwrap());
        }
        let texts: Vec<_> = self.firing.iter().map(|alert| &alert.spec.description).collect();
        let matches = texts.iter().zip(expected).all(|(text, expected)| text.contains(expected));
        assert!(matches && texts.len() == expected.len(), "{texts:#?}");
    }
}

#[test]
fn volume_alert_has_hysteresis_and_outlasts_missing_data() {
    let mut cluster = Cluster::new(None);
    for (used, expected) in
        [(85, None), (86, Some("86%")), (81, Some("81%")), (80, None), (300, Some("to 600Mi"))]
    {
        cluster.volume().bytes.used = used * MI;
        cluster.check(expected.as_slice());
    }
    cluster.volume().bytes = Level::default();
    cluster.check(&["300%"]);
    cluster.measured = Measurements::default();
    cluster.check(&["300%"]);
    cluster.world = World::default();
    cluster.check(&[]);
}

#[test]
fn one_writer_causes_one_alert() {
    let mut cluster = Cluster::new(None);
    cluster.volume().bytes.trend = Trend::Rising(2400 * MI);
    cluster.node("a").disks[0].bytes.trend = Trend::Rising(2400 * MI);
    cluster.check(&["will be full in about 60m at 100Mi per hour"]);
    cluster.node("a").disks[0].bytes.used = 950 * MI;
    cluster.check(&["the disk of /d on node/a is 95% full"]);
}

#[test]
fn volume_grows_before_it_alerts_and_only_once_per_measurement() {
    let mut cluster = Cluster::new(Some("500Mi"));
    cluster.volume().bytes.trend = Trend::Rising(200 * MI);
    for (used, rate, expected) in [(79, 0, None), (40, 9, None), (60, 9, Some(200)), (80, 0, Some(150))] {
        cluster.volume().bytes.used = used * MI;
        cluster.volume().write_rate = rate * MI;
        assert_eq!(cluster.next_mi(), expected);
        cluster.check(&[]);
    }
    cluster.volume().size = 90 * MI;
    assert_eq!(cluster.next_mi(), None);
}

#[test]
fn growth_stops_at_each_obstacle_and_the_alert_names_it() {
    let mut cluster = Cluster::new(Some("140Mi"));
    cluster.volume().bytes.used = 90 * MI;
    assert_eq!(cluster.next_mi(), Some(140));
    let quota = json!({"metadata": {"name": "q", "namespace": "shop"},
        "spec": {"hard": {"requests.storage": "330Mi"}}, "status": {"used": {"requests.storage": "300Mi"}}});
    cluster.add(("v1", "ResourceQuota"), quota);
    assert_eq!(cluster.next_mi(), Some(130));
    cluster.check(&["beyond 130Mi: resourcequota/q"]);
    cluster.node("a").disks[0].bytes.used = 870 * MI;
    assert_eq!(cluster.next_mi(), Some(120));
    cluster.check(&["the disk of", "too little free space"]);
    cluster.allow_expansion(false);
    assert_eq!(cluster.next_mi(), None);
    cluster.check(&["the disk of", "StorageClass does not allow"]);
}

#[test]
fn wrong_clock_is_the_stepped_one_or_in_the_minority() {
    let mut cluster = Cluster::new(None);
    let leader = ClockMeasurement { is_leader: true, ..Default::default() };
    let stepped = ClockMeasurement { stepped_by: SignedDuration::from_mins(5), ..leader };
    cluster.node("a").clock = Some(stepped);
    cluster.check(&["jumped forward by 5m"]);
    cluster.node("a").clock = Some(ClockMeasurement { since_step: Duration::from_hours(1), ..stepped });
    cluster.check(&[]);
    let created = json!({"metadata": {"name": "kube-system", "creationTimestamp": "2030-01-01T00:00:00Z"}});
    cluster.add(("v1", "Namespace"), created);
    cluster.check(&["before the cluster's creation"]);
    cluster.node("a").clock = Some(leader);
    cluster.node("b").clock = Some(ClockMeasurement::default());
    cluster.check(&[]);
    let behind = Some(ClockMeasurement { offset: SignedDuration::from_mins(-5), ..Default::default() });
    cluster.node("b").clock = behind;
    cluster.check(&["node/b is 5m behind"]);
    cluster.node("c").clock = behind;
    cluster.check(&["node/a is 5m ahead of"]);
}

#[test]
fn certificate_that_renews_alerts_only_when_it_is_overdue() {
    let at = |hours| NOW + SignedDuration::from_hours(hours);
    for (created, issued, expires, expected) in [
        (0, -1, 47, Some("expires in 47h")),
        (0, -1, 2000, None),
        (-99, -32, 16, None),
        (-99, -47, 1, Some("expires in 60m")),
        (-99, -49, -1, Some("expired at")),
    ] {
        let mut cluster = Cluster::default();
        let meta = json!({"name": "web", "namespace": "shop", "creationTimestamp": at(created)});
        cluster.add(("v1", "Secret"), json!({"metadata": meta}));
        let certificate =
            Certificate { subject: "web".into(), not_before: at(issued), not_after: at(expires) };
        cluster.measured.secrets.insert(Key::new("shop", "web"), Some(certificate));
        cluster.check(expected.as_slice());
    }
}

#[test]
fn overdue_serving_certificate_refers_to_its_service() {
    use registry::serving_cert::{MANAGED_LABEL, SECRET_ANNOTATION};
    for (requested, days, expected) in [
        ("tls", 365, None),
        ("tls", 27, Some("why svc/db -n shop")),
        ("other", 27, Some("no Service requests it")),
    ] {
        let mut cluster = Cluster::default();
        let secret = json!({"name": "tls", "namespace": "shop", "labels": {MANAGED_LABEL: "true"}});
        cluster.add(("v1", "Secret"), json!({"metadata": secret}));
        let service =
            json!({"name": "db", "namespace": "shop", "annotations": {SECRET_ANNOTATION: requested}});
        cluster.add(("v1", "Service"), json!({"metadata": service}));
        let not_after = NOW + SignedDuration::from_hours(24 * days);
        let certificate = Certificate { subject: "tls".into(), not_before: Timestamp::UNIX_EPOCH, not_after };
        cluster.measured.secrets.insert(Key::new("shop", "tls"), Some(certificate));
        cluster.check(expected.as_slice());
    }
}

#[test]
fn long_freeze_is_reported_before_it_reaches_the_limit() {
    let mut cluster = Cluster::new(None);
    for (seconds, limit, expected) in [
        (5, None, None),
        (6, None, Some("will fail at the freeze limit of 600 s")),
        (4, None, Some("about 4 s to reread 900Mi, because it is on ZFS")),
        (3, None, None),
        (21, Some("20"), Some("exceed the freeze limit of 20 s")),
        (21, Some("63"), None),
    ] {
        let annotations = limit.map(|limit| json!({"stead.dev/max-freeze-seconds": limit}));
        let pod = json!({"metadata": {"name": "db", "namespace": "shop", "annotations": annotations},
            "spec": {"containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}});
        cluster.add(("v1", "Pod"), pod);
        let forecast = Forecast {
            duration: Duration::from_secs(seconds),
            bytes: 900 * MI,
            reason: "it is on ZFS".into(),
        };
        cluster.volume().tracking =
            Some(TrackingReport { forecast: Some(forecast), ..TrackingReport::default() });
        cluster.check(expected.as_slice());
    }
}

#[test]
fn missed_write_outlasts_a_restart_of_its_node_for_a_day() {
    let mut cluster = Cluster::new(None);
    cluster.volume().tracking =
        Some(TrackingReport { missed_write: Some("16384".into()), ..TrackingReport::default() });
    cluster.check(&[r#"untracked change to the file "16384" of pvc/data"#]);
    for (hours, tracking, expected) in
        [(1, None, Some("16384")), (2, Some(TrackingReport::default()), Some("16384")), (25, None, None)]
    {
        cluster.firing[0].metadata.creation_timestamp = Some(Time(NOW - SignedDuration::from_hours(hours)));
        cluster.volume().tracking = tracking;
        cluster.check(expected.as_slice());
    }
}

#[test]
fn damaged_copy_is_critical_unless_it_has_been_repaired() {
    for (is_repaired, expected) in
        [(true, "has repaired it from the volume"), (false, "no intact copy of that")]
    {
        let mut cluster = Cluster::new(None);
        let damage = Damage { copy: "snapshot-1".into(), file: "16384".into(), offset: 8192, is_repaired };
        cluster.volume().tracking =
            Some(TrackingReport { damage: Some(damage), ..TrackingReport::default() });
        cluster.check(&[expected]);
        assert_eq!(cluster.firing[0].spec.severity == planner::alert::Severity::Critical, !is_repaired);
    }
}

#[test]
fn freeze_of_over_a_second_is_reported_unless_the_pod_accepts_it() {
    let mut cluster = Cluster::new(None);
    for (limit, expected) in [(None, Some("froze its pods for 2.0 s")), (Some("6"), None)] {
        let annotations = limit.map(|limit| json!({"stead.dev/max-freeze-seconds": limit}));
        let pod = json!({"metadata": {"name": "db", "namespace": "shop", "annotations": annotations},
            "spec": {"containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}});
        cluster.add(("v1", "Pod"), pod);
        let slow_freeze = Some(Duration::from_secs(2));
        cluster.volume().tracking = Some(TrackingReport { slow_freeze, ..TrackingReport::default() });
        cluster.check(expected.as_slice());
    }
}

#[test]
fn large_changing_file_that_tracking_refuses_is_reported() {
    let mut cluster = Cluster::new(None);
    for (is_changing, expected) in [(false, None), (true, Some("is not tracked, because no slot is free"))] {
        let reason = "no slot is free".to_owned();
        let untracked = Some(UntrackedFile { file: "16384".into(), bytes: 1 << 30, is_changing, reason });
        cluster.volume().tracking = Some(TrackingReport { untracked, ..TrackingReport::default() });
        cluster.check(expected.as_slice());
    }
}

#[test]
fn forecast_is_advice_until_it_is_imminent() {
    let mut cluster = Cluster::new(None);
    for (used, per_day, expected) in [(260, 24_000, true), (260, 48_000, false), (860, 0, false)] {
        cluster.node("a").disks[0].bytes =
            Level { used: used * MI, capacity: 1000 * MI, trend: Trend::Rising(per_day * MI) };
        let mut found = Evaluation::default();
        let inputs = Inputs {
            world: &cluster.world,
            events: &[],
            measurements: &cluster.measured,
            firing: &[],
            delay: SignedDuration::ZERO,
            now: NOW,
        };
        evaluate(&inputs, &mut found);
        assert_eq!(
            Vec::from_iter(found.warnings.iter().map(|warning| warning.is_advisory)),
            [expected],
            "{per_day}"
        );
    }
}

#[test]
fn ports_from_before_a_pod_was_ready_prove_nothing() {
    let mut cluster = Cluster::new(None);
    let spec = json!({"clusterIP": "10.43.0.9", "selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 80}]});
    cluster.add(("v1", "Service"), json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}));
    let listeners = ["0.0.0.0:9090"].iter().map(|text| text.parse().unwrap()).collect();
    cluster.node("a").pods.insert("2".into(), PodMeasurement { listeners, ..PodMeasurement::default() });
    for (seconds, expected) in [(29, 0), (30, 1)] {
        let since = (NOW - SignedDuration::from_secs(seconds)).to_string();
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": since});
        let metadata = json!({"name": "web", "namespace": "shop", "uid": "2", "labels": {"app": "web"}});
        let spec = json!({"nodeName": "a", "containers": [{"name": "main"}]});
        let status = json!({"phase": "Running", "conditions": [ready]});
        cluster.add(("v1", "Pod"), json!({"metadata": metadata, "spec": spec, "status": status}));
        let inputs = Inputs {
            world: &cluster.world,
            events: &[],
            measurements: &cluster.measured,
            firing: &[],
            delay: SignedDuration::from_mins(1),
            now: NOW,
        };
        let mut found = Evaluation::default();
        evaluate(&inputs, &mut found);
        assert_eq!(found.warnings.len(), expected, "{seconds}");
    }
}

#[test]
fn only_a_server_that_listens_elsewhere_is_a_fault() {
    let mut cluster = Cluster::new(None);
    let status = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
    let metadata = json!({"name": "web", "namespace": "shop", "uid": "2", "labels": {"app": "web"}});
    let spec = json!({"nodeName": "a", "containers": [{"name": "main"}]});
    cluster.add(("v1", "Pod"), json!({"metadata": metadata, "spec": spec, "status": status}));
    for (address, listeners, expected) in [
        ("10.43.0.9", "", None),
        ("10.43.0.9", "[::]:80", None),
        ("10.43.0.9", "127.0.0.1:80 10.42.0.2:80", None),
        ("10.43.0.9", "127.0.0.1:6060", None),
        (
            "10.43.0.9",
            "[::ffff:127.0.0.1]:80",
            Some("cannot reach port 80 of pod/web, which listens only on [::ffff:"),
        ),
        ("10.43.0.9", "0.0.0.0:8080", Some("to port 80 of pod/web, which listens only on port 8080")),
        ("None", "0.0.0.0:8080", None),
        ("None", "[::1]:80", Some("listens only on [::1]:80")),
    ] {
        let ports = json!([{"port": 80, "targetPort": 80}, {"port": 9090, "targetPort": 9090}]);
        let spec = json!({"clusterIP": address, "selector": {"app": "web"}, "ports": ports});
        cluster
            .add(("v1", "Service"), json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}));
        let listeners = listeners.split_whitespace().map(|text| text.parse().unwrap()).collect();
        cluster.node("a").pods.insert("2".into(), PodMeasurement { listeners, ..PodMeasurement::default() });
        cluster.check(expected.as_slice());
    }
    for (address, minutes, expected) in
        [("None", 10, None), ("10.43.0.9", 9, None), ("10.43.0.9", 10, Some("accepts none"))]
    {
        let spec = json!({"clusterIP": address, "selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 80}]});
        cluster
            .add(("v1", "Service"), json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}));
        let listeners_age = Duration::from_mins(minutes);
        cluster
            .node("a")
            .pods
            .insert("2".into(), PodMeasurement { listeners_age, ..PodMeasurement::default() });
        cluster.check(expected.as_slice());
        assert!(cluster.firing.iter().all(|alert| alert.spec.advisory));
    }
}

#[test]
fn blocked_pod_network_outlasts_missing_probes_but_not_its_nodes() {
    let mut cluster = Cluster::new(None);
    cluster.add(("v1", "Node"), json!({"metadata": {"name": "b"}}));
    for node in ["a", "b"] {
        cluster.node(node).clock = Some(ClockMeasurement::default());
    }
    let lost = "pods on node/b cannot reach pods on node/a";
    for (traffic, expected) in [
        (PodTraffic::Unknown, None),
        (PodTraffic::FullSizeLost(1450), Some("not those of 1450 bytes")),
        (PodTraffic::Arrives, None),
        (PodTraffic::Lost, Some(lost)),
        (PodTraffic::Unknown, Some(lost)),
    ] {
        cluster.node("a").pod_traffic.insert("b".into(), traffic);
        cluster.check(expected.as_slice());
    }
    cluster.node("a").pod_traffic.clear();
    cluster.node("b").clock = None;
    cluster.check(&[lost]);
    cluster.world.remove(("v1", "Node"), &Key::new("", "b"), 99).unwrap();
    cluster.check(&[]);
}

#[test]
fn cleanup_shows_before_a_new_leader_knows_the_trend() {
    let mut cluster = Cluster::new(None);
    for (used, trend, expected) in [
        (260, Trend::Unknown, None),
        (1000, Trend::Stable, Some("is 100% full")),
        (260, Trend::Unknown, Some("is 26% full (260Mi of 1000Mi), and its growth is not known yet")),
        (260, Trend::Stable, None),
    ] {
        cluster.node("a").disks[0].bytes = Level { used: used * MI, capacity: 1000 * MI, trend };
        cluster.check(expected.as_slice());
        assert!(cluster.firing.iter().all(|alert| alert.spec.advisory == (used == 260)));
    }
}

#[test]
fn lasting_stalls_are_advice_and_memory_comes_first() {
    let mut cluster = Cluster::new(None);
    let container = json!({"name": "main", "resources": {"limits": {"memory": "16Mi"}}});
    let metadata = json!({"name": "db", "namespace": "shop", "uid": "2"});
    cluster.add(
        ("v1", "Pod"),
        json!({"metadata": metadata, "spec": {"nodeName": "a", "containers": [container]}}),
    );
    for (memory, io, sustained_io, expected) in [
        (10, 50, 50, None),
        (0, 99, 25, None),
        (0, 51, 26, Some("pod/db is slow: it waits for disk I/O 51% of the time")),
        (0, 26, 26, Some("26% of the time")),
        (0, 25, 26, None),
        (
            21,
            99,
            99,
            Some("for memory 21% of the time\n→ raise resources.limits.memory: stead edit pod/db -n shop"),
        ),
        (6, 0, 0, Some("6% of the time")),
        (5, 0, 0, None),
    ] {
        let memory_stall = StallMeasurement { last_minute: memory, last_five_minutes: 0 };
        let io_stall = StallMeasurement { last_minute: io, last_five_minutes: sustained_io };
        cluster
            .node("a")
            .pods
            .insert("2".into(), PodMeasurement { memory_stall, io_stall, ..Default::default() });
        cluster.check(expected.as_slice());
        assert!(cluster.firing.iter().all(|alert| alert.spec.advisory));
    }
}
