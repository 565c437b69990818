//! Maps a pod's resources to cgroup settings: QoS class, shares and quotas (`pkg/kubelet/cm/helpers_linux.go`,
//! `pkg/kubelet/qos`). Performs no I/O.

pub(crate) mod huge_pages;

use std::collections::BTreeMap;

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use runtime::Resources;

/// Upstream's `SharesPerCPU`.
const SHARES_PER_CPU: u64 = 1024;
/// Upstream's `MinShares`.
const MIN_SHARES: u64 = 2;
/// Upstream's `MaxShares`.
const MAX_SHARES: u64 = 262_144;
/// Upstream's `QuotaPeriod`, in microseconds.
const QUOTA_PERIOD: u64 = 100_000;
/// The smallest quota that the kernel accepts, in microseconds.
const MIN_QUOTA: i64 = 1000;
/// The highest CPU limit whose quota the kernel accepts (`max_cfs_runtime`: 2^44 - 1 microseconds).
const MAX_CPUS: i64 = ((1 << 44) - 1) / QUOTA_PERIOD.cast_signed();
/// The cap on a pod's PID limit, which is otherwise a quarter of the host's.
const MAX_PIDS: i64 = 32_768;

/// A pod's quality of service class (`core/v1.PodQOSClass`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Qos {
    /// Limits equal to requests, for cpu and memory of every container.
    Guaranteed,
    /// Some requests or limits.
    Burstable,
    /// No requests or limits.
    BestEffort,
}

fn amount(list: Option<&BTreeMap<String, Text>>, name: &str) -> Option<Quantity> {
    Quantity::parse(&list?.get(name)?.0).ok().filter(|q| !q.is_zero())
}

fn limits(container: &Container) -> Option<&BTreeMap<String, Text>> {
    container.resources.as_ref().and_then(|r| r.limits.as_ref())
}

fn requests(container: &Container) -> Option<&BTreeMap<String, Text>> {
    container.resources.as_ref().and_then(|r| r.requests.as_ref())
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    let spec = pod.spec.iter();
    spec.flat_map(|s| s.init_containers.iter().flatten().chain(&s.containers))
}

/// Returns the pod-level resources, if set (KEP-2837).
fn pod_level_resources(pod: &Pod) -> Option<&ResourceRequirements> {
    pod.spec.as_ref()?.resources.as_ref()
}

fn pod_level_request(pod: &Pod, name: &str) -> Option<Quantity> {
    amount(pod_level_resources(pod)?.requests.as_ref(), name)
}

/// Returns the pod-level limit of a resource, if set.
pub(crate) fn pod_level_limit(pod: &Pod, name: &str) -> Option<Quantity> {
    amount(pod_level_resources(pod)?.limits.as_ref(), name)
}

/// The pod's class (`ComputePodQOS`).
pub(crate) fn qos(pod: &Pod) -> Qos {
    let names = ["cpu", "memory"];
    let mut any = false;
    let mut guaranteed = true;
    let has_pod_level =
        names.iter().any(|name| pod_level_request(pod, name).or(pod_level_limit(pod, name)).is_some());
    let all: Vec<_> = match pod_level_resources(pod).filter(|_| has_pod_level) {
        Some(pod_level) => vec![(pod_level.limits.as_ref(), pod_level.requests.as_ref())],
        None => containers(pod).map(|container| (limits(container), requests(container))).collect(),
    };
    for (limits, requests) in all {
        for name in names {
            let (limit, request) = (amount(limits, name), amount(requests, name));
            any |= limit.is_some() || request.is_some();
            guaranteed &= limit.is_some() && request.is_none_or(|r| Some(r) == limit);
        }
    }
    match (any, guaranteed) {
        (false, _) => Qos::BestEffort,
        (true, true) => Qos::Guaranteed,
        (true, false) => Qos::Burstable,
    }
}

/// The cgroup of all Burstable pods, below the runtime's own.
const BURSTABLE: &str = "burstable";
/// The cgroup of all BestEffort pods.
const BEST_EFFORT: &str = "besteffort";

/// The pod's cgroup, below the runtime's own.
pub(crate) fn cgroup_parent(pod: &Pod) -> String {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    match qos(pod) {
        Qos::Guaranteed => format!("pod{uid}"),
        Qos::Burstable => format!("{BURSTABLE}/pod{uid}"),
        Qos::BestEffort => format!("{BEST_EFFORT}/pod{uid}"),
    }
}

