//! How many pods the use of processor or memory asks for (`pkg/controller/podautoscaler/replica_calculator.go`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use apimachinery::quantity::Quantity;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};

use super::state::PodUsage;
use crate::objects::{is_terminating, name, namespace};
use crate::pods::{condition, long_running_containers, phase, spec};

/// For so long after its start, what a pod uses of the processor only counts once it is Ready and was measured for a
/// whole window since (`--horizontal-pod-autoscaler-cpu-initialization-period`).
const CPU_INITIALIZATION_PERIOD: SignedDuration = SignedDuration::from_mins(5);
/// Who became unready this soon after its start has never been Ready
/// (`--horizontal-pod-autoscaler-initial-readiness-delay`).
const INITIAL_READINESS_DELAY: SignedDuration = SignedDuration::from_secs(30);

/// How far the use may be from the target, as a share of it, without a change (`behavior`'s `tolerance`).
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerances {
    pub(super) up: f64,
    pub(super) down: f64,
}

impl Tolerances {
    fn is_within(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// One resource of a target's pods, or of one container in each.
pub(super) struct ReplicaCalculator<'w> {
    pub(super) resource: &'w str,
    pub(super) container: Option<&'w str>,
    /// All pods that the target selects.
    pub(super) pods: &'w [&'w Arc<Pod>],
    /// What was measured, or why nothing was.
    pub(super) metrics: &'w Result<Vec<PodUsage>, String>,
    /// How many pods the target is to have now.
    pub(super) replicas: i32,
    /// How many it has.
    pub(super) running: i32,
    pub(super) tolerances: Tolerances,
    pub(super) now: Timestamp,
}

/// What a metric says.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Proposal {
    pub(super) replicas: i32,
    /// Per cent of what the pods request, where that is the target.
    pub(super) utilization: Option<i32>,
    /// In thousandths, for each pod.
    pub(super) average: i64,
}

/// By pod, in thousandths.
type MillisByPod<'w> = BTreeMap<&'w str, i64>;

/// Pods by what their figures are good for; those that go or have failed are in none of these.
#[derive(Default)]
struct PodGroups<'w> {
    ready: usize,
    unready: BTreeSet<&'w str>,
    missing: BTreeSet<&'w str>,
}

