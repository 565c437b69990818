//! The steps of a takeover that continue with a backup which is newer than the copies on the nodes. See [`missed`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, bail};
use cli::data::backup::{compare_held_claims, restore_in_place};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, Patch, PatchParams};
use plan_core::World;
use plan_core::objects::{name, namespace};
use plan_core::storage::matching::volume_of;
use plan_core::workload::WorkloadRef;
use serde_json::Value;
use stead_api::change::ChangePlan;
use stead_console::outln;
use storage_plan::backup::SYSTEM_NAMESPACE;
use storage_plan::backup::missed::{self, BackupRef, Verdict, is_uncompared};
use storage_plan::failover::Group;
use storage_plan::placement::{Location, home};
use storage_plan::restore::{HOLD, RestoreSpec, held_by};
use storage_plan::{group, standby};
use tokio::time::{Instant, sleep};

use super::{POLL_INTERVAL, SURVEY_TIMEOUT, Survivor, Takeover, load, session};
use crate::volume::ClusterView;

/// The PVCs of a namespace that have one verdict.
pub(super) struct Behind {
    namespace: String,
    claims: BTreeSet<String>,
    verdict: Verdict,
}

impl Behind {
    /// Adds the replacement of these PVCs to a plan.
    pub(super) fn add_effects(&self, plan: &mut ChangePlan) {
        let Verdict::Newer { backup, .. } = &self.verdict else { return };
        for claim in &self.claims {
            let change = format!("is restored from backup {}, which is newer than its volume", backup.id);
            plan.add_effect(format!("pvc/{claim} in namespace {}", self.namespace), change);
        }
    }
}

impl Takeover {
    /// Holds the PVCs on the lost nodes of which a backup may be newer than the standby copy. The reset of a server
    /// that was off has held all PVCs.
    pub(super) async fn hold_claims(&self, survivor: &dyn Survivor, was_reset: bool) -> Result<()> {
        let view = load(survivor).await?;
        let world = &view.world;
        if self.skip_backups || world.backup_repositories.is_empty() {
            return Ok(());
        }
        let reset = was_reset.then(Timestamp::now);
        for Group { namespace, unit, .. } in Group::all_on(world, &self.lost()) {
            let may_be_behind = unit.volumes.iter().any(|(claim, (_, volume))| {
                let synced = standby::of_volume(world, volume).and_then(|copy| copy.sync_time());
                synced
                    .is_some_and(|synced| missed::may_have_backup(world, (namespace, *claim), synced, reset))
            });
            for (claim, _) in
                unit.volumes.values().filter(|(claim, _)| may_be_behind && held_by(claim).is_none())
            {
                patch(&view, claim, missed::hold_patch()).await?;
            }
        }
        Ok(())
    }

    /// Has the leader decide on each held PVC, or releases all if the user has given the backups up.
    pub(super) async fn compare_backups(&self, survivor: &dyn Survivor) -> Result<()> {
        let view = load(survivor).await?;
        if self.skip_backups {
            return release(&view, held(&view.world).collect()).await;
        }
        if !held(&view.world).any(is_uncompared) {
            return Ok(());
        }
        outln!("looking for backups that are newer than the copies on the nodes");
        if let Err(error) = compare_held_claims(&session(survivor, &view.client, SYSTEM_NAMESPACE)).await {
            bail!(
                "a backup may be newer than the copies on the nodes, so no pod starts on them: {error:#}; correct that \
                 and run this command again, or give up such backups with `{}`{}",
                survivor.command(&format!("takeover {} --skip-backups", self.nodes.join(" "))),
                self.describe_shared_folders(survivor, &view.world)
            );
        }
        Ok(())
    }