/// Returns the CPU shares of the QoS cgroups for `pods`. Burstable gets the sum of its pods' requests, and BestEffort
/// the minimum (`setCPUCgroupConfig` of `pkg/kubelet/cm`). Their parent gets the node's CPU capacity
/// (`getCgroupConfig`).
pub(crate) fn qos_cpu_shares<'p>(
    pods: impl IntoIterator<Item = &'p Pod>,
    node_cpu_millis: i64,
) -> BTreeMap<String, u64> {
    let burstable = pods.into_iter().filter(|pod| qos(pod) == Qos::Burstable).map(requested_cpu);
    let burstable = burstable.fold(0, i64::saturating_add);
    [("", node_cpu_millis), (BURSTABLE, burstable), (BEST_EFFORT, 0)]
        .map(|(group, millis)| (group.to_owned(), shares(millis)))
        .into()
}

/// Upstream's `MilliCPUToShares`.
fn shares(millis: i64) -> u64 {
    let millis = u64::try_from(millis).unwrap_or(0);
    (millis.saturating_mul(SHARES_PER_CPU) / 1000).clamp(MIN_SHARES, MAX_SHARES)
}

fn quota(cpu: Option<Quantity>) -> Option<i64> {
    let millis = cpu?.milli_value().clamp(0, MAX_CPUS * 1000);
    Some((millis * QUOTA_PERIOD.cast_signed() / 1000).max(MIN_QUOTA))
}

/// Fails if the kernel cannot represent the container's CPU limit.
pub(crate) fn check_cpu_limit(pod: &Pod, container: &Container) -> Result<(), String> {
    match amount(limits(container), "cpu").or_else(|| pod_level_limit(pod, "cpu")) {
        Some(limit) if limit.value() > MAX_CPUS => Err(format!(
            "resources.limits.cpu {limit} of container {} exceeds the kernel's maximum of {MAX_CPUS}; lower or remove it",
            container.name
        )),
        _ => Ok(()),
    }
}

/// Returns a container's cgroup settings. Missing limits default to the pod-level ones.
pub(crate) fn container_resources(pod: &Pod, container: &Container, node_memory: i64) -> Resources {
    let limit = |name| amount(limits(container), name).or_else(|| pod_level_limit(pod, name));
    let (limit, memory) = (limit("cpu"), limit("memory").map(Quantity::value));
    let request = amount(requests(container), "cpu");
    let requested = requested_memory(container).saturating_add(unclaimed_memory(pod));
    Resources {
        cpu_shares: Some(shares(request.or(limit).map_or(0, Quantity::milli_value))),
        cpu_quota: quota(limit),
        cpu_period: limit.map(|_| QUOTA_PERIOD),
        memory_limit: memory,
        pids_limit: None,
        oom_score_adj: Some(oom_score(qos(pod), requested, node_memory)),
        huge_page_limits: huge_pages::container_limits(pod, container),
    }
}

fn requested_memory(container: &Container) -> i64 {
    amount(requests(container), "memory").map_or(0, Quantity::value)
}

/// Returns each container's share of the pod-level memory request that no container requests itself
/// (`remainingPodMemReqPerContainer`).
fn unclaimed_memory(pod: &Pod) -> i64 {
    let Some(pod_level) = pod_level_request(pod, "memory") else { return 0 };
    let claimed = peak(pod, |container| Some(requested_memory(container))).unwrap_or(0);
    let count = i64::try_from(containers(pod).count()).unwrap_or(1).max(1);
    (pod_level.value() - claimed).max(0) / count
}

/// Returns the OOM score adjustment, which decides what the kernel kills first (`pkg/kubelet/qos/policy.go`).
fn oom_score(qos: Qos, requested: i64, node_memory: i64) -> i32 {
    match qos {
        Qos::Guaranteed => -997,
        Qos::BestEffort => 1000,
        Qos::Burstable => {
            let score = 1000 - 1000 * i128::from(requested) / i128::from(node_memory.max(1));
            i32::try_from(score).unwrap_or(999).clamp(3, 999)
        }
    }
}

/// Returns the pod's peak demand. Containers run concurrently; init containers run one at a time, alongside earlier
/// sidecars (`AggregateContainerRequests` of `k8s.io/component-helpers/resource`). Returns `None` if any container
/// lacks a value.
fn peak(pod: &Pod, query: impl Fn(&Container) -> Option<i64>) -> Option<i64> {
    let spec = pod.spec.as_ref()?;
    let (mut sidecars, mut highest) = (0_i64, 0_i64);
    for container in spec.init_containers.iter().flatten() {
        let value = query(container)?;
        if container.restart_policy.as_deref() == Some("Always") {
            sidecars = sidecars.saturating_add(value);
            highest = highest.max(sidecars);
        } else {
            highest = highest.max(sidecars.saturating_add(value));
        }
    }
    let total = spec
        .containers
        .iter()
        .map(query)
        .try_fold(sidecars, |sum, value| Some(sum.saturating_add(value?)))?;
    Some(highest.max(total))
}

