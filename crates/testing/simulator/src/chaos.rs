//! Background faults: container crashes, lost readiness, pod evictions and API server restarts.

use std::sync::Arc;

use jiff::SignedDuration;
use tokio::time::sleep;

use crate::faults::Fault;
use crate::sim::Sim;

/// The maximum time that a container stays unready, in milliseconds.
const MAX_UNREADY_MS: u64 = 60_000;
/// The maximum API server outage, in milliseconds.
const MAX_OUTAGE_MS: u64 = 20_000;
/// The maximum time that a deposed leader keeps acting as leader, in milliseconds.
const MAX_STALE_LEADER_MS: u64 = 60_000;

/// Injects faults at random intervals, indefinitely.
pub(crate) async fn run(sim: Arc<Sim>) {
    loop {
        sleep(sim.rng.millis(100, 30_000)).await;
        if sim.should_inject(Fault::ApiRestarted) {
            sim.trace("the API server stops");
            sim.stop_api();
            sleep(sim.rng.millis(10, MAX_OUTAGE_MS)).await;
            sim.trace("the API server restarts");
            sim.start_api();
        }
        if sim.should_inject(Fault::LeaderUnaware) {
            sim.trace("another server becomes leader");
            sim.take_over();
            sleep(sim.rng.millis(10, MAX_STALE_LEADER_MS)).await;
            sim.trace("the former leader steps down");
            sim.step_down_former();
        }
        let now = sim.now();
        let running = sim.hosts().running_containers(now);
        let Some((uid, container)) = sim.rng.pick(&running) else { continue };
        if sim.should_inject(Fault::ContainerCrashed) {
            sim.trace(&format!("a container of pod {uid} crashes"));
            sim.hosts().crash(uid, container, now);
        }
        if sim.should_inject(Fault::ReadinessLost) {
            let duration = SignedDuration::try_from(sim.rng.millis(100, MAX_UNREADY_MS)).unwrap_or_default();
            sim.trace(&format!("pod {uid} is not ready for {duration:#}"));
            sim.hosts().lose_readiness(uid, container, now + duration);
        }
        if sim.should_inject(Fault::PodFailed) {
            sim.trace(&format!("pod {uid} is evicted"));
            sim.hosts().evicted.insert(uid.clone());
        }
        sim.host_changed.notify_waiters();
    }
}
