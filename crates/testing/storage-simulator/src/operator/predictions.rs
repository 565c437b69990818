//! Predicts a loss as `stead risks` does, causes it, and checks that the outcome is no worse.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use apimachinery::annotations::WHEN_NODE_LOST;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use risks::{Extent, Loss, Mode, Risk, Scope};
use serde_json::json;
use tokio::time::Instant;

use super::{Operator, SETTLE_TIMEOUT};
use crate::agent::FENCE_TIMEOUT;
use crate::disk::Write;
use crate::report::Rule;
use crate::script::{Bug, Set};
use crate::site::Site;

/// The time without a user after a loss. It exceeds that of an automatic failover.
const UNATTENDED: Duration = Duration::from_secs(60);

impl Operator {
    /// Destroys the machine, unless `fault` is a lesser one.
    pub(super) async fn predict_and_fail(
        &mut self,
        node: &'static str,
        fault: Option<fn(&Site, &str)>,
    ) -> Result<()> {
        let predictions = self.predict(node).await?;
        if self.sim.bug == Some(Bug::PredictionMissesCordon) {
            self.cordon_all(true).await?;
        }
        for set in Set::ALL {
            self.sim.oracle().history(set).lost_time = SignedDuration::ZERO;
        }
        let start = Instant::now();
        match fault {
            Some(fault) => self.fail(node, fault),
            None => self.lose(node).await?,
        }
        let mut down_until = vec![None; predictions.len()];
        while start.elapsed() < UNATTENDED {
            for ((set, ..), until) in predictions.iter().zip(&mut down_until) {
                *until = (!self.site.is_serving(*set)).then(|| start.elapsed()).or(*until);
            }
            self.tick().await;
        }
        for ((set, risk, required), down_until) in predictions.into_iter().zip(down_until) {
            if risk.recovery.mode == Mode::Manual {
                self.declare_off().await?;
                self.start_move(set, json!({"promote": true})).await?;
                self.wait(SETTLE_TIMEOUT, |this| this.site.node_of(set).is_some()).await;
            }
            let result = self.compare(set, &risk, required, down_until);
            self.sim.check(result.map_err(|error| (Rule::Optimistic, format!("{risk}; but {error}"))));
            self.sim.report().predicted.push((risk.data_loss.extent, risk.recovery.mode));
        }
        Ok(())
    }

    pub(super) async fn disable_failover(&self) -> Result<()> {
        let patch = json!({"metadata": {"annotations": {WHEN_NODE_LOST: null}}});
        self.send(Method::PATCH, "/apis/apps/v1/namespaces/default/statefulsets/db", patch).await.map(drop)
    }

    /// Returns the risk of each running set, and the last write that it promises to keep.
    async fn predict(&self, node: &str) -> Result<Vec<(Set, Risk, Write)>> {
        let (mut world, now) = (plan_core::World::clone(&self.cache().await.world()), Timestamp::now());
        // The simulated repository outlives the server, as remote storage does.
        for mut repository in Vec::from_iter(world.backup_repositories.iter().map(|found| (**found).clone()))
        {
            "s3://simulated".clone_into(&mut repository.spec.url);
            world.backup_repositories.insert(repository);
        }
        // A random script may have removed the node.
        let Ok(loss) = Loss::parse(&world, &format!("node/{node}")) else { return Ok(Vec::new()) };
        let report = risks::predict(&world, &[loss], Scope::default(), now);
        let running = self.sets.iter().filter(|set| self.site.node_of(**set).is_some());
        let predictions = running.map(|&set| {
            let risk =
                report.items.iter().find(|risk| risk.subject.name == set.name()).context("no prediction")?;
            self.sim.report().trace(&format!("  predicted: {risk}"));
            let required = match (risk.data_loss.extent, risk.data_loss.since) {
                (Extent::None, _) => self.sim.oracle().history(set).head,
                _ if self.sim.bug == Some(Bug::PredictionOverstatesCopy) => {
                    self.sim.oracle().last_before(set, now)
                }
                (_, Some(since)) => self.sim.oracle().last_before(set, since),
                _ => 0,
            };
            Ok((set, risk.clone(), required))
        });
        predictions.collect()
    }

    fn compare(&self, set: Set, risk: &Risk, required: Write, down_until: Option<Duration>) -> Result<()> {
        let (is_running, mut oracle) = (self.site.is_serving(set), self.sim.oracle());
        let (mode, promised) = (risk.recovery.mode, risk.recovery.seconds.map(Duration::from_secs));
        ensure!(mode > Mode::Manual || is_running, "it does not run");
        ensure!(mode > Mode::Automatic || down_until <= promised, "it was down for {down_until:?}");
        if let Some(seconds) = risk.data_loss.seconds.filter(|_| is_running) {
            let missed = FENCE_TIMEOUT * u32::from(self.sim.bug == Some(Bug::PredictionMissesFenceTimeout));
            let lost = oracle.history(set).lost_time.unsigned_abs();
            ensure!(lost + missed <= Duration::from_secs(seconds), "it has lost the writes of {lost:?}");
        }
        let remaining = match mode {
            _ if is_running => Some(oracle.history(set).head),
            Mode::Restore => oracle.newest_backup(set),
            _ => oracle.find(set, |copy| oracle.includes(copy.last, required)),
        };
        ensure!(oracle.includes(remaining.unwrap_or(0), required), "write {required} is lost");
        Ok(())
    }
}
