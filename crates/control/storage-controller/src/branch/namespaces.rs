//! Creates and deletes the namespaces of a Branch.

use http::Method;
use plan_core::identity::object_ref;
use plan_core::objects::{delete, has_finalizer, is_terminating, name, remove_finalizer, uid};
use plan_core::{Action, World};
use serde_json::{Value, json};
use storage_plan::branch::{self, BranchDatabase, FINALIZER, Part, isolation};

use super::Job;
use crate::{Error, ErrorContext, Result};

/// The most seconds that a pod can delay the removal of its branch.
const GRACE_PERIOD: i64 = 30;

impl Job<'_> {
    /// Creates the namespaces that the refresh needs, each isolated before it has anything else.
    pub(super) async fn create_namespaces(&self, databases: &[BranchDatabase], is_admin: bool) -> Result<()> {
        let branch = self.cx.latest(self.branch);
        if !has_finalizer(&branch.metadata, FINALIZER) {
            let mut finalizers = branch.metadata.finalizers.clone().unwrap_or_default();
            finalizers.push(FINALIZER.to_owned());
            let patch = json!({"metadata": {"finalizers": finalizers, "resourceVersion": branch.metadata.resource_version}});
            self.write(vec![Action::Patch { target: object_ref(&*branch), patch }]).await?;
        }
        self.cx.update_status(&*branch, |status| status.needs_cleanup = true).await?;
        let is_needed = |part: &Part| match part {
            Part::Scrub => databases.iter().any(|database| database.prepared),
            Part::Load => databases.iter().any(|database| database.dumped),
            // An administrator may have changed its isolation since.
            Part::Main => branch.status.namespace_uid.is_none(),
        };
        for part in Part::ALL.into_iter().filter(is_needed) {
            let ns = branch.namespace_of(part);
            let namespace = isolation::namespace(&self.cx.informers.world(), &branch, part);
            self.create("/api/v1/namespaces", &namespace).await?;
            let found = self.cx.wait_for(|world| world.namespaces.get("", &ns).cloned()).await;
            if !branch::owns(&branch, &found) {
                return Err(Error::Rejected(format!(
                    "namespace {ns} exists: choose another name for the branch"
                )));
            }
            let policy = isolation::policy(&self.cx.informers.world(), &branch, part);
            self.create(&format!("/apis/networking.k8s.io/v1/namespaces/{ns}/networkpolicies"), &policy)
                .await?;
            if part != Part::Main {
                continue;
            }
            if !is_admin {
                let path = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{ns}/rolebindings");
                self.create(&path, &isolation::creator_binding(&branch)).await?;
            }
            let own = uid(&found.metadata).to_owned();
            self.cx.update_status(&*branch, |status| status.namespace_uid = Some(own)).await?;
        }
        Ok(())
    }

    /// Creates an object unless it exists.
    async fn create(&self, path: &str, object: &Value) -> Result<()> {
        match informers::send_json(&self.cx.client, Method::POST, path, object).await {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            response => response.map(drop).context("cannot create the branch's namespace"),
        }
    }

    /// Deletes the Restores, which would otherwise raise alerts, and the hidden namespaces with their data.
    pub(super) async fn clean_up(&self) -> Result<()> {
        let meta = &self.branch.metadata;
        let restores =
            Vec::from_iter(self.cx.informers.world().restores.owned_by(meta).map(|one| delete(&**one)));
        self.write(restores).await?;
        self.cx.wait_for(|world| world.restores.owned_by(meta).next().is_none().then_some(())).await;
        let hidden = self.deletions(&self.cx.informers.world(), |ns| ns != name(meta));
        self.write(hidden).await
    }

    pub(super) async fn remove(&self) -> Result<()> {
        self.clean_up().await?;
        let actions = {
            let world = self.cx.informers.world();
            [self.deletions(&world, |_| true), branch::delete_snapshots(&world, self.branch)].concat()
        };
        self.write(actions).await?;
        let is_gone = |world: &World| !world.namespaces.iter().any(|found| branch::owns(self.branch, found));
        self.cx.wait_for(|world| is_gone(world).then_some(())).await;
        self.write(vec![remove_finalizer(&*self.cx.latest(self.branch), FINALIZER)]).await
    }

    /// Returns the writes that delete the selected namespaces of the branch. Their volumes skip the trash.
    fn deletions(&self, world: &World, is_selected: impl Fn(&str) -> bool) -> Vec<Action> {
        let mut actions = Vec::new();
        for found in world.namespaces.iter().filter(|found| branch::owns(self.branch, found)) {
            let ns = name(&found.metadata);
            if !is_selected(ns) {
                continue;
            }
            actions.extend(branch::skip_trash(world, ns, self.branch));
            actions.extend((!is_terminating(&found.metadata)).then(|| delete(&**found)));
            let is_slow = |seconds: Option<i64>| seconds.is_some_and(|seconds| seconds > GRACE_PERIOD);
            let pods = world.pods.in_namespace(ns);
            let slow = pods.filter(|pod| {
                is_slow(pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds))
            });
            actions.extend(slow.map(|pod| Action::Delete {
                target: object_ref(&**pod),
                resource_version: None,
                grace_period: Some(GRACE_PERIOD),
            }));
        }
        actions
    }
}
