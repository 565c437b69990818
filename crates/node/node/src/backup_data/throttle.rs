//! Slows a backup down while the node's pods are busy. A nice value would not: it ranks threads only within stead's own
//! cgroup.

use std::time::{Duration, Instant};

use futures::future::join_all;
use nix::time::ClockId;
use runtime::Runtime;
use tokio::time::timeout;

/// Pods count as busy above this fraction of the node's CPUs, and stead is then held to the same fraction.
const CPU_SHARE: f64 = 0.12;
/// The time for which a backup runs between pauses.
const SLICE: Duration = Duration::from_millis(20);
/// Guarantees progress even if stead's other work uses up its share.
const MAX_PAUSE: Duration = Duration::from_millis(500);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The time before each of the first two samples. A sample visits all pods, and a backup has a session for each group,
/// so a short session must take none.
const FIRST_INTERVAL: Duration = Duration::from_millis(250);

/// The state of one backup.
pub(super) struct Throttle {
    /// [`CPU_SHARE`] as a number of CPUs.
    cpus: f64,
    /// The start of the current slice, and the CPU time of this process that earlier pauses have made up for.
    slice: (Instant, Duration),
    /// The last sample of the pods' CPU time.
    pods: Option<(Instant, Duration)>,
    next_sample: Instant,
    are_pods_busy: bool,
}

impl Throttle {
    pub(super) fn new() -> Self {
        let cpus = CPU_SHARE * std::thread::available_parallelism().map_or(1, usize::from) as f64;
        Self::starting_at(cpus, Instant::now(), own_cpu_time())
    }

    fn starting_at(cpus: f64, now: Instant, own: Duration) -> Self {
        Self { cpus, slice: (now, own), pods: None, next_sample: now + FIRST_INTERVAL, are_pods_busy: false }
    }

    /// Sleeps if a pause is due.
    pub(super) fn wait(&mut self, pod_cpu_time: impl FnOnce() -> Duration) {
        if self.slice.0.elapsed() >= SLICE {
            std::thread::sleep(self.end_slice(Instant::now(), own_cpu_time(), pod_cpu_time));
        }
    }

    /// Returns the pause before the next slice.
    fn end_slice(&mut self, now: Instant, own: Duration, pods: impl FnOnce() -> Duration) -> Duration {
        if now >= self.next_sample {
            let total = pods();
            let previous = self.pods.replace((now, total));
            self.next_sample = now + if previous.is_some() { SAMPLE_INTERVAL } else { FIRST_INTERVAL };
            self.are_pods_busy = previous
                .is_some_and(|(at, before)| total.saturating_sub(before) > (now - at).mul_f64(self.cpus));
        }
        let due = own.saturating_sub(self.slice.1).div_f64(self.cpus).saturating_sub(now - self.slice.0);
        let pause = if self.are_pods_busy { due.min(MAX_PAUSE) } else { Duration::ZERO };
        self.slice = (now + pause, own);
        pause
    }
}

fn own_cpu_time() -> Duration {
    ClockId::CLOCK_PROCESS_CPUTIME_ID.now().map(Duration::from).unwrap_or_default()
}

/// Returns the total CPU time of the pods that can be measured.
pub(super) async fn pod_cpu_time(runtime: &dyn Runtime) -> Duration {
    let sandboxes = runtime.list_pod_sandboxes().await.unwrap_or_default();
    let usages = sandboxes
        .iter()
        .map(|sandbox| timeout(SAMPLE_INTERVAL, runtime.pod_sandbox_stats(&sandbox.config.id)));
    let usages = join_all(usages).await.into_iter().flatten().flatten();
    Duration::from_nanos(usages.map(|usage| usage.pod.cpu_nanoseconds).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_gets_its_share_only_while_pods_are_busy() {
        for (pod_cpus, expected) in [(0.1, 2.0), (1.5, 0.25)] {
            let start = Instant::now();
            let (mut now, mut own) = (start, Duration::ZERO);
            let mut throttle = Throttle::starting_at(0.25, now, own);
            for _ in 0..2000 {
                (now, own) = (now + SLICE, own + 2 * SLICE);
                now += throttle.end_slice(now, own, || (now - start).mul_f64(pod_cpus));
            }
            let used = own.div_duration_f64(now - start);
            assert!((used - expected).abs() < 0.01, "{used} CPUs beside pods that use {pod_cpus}");
        }
    }

    #[test]
    fn short_session_does_not_sample_the_pods() {
        let start = Instant::now();
        let mut throttle = Throttle::starting_at(0.25, start, Duration::ZERO);
        let mut sampled = Vec::new();
        for slices in 1..=60 {
            throttle.end_slice(start + SLICE * slices, Duration::ZERO, || {
                sampled.push((SLICE * slices).as_millis());
                Duration::ZERO
            });
        }
        assert_eq!(sampled, [260, 520, 1020]);
    }
}
