//! Executes the refreshes of Branches, one [`Step`] at a time.

mod check;
mod copies;
mod namespaces;
mod scripts;

use std::sync::Arc;

use http::Method;
use plan_core::objects::{is_terminating, namespace};
use plan_core::{Action, Plan};
use storage_plan::backup::API_VERSION;
use storage_plan::branch::{Branch, Part, Step, next_step, restore_for};
use storage_plan::operation::{HasStatus, Next, branch as transitions};
use tokio_util::sync::CancellationToken;

use crate::driver::Execute;
use crate::restore::Requester;
use crate::{Context, Result};

/// A step of a Branch.
struct Job<'a> {
    cx: &'a Arc<Context>,
    /// The object when the step started.
    branch: &'a Arc<Branch>,
    requester: Requester,
}

impl Execute for Branch {
    type Cache = ();

    async fn execute(
        self: &Arc<Self>,
        cx: &Arc<Context>,
        step: &Step,
        (): &mut (),
        cancel: &CancellationToken,
    ) -> Result<Plan> {
        let job = Job { cx, branch: self, requester: Requester::of_branch(cx, self) };
        let deleted = cx.wait_for(|world| is_terminating(&self.latest(world)?.metadata).then_some(()));
        tokio::select! {
            biased;
            () = deleted, if *step != Step::Remove => Ok(Plan::default()),
            result = job.step(step, cancel) => result,
        }
    }
}

impl Job<'_> {
    async fn step(&self, step: &Step, cancel: &CancellationToken) -> Result<Plan> {
        let (cx, branch) = (self.cx, self.branch);
        match step {
            Step::Check => return self.check(cancel).await,
            Step::Restore(part) => self.create_restore(*part).await?,
            Step::Scrub => return self.scrub().await,
            Step::Secure => {
                self.secure().await?;
                return Ok(transitions::finish(&cx.latest(branch), None, cx.now()));
            }
            Step::Wait | Step::WaitForDatabase(_) => {
                let has_ended = |world: &plan_core::World| {
                    let next = branch.latest(world).map(|latest| next_step(world, latest, cx.now()));
                    !matches!(next, Some(Next::Run(next)) if next == *step)
                };
                cx.wait_for(|world| has_ended(world).then_some(())).await;
            }
            Step::CleanUp => {
                self.clean_up().await?;
                return Ok(branch.update(|status| status.needs_cleanup = false));
            }
            Step::Remove => self.remove().await?,
        }
        Ok(Plan::default())
    }

    /// The API checks that the requester may still restore the source.
    async fn create_restore(&self, part: Part) -> Result<()> {
        let ns = namespace(&self.branch.metadata);
        let path = format!("/apis/{API_VERSION}/namespaces/{ns}/restores");
        match self.requester.send(Method::POST, &path, &restore_for(self.branch, part)).await {
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            response => drop(response?),
        }
        let name = self.branch.derived_name(part.as_str());
        self.cx.wait_for(|world| world.restores.get(ns, &name).map(drop)).await;
        Ok(())
    }

    async fn write(&self, actions: Vec<Action>) -> Result<()> {
        Ok(self.cx.executor.execute(&Plan { actions, ..Plan::default() }).await?)
    }
}
