//! The steps of a takeover that need the server's machine.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use cluster::state::recovery::takeover;
use datadir::Instance;
use futures::future::LocalBoxFuture;
use kube::Client;
use plan_core::takeover::Method;

/// The server that takes over: a data directory, or a simulated machine.
pub trait Survivor {
    /// Returns how it can take over from the `lost` nodes. Fails if one responds, or the others have no quorum.
    fn check<'a>(&'a self, lost: &'a BTreeSet<String>, force: bool) -> LocalBoxFuture<'a, Result<Method>>;

    /// Returns whether it has not reached the other servers since it started.
    fn may_be_outdated(&self) -> bool;

    /// Returns the nodes that [`Survivor::check`] can probe without the API.
    fn known_nodes(&self) -> Result<BTreeSet<String>>;

    /// Makes it the only server, and waits for its API. If it `is_outdated`, the new state holds all PVCs.
    fn reset(&self, is_outdated: bool) -> LocalBoxFuture<'_, Result<()>>;

    /// Returns an administrator's client. Fails if stead is stopped.
    fn client(&self) -> LocalBoxFuture<'_, Result<Client>>;

    /// Returns the command line that runs `stead` with these arguments on it.
    fn command(&self, arguments: &str) -> String;
}

impl Survivor for Instance {
    fn check<'a>(&'a self, lost: &'a BTreeSet<String>, force: bool) -> LocalBoxFuture<'a, Result<Method>> {
        Box::pin(takeover::check(self, lost, force))
    }

    fn may_be_outdated(&self) -> bool {
        takeover::may_be_outdated(self)
    }

    fn known_nodes(&self) -> Result<BTreeSet<String>> {
        Ok(self.node_addresses()?.into_keys().collect())
    }

    fn reset(&self, is_outdated: bool) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(takeover::reset_state(self, is_outdated))
    }

    fn client(&self) -> LocalBoxFuture<'_, Result<Client>> {
        Box::pin(async {
            ensure!(self.lock_holder().is_some(), "stead has stopped: start it, and run this command again");
            crate::client(self).await
        })
    }

    fn command(&self, arguments: &str) -> String {
        Instance::command(self, arguments)
    }
}