impl<'w> ReplicaCalculator<'w> {
    /// As many pods as it takes for all to use `percent` of what they request (`GetResourceReplicas`).
    pub(super) fn by_utilization(&self, percent: i32) -> Result<Proposal, String> {
        let (usage, groups) = self.ready_pod_usage()?;
        let requests = self.requests()?;
        let ratio = |usage: &MillisByPod<'_>| {
            let (utilization, _) = utilization(usage, &requests)?;
            Ok(f64::from(utilization) / f64::from(percent))
        };
        let (utilization, average) = utilization(&usage, &requests)?;
        let fallback = |pod: &str| {
            let request = i128::from(requests.get(pod).copied().unwrap_or(0));
            i64::try_from(request * i128::from(percent.max(100)) / 100).unwrap_or(i64::MAX)
        };
        let replicas = self.replica_count(usage, &groups, ratio, fallback)?;
        Ok(Proposal { replicas, utilization: Some(utilization), average })
    }

    /// As many pods as it takes for each to use `target` thousandths (`GetRawResourceReplicas`).
    pub(super) fn by_value(&self, target: i64) -> Result<Proposal, String> {
        let (usage, groups) = self.ready_pod_usage()?;
        let average = average(&usage);
        let ratio = |usage: &MillisByPod<'_>| Ok(self::average(usage) as f64 / target as f64);
        let replicas = self.replica_count(usage, &groups, ratio, |_| target)?;
        Ok(Proposal { replicas, utilization: None, average })
    }

    /// As many pods as it takes to bring something to its target that they all work on, by how much of that there is
    /// now (`getUsageRatioReplicaCount`).
    pub(super) fn by_ratio(&self, ratio: f64) -> Result<i32, String> {
        if self.tolerances.is_within(ratio) {
            return Ok(self.replicas);
        }
        if self.pods.is_empty() {
            let error = "no pods returned by selector while calculating replica count";
            return Err(format!("unable to calculate ready pods: {error}"));
        }
        let is_ready = |pod: &&&Arc<Pod>| {
            phase(pod) == "Running" && condition(pod, "Ready").is_some_and(|ready| ready.status == "True")
        };
        Ok((ratio * self.pods.iter().filter(is_ready).count() as f64).ceil() as i32)
    }

    /// As many pods as it takes for each to have `per_pod` thousandths of a total; and what each has now
    /// (`GetExternalPerPodMetricReplicas`).
    pub(super) fn by_per_pod_target(&self, total: i64, per_pod: i64) -> (i32, i64) {
        let ratio = total as f64 / (per_pod as f64 * f64::from(self.running));
        let within_tolerance = self.tolerances.is_within(ratio);
        let replicas =
            if within_tolerance { self.running } else { (total as f64 / per_pod as f64).ceil() as i32 };
        (replicas, (total as f64 / f64::from(self.running)).ceil() as i64)
    }

    /// The number of pods, given how to compare their use to the target. What is not known counts against any change:
    /// for a pod without figures `fallback` is taken when fewer would do, and nothing when more are needed.
    fn replica_count(
        &self,
        mut usage: MillisByPod<'w>,
        groups: &PodGroups<'w>,
        ratio: impl Fn(&MillisByPod<'_>) -> Result<f64, String>,
        fallback: impl Fn(&str) -> i64,
    ) -> Result<i32, String> {
        let initial_ratio = ratio(&usage)?;
        let counts_unready = !groups.unready.is_empty() && initial_ratio > 1.0;
        if !counts_unready && groups.missing.is_empty() {
            let within_tolerance = self.tolerances.is_within(initial_ratio);
            return Ok(if within_tolerance {
                self.replicas
            } else {
                (initial_ratio * groups.ready as f64).ceil() as i32
            });
        }
        if initial_ratio < 1.0 {
            usage.extend(groups.missing.iter().map(|pod| (*pod, fallback(pod))));
        } else if initial_ratio > 1.0 {
            usage.extend(groups.missing.iter().map(|pod| (*pod, 0)));
        }
        if counts_unready {
            usage.extend(groups.unready.iter().map(|pod| (*pod, 0)));
        }
        let adjusted_ratio = ratio(&usage)?;
        let reverses =
            (initial_ratio < 1.0 && adjusted_ratio > 1.0) || (initial_ratio > 1.0 && adjusted_ratio < 1.0);
        if reverses || self.tolerances.is_within(adjusted_ratio) {
            return Ok(self.replicas);
        }
        let replicas = (adjusted_ratio * usage.len() as f64).ceil() as i32;
        let reverses = (adjusted_ratio < 1.0 && replicas > self.replicas)
            || (adjusted_ratio > 1.0 && replicas < self.replicas);
        Ok(if reverses { self.replicas } else { replicas })
    }

    /// What the pods use that are ready to be judged by it.
    fn ready_pod_usage(&self) -> Result<(MillisByPod<'w>, PodGroups<'w>), String> {
        let wrap_error = |error| format!("unable to get metrics for resource {}: {error}", self.resource);
        let measured = self.metrics.as_ref().map_err(|error| {
            wrap_error(format!("unable to fetch metrics from resource metrics API: {error}"))
        })?;
        if measured.is_empty() {
            return Err(wrap_error("no metrics returned from resource metrics API".to_owned()));
        }
        let mut usage = MillisByPod::new();
        for pod in measured {
            if let Some(amount) = self.pod_usage(pod).map_err(wrap_error)? {
                usage.insert(&pod.pod, amount);
            }
        }
        if self.pods.is_empty() {
            return Err("no pods returned by selector while calculating replica count".to_owned());
        }
        let mut groups = PodGroups::default();
        for pod in self.pods {
            let name = name(&pod.metadata);
            let sample = measured.iter().find(|sample| sample.pod == name && usage.contains_key(name));
            if is_terminating(&pod.metadata) || phase(pod) == "Failed" {
                usage.remove(name);
            } else if phase(pod) == "Pending" {
                groups.unready.insert(name);
            } else if let Some(sample) = sample {
                if self.resource == "cpu" && self.is_starting(pod, sample) {
                    groups.unready.insert(name);
                } else {
                    groups.ready += 1;
                }
            } else {
                groups.missing.insert(name);
            }
        }
        usage.retain(|pod, _| !groups.unready.contains(pod));
        if usage.is_empty() {
            return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
        }
        Ok((usage, groups))
    }

    /// What the pod uses of the resource; `None` when that was not measured of all containers.
    fn pod_usage(&self, pod: &PodUsage) -> Result<Option<i64>, String> {
        let Some(container) = self.container else {
            let mut all = pod.containers.values().map(|used| used.get(self.resource).copied());
            let total = all.try_fold(0_i64, |sum, used| Some(sum.saturating_add(used?)));
            return Ok(total.filter(|_| !pod.containers.is_empty()));
        };
        let used = pod.containers.get(container).ok_or_else(|| {
            let namespace = self.pods.first().map_or("", |pod| namespace(&pod.metadata));
            let pod = &pod.pod;
            format!("failed to get container metrics: container {container} not present in metrics for pod {namespace}/{pod}")
        })?;
        Ok(used.get(self.resource).copied())
    }

    /// Whether what the pod uses of the processor says nothing of what it will use.
    fn is_starting(&self, pod: &Pod, sample: &PodUsage) -> bool {
        let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
        let (Some(ready), Some(started)) = (condition(pod, "Ready"), started) else { return true };
        let since = ready.last_transition_time.as_ref().map_or(Timestamp::MIN, |time| time.0);
        let is_unready = ready.status == "False";
        if self.now.duration_since(started.0) < CPU_INITIALIZATION_PERIOD {
            return is_unready || sample.at.duration_since(since) < sample.window;
        }
        is_unready && since.duration_since(started.0) < INITIAL_READINESS_DELAY
    }

    /// What the pods request, in thousandths (`calculateRequests`).
    fn requests(&self) -> Result<MillisByPod<'w>, String> {
        self.pods.iter().map(|pod| Ok((name(&pod.metadata), self.request(pod)?))).collect()
    }

    fn request(&self, pod: &Pod) -> Result<i64, String> {
        let pod_level = spec(pod).and_then(|spec| spec.resources.as_ref());
        if self.container.is_none()
            && let Some(request) = requested(pod_level, self.resource)
        {
            return Ok(request);
        }
        let mut total = None;
        for container in long_running_containers(pod) {
            if self.container.is_some_and(|target| target != container.name) {
                continue;
            }
            let request = requested(container.resources.as_ref(), self.resource).ok_or_else(|| {
                let (container, pod) = (&container.name, name(&pod.metadata));
                format!("missing request for {} in container {container} of Pod {pod}", self.resource)
            })?;
            total = Some(request.saturating_add(total.unwrap_or(0)));
        }
        match (total, self.container) {
            (None, Some(container)) => {
                Err(format!("container {container} not found in Pod {}", name(&pod.metadata)))
            }
            (total, _) => Ok(total.unwrap_or(0)),
        }
    }
}