/// Returns the pod's CPU request in millicores.
fn requested_cpu(pod: &Pod) -> i64 {
    if let Some(pod_level) = pod_level_request(pod, "cpu") {
        return pod_level.milli_value();
    }
    let requested = |c: &Container| amount(requests(c), "cpu").or(amount(limits(c), "cpu"));
    let peak_request = peak(pod, |c| Some(requested(c).map_or(0, Quantity::milli_value))).unwrap_or(0);
    peak_request.saturating_add(overhead(pod, "cpu").map_or(0, Quantity::milli_value))
}

/// Returns the pod overhead from its RuntimeClass.
fn overhead(pod: &Pod, resource: &str) -> Option<Quantity> {
    amount(pod.spec.as_ref().and_then(|spec| spec.overhead.as_ref()), resource)
}

/// Returns the pod's cgroup settings. Each limit is the pod-level one, or the containers' total if all of them set it.
pub(crate) fn pod_resources(pod: &Pod) -> Resources {
    let limit = |name, value: fn(Quantity) -> i64| match pod_level_limit(pod, name) {
        Some(pod_level) => Some(value(pod_level)),
        None => peak(pod, |container| amount(limits(container), name).map(value)),
    };
    let with_overhead = |name, value: fn(Quantity) -> i64| {
        Some(limit(name, value)?.saturating_add(overhead(pod, name).map_or(0, value)))
    };
    let cpu = with_overhead("cpu", Quantity::milli_value);
    let memory = with_overhead("memory", Quantity::value);
    Resources {
        cpu_shares: Some(shares(requested_cpu(pod))),
        cpu_quota: cpu.and_then(|millis| quota(Some(Quantity::from_millis(millis)))),
        cpu_period: cpu.map(|_| QUOTA_PERIOD),
        memory_limit: memory,
        pids_limit: Some(MAX_PIDS.min(runtime::host_pid_limit() / 4)),
        oom_score_adj: None,
        huge_page_limits: huge_pages::pod_limits(pod),
    }
}

/// Returns the larger of each limit. A limit that either side lacks is `None`, which leaves it unchanged.
pub(crate) fn max_limits(a: &Resources, b: &Resources) -> Resources {
    fn peak<T: Ord + Copy>(a: Option<T>, b: Option<T>) -> Option<T> {
        a.zip(b).map(|(a, b)| a.max(b))
    }
    Resources {
        cpu_shares: peak(a.cpu_shares, b.cpu_shares),
        cpu_quota: peak(a.cpu_quota, b.cpu_quota),
        cpu_period: peak(a.cpu_period, b.cpu_period),
        memory_limit: peak(a.memory_limit, b.memory_limit),
        pids_limit: peak(a.pids_limit, b.pids_limit),
        oom_score_adj: None,
        huge_page_limits: a.huge_page_limits.clone(),
    }
}

/// The bytes of an optional quantity such as an emptyDir's sizeLimit.
pub(crate) fn bytes(quantity: Option<&Text>) -> Option<u64> {
    let value = Quantity::parse(&quantity?.0).ok()?.value();
    u64::try_from(value).ok().filter(|bytes| *bytes > 0)
}

