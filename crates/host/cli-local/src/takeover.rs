//! `stead takeover`: resets the state if no other server is left, declares the lost nodes off, and promotes the standby
//! copies of their volumes. It restores the backups that are newer than those. Each step is skipped once it is done, so
//! an interrupted command can be repeated.
//!
//! All steps but those of [`Survivor`] need only the API, so the storage simulator runs the same sequence.

mod backups;
mod missed_moves;
mod survivor;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cli::data::volume::{PromoteArgs, find_standby, promote};
use cluster::state::recovery::takeover::{await_unconnected, describe_unconnected};
use datadir::Instance;
use futures::future::{join, join_all, try_join_all};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kube::api::{Api, ListParams};
use plan_core::Key;
use plan_core::takeover::Method;
use stead_console::{Consent, Out, describe_hazards, format_error, gate, outln};
use storage_plan::backup::missed::{self, Verdict};
use storage_plan::failover::takeover::{Promotions, Request, unheard_node};
use storage_plan::failover::{Decision, Group, Trigger, decide};
use storage_plan::placement::RECORD_UNREADABLE;
use storage_plan::restore::hazards::PARTIAL_GROUP;
use tokio::time::{Instant, sleep};

use crate::volume::ClusterView;
pub use survivor::Survivor;

/// The kinds that the decisions about promotions and backups read, besides those of volumes.
const KINDS: [&str; 10] = [
    "Backup",
    "BackupRepository",
    "BackupSchedule",
    "ConfigMap",
    "CustomResourceDefinition",
    "CronJob",
    "Deployment",
    "Lease",
    "ReplicaSet",
    "Secret",
];
/// The time for the remaining nodes to stop outdated pods and to report their copies.
const SURVEY_TIMEOUT: Duration = Duration::from_mins(5);
/// The time for the obstacles to end that a reset itself causes, such as the taints of a node that reconnects.
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Flags of `stead takeover`.
#[derive(Clone, Debug, clap::Args)]
pub struct Takeover {
    /// The lost nodes, which must be powered off
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
    /// Continue although a lost machine responds, because its pods were stopped with `stead down`
    #[arg(long)]
    force: bool,
    /// Promote standby copies even if they fail their checksums
    #[arg(long)]
    accept_damage: bool,
    /// Continue with the copies on the nodes, even if a backup is newer or its repository does not respond
    #[arg(long)]
    skip_backups: bool,
    /// Continue although this server has not reached the lost nodes since it started, and lacks their later writes
    #[arg(long)]
    accept_outdated: bool,
    /// Continue although this other node does not report its copies, which may be newer; can be repeated
    #[arg(long, value_name = "NODE")]
    without_node: Vec<String>,
    /// Do not ask for confirmation, whatever the age of the standby copies
    #[arg(long, short = 'y')]
    yes: bool,
}

/// Runs `stead takeover` on a surviving server.
pub fn run(args: &Takeover, data_dir: &Path) -> Result<()> {
    let instance = Instance::find(data_dir)?;
    stead_console::runtime()?.block_on(args.run(&instance))
}

async fn load(survivor: &dyn Survivor) -> Result<ClusterView> {
    ClusterView::list(survivor.client().await?, &KINDS).await
}

fn session(survivor: &dyn Survivor, client: &kube::Client, namespace: &str) -> cli::Session {
    cli::Session::local(client.clone(), namespace, survivor.command("up"))
}

/// Returns the PVCs with a record that a node cannot read.
async fn find_unreadable(client: &kube::Client) -> Result<BTreeSet<Key>> {
    let selected = ListParams::default().fields(&format!("reason={RECORD_UNREADABLE}"));
    let events = Api::<Event>::all(client.clone()).list(&selected).await.context("cannot list events")?;
    let claims = events.items.into_iter().map(|event| event.involved_object);
    Ok(claims.filter_map(|claim| Some(Key::new(&claim.namespace?, &claim.name?))).collect())
}

fn verdict(group: &Group<'_>) -> Option<Verdict> {
    missed::verdict(group.unit.volumes[group.claim].0)
}

impl Takeover {
    fn lost(&self) -> BTreeSet<String> {
        self.nodes.iter().cloned().collect()
    }

    fn request(&self) -> Request {
        let without_nodes = self.without_node.iter().cloned().collect();
        Request { lost: self.lost(), without_nodes, accepts_outdated: self.accept_outdated }
    }

