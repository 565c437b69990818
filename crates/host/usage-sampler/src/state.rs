//! Turns the nodes' reports into measurements and points. It performs no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use explain::growth::set_of;
use explain::measurements::{
    ClockMeasurement, DiskMeasurement, Level, Measurements, PodMeasurement, StallMeasurement,
    VolumeMeasurement,
};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use node::{ResourceCounters, SpaceReport, Stall, UsageReport};
use plan_core::nodes::pods_on;
use plan_core::objects::{name, namespace, uid};
use plan_core::pod_owners::owner_of;
use plan_core::pods::claim_names;
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::{is_on_node, is_provisioned_by_stead};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Key, World};

use crate::certificates::{self, SecretCache};
use crate::clock::ClockTracker;
use crate::forecast::Forecast;
use crate::probes::Probes;
use crate::report::Report;
use crate::sanitize;
use crate::series::{Group, Kind, Point, SeriesId};

/// The numbers of disks and of certificates that are accepted from one node.
const MAX_DISKS: usize = 64;
const MAX_CERTIFICATES: usize = 16;
/// The length of the periods for which the kernel enforces a CPU limit.
const CPU_PERIOD_MILLISECONDS: u64 = 100;

/// A report as the leader received it.
pub(crate) struct Sample {
    pub(crate) report: Report,
    /// The time since the sampler started.
    pub(crate) time: SignedDuration,
    /// How far the node's clock is ahead.
    pub(crate) offset: SignedDuration,
}

#[derive(Default)]
struct SpaceTracker {
    bytes: Forecast,
    inodes: Forecast,
    sampled: SignedDuration,
}

impl SpaceTracker {
    fn observe(
        &mut self,
        time: SignedDuration,
        interval: SignedDuration,
        space: SpaceReport,
    ) -> (Level, Level) {
        self.sampled = time;
        let bytes = self.bytes.observe(time, interval, space.used, space.capacity);
        (bytes, self.inodes.observe(time, interval, space.inodes_used, space.inodes))
    }
}

#[derive(Default)]
struct NodeState {
    sampled: SignedDuration,
    /// The last CPU counters by pod uid. The node's key is empty.
    cpu: BTreeMap<String, u64>,
    /// The last counts of throttled periods by pod UID and container name.
    throttled: BTreeMap<(String, String), u64>,
    disks: BTreeMap<Option<String>, SpaceTracker>,
    clock: ClockTracker,
    points: Vec<(SeriesId, Point)>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) measurements: Measurements,
    pub(crate) probes: Probes,
    leader: String,
    interval: SignedDuration,
    nodes: BTreeMap<String, NodeState>,
    volumes: BTreeMap<Key, SpaceTracker>,
    secrets: SecretCache,
}

impl State {
    pub(crate) fn new(leader: &str, interval: SignedDuration) -> Self {
        Self { leader: leader.to_owned(), interval, ..Self::default() }
    }

    /// Adds a point from before the start, so that slow growth is still detected after a restart.
    pub(crate) fn restore(&mut self, time: SignedDuration, id: &SeriesId, point: Point) {
        let tracker = match id.kind {
            Kind::Claim => self.volumes.entry(Key::new(&id.group.namespace, &id.name)).or_default(),
            Kind::Node => self.nodes.entry(id.name.clone()).or_default().disks.entry(None).or_default(),
            Kind::Pod => return,
        };
        tracker.bytes.restore(time, self.interval, point.used);
    }

    /// Returns the latest points of the nodes that respond.
    pub(crate) fn points(&self) -> BTreeMap<SeriesId, Point> {
        self.nodes.values().flat_map(|node| node.points.iter().cloned()).collect()
    }

    /// Forgets deleted objects, and reads the certificates in API objects.
    pub(crate) fn refresh(&mut self, world: &World) {
        let claim = |key: &Key| world.claims.get(&key.namespace, &key.name);
        self.measurements.volumes.retain(|key, volume| {
            let exists = claim(key).is_some_and(|claim| uid(&claim.metadata) == volume.uid);
            if !exists {
                self.volumes.remove(key);
            }
            exists
        });
        self.volumes.retain(|key, _| claim(key).is_some());
        self.nodes.retain(|node, _| *node == self.leader || world.nodes.get("", node).is_some());
        self.measurements.nodes.retain(|node, _| self.nodes.contains_key(node));
        self.measurements.secrets = self.secrets.refresh(world);
        self.probes.refresh(world);
        for (node, measured) in &mut self.measurements.nodes {
            measured.pod_traffic = self.probes.traffic_to(node);
            if let Some(known) = &mut measured.certificates {
                let own = world.nodes.get("", node).and_then(|node| certificates::of_node(node));
                known.extend(own.map(|certificate| (format!("node/{node}"), certificate)));
            }
        }
    }