#[cfg(test)]
#[expect(clippy::needless_pass_by_value, reason = "json! literals read best as they are")]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(resources: Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"uid": "u"},
            "spec": {"containers": [{"name": "c", "resources": resources}]}}))
        .unwrap()
    }

    #[test]
    fn the_class_follows_from_requests_and_limits() {
        let list = json!({"cpu": "1", "memory": "1Gi"});
        let cases = [
            (json!({}), Qos::BestEffort),
            (json!({"limits": list, "requests": list}), Qos::Guaranteed),
            (json!({"limits": {"memory": "1Gi"}}), Qos::Burstable),
            (json!({"requests": list}), Qos::Burstable),
        ];
        for (resources, expected) in cases {
            assert_eq!(qos(&pod(resources.clone())), expected, "{resources}");
        }
    }

    #[test]
    fn pod_limit_covers_largest_init_container() {
        let limited = |memory: &str| json!({"name": "c", "resources": {"limits": {"memory": memory}}});
        let memory = |init: Value, containers: Value| {
            let spec = json!({"initContainers": init, "containers": containers});
            pod_resources(&serde_json::from_value(json!({"spec": spec})).unwrap()).memory_limit
        };
        let two = json!([limited("1Mi"), limited("2Mi")]);
        assert_eq!(memory(json!([]), two.clone()), Some(3 << 20));
        assert_eq!(memory(json!([limited("4Mi")]), two.clone()), Some(4 << 20));
        assert_eq!(memory(json!([{"name": "free"}]), two), None);
    }

    #[test]
    fn pod_level_resources_apply_to_all_containers() {
        let list = |cpu: &str, memory: &str| json!({"cpu": cpu, "memory": memory});
        let pod_with_requests = |requests: Value| {
            let own = json!({"name": "own", "resources": {"requests": list("100m", "64Mi"), "limits": {"cpu": "1"}}});
            let spec = json!({"resources": {"limits": list("2", "1Gi"), "requests": requests},
                "containers": [own, {"name": "free"}]});
            serde_json::from_value::<Pod>(json!({"spec": spec})).unwrap()
        };
        assert_eq!(qos(&pod_with_requests(list("2", "1Gi"))), Qos::Guaranteed);
        let pod = pod_with_requests(list("1", "576Mi"));
        assert_eq!((qos(&pod), requested_cpu(&pod)), (Qos::Burstable, 1000));
        let pod_wide = pod_resources(&pod);
        assert_eq!((pod_wide.cpu_quota, pod_wide.memory_limit), (Some(200_000), Some(1 << 30)));
        let [own, unconstrained] = [0, 1]
            .map(|index| container_resources(&pod, &pod.spec.as_ref().unwrap().containers[index], 1 << 30));
        assert_eq!((own.cpu_quota, own.memory_limit), (Some(100_000), Some(1 << 30)));
        assert_eq!((unconstrained.cpu_quota, unconstrained.memory_limit), (Some(200_000), Some(1 << 30)));
        // Each container counts its own request plus half of the unclaimed 512 MiB.
        assert_eq!((own.oom_score_adj, unconstrained.oom_score_adj), (Some(688), Some(750)));
    }

    #[test]
    fn qos_cgroup_shares_follow_cpu_requests() {
        let list = json!({"cpu": "1", "memory": "1Gi"});
        let pods = [
            json!({}),
            json!({"limits": list, "requests": list}),
            json!({"requests": {"cpu": "500m"}}),
            json!({"limits": {"cpu": "2"}}),
            json!({"requests": {"memory": "1Gi"}}),
        ];
        let pods = pods.map(pod);
        let all = |pods: &[Pod]| qos_cpu_shares(pods, 4000).into_iter().collect::<Vec<_>>();
        let groups = |burstable: u64| {
            [(String::new(), 4096), ("besteffort".into(), 2), ("burstable".into(), burstable)]
        };
        assert_eq!(all(&pods), groups(2560));
        assert_eq!(all(&pods[..2]), groups(2));
    }

    #[test]
    fn limits_become_quotas_and_requests_become_shares() {
        let pod = pod(json!({"limits": {"cpu": "1500m", "memory": "64Mi"}, "requests": {"cpu": "250m"}}));
        let resources = container_resources(&pod, &pod.spec.as_ref().unwrap().containers[0], 1 << 34);
        assert_eq!(resources.cpu_shares, Some(256));
        assert_eq!((resources.cpu_quota, resources.cpu_period), (Some(150_000), Some(100_000)));
        assert_eq!(resources.memory_limit, Some(64 << 20));
        assert_eq!(pod_resources(&pod).memory_limit, Some(64 << 20));
    }

    #[test]
    fn extreme_quantities_saturate() {
        let list = json!({"cpu": "9e18", "memory": "9e18"});
        let plain = json!({"name": "c", "resources": {"limits": list, "requests": list}});
        let mut sidecar = plain.clone();
        sidecar["restartPolicy"] = "Always".into();
        for pod_wide in [&Value::Null, &plain["resources"]] {
            let spec = json!({"initContainers": [sidecar, sidecar, plain], "containers": [plain, plain],
                "overhead": list, "resources": pod_wide});
            let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
            let (total, container) = (pod_resources(&pod), containers(&pod).next().unwrap());
            assert_eq!((total.cpu_shares, total.memory_limit), (Some(MAX_SHARES), Some(i64::MAX)));
            assert_eq!(total.cpu_quota, Some(17_592_186_000_000));
            assert_eq!(container_resources(&pod, container, 1 << 30).cpu_quota, total.cpu_quota);
            assert!(check_cpu_limit(&pod, container).unwrap_err().starts_with("resources.limits.cpu 9e18 "));
        }
    }
}
