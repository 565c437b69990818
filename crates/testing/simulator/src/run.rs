//! Runs one simulation from its seed to its outcome.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::OptionFuture;
use informers::{Clients, Informers};
use store::Store;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::checked_planners::{CHECKED_PLANNERS, SimGuard};
use crate::faults::Fault;
use crate::log::Outcome;
use crate::process::Process;
use crate::sabotage::Sabotage;
use crate::sim::{CONTROLLERS, Options, Sim};
use crate::user::User;
use crate::{chaos, convergence, invariants, kubelet};

/// The interval between convergence checks.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// The maximum number of checks: two hours, longer than all backoffs combined.
const MAX_POLLS: u32 = 240;
/// The time that a converged cluster has to stop writing.
const SETTLE_PERIOD: Duration = Duration::from_secs(900);

/// The length of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunLength {
    /// Up to 12 user operations and a final ten minutes without writes, for regular tests.
    Brief,
    /// Up to 30 user operations and a final hour without writes, for nightly runs.
    Full,
}

impl RunLength {
    /// Returns the minimum and maximum number of user operations.
    pub(crate) fn steps(self) -> (u64, u64) {
        match self {
            Self::Brief => (4, 12),
            Self::Full => (8, 30),
        }
    }

    /// Returns the final period in which no write may occur.
    fn quiet_period(self) -> Duration {
        match self {
            Self::Brief => Duration::from_secs(600),
            Self::Full => Duration::from_secs(3600),
        }
    }
}

/// Simulates a cluster from `seed`.
///
/// # Panics
///
/// Panics if the tokio runtime cannot be created.
pub fn simulate(seed: u64, extent: RunLength) -> Outcome {
    start(seed, extent, Options::default())
}

/// Like [`simulate`], but passes each trace line to a callback.
///
/// # Panics
///
/// Panics if the tokio runtime cannot be created.
pub fn simulate_verbose(
    seed: u64,
    extent: RunLength,
    on_trace: impl Fn(&str) + Send + Sync + 'static,
) -> Outcome {
    start(seed, extent, Options { on_trace: Some(Box::new(on_trace)), ..Options::default() })
}

/// Like [`simulate`], with a deliberately broken planner. With `checked`, each plan is validated before execution;
/// otherwise only its effects are.
///
/// # Panics
///
/// Panics if the tokio runtime cannot be created.
pub fn simulate_broken(seed: u64, extent: RunLength, sabotage: Sabotage, checked: bool) -> Outcome {
    start(seed, extent, Options { sabotage: Some(sabotage), unchecked: !checked, ..Options::default() })
}

fn start(seed: u64, extent: RunLength, options: Options) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime of one thread").block_on(run(seed, extent, options))
}

async fn run(seed: u64, extent: RunLength, options: Options) -> Outcome {
    let sim = Sim::new(seed, options);
    let _guard = SimGuard::enter(&sim);
    let mut tasks = JoinSet::new();
    tasks.spawn(watch_all(Arc::clone(&sim)));
    if let Some(Err(status)) =
        OptionFuture::from(sim.api().map(|api| async move { api.bootstrap().await })).await
    {
        sim.fail(format!("bootstrap failed: {}", status.message));
    }
    let nodes = if sim.rng.with_probability(300) { 2 } else { 1 };
    for number in 1..=nodes {
        tasks.spawn(kubelet::run(Arc::clone(&sim), format!("node-{number}")));
    }
    tasks.spawn(controllers(Arc::clone(&sim)));
    tasks.spawn(chaos::run(Arc::clone(&sim)));
    let mut user = User::new(&sim, extent, nodes);
    user.run().await;
    sim.trace("fault injection stops");
    sim.stop_faults();
    user.repair().await;
    wait_for_convergence(&sim).await;
    if let Some(revision) = sim.checker().first_non_user_spec_change() {
        sim.fail(format!("a client other than the user changed a StatefulSet's spec at revision {revision}"));
    }
    if !sim.has_failed() {
        check_quiescence(&sim, extent.quiet_period()).await;
    }
    // Background tasks must never finish.
    if let Some(ended) = tasks.try_join_next() {
        sim.fail(format!("a background task ended early: {ended:?}"));
    }
    sim.log().outcome(seed, extent, sim.elapsed())
}