    /// Records a node's report, or that it did not respond.
    pub(crate) fn observe(&mut self, world: &World, node: &str, sample: Option<Sample>) {
        let mut state = self.nodes.remove(node).unwrap_or_default();
        state.points.clear();
        let round = sample.as_ref().and_then(|sample| sample.report.probes.as_ref());
        self.probes.observe(world, node, round, sample.as_ref().map_or(state.sampled, |sample| sample.time));
        if let Some(Sample { report, time, offset }) = sample {
            let disks = state.observe_disks(&report, time, self.interval);
            let pods = state.measure_pods(&report.usage, time);
            state.observe_pods(world, node, &report.usage, time);
            state.points.extend(self.observe_claims(world, node, &report.usage, time));
            let measured = self.measurements.nodes.entry(node.to_owned()).or_default();
            measured.disks = disks;
            measured.pods = pods;
            measured.is_partial = report.usage.is_partial;
            let is_leader = node == self.leader;
            measured.clock =
                Some(ClockMeasurement { is_leader, offset, ..state.clock.observe(report.clock) });
            if let Some(certificates) = report.certificates {
                let accepted =
                    certificates.into_iter().take(MAX_CERTIFICATES).map(|(name, mut certificate)| {
                        certificate.subject = sanitize(&certificate.subject);
                        (sanitize(&name), certificate)
                    });
                measured.certificates = Some(accepted.collect());
            }
        } else if let Some(measured) = self.measurements.nodes.get_mut(node) {
            measured.clock = None;
            measured.pods.clear();
        }
        self.nodes.insert(node.to_owned(), state);
    }

    fn observe_claims(
        &mut self,
        world: &World,
        node: &str,
        usage: &UsageReport,
        time: SignedDuration,
    ) -> Vec<(SeriesId, Point)> {
        let reported: BTreeMap<_, _> = usage.claims.iter().map(|claim| (claim.uid.as_str(), claim)).collect();
        let mut points = Vec::new();
        for claim in world.claims.iter() {
            let Some(report) = reported.get(uid(&claim.metadata)) else { continue };
            if !has_volume(world, node, claim) {
                continue;
            }
            let key = Key::from_meta(&claim.metadata);
            let previous =
                self.measurements.volumes.remove(&key).filter(|previous| previous.uid == report.uid);
            let tracker = self.volumes.entry(key.clone()).or_default();
            // Nodes that share a volume report it at almost the same time, which gives no useful rate.
            let comparable = previous.as_ref().filter(|previous| previous.node == node);
            let added =
                comparable.map_or(0, |previous| report.space.used.saturating_sub(previous.bytes.used));
            let write_rate = per_second(added, time - tracker.sampled);
            let (bytes, inodes) = tracker.observe(time, self.interval, report.space);
            let growth_error = previous
                .filter(|previous| previous.size == report.size)
                .and_then(|previous| previous.growth_error);
            let uid = report.uid.clone();
            let node = node.to_owned();
            let size = report.size;
            let mut tracking = report.tracking.clone();
            if let Some(tracking) = &mut tracking {
                let reason = tracking.forecast.iter_mut().map(|forecast| &mut forecast.reason);
                let damage =
                    tracking.damage.iter_mut().flat_map(|damage| [&mut damage.copy, &mut damage.file]);
                reason
                    .chain(damage)
                    .chain(&mut tracking.missed_write)
                    .for_each(|text| *text = sanitize(text));
            }
            self.measurements.volumes.insert(
                key,
                VolumeMeasurement { uid, node, size, bytes, inodes, write_rate, growth_error, tracking },
            );
            let shared =
                || Workload::of_claim(world, namespace(&claim.metadata), name(&claim.metadata)).next();
            let workload = set_of(world, claim).map(Workload::StatefulSet).or_else(shared);
            let point = Point { used: bytes.used, capacity: bytes.capacity, ..Point::default() };
            points.push((series_id(world, Kind::Claim, &claim.metadata, workload), point));
        }
        points
    }
}

impl NodeState {
    fn observe_disks(
        &mut self,
        report: &Report,
        time: SignedDuration,
        interval: SignedDuration,
    ) -> Vec<DiskMeasurement> {
        let mut previous = std::mem::take(&mut self.disks);
        let mut disks: Vec<(u64, DiskMeasurement)> = Vec::new();
        for disk in report.usage.disks.iter().take(MAX_DISKS) {
            let volume_path = disk.path.as_deref().map(sanitize);
            if let Some((_, same)) = disks.iter_mut().find(|(device, _)| *device == disk.device) {
                same.volume_paths.push(volume_path);
                continue;
            }
            let mut tracker = previous.remove(&volume_path).unwrap_or_default();
            let (bytes, inodes) = tracker.observe(time, interval, disk.space);
            self.disks.insert(volume_path.clone(), tracker);
            let path = volume_path.clone().unwrap_or_else(|| sanitize(&report.data_dir));
            disks.push((
                disk.device,
                DiskMeasurement { path, volume_paths: vec![volume_path], bytes, inodes },
            ));
        }
        disks.into_iter().map(|(_, disk)| disk).collect()
    }

