//! Plays a script: the user's commands, and the accidents of the machines.

mod choices;
mod disks;
mod machines;
mod manifests;
mod operations;
mod outcomes;
mod predictions;
mod recovery;
mod standby;
mod takeover;
mod undo;
mod year;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use apimachinery::meta::ObjectExt;
use http::Method;
use informers::{Informers, collection_path, send_json};
use plan_core::storage::matching::volume_of;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::disk::Write;
use crate::network::Link;
use crate::script::{Event, NODES, NodeOrSet, SERVER, Set};
use crate::sim::Sim;
use crate::site::Site;
use crate::{clock, repository};
use operations::{Goal, Operation};

/// The time after which an operation or a pod must name a way out. It exceeds the retry periods of all operations.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(200);

/// A copy that the user can ask for.
#[derive(Clone)]
struct Saved {
    /// The name of the GroupSnapshot, or of the Restore that replaced the data.
    object: String,
    /// The spec of the Restore that brings it back.
    spec: Value,
    last: Write,
}

pub(crate) struct Operator {
    site: Arc<Site>,
    sim: Arc<Sim>,
    sets: Vec<Set>,
    started: usize,
    pending: Vec<Operation>,
    snapshots: BTreeMap<Set, Saved>,
    replaced: BTreeMap<Set, Saved>,
    state: Option<store::Page>,
    /// Whether a disk was destroyed, after which the user may have to decide how to continue.
    has_lost_disk: bool,
}

impl Operator {
    pub(crate) fn new(site: Arc<Site>) -> Self {
        let sim = Arc::clone(&site.sim);
        Self {
            site,
            sim,
            sets: Default::default(),
            started: 0,
            pending: Default::default(),
            snapshots: Default::default(),
            replaced: Default::default(),
            state: None,
            has_lost_disk: false,
        }
    }

    pub(crate) async fn run(&mut self, events: &[Event]) -> Result<()> {
        repository::create(&self.sim.repository())?;
        NODES.into_iter().try_for_each(|node| self.site.install(node))?;
        self.boot_all().await;
        for object in manifests::cluster(&self.sim.repository()) {
            self.create(object).await?;
        }
        for event in events.iter().chain([&Event::Settle]) {
            self.sim.report().trace(&format!("{event:?}"));
            self.play(*event).await.with_context(|| format!("{event:?}"))?;
        }
        let running = self.sets.iter().filter_map(|set| Some((*set, self.site.node_of(*set)?))).collect();
        self.sim.report().running = running;
        self.report_kept_copies().await;
        Ok(())
    }

