//! `stead takeover`: resets the state if no other server is left, declares the lost nodes off, and promotes the standby
//! copies of their volumes. It restores the backups that are newer than those. Each step is skipped once it is done, so
//! an interrupted command can be repeated.
//!
//! All steps but those of [`Survivor`] need only the API, so the storage simulator runs the same sequence.

mod backups;
mod survivor;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cli::data::volume::{PromoteArgs, find_standby, promote};
use cluster::state::recovery::confirm;
use cluster::state::recovery::takeover::skip_unconnected;
use datadir::Instance;
use futures::future::{join, join_all};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kube::api::{Api, ListParams};
use plan_core::nodes::{is_ready, is_silent, workload_nodes};
use plan_core::objects::name;
use plan_core::takeover::Method;
use plan_core::{Key, World};
use stead_console::{format_error, outln};
use storage_plan::backup::missed::{self, Verdict};
use storage_plan::failover::{Decision, Group, Refusal, Trigger, decide};
use storage_plan::placement::RECORD_UNREADABLE;
use storage_plan::standby::describe_age;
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
             pods keep running, and would then run twice. Volumes lose the writes since their last standby sync."
        );
        let is_outdated = survivor.may_be_outdated();
        if is_outdated {
            outln!(
                "warning: this server has not reached {lost} since it started, so it lacks everything that was written \
                 there while it was down"
            );
        }
        confirm("Take over?", self.yes)?;
        if !self.yes {
            // A node may have started during the prompt.
            method = self.check(survivor).await?;
        }
        if method == Method::Reset {
            survivor.reset(is_outdated).await?;
        }
        // Without a reset, an earlier attempt may have been interrupted after its own.
        skip_unconnected(survivor.client().await?).await?;
        // Without the API, the check may not have known all nodes.
        if method == Method::Reset && !self.lost().is_subset(&survivor.known_nodes()?) {
            self.check(survivor).await?;
        }
        self.hold_claims(survivor, method == Method::Reset).await?;
        for node in &self.nodes {
            cli::declare_off(&session(survivor, &survivor.client().await?, "default"), node).await?;
        }
        // After a reset, every decision waits for the nodes' reports anyway.
        if method == Method::KeepState {
            self.wait_for_found_copies(survivor).await?;
        }
        self.promote(survivor).await?;
        outln!(
            "the takeover from {lost} is complete; a lost node rejoins when it starts and reaches this server"
        );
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

    /// Prints the outcome for each pod with volumes on a lost node. Returns those to promote, and adds a failure for
    /// each that could not start.
    fn select<'w>(&self, world: &'w World, failures: &mut Vec<String>) -> Vec<Group<'w>> {
        let now = Timestamp::now();
        let mut groups = Group::all_on(world, &self.lost());
        groups.retain(|group| {
            let Group { namespace, claim, source, unit } = group;
            let subject = |claim: &str| format!("pvc/{claim} in namespace {namespace}");
            match decide(world, group, Trigger::Takeover, now) {
                Decision::Promote { .. } if missed::is_uncompared(unit.volumes[claim].0) => {}
                Decision::AwaitNodes => failures.push(format!(
                    "cannot promote {}: the nodes have not confirmed where its newest copy is; see `stead why \
                     pvc/{claim} -n {namespace}`, and run this command again",
                    subject(claim)
                )),
                Decision::Promote { synced, obstacle: None, .. } => {
                    let age = describe_age(synced, now);
                    let source = match verdict(group) {
                        None => format!("continues from a standby copy that is {age}"),
                        Some(Verdict::Newer { backup, .. }) => {
                            format!(
                                "continues from backup {}, which is newer than its standby copy",
                                backup.id
                            )
                        }
                        Some(Verdict::Diverged(_)) => {
                            "has a standby copy and a backup that have diverged".to_owned()
                        }
                    };
                    unit.volumes.keys().for_each(|claim| outln!("{} {source}", subject(claim)));
                    return true;
                }
                Decision::Promote { node, obstacle: Some(obstacle), .. } => {
                    let problem = format!("its pod cannot run on node {node}: {obstacle}");
                    outln!("{} stays on node {source}: {problem}", subject(claim));
                    failures.push(format!(
                        "cannot promote {}: {problem}; correct that, and run this command again",
                        subject(claim)
                    ));
                }
                Decision::Refuse(Refusal::NoCopy(lacking)) if lacking == *claim => {
                    outln!("{} stays on node {source}: it has no standby copy", subject(claim));
                }
                Decision::Refuse(Refusal::NoCopy(lacking)) => {
                    outln!(
                        "{} stays on node {source}: pvc/{lacking} of the same pod has no standby copy",
                        subject(claim)
                    );
                }
                Decision::Refuse(Refusal::Replicated(warning)) => {
                    outln!(
                        "{} stays on node {source} unless you promote it yourself; {warning}",
                        subject(claim)
                    );
                }
                Decision::Keep | Decision::StopPods { .. } | Decision::Refuse(_) => {
                    failures.push(format!("cannot promote {}: node {source} has returned", subject(claim)));
                }
            }
            false
        });
        let unreachable = workload_nodes(world).filter(|node| !is_ready(node) || is_silent(node));
        for node in unreachable.map(|node| name(&node.metadata)).filter(|node| !self.lost().contains(*node)) {
            if !groups.is_empty() {
                outln!("warning: node {node} does not respond, and may have newer copies");
            }
        }
        groups
    }

    /// Promotes the standby copies of a group. If a backup replaces them, its pod starts only later.
    async fn promote_group(
        &self,
        survivor: &dyn Survivor,
        view: &ClusterView,
        group: &Group<'_>,
    ) -> Result<()> {
        let verdict = verdict(group);
        let accept_damage = self.accept_damage || matches!(verdict, Some(Verdict::Newer { .. }));
        let args = PromoteArgs { accept_damage, claim: group.claim.to_owned(), to: None, yes: true };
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
        self.wait_for_survey(survivor).await?;
        self.compare_backups(survivor).await?;
        let view = load(survivor).await?;
        let mut failures = Vec::new();
        let selected = self.select(&view.world, &mut failures);
        let question = if self.find_behind(&view.world).is_empty() {
            (!selected.is_empty()).then_some("Promote these copies?")
        } else {
            Some("Promote these copies, and replace the outdated volumes with their backups?")
        };
        let confirmed = question.map_or(Ok(()), |question| confirm(question, self.yes));
        confirmed.ok().context("no copy was promoted: run this command again, or start the lost node")?;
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