    /// Returns the state of the reported pods. Throttling needs two samples.
    fn measure_pods(
        &mut self,
        usage: &UsageReport,
        time: SignedDuration,
    ) -> BTreeMap<String, PodMeasurement> {
        let previous = std::mem::take(&mut self.throttled);
        let mut pods = BTreeMap::new();
        for pod in &usage.pods {
            let mut measured = PodMeasurement {
                listeners: pod.listeners.clone(),
                listeners_age: Duration::from_secs(pod.listeners_age),
                throttled_percent: BTreeMap::new(),
                memory_stall: stall(pod.memory_stall),
                io_stall: stall(pod.io_stall),
            };
            for (name, periods) in &pod.throttled {
                let key = (pod.uid.clone(), name.clone());
                let added = previous.get(&key).map_or(0, |before| periods.saturating_sub(*before));
                let milliseconds =
                    per_second(added.saturating_mul(CPU_PERIOD_MILLISECONDS), time - self.sampled);
                measured.throttled_percent.insert(name.clone(), (milliseconds / 10).min(100));
                self.throttled.insert(key, *periods);
            }
            pods.insert(pod.uid.clone(), measured);
        }
        pods
    }

    /// Adds the points of the node and its pods. CPU usage needs two samples.
    fn observe_pods(&mut self, world: &World, node: &str, usage: &UsageReport, time: SignedDuration) {
        let previous = std::mem::take(&mut self.cpu);
        let elapsed = time - self.sampled;
        self.sampled = time;
        let mut point = |uid: &str, counters: ResourceCounters| {
            self.cpu.insert(uid.to_owned(), counters.cpu);
            let microcores = per_second(counters.cpu.checked_sub(*previous.get(uid)?)?, elapsed) / 1000;
            Some(Point { microcores, memory: counters.memory, ..Point::default() })
        };
        if let Some(point) = point("", usage.node)
            && let Some(node) = world.nodes.get("", node)
        {
            let disk = usage
                .disks
                .iter()
                .find(|disk| disk.path.is_none())
                .map(|disk| disk.space)
                .unwrap_or_default();
            let point = Point { used: disk.used, capacity: disk.capacity, ..point };
            self.points.push((series_id(world, Kind::Node, &node.metadata, None), point));
        }
        let reported: BTreeMap<_, _> = usage.pods.iter().map(|pod| (pod.uid.as_str(), pod.usage)).collect();
        self.points.extend(pods_on(world, node).filter_map(|pod| {
            let point = point(uid(&pod.metadata), *reported.get(uid(&pod.metadata))?)?;
            let owner = owner_of(world, pod).unwrap_or_default();
            // Users choose the names in owner references freely.
            let workload = WorkloadRef::parse(&owner)
                .and_then(|owner| Workload::find(world, namespace(&pod.metadata), owner));
            Some((series_id(world, Kind::Pod, &pod.metadata, workload), point))
        }));
    }
}

/// Returns whether the node stores the PVC's volume or, for external storage, runs a pod that mounts it.
fn has_volume(world: &World, node: &str, claim: &PersistentVolumeClaim) -> bool {
    let Some(volume) = volume_of(world, claim) else { return false };
    if is_provisioned_by_stead(volume) {
        return world.nodes.get("", node).is_some_and(|node| is_on_node(volume, node));
    }
    let mut pods = pods_on(world, node).filter(|pod| pod.metadata.namespace == claim.metadata.namespace);
    pods.any(|pod| claim_names(pod).any(|mounted| mounted == name(&claim.metadata)))
}

fn series_id(world: &World, kind: Kind, meta: &ObjectMeta, workload: Option<Workload<'_>>) -> SeriesId {
    let namespace_uid =
        world.namespaces.get("", namespace(meta)).map_or("", |found| uid(&found.metadata)).to_owned();
    let group = Group {
        namespace: namespace(meta).to_owned(),
        namespace_uid,
        set: workload.map(|workload| Group::set_of(workload.reference())).unwrap_or_default(),
    };
    SeriesId { group, kind, name: name(meta).to_owned() }
}

fn stall(reported: Stall) -> StallMeasurement {
    StallMeasurement { last_minute: reported.last_minute, last_five_minutes: reported.last_five_minutes }
}

fn per_second(amount: u64, elapsed: SignedDuration) -> u64 {
    u64::try_from(u128::from(amount) * 1000 / elapsed.unsigned_abs().as_millis().max(1)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