    async fn play(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Deploy(set, node) => self.deploy(set, node).await?,
            Event::Write(seconds) => self.wait(Duration::from_secs(seconds), |_| false).await,
            Event::Settle => self.settle().await?,
            Event::Inject(fault, steps) => *self.sim.fault.lock() = Some((fault, steps)),
            Event::BackUp => self.start(Goal::Backup, json!({"allNamespaces": true})).await?,
            Event::Prune => self.start(Goal::Prune, json!({"prune": {"retention": {"keepLast": 1}}})).await?,
            Event::Restore(set) => {
                let newest = self.sim.oracle().newest_backup(set);
                self.restore(set, json!({"only": [format!("sts/{}", set.name())]}), newest).await?;
            }
            Event::RestoreNewest(set) => self.restore_newest(set).await?,
            Event::Recreate(set, node) => self.recreate(set, node).await?,
            Event::Snapshot(set) => {
                self.start(Goal::Snapshot(set), json!({"statefulSet": set.name()})).await?;
            }
            Event::DeleteSnapshot(set) => self.delete_snapshot(set).await?,
            Event::RollBack(set) => self.return_to(set, self.snapshots.get(&set).cloned()).await?,
            Event::Undo(set) => self.return_to(set, self.replaced.get(&set).cloned()).await?,
            Event::ForgetNodes(set) => self.forget_nodes(set).await?,
            Event::CancelRestores => self.cancel_restores().await?,
            Event::Move(set, node) => self.start_move(set, json!({"toNode": node})).await?,
            Event::Promote(set) => self.start_move(set, json!({"promote": true})).await?,
            Event::MoveToStandby(set) => self.move_to_standby(set).await?,
            Event::BypassScheduler(set) => *self.sim.unscheduled.lock() = Some(set),
            Event::WithdrawStandby => self.withdraw_standby().await?,
            Event::DeleteStandby => self.delete_standby().await?,
            Event::ExpectWhy(text) => self.expect_why(text).await?,
            Event::CancelMoves => self.cancel_moves().await?,
            Event::Drain(place) => self.drain(self.locate(place).await).await?,
            Event::Remove(place) => self.remove(self.locate(place).await).await?,
            Event::ShutDown(place) => self.shut_down(self.locate(place).await).await,
            Event::PowerOff(place) => self.fail(self.locate(place).await, Site::power_off),
            Event::Disconnect(place) => self.fail(self.locate(place).await, Site::kill),
            Event::Lose(place) => self.lose(self.locate(place).await).await?,
            Event::Predict(place) => self.predict_and_fail(self.locate(place).await, None).await?,
            Event::PredictDisconnect(place) => {
                self.predict_and_fail(self.locate(place).await, Some(Site::kill)).await?;
            }
            Event::PredictFailedDisk(place) => {
                self.predict_and_fail(self.locate(place).await, Some(Site::fail_disk)).await?;
            }
            Event::MakeWitness(node) => self.make_witness(node).await?,
            Event::Boot(node) => self.site.boot(node),
            Event::TakeOver => self.take_over(None).await?,
            Event::TakeOverFromSavedState => self.take_over_from_saved_state().await?,
            Event::TakeOverWithout(node) => self.take_over(Some(node)).await?,
            Event::InterruptTakeOver(text) => self.interrupt_takeover(text, true).await?,
            Event::AbandonTakeOver(text) => self.interrupt_takeover(text, false).await?,
            Event::KeepBackupsOn(node) => self.keep_backups_on(node).await?,
            Event::Reinstall(node) => self.reinstall(node)?,
            Event::ExpectBackedUp(set, forks) => self.expect_backed_up(set, forks)?,
            Event::ExpectHeldInTrash(count) => self.expect_held_in_trash(count)?,
            Event::CordonAll => self.cordon_all(true).await?,
            Event::UncordonAll => self.cordon_all(false).await?,
            Event::DisableFailover => self.disable_failover().await?,
            Event::DeclareOff => self.declare_off().await?,
            Event::Return => self.boot_all().await,
            Event::LoseServer => self.lose_server().await?,
            Event::Drill => self.drill().await?,
            Event::ProtectForAYear(days) => year::run(self, days, false).await?,
            Event::ProtectForAYearWithCeiling(days) => year::run(self, days, true).await?,
            Event::SaveState => self.state = Some(self.site.server().read_state()),
            Event::RestoreState => self.restore_state().await?,
            accident => self.play_accident(accident).await?,
        }
        Ok(())
    }

    /// Plays an event that changes a disk or a clock.
    async fn play_accident(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Damage(set, role, harm) => self.site.harm(set, role, harm)?,
            Event::DelaySandboxes(place, seconds) => {
                let node = self.locate(place).await;
                self.site.machine(node).sandbox_delay = Duration::from_secs(seconds);
            }
            Event::LimitSpace(place) => self.limit_space(self.locate(place).await),
            Event::FillDisk(place) => self.fill_disk(self.locate(place).await),
            Event::FreeDisk(place) => self.free_disk(self.locate(place).await),
            Event::FailDisk(place) => self.fail(self.locate(place).await, Site::fail_disk),
            Event::FailReads(place, record) => self.site.fail_reads(self.locate(place).await, record),
            Event::FailStandbyReads(set, record) => self.site.fail_standby_reads(set, record),
            Event::DamageRecord(set, record) => self.site.damage_record(set, record)?,
            Event::SetClock(place, hours) => self.site.set_clock(self.locate(place).await, hours),
            Event::RepairDisks => self.site.repair_disks(),
            Event::SaveDisk(place) => self.save_disk(self.locate(place).await)?,
            Event::RevertDisk(place) => self.revert_disk(self.locate(place).await).await?,
            Event::Empty(set) => self.empty(set)?,
            other => unreachable!("{other:?} is not played"),
        }
        Ok(())
    }

    /// Checks the operations that end, until `is_done` or the limit.
    async fn wait(&mut self, limit: Duration, is_done: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline && !is_done(self) {
            self.tick().await;
            let reverted = self.sim.reverted.lock().take();
            if let Some(node) = reverted {
                let result = self.revert_disk(node).await;
                self.sim.require(result);
            }
        }
    }

    /// Returns the leader's cache. A user who needs the API starts the server first.
    async fn cache(&self) -> Arc<Informers> {
        loop {
            self.site.boot(self.site.leader());
            if let Some(cache) = &self.site.server().cache {
                return Arc::clone(cache);
            }
            sleep(clock::TICK).await;
        }
    }

    /// Sends a request until it reaches the API. Returns null for an object that does not exist.
    async fn send(&self, method: Method, path: &str, body: Value) -> Result<Value> {
        let client = Link { site: Arc::clone(&self.site), process: CancellationToken::new() }.admin();
        loop {
            self.cache().await;
            match send_json(&client, method.clone(), path, &body).await {
                Err(kube::Error::Service(_)) => sleep(clock::TICK).await,
                Err(kube::Error::Api(status)) if status.code == 404 && method != Method::POST => {
                    return Ok(Value::Null);
                }
                response => return Ok(response?),
            }
        }
    }

    async fn create(&self, object: Value) -> Result<()> {
        let [version, kind] = ["apiVersion", "kind"].map(|field| object[field].as_str().unwrap_or_default());
        let path = collection_path(version, kind, object.namespace()).unwrap_or_default();
        self.send(Method::POST, &path, object).await.map(drop)
    }

    async fn locate(&self, place: NodeOrSet) -> &'static str {
        let Some(set) = Set::ALL.into_iter().find(|set| set.name() == place) else { return place };
        home(&self.cache().await.world(), set.claims()[0]).unwrap_or(SERVER)
    }

    async fn deploy(&mut self, set: Set, node: &str) -> Result<()> {
        for object in manifests::workload(set, node) {
            self.create(object).await?;
        }
        self.sets.push(set);
        self.wait(SETTLE_TIMEOUT, |this| this.site.node_of(set).is_some()).await;
        self.site.node_of(set).context("the pod did not start")?;
        let has_standby = |this: &Self| this.sim.oracle().find(set, |copy| copy.node != node).is_some();
        self.wait(SETTLE_TIMEOUT, |this| !set.has_standby() || has_standby(this)).await;
        Ok(())
    }
}

/// Returns the node at which a PVC's volume points.
fn home(world: &plan_core::World, claim: &str) -> Option<&'static str> {
    let volume = volume_of(world, world.claims.get("default", claim)?)?;
    NODES.into_iter().find(|node| *node == storage_plan::placement::home(world, volume))
}
