//! Executes Restores, one [`Step`] at a time.
//!
//! The status records the progress, but grants nothing: after a restart, permissions are checked again and the data
//! to restore is derived again from the spec.

mod access;
mod choose;
mod cleanup;
mod copies;
mod databases;
mod gitops;
mod groups;
mod imports;
mod local;
mod objects;
mod omitted;
mod operators;
mod rehearsal;
mod resolve;
mod revoked;
mod saved;
mod source;
mod staging;
mod undo;
mod versions;

use std::sync::Arc;

use plan_core::objects::is_terminating;
use plan_core::{Action, Plan};
use storage_plan::operation::{HasStatus, restore as transitions};
use storage_plan::restore::{Restore, RestorePhase, RestoreSource, RestoreStatus, Step, next_step, release};
use tokio_util::sync::CancellationToken;

use crate::driver::Execute;
use crate::{Context, Error, Result, decisions};
pub(crate) use access::Requester;
pub(crate) use copies::{current_objects, plan_branch};
use source::Source;

/// A running restore.
struct Job {
    cx: Arc<Context>,
    /// The object when the step started, with the chosen source in its spec. [`Job::current`] has the current status.
    restore: Arc<Restore>,
    /// The namespace that receives the data.
    namespace: String,
    requester: Requester,
    cancel: CancellationToken,
}

/// The source, once it has been loaded. It holds a lock on the repository.
#[derive(Default)]
pub(crate) struct Cache(Option<Source>);

impl Execute for Restore {
    type Cache = Cache;

    async fn execute(
        self: &Arc<Self>,
        cx: &Arc<Context>,
        step: &Step,
        cache: &mut Cache,
        cancel: &CancellationToken,
    ) -> Result<Plan> {
        let namespace = self.target_namespace();
        let requester = Requester::new(cx, self);
        let job = Job {
            cx: Arc::clone(cx),
            restore: self.resolved(),
            namespace,
            requester,
            cancel: cancel.clone(),
        };
        let deleted = cx.wait_for(|world| is_terminating(&self.latest(world)?.metadata).then_some(()));
        tokio::select! {
            biased;
            () = deleted, if self.is_running() => {}
            result = job.step(step, &mut cache.0) => result?,
        }
        Ok(Plan::default())
    }

    fn is_critical(step: &Step) -> bool {
        *step == Step::CleanUp
    }

    fn log_decisions(&self, previous: &Self) {
        if self.status.phase != previous.status.phase {
            decisions::restore_phase(self);
        }
    }
}

impl Job {
    fn current(&self) -> Arc<Restore> {
        self.cx.latest(&self.restore).resolved()
    }

    async fn step(&self, step: &Step, cache: &mut Option<Source>) -> Result<()> {
        let restore = &self.restore;
        if let (Step::Resolve, RestoreSource::Newest(newest)) = (step, restore.spec.source()) {
            return self.choose(newest).await;
        }
        match (step, &mut *cache) {
            (Step::CleanUp, _) => {
                *cache = None;
                self.clean_up().await.inspect_err(|error| {
                    tracing::warn!("cannot clean up restore {}: {error}", restore.hold_value());
                })
            }
            // Loading can take long, so the step is chosen again afterwards.
            (_, None) => self.load_source().await.map(|source| self.adjust_databases(cache.insert(source))),
            (Step::Resolve, Some(source)) => self.resolve(source).await,
            (Step::CreateClaim(claim), Some(source)) => self.create_claim(source, claim).await,
            (Step::Stage, Some(source)) => {
                self.stage(source).await?;
                // The current objects are saved before anything is replaced, or an undo could not bring them back.
                self.save_reverted_objects(source).await?;
                self.enter(RestorePhase::Stopping).await
            }
            (Step::Replace, _) => {
                self.replace().await?;
                self.enter(RestorePhase::Starting).await
            }
            (Step::Start, Some(source)) => {
                // A password may have changed while the data was staged.
                self.adjust_databases(source);
                self.restore_objects(source).await?;
                self.reset_positions(source).await?;
                self.adjust_to_refresh(source).await?;
                // The objects come first. Otherwise a pod of the newer template could start, and migrate the older
                // data.
                self.release_claims().await?;
                // Pruning need not wait for the test.
                source.backup = None;
                match restore.spec.rehearsal {
                    Some(_) => self.enter(RestorePhase::Testing).await,
                    None => self.complete().await,
                }
            }
            (Step::Test, _) => {
                if !self.stays_ready().await {
                    return Ok(());
                }
                self.run_command().await?;
                self.complete().await
            }
            (Step::Write(actions), _) => self.write(actions).await,
            (Step::Wait(..), _) => {
                self.cx.wait_for(|world| (next_step(world, restore) != *step).then_some(())).await;
                Ok(())
            }
            (Step::Enter(phase), _) => self.enter(*phase).await,
            (Step::Fail(message), _) => Err(Error::Rejected(message.clone())),
        }
    }

    async fn write(&self, actions: &[Action]) -> Result<()> {
        for action in actions {
            self.cx.executor.execute_action(action).await?;
        }
        Ok(())
    }

    async fn release_claims(&self) -> Result<()> {
        let restore = self.current();
        let actions = release(&self.cx.informers.world(), &restore);
        self.write(&actions).await
    }

    async fn update_status(&self, change: impl FnOnce(&mut RestoreStatus)) -> Result<()> {
        self.cx.update_status(&*self.restore, change).await
    }

    async fn enter(&self, phase: RestorePhase) -> Result<()> {
        self.write(&transitions::enter(&self.current(), phase, self.cx.now()).actions).await
    }

    async fn complete(&self) -> Result<()> {
        self.write(&transitions::finish(&self.current(), None, self.cx.now()).actions).await
    }
}
