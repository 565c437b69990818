//! Runs `stead takeover` on the server that does not lead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Parser;
use cli_local::takeover::{Survivor, Takeover};
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use plan_core::takeover::Method;
use storage_plan::failover::{Decision, Group, Trigger, decide};
use tokio::runtime::Handle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::Operator;
use super::recovery::replace_state;
use crate::clock;
use crate::network::Link;
use crate::script::{Bug, NODES};
use crate::site::Site;

/// The time after which the user gives up. The command waits for its promotions without a limit.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(2);
/// A fault may make the first attempt fail.
const ATTEMPTS: usize = 2;
/// The flags that the user adds once the command has named them.
const DECISIONS: [&str; 4] = ["--skip-backups", "--without-node a", "--without-node b", "--without-node c"];

#[derive(Parser)]
struct TakeoverCommand {
    #[command(flatten)]
    takeover: Takeover,
}

/// The machine on which the command runs.
#[derive(Clone)]
struct Server {
    site: Arc<Site>,
    name: &'static str,
    /// A node on which stead dies during the reset.
    dying: Option<&'static str>,
    /// The command hangs until the user kills it, once an object has this text.
    hangs_at: Option<&'static str>,
}

impl Operator {
    pub(super) async fn take_over(&mut self, dying: Option<&'static str>) -> Result<()> {
        let (server, lost) = self.lose_leader(dying);
        self.complete_takeover(&server, &lost).await
    }

    pub(super) async fn interrupt_takeover(&mut self, text: &'static str, repeats: bool) -> Result<()> {
        let (server, lost) = self.lose_leader(None);
        let result = self.run_takeover(Server { hangs_at: Some(text), ..server.clone() }, &lost, &[]).await?;
        ensure!(result.is_none(), "the command has ended before the interruption: {result:?}");
        if repeats { self.complete_takeover(&server, &lost).await } else { Ok(()) }
    }

    /// Returns the survivor and the lost nodes.
    fn lose_leader(&mut self, dying: Option<&'static str>) -> (Server, BTreeSet<String>) {
        let former = self.site.leader();
        let site = Arc::clone(&self.site);
        let server = Server { site, name: self.site.follower(), dying, hangs_at: None };
        let is_lost =
            |node: &&str| *node == former || (*node != server.name && self.site.agent(node).is_none());
        let lost: BTreeSet<String> = NODES.into_iter().filter(is_lost).map(str::to_owned).collect();
        lost.iter().for_each(|node| self.fail(node, Site::power_off));
        // The state may lack these operations.
        self.pending.clear();
        (server, lost)
    }

    async fn complete_takeover(&mut self, server: &Server, lost: &BTreeSet<String>) -> Result<()> {
        let mut flags = Vec::new();
        let mut failures = 0;
        while failures < ATTEMPTS {
            let result = self.run_takeover(server.clone(), lost, &flags).await?;
            self.sim.report().trace(&format!("  the takeover has ended: {result:?}"));
            match result {
                Some(Ok(())) => return self.check_takeover(lost, true).await,
                Some(Err(error)) => {
                    match DECISIONS.into_iter().find(|flag| error.contains(flag) && !flags.contains(flag)) {
                        Some(flag) => flags.push(flag),
                        None => failures += 1,
                    }
                }
                None => break,
            }
            self.cache().await;
        }
        self.check_takeover(lost, false).await
    }

    pub(super) async fn take_over_from_saved_state(&mut self) -> Result<()> {
        self.site.server().outdated.clone_from(&self.state);
        self.take_over(None).await
    }