    /// Returns a line for each folder of a lost node whose path also has a repository here. It may be only a copy, so
    /// the user decides.
    fn describe_shared_folders(&self, survivor: &dyn Survivor, world: &World) -> String {
        let shared = world.backup_repositories.iter().filter(|repository| {
            repository.spec.node.as_ref().is_some_and(|node| self.nodes.contains(node))
                && Path::new(&repository.spec.url).join("config").exists()
        });
        let lines = shared.map(|repository| {
            let name = name(&repository.metadata);
            let patch =
                format!(r#"patch backuprepository {name} --type merge -p '{{"spec":{{"node":null}}}}'"#);
            format!(
                "\nif {} is the same folder on this machine, first run: {}",
                repository.spec.url,
                survivor.command(&patch)
            )
        });
        lines.collect()
    }

    /// Returns a failure for each PVC whose copies the leader could not read.
    pub(super) fn describe_uncompared(&self, survivor: &dyn Survivor, world: &World) -> Vec<String> {
        let skip = survivor.command(&format!("takeover {} --skip-backups", self.nodes.join(" ")));
        let describe = |claim: &PersistentVolumeClaim| {
            format!(
                "the copies of pvc/{} in namespace {} cannot be read to compare them with its backups: correct that and \
                 run this command again, or give the backups up with `{skip}`",
                name(&claim.metadata),
                namespace(&claim.metadata)
            )
        };
        held(world).filter(|claim| is_uncompared(claim)).map(describe).collect()
    }

    /// Restores a backup over the copies that it follows. Those on lost nodes must have been promoted.
    pub(super) async fn restore(&self, survivor: &dyn Survivor, behind: &Behind) -> Result<()> {
        let Behind { namespace, claims, verdict } = behind;
        let claims_only = Vec::from_iter(claims.iter().map(|claim| format!("pvc/{claim}")));
        let subject = format!("{} in namespace {namespace}", claims_only.join(", "));
        let (backup, covers_nodes) = match verdict {
            Verdict::Newer { backup, covers_nodes } => (backup, *covers_nodes),
            Verdict::Diverged(backups) => bail!(
                "the copies of {subject} have diverged from their backups, so no pod starts until you choose:{}",
                describe_choices(survivor, behind, backups)
            ),
        };
        let view = self.wait_until_present(survivor, namespace, claims).await?;
        let mut only = claims_only;
        if backup.is_unrecorded {
            // A workload would also bring back those of its PVCs that are not behind.
            let groups = group::groups(&view.world, namespace);
            let whole = groups.iter().filter(|group| group.claims.is_subset(claims));
            only.extend(whole.flat_map(|group| group.subjects()).map(WorkloadRef::argument));
        }
        let spec = RestoreSpec {
            repository: Some(backup.repository.clone()),
            backup: Some(backup.id.clone()),
            from_namespace: Some(namespace.clone()),
            only,
            // The state predates the backup, so an object that it lacks was not deleted.
            restore_access: backup.is_unrecorded,
            accept: storage_plan::restore::hazards::OF_TAKEOVER.map(str::to_owned).to_vec(),
            ..RestoreSpec::default()
        };
        let annotations = BTreeMap::from_iter((!covers_nodes).then_some((missed::KEEP_REPLACED, "true")));
        let restored =
            restore_in_place(&session(survivor, &view.client, SYSTEM_NAMESPACE), &spec, &annotations).await;
        restored.with_context(|| format!("cannot restore {subject} from backup {}", backup.id))?;
        for claim in claims.iter().filter_map(|claim| view.world.claims.get(namespace, claim)) {
            patch(&view, claim, missed::verdict_patch(None)).await?;
        }
        let until = if covers_nodes { "for 30 days" } else { "until you remove it" };
        outln!("restored {subject} from backup {}; the trash keeps the older copy {until}", backup.id);
        Ok(())
    }

    /// Returns the objects once the PVs point at nodes that are not lost.
    pub(super) async fn wait_until_present(
        &self,
        survivor: &dyn Survivor,
        namespace: &str,
        claims: &BTreeSet<String>,
    ) -> Result<ClusterView> {
        let started = Instant::now();
        loop {
            let view = load(survivor).await?;
            let world = &view.world;
            let mut volumes =
                claims.iter().filter_map(|claim| volume_of(world, world.claims.get(namespace, claim)?));
            if volumes.all(|volume| {
                !self.lost().contains(home(world, volume)) && !Location::of(volume).is_unsettled()
            }) {
                return Ok(view);
            }
            if started.elapsed() > SURVEY_TIMEOUT {
                bail!(
                    "its location is not confirmed: see `{}`, and run this command again",
                    survivor.command("why")
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the held PVCs that are not on a lost node, by their verdicts.
    pub(super) fn find_behind(&self, world: &World) -> Vec<Behind> {
        let mut all: Vec<Behind> = Vec::new();
        for claim in held(world) {
            let is_stranded =
                volume_of(world, claim).is_none_or(|volume| self.lost().contains(home(world, volume)));
            let Some(verdict) = missed::verdict(claim).filter(|_| !is_stranded) else { continue };
            let namespace = namespace(&claim.metadata).to_owned();
            let claim = name(&claim.metadata).to_owned();
            match all.iter_mut().find(|other| other.namespace == namespace && other.verdict == verdict) {
                Some(other) => drop(other.claims.insert(claim)),
                None => all.push(Behind { namespace, claims: BTreeSet::from([claim]), verdict }),
            }
        }
        all
    }
}

fn held(world: &World) -> impl Iterator<Item = &PersistentVolumeClaim> {
    world.claims.iter().map(|claim| &**claim).filter(|claim| missed::is_held(claim))
}

/// Releases those of the PVCs that a takeover holds.
pub(super) async fn release(view: &ClusterView, claims: Vec<&PersistentVolumeClaim>) -> Result<()> {
    for claim in claims.into_iter().filter(|claim| missed::is_held(claim)) {
        patch(view, claim, missed::verdict_patch(None)).await?;
    }
    Ok(())
}

async fn patch(view: &ClusterView, claim: &PersistentVolumeClaim, patch: Value) -> Result<()> {
    let claims = Api::<PersistentVolumeClaim>::namespaced(view.client.clone(), namespace(&claim.metadata));
    let claim = name(&claim.metadata);
    let patched = claims.patch(claim, &PatchParams::default(), &Patch::Merge(patch)).await;
    patched.map(drop).with_context(|| format!("cannot annotate pvc/{claim}"))
}

fn describe_choices(survivor: &dyn Survivor, behind: &Behind, backups: &[BackupRef]) -> String {
    let Behind { namespace, claims, .. } = behind;
    let only: String = claims.iter().map(|claim| format!(" --only pvc/{claim}")).collect();
    let restores = backups.iter().map(|BackupRef { repository, id, .. }| {
        format!(
            "\n  backup {id}: {}",
            survivor.command(&format!("backup restore {repository} {id} -n {namespace}{only}"))
        )
    });
    let names = Vec::from_iter(claims.iter().map(String::as_str)).join(" ");
    let keep = survivor.command(&format!("annotate pvc {names} -n {namespace} {HOLD}-"));
    restores.chain([format!("\n  the copies on the nodes: {keep}")]).collect()
}