/// Passes every write to the invariant checker.
async fn watch_all(sim: Arc<Sim>) {
    if let Ok(mut watch) = sim.store.watch("/", sim.store.revision()) {
        while let Some(Ok(event)) = watch.next().await {
            invariants::check_write(&sim, &event);
        }
    }
    sim.fail("the invariant checker's store watch ended");
}

/// Runs the controllers indefinitely, restarting them after crashes. After a leader change, the former leader's
/// controllers run alongside the new ones until it steps down.
async fn controllers(sim: Arc<Sim>) {
    let mut running = JoinSet::new();
    loop {
        let process = Arc::new(Process::new(CONTROLLERS, Some(Fault::ControllersKilled)));
        sim.set_controllers(&process);
        sim.trace("the controllers start");
        let newest = running.spawn(run_controllers_once(Arc::clone(&sim), Arc::clone(&process))).id();
        loop {
            let ended = tokio::select! {
                biased;
                () = sim.taken_over.notified() => break,
                Some(ended) = running.join_next_with_id() => ended,
            };
            match ended {
                Err(panic) => sim.fail(format!("the controllers panicked: {panic}")),
                Ok((id, ())) if id != newest => continue,
                Ok(_) => {}
            }
            // A takeover during the delay replaces this restart, so a leader never has two sets of controllers.
            tokio::select! {
                biased;
                () = sim.taken_over.notified() => break,
                () = sleep(sim.rng.millis(10, 10_000)) => break,
            }
        }
    }
}

/// Runs the controllers until they crash or their server steps down.
async fn run_controllers_once(sim: Arc<Sim>, process: Arc<Process>) {
    let server = sim.server();
    let informers = Informers::new(sim.client(&process, kubelet::INFORMER_USER), sim.clock());
    let (client_sim, client_process) = (Arc::clone(&sim), Arc::clone(&process));
    let clients = Clients::new(move |user| client_sim.client(&client_process, user));
    let watching = Arc::clone(&informers).run(pending());
    let metrics = Arc::default();
    let planning = controllers::run(
        &CHECKED_PLANNERS,
        &clients,
        informers,
        "simulator",
        sim.clock(),
        &metrics,
        pending(),
    );
    tokio::select! {
        biased;
        () = process.wait_dead() => {}
        () = server.wait_step_down() => process.die(),
        ((), ()) = async { tokio::join!(biased; watching, planning) } => {}
    }
}

async fn wait_for_convergence(sim: &Sim) {
    let mut mismatch = None;
    for _ in 0..MAX_POLLS {
        if sim.has_failed() {
            return;
        }
        sleep(POLL_INTERVAL).await;
        mismatch = convergence::first_mismatch(sim).await;
        if mismatch.is_none() {
            return;
        }
    }
    sim.fail(format!("the cluster did not converge: {}", mismatch.unwrap_or_default()));
}

/// Checks that a converged cluster performs no writes and stays converged.
async fn check_quiescence(sim: &Sim, quiet: Duration) {
    sleep(SETTLE_PERIOD).await;
    let before = sim.checker().writes;
    sleep(quiet).await;
    let (after, last) = {
        let judge = sim.checker();
        (judge.writes, judge.last_write.clone())
    };
    if after != before {
        let (writes, minutes) = (after - before, quiet.as_secs() / 60);
        sim.fail(format!("{writes} writes in {minutes} idle minutes, the last one to {last}"));
    } else if let Some(mismatch) = convergence::first_mismatch(sim).await {
        sim.fail(format!("the cluster diverged after converging: {mismatch}"));
    }
}