fn requested(resources: Option<&ResourceRequirements>, resource: &str) -> Option<i64> {
    let request = resources?.requests.as_ref()?.get(resource)?;
    Quantity::parse(&request.0).ok().map(Quantity::milli_value)
}

/// Per cent of all that is requested, and thousandths for each pod (`GetResourceUtilizationRatio`).
fn utilization(usage: &MillisByPod<'_>, requests: &MillisByPod<'_>) -> Result<(i32, i64), String> {
    let matched = || usage.iter().filter_map(|(pod, amount)| Some((*amount, *requests.get(pod)?)));
    let (used, requested) = matched().fold((0_i128, 0_i128), |(used, requested), (amount, request)| {
        (used + i128::from(amount), requested + i128::from(request))
    });
    if requested == 0 {
        return Err("no metrics returned matched known pods".to_owned());
    }
    let count = i128::try_from(matched().count()).unwrap_or(i128::MAX);
    let percent = i32::try_from(used * 100 / requested).unwrap_or(i32::MAX);
    Ok((percent, i64::try_from(used / count).unwrap_or(i64::MAX)))
}

fn average(usage: &MillisByPod<'_>) -> i64 {
    let count = i64::try_from(usage.len().max(1)).unwrap_or(i64::MAX);
    usage.values().fold(0_i64, |sum, amount| sum.saturating_add(*amount)) / count
}