    /// Runs the command's steps.
    ///
    /// # Errors
    ///
    /// Fails if the takeover is refused, or a standby copy cannot be promoted.
    pub async fn run(&self, survivor: &dyn Survivor) -> Result<()> {
        let lost = self.nodes.join(" and ");
        let mut method = self.check(survivor).await?;
        outln!(
            "This server takes over from {lost}, which must be powered off: on a machine that is only disconnected, \
             pods keep running, and would then run twice."
        );
        let is_outdated = survivor.may_be_outdated();
        gate(&Out::stdout(), &self.request().plan_start(is_outdated), Consent::from_yes(self.yes))?;
        if !self.yes {
            // A node may have started during the prompt.
            method = self.check(survivor).await?;
        }
        if method == Method::Reset {
            survivor.reset(is_outdated).await?;
        }
        // Without a reset, an earlier attempt may have been interrupted after its own.
        self.wait_for_nodes(survivor).await?;
        // Without the API, the check may not have known all nodes.
        if method == Method::Reset && !self.lost().is_subset(&survivor.known_nodes()?) {
            self.check(survivor).await?;
        }
        self.hold_claims(survivor, method == Method::Reset).await?;
        let before = load(survivor).await?;
        let session = session(survivor, &before.client, "default");
        try_join_all(self.nodes.iter().map(|node| cli::declare_off(&session, node))).await?;
        // After a reset, every decision waits for the nodes' reports anyway.
        if method == Method::KeepState {
            self.wait_for_found_copies(survivor).await?;
        }
        self.promote(survivor).await?;
        missed_moves::follow(survivor, &before.world).await?;
        outln!(
            "the takeover from {lost} is complete; a lost node rejoins when it starts and reaches this server"
        );
        Ok(())
    }

    /// Waits for the nodes on which stead ran during the reset.
    async fn wait_for_nodes(&self, survivor: &dyn Survivor) -> Result<()> {
        let mut given_up = self.request().without_nodes;
        given_up.extend(self.lost());
        let unconnected = await_unconnected(survivor.client().await?, &given_up).await?;
        let hazards =
            Vec::from_iter(unconnected.iter().map(|node| unheard_node(node, describe_unconnected(node))));
        ensure!(hazards.is_empty(), "no copy was promoted: {}", describe_hazards(&Out::stdout(), &hazards));
        Ok(())
    }

    async fn check(&self, survivor: &dyn Survivor) -> Result<Method> {
        let method = survivor.check(&self.lost(), self.force).await?;
        if method == Method::KeepState {
            let world = load(survivor).await?.world;
            for lost in &self.nodes {
                let list = survivor.command("get nodes");
                ensure!(
                    world.nodes.get("", lost).is_some(),
                    "there is no node {lost:?}: `{list}` lists them"
                );
            }
        }
        Ok(method)
    }

    /// Waits until the leader has recorded the copies that only the nodes' disks have.
    async fn wait_for_found_copies(&self, survivor: &dyn Survivor) -> Result<()> {
        let view = load(survivor).await?;
        let groups = Group::all_on(&view.world, &self.lost());
        let lookups = groups.iter().map(async |group| {
            let session = session(survivor, &view.client, group.namespace);
            for claim in group.unit.volumes.keys() {
                find_standby(&session, claim).await?;
            }
            Ok(())
        });
        join_all(lookups).await.into_iter().collect()
    }