    /// Returns the command's outcome, unless the user has given up. Its future is not `Send`, so it has its own thread.
    async fn run_takeover(
        &mut self,
        server: Server,
        lost: &BTreeSet<String>,
        flags: &[&str],
    ) -> Result<Option<Result<(), String>>> {
        let flags = flags.iter().flat_map(|flag| flag.split(' '));
        // The script has decided that the lost nodes cannot be started.
        let line = ["takeover", "--yes", "--accept-outdated"]
            .into_iter()
            .chain(flags)
            .chain(lost.iter().map(String::as_str));
        let command = TakeoverCommand::try_parse_from(line)?;
        let interrupt = CancellationToken::new();
        let interrupted = interrupt.clone();
        let interrupt = interrupt.drop_guard();
        let thread = tokio::task::spawn_blocking(move || {
            Handle::current().block_on(interrupted.run_until_cancelled(command.takeover.run(&server)))
        });
        self.wait(COMMAND_TIMEOUT, |_| thread.is_finished()).await;
        drop(interrupt);
        Ok(thread.await?.map(|result| result.map_err(|error| format!("{error:#}"))))
    }

    /// Checks that a success has left no copy to promote, and that only a further fault causes a failure.
    async fn check_takeover(&self, lost: &BTreeSet<String>, has_succeeded: bool) -> Result<()> {
        let has_lost_node =
            NODES.into_iter().any(|node| !lost.contains(node) && self.site.agent(node).is_none());
        let cache = self.cache().await;
        let world = cache.world();
        for group in Group::all_on(&world, lost) {
            let claim = group.claim;
            match decide(&world, &group, Trigger::Takeover, Timestamp::now()) {
                Decision::AwaitNodes => {
                    let is_explained = has_lost_node || self.sim.oracle().has_damage;
                    ensure!(is_explained, "the survey of pvc/{claim} does not end");
                }
                Decision::Promote { .. } => ensure!(!has_succeeded, "pvc/{claim} was not promoted"),
                Decision::Keep | Decision::StopPods { .. } | Decision::Refuse(_) => {}
            }
        }
        Ok(())
    }
}

impl Survivor for Server {
    fn check<'a>(&'a self, lost: &'a BTreeSet<String>, _: bool) -> LocalBoxFuture<'a, Result<Method>> {
        Box::pin(async move {
            ensure!(lost.iter().all(|node| !self.site.machine(node).has_power), "a lost node responds");
            Ok(if self.site.leader() == self.name { Method::KeepState } else { Method::Reset })
        })
    }

    fn may_be_outdated(&self) -> bool {
        self.site.server().outdated.is_some()
    }

    fn known_nodes(&self) -> Result<BTreeSet<String>> {
        Ok(NODES.map(str::to_owned).into())
    }

    fn reset(&self, is_outdated: bool) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let site = &self.site;
            let copy = {
                let mut server = site.server();
                let current = server.read_state();
                server.leader = 1 - server.leader;
                // The former leader keeps its state until it rejoins.
                server.outdated.replace(current.clone()).unwrap_or(current)
            };
            let running =
                NODES.into_iter().filter(|node| site.agent(node).is_some()).map(str::to_owned).collect();
            let mut values = cluster::state::recovery::taken_over(
                copy,
                self.name,
                &running,
                is_outdated,
                Timestamp::now(),
            );
            if site.sim.bug == Some(Bug::TakeoverTrustsItsState) {
                for (_, value) in &mut values {
                    *value = String::from_utf8_lossy(value)
                        .replace("stead.dev/unverified-location", "example.com/ignored")
                        .into();
                }
            }
            if let Some(node) = self.dying {
                site.kill(node);
            }
            replace_state(site, values).await?;
            while site.server().api.is_none() {
                sleep(clock::TICK).await;
            }
            Ok(())
        })
    }

    fn client(&self) -> LocalBoxFuture<'_, Result<kube::Client>> {
        Box::pin(async move {
            let has_text = |text: &str| {
                let items = self.site.server().read_state().items;
                items.iter().any(|item| String::from_utf8_lossy(&item.value).contains(text))
            };
            if self.hangs_at.is_some_and(has_text) {
                return std::future::pending().await;
            }
            // The command outlives a restart of stead.
            Ok(Link { site: Arc::clone(&self.site), process: CancellationToken::new() }.admin())
        })
    }

    fn command(&self, arguments: &str) -> String {
        format!("stead {arguments}")
    }
}
