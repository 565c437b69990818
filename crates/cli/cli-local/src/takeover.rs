//! `stead takeover`: resets the state if no other server is left, declares the lost nodes off, and promotes the standby
//! copies of their volumes. Each step is skipped once it is done, so an interrupted command can be repeated.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use apimachinery::annotations::{PROMOTE, WHEN_NODE_LOST};
use apimachinery::time::human_age;
use cli::console::format_error;
use cli::data::Cluster;
use cli::data::volume::{PromoteArgs, promote};
use cli::outln;
use cluster::state::recovery::{confirm, takeover};
use datadir::Instance;
use futures::future::join_all;
use jiff::Timestamp;
use planner::World;
use planner::objects::{annotation, name, namespace};
use planner::overlay::internal_ip;
use planner::volume_binder::volume_of;
use storage_plan::placement::home;
use storage_plan::standby;
use storage_plan::volume_move::Unit;

use crate::volume::ClusterView;

/// Flags of `stead takeover`.
#[derive(Clone, Debug, clap::Args)]
pub struct Takeover {
    /// The lost nodes, which must be powered off
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
    /// Continue although a lost machine responds, because its pods were stopped with `stead down`
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
}

/// Runs `stead takeover` on a surviving server.
pub fn run(args: &Takeover, data_dir: &Path) -> Result<()> {
    let instance = Instance::find(data_dir)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(args.run(&instance))
}

async fn load(instance: &Instance) -> Result<ClusterView> {
    ClusterView::load(instance).await?.context("stead has stopped: start it, and run this command again")
}

impl Takeover {
    async fn run(&self, instance: &Instance) -> Result<()> {
        let (lost, mut needs_reset) = (self.nodes.join(" and "), self.check(instance).await?);
        outln!(
            "This server takes over from {lost}, which must be powered off: on a machine that is only disconnected, \
             pods keep running, and would then run twice. Volumes lose the writes since their last standby sync."
        );
        if takeover::may_be_outdated(instance) {
            outln!(
                "warning: this server has not reached {lost} since it started, so it lacks everything that was written \
                 there while it was down"
            );
        }
        confirm("Take over?", self.yes)?;
        if !self.yes {
            // A node may have started during the prompt.
            needs_reset = self.check(instance).await?;
        }
        if needs_reset {
            takeover::reset(instance).await?;
            // Only the API has the addresses of workers.
            self.check_nodes(instance).await?;
        }
        for node in &self.nodes {
            cli::declare_off(node, &instance.kubeconfig()).await?;
        }
        self.promote(instance).await?;
        outln!(
            "the takeover from {lost} is complete; a lost node rejoins when it starts and reaches this server"
        );
        Ok(())
    }

    /// Returns whether the state must be reset.
    async fn check(&self, instance: &Instance) -> Result<bool> {
        let needs_reset = takeover::check(instance, &self.nodes, self.force).await?;
        if !needs_reset {
            self.check_nodes(instance).await?;
        }
        Ok(needs_reset)
    }

    async fn check_nodes(&self, instance: &Instance) -> Result<()> {
        let world = load(instance).await?.world;
        for lost in &self.nodes {
            let unknown =
                || format!("there is no node {lost:?}: `{}` lists them", instance.command("get nodes"));
            let node = world.nodes.get("", lost).with_context(unknown)?;
            if let Some(address) = internal_ip(node) {
                takeover::check_off(lost, address, self.force).await?;
            }
        }
        Ok(())
    }

    fn is_stranded(&self, world: &World, ns: &str, claim: &str) -> bool {
        let volume = world.claims.get(ns, claim).and_then(|claim| volume_of(world, claim));
        volume.is_some_and(|volume| self.nodes.iter().any(|lost| lost == home(world, volume)))
    }

    /// Prints the outcome for each PVC on a lost node. Returns those to promote, one for each pod, with its namespace.
    fn select<'w>(&self, world: &'w World) -> Vec<(&'w str, &'w str)> {
        let (mut selected, mut covered, now) = (Vec::new(), BTreeSet::new(), Timestamp::now());
        for object in world.claims.iter() {
            let (ns, claim) = (namespace(&object.metadata), name(&object.metadata));
            let Some(volume) = volume_of(world, object).filter(|_| self.is_stranded(world, ns, claim)) else {
                continue;
            };
            let (subject, source) = (format!("pvc/{claim} in namespace {ns}"), home(world, volume));
            let copy =
                standby::of_volume(world, volume).filter(|copy| !self.nodes.contains(&copy.spec.node_name));
            let Some(synced) = copy.and_then(|copy| copy.sync_time()) else {
                outln!("{subject} stays on node {source}: it has no standby copy");
                continue;
            };
            let unit = Unit::for_failover(world, ns, claim);
            let set =
                unit.replica.filter(|(set, _)| annotation(&set.metadata, WHEN_NODE_LOST) != Some(PROMOTE));
            if let Some(warning) = set.and_then(|(set, _)| standby::replication_warning(set)) {
                outln!("{subject} stays on node {source} unless you promote it yourself; {warning}");
                continue;
            }
            outln!("{subject} continues from a standby copy that is {} old", human_age(synced.min(now), now));
            if !covered.contains(&(ns, claim)) {
                covered.extend(unit.volumes.keys().map(|sibling| (ns, *sibling)));
                selected.push((ns, claim));
            }
        }
        selected
    }

    /// Promotes all copies at once, because one pod may need another to become Ready.
    async fn promote(&self, instance: &Instance) -> Result<()> {
        let view = load(instance).await?;
        let selected = self.select(&view.world);
        let confirmed = confirm("Promote these copies?", self.yes || selected.is_empty());
        confirmed.ok().context("no copy was promoted: run this command again, or start the lost node")?;
        let promotions = selected.iter().map(async |&(ns, claim)| {
            let args = PromoteArgs { accept_damage: false, claim: claim.to_owned(), yes: true };
            promote(&Cluster::new(view.client.clone(), ns), &args).await
        });
        let results = join_all(promotions).await;
        let (world, mut failures) = (load(instance).await?.world, Vec::new());
        for (&(ns, claim), result) in selected.iter().zip(results) {
            // An automatic promotion, or that of an interrupted command, may have come first.
            if let Some(error) = result.err().filter(|_| self.is_stranded(&world, ns, claim)) {
                failures
                    .push(format!("cannot promote pvc/{claim} in namespace {ns}: {}", format_error(&error)));
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    }
}
