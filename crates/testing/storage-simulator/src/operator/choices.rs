//! Restores whose copy the controller chooses, checked against the writes that the copies really have.

use anyhow::{Result, ensure};
use apimachinery::value::text;
use http::Method;
use serde_json::{Value, json};

use super::{Operator, SETTLE_TIMEOUT};
use crate::disk::{DiskCopy, Role, Write, is_volume};
use crate::report::Rule;
use crate::script::Set;

impl Operator {
    /// Deletes a set with its PVCs, and applies it again.
    pub(super) async fn recreate(&mut self, set: Set, node: &'static str) -> Result<()> {
        self.settle().await?;
        self.sets.retain(|other| *other != set);
        self.replaced.remove(&set);
        let path = format!("/apis/apps/v1/namespaces/default/statefulsets/{}", set.name());
        self.send(Method::DELETE, &path, json!({})).await?;
        self.wait(SETTLE_TIMEOUT, |this| this.site.node_of(set).is_none()).await;
        self.sim.oracle().on_deleted(set);
        for claim in set.claims() {
            let path = format!("/api/v1/namespaces/default/persistentvolumeclaims/{claim}");
            self.send(Method::DELETE, &path, json!({})).await?;
        }
        let is_gone = |this: &Self| {
            let oracle = this.sim.oracle();
            !oracle.copies.iter().any(|copy| copy.role == Role::Live && set.claims().contains(&copy.claim))
        };
        self.wait(SETTLE_TIMEOUT, is_gone).await;
        ensure!(is_gone(self), "the volumes were not deleted");
        self.deploy(set, node).await
    }

    /// Runs `stead restore --yes`. It must give the set's newest earlier state, or refuse and name the copies.
    pub(super) async fn restore_newest(&mut self, set: Set) -> Result<()> {
        self.settle().await?;
        let expected = self.expectation(set);
        self.sim.oracle().history(set).named.extend(&expected.acceptable);
        self.restore(set, json!({"only": [format!("sts/{}", set.name())], "newest": {}}), None).await?;
        let path = format!("/apis/stead.dev/v1/namespaces/default/restores/restore-{}", self.started);
        self.settle().await?;
        let status = self.send(Method::GET, &path, Value::Null).await?["status"].take();
        self.sim.report().chosen.extend(status["choices"][0]["chosen"]["name"].as_str().map(str::to_owned));
        let result = expected.check(&status);
        self.sim.check(result.map_err(|error| (Rule::PassedOver, format!("{error}: {status}"))));
        Ok(())
    }

    fn expectation(&self, set: Set) -> Expectation {
        let mut oracle = self.sim.oracle();
        let head = oracle.history(set).head;
        let was_restored = oracle.history(set).forks > 0;
        let on_disk = |role| {
            let copies =
                oracle.copies.iter().filter(move |copy| copy.claim == set.claims()[0] && copy.role == role);
            copies.map(|copy| copy.last)
        };
        let backed_up = oracle.backups.iter().filter_map(|backup| backup.sets.get(&set).copied());
        let stored: Vec<Write> = on_disk(Role::Snapshot).chain(backed_up).collect();
        // A deleted volume from which the set was restored is an earlier state too.
        let is_deleted_volume = |copy: &&DiskCopy| {
            copy.claim == set.claims()[0]
                && copy.role == Role::Trash
                && is_volume(&copy.name)
                && copy.last > 0
        };
        let deleted = oracle.copies.iter().filter(is_deleted_volume).map(|copy| copy.last);
        let own = stored.iter().copied().chain(deleted).filter(|last| oracle.includes(head, *last)).max();
        let is_former = |last: &Write| oracle.shared(head, *last) == 0;
        let former = stored.iter().copied().chain(on_disk(Role::Trash)).filter(is_former);
        Expectation {
            acceptable: own.map_or_else(|| former.collect(), |own| vec![own]),
            may_refuse: own.is_none()
                || stored.iter().copied().chain(on_disk(Role::Trash)).any(|last| is_former(&last)),
            must_refuse: own.is_some() && !was_restored && stored.iter().any(is_former),
            must_warn: own.is_some_and(|own| stored.iter().any(|last| *last > own)),
        }
    }
}

struct Expectation {
    /// The writes after which the set may continue. The oracle checks that when its pod starts.
    acceptable: Vec<Write>,
    may_refuse: bool,
    /// Whether there are copies of several lineages.
    must_refuse: bool,
    /// Whether there is a later copy than the newest earlier state.
    must_warn: bool,
}

impl Expectation {
    fn check(&self, status: &Value) -> Result<()> {
        if status["phase"] == "Completed" {
            ensure!(!self.must_refuse, "the restore has chosen between lineages");
            ensure!(
                !self.must_warn || status["warnings"].to_string().contains("--from"),
                "a later copy is not named"
            );
        } else {
            let message = text(&status["message"]);
            ensure!(self.may_refuse, "the restore has refused the only lineage");
            ensure!(
                message.contains("--from") || message.contains("has no snapshot"),
                "the refusal names no copy"
            );
        }
        Ok(())
    }
}