    /// Waits until the nodes that respond have reported their copies, except those that they cannot read.
    async fn wait_for_survey(&self, survivor: &dyn Survivor) -> Result<()> {
        let started = Instant::now();
        let mut surveyed_at = None;
        while started.elapsed() < SURVEY_TIMEOUT {
            let view = load(survivor).await?;
            let groups = Group::all_on(&view.world, &self.lost());
            let decide = |group| decide(&view.world, group, Trigger::Takeover, Timestamp::now());
            let mut awaited =
                Vec::from_iter(groups.iter().filter(|group| decide(group) == Decision::AwaitNodes));
            // An event may be older than this survey.
            if !awaited.is_empty() && started.elapsed() > OBSTACLE_TIMEOUT {
                let unreadable = find_unreadable(&view.client).await?;
                awaited.retain(|group| {
                    group
                        .unit
                        .volumes
                        .keys()
                        .all(|claim| !unreadable.contains(&Key::new(group.namespace, claim)))
                });
            }
            if awaited.is_empty() {
                let is_blocked = |group| matches!(decide(group), Decision::Promote { obstacle: Some(_), .. });
                let surveyed_at = surveyed_at.get_or_insert_with(Instant::now);
                if !groups.iter().any(is_blocked) || surveyed_at.elapsed() > OBSTACLE_TIMEOUT {
                    break;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Presents the promotions and the restores that follow them, and returns once the user has confirmed them.
    fn confirm_promotions<'w>(&self, view: &'w ClusterView) -> Result<Promotions<'w>> {
        let out = Out::stdout();
        let mut promotions = self.request().plan_promotions(&view.world, Timestamp::now());
        let plan = &mut promotions.plan;
        ensure!(plan.hazards.is_empty(), "no copy was promoted: {}", describe_hazards(&out, &plan.hazards));
        let behind = self.find_behind(&view.world);
        behind.iter().for_each(|behind| behind.add_effects(plan));
        let changes_nothing = promotions.groups.is_empty() && behind.is_empty();
        let confirmed = gate(&out, &promotions.plan, Consent::from_yes(self.yes || changes_nothing));
        confirmed.ok().context("no copy was promoted: run this command again, or start the lost node")?;
        Ok(promotions)
    }

    /// Promotes the standby copies of a group. If a backup replaces them, its pod starts only later.
    async fn promote_group(
        &self,
        survivor: &dyn Survivor,
        view: &ClusterView,
        group: &Group<'_>,
    ) -> Result<()> {
        let verdict = verdict(group);
        let is_replaced = matches!(verdict, Some(Verdict::Newer { .. }));
        let args = PromoteArgs {
            accept_damage: self.accept_damage || is_replaced,
            claim: group.claim.to_owned(),
            to: None,
            accept: Vec::from_iter(is_replaced.then(|| PARTIAL_GROUP.to_owned())),
            yes: true,
        };
        let session = session(survivor, &view.client, group.namespace);
        let claims: BTreeSet<String> = group.unit.volumes.keys().map(|claim| (*claim).to_owned()).collect();
        tokio::select! {
            biased;
            result = promote(&session, &args) => result,
            present = self.wait_until_present(survivor, group.namespace, &claims), if verdict.is_some() => present.map(drop),
        }
    }

    /// Restores the backups that are newer, once the promotions of their volumes have ended.
    async fn restore_all(&self, survivor: &dyn Survivor) -> Result<Vec<String>> {
        let behind = self.find_behind(&load(survivor).await?.world);
        let results = join_all(behind.iter().map(|one| self.restore(survivor, one))).await;
        Ok(results.iter().filter_map(|result| result.as_ref().err()).map(format_error).collect())
    }

    /// Promotes all copies at once, because one pod may need another to become Ready.
    async fn promote(&self, survivor: &dyn Survivor) -> Result<()> {
        missed_moves::wait_for_owners(survivor).await?;
        self.wait_for_survey(survivor).await?;
        self.compare_backups(survivor).await?;
        let view = load(survivor).await?;
        let Promotions { groups: selected, mut failures, .. } = self.confirm_promotions(&view)?;
        // A volume that stays on its node is newer than its backups.
        let mut staying = Group::all_on(&view.world, &self.lost());
        staying.retain(|group| {
            matches!(decide(&view.world, group, Trigger::Takeover, Timestamp::now()), Decision::Refuse(_))
        });
        let claims = staying.iter().flat_map(|group| group.unit.volumes.values()).map(|(claim, _)| *claim);
        backups::release(&view, claims.collect()).await?;
        let (behind, current): (Vec<_>, Vec<_>) =
            selected.into_iter().partition(|group| verdict(group).is_some());
        let promote_all = async |groups: &[Group<'_>]| {
            join_all(groups.iter().map(|group| self.promote_group(survivor, &view, group))).await
        };
        let restoring = async { (promote_all(&behind).await, self.restore_all(survivor).await) };
        let ((promoted, restored), others) = join(restoring, promote_all(&current)).await;
        failures.extend(restored?);
        let world = load(survivor).await?.world;
        for (Group { namespace, claim, source, .. }, result) in
            behind.iter().zip(promoted).chain(current.iter().zip(others))
        {
            // An automatic promotion, or that of an interrupted command, may have come first.
            let is_stranded =
                Group::of(&world, namespace, claim).is_some_and(|group| group.source == *source);
            if is_stranded && let Err(error) = result {
                failures.push(format!(
                    "cannot promote pvc/{claim} in namespace {namespace}: {}",
                    format_error(&error)
                ));
            }
        }
        failures.extend(self.describe_uncompared(survivor, &world));
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    }
}
