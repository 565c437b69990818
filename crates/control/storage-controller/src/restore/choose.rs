//! Resolves `spec.newest` with [`choice::choose`], and names the better copies for a Restore with another source.

use std::collections::BTreeSet;
use std::time::Duration;

use storage_plan::restore::choice::source::{self, Objects};
use storage_plan::restore::choice::{self, Decision, Members, Purpose, Refusal, Request, Subject};
use storage_plan::restore::hazards::unaccepted;
use storage_plan::restore::{CURRENT_COPY, CopyKind, NewestCopy, RestoreSource, selection};

use super::Job;
use super::source::Source;
use crate::copies::{Inventory, Scope, TIMEOUT};
use crate::{Error, Result};

/// The time for which a restore that has its source waits for the other places, only to name their copies.
pub(super) const ADVICE_TIMEOUT: Duration = Duration::from_secs(10);

impl Job {
    fn request_of<'a>(&self, from: &'a [String]) -> Request<'a> {
        let purpose = if self.restore.is_copy() { Purpose::Read } else { Purpose::InPlace };
        Request { at: self.restore.spec.at.as_ref().map(|at| at.0), from, purpose }
    }

    /// Chooses a state for each group, and records the source that combines them.
    pub(super) async fn choose(&self, newest: &NewestCopy) -> Result<()> {
        self.authorize().await?;
        let is_admin = self.is_admin().await?;
        let groups = self.find_groups(is_admin).await?;
        let scope = Scope { is_admin, has_other_clusters: is_admin, timeout: TIMEOUT };
        let subjects = self.list_subjects(&groups.all, scope).await;
        let decisions = self.decide(&subjects, &newest.from)?;
        let mut choices = Vec::new();
        let mut hazards = Vec::new();
        for ((_, subject), decision) in subjects.iter().zip(&decisions) {
            let mut choice = decision.to_status(subject);
            if let Err(refusal) = &decision.chosen
                && self.may_keep_data(refusal)
            {
                choice.warnings.push(format!("{refusal}; its data is not restored"));
            }
            if let Ok(state) = &decision.chosen
                && newest.from.iter().all(|name| !state.has_name(name))
            {
                hazards.extend(choice::newer_if_named(subject, &self.request_of(&[]), state));
                let world = self.cx.informers.world();
                hazards.extend(choice::unread_backup(&world, subject, state));
                hazards.extend(choice::newer_in_silent_repository(
                    &world,
                    subject,
                    state,
                    self.request_of(&[]).at,
                ));
            }
            let result = decision.chosen.as_ref().map_or_else(ToString::to_string, ToString::to_string);
            tracing::info!(
                restore = self.restore.hold_value(),
                group = subject.argument,
                "choosing a copy: {result}"
            );
            choices.push(choice);
        }
        self.update_status(|status| {
            status.choices = choices;
            status.hazards = unaccepted(&self.restore.spec, hazards);
        })
        .await?;
        let mut chosen = Vec::new();
        for ((_, subject), decision) in subjects.iter().zip(&decisions) {
            match &decision.chosen {
                Err(refusal) if !self.may_keep_data(refusal) => {
                    return Err(Error::Rejected(refusal.to_string()));
                }
                result => chosen.push((subject, result.as_ref().ok())),
            }
        }
        let objects = Objects {
            latest: groups.backup,
            is_namespace: self.restore.spec.only.is_empty(),
            is_copy: self.restore.is_copy(),
            is_admin,
        };
        match source::combine(&chosen, &objects) {
            Ok(source) => self.update_status(|status| status.source = Some(source)).await,
            // The client promotes the copies that the status names.
            Err(Refusal::NeedsPromotion { .. }) if self.restore.spec.dry_run && chosen.len() == 1 => {
                self.complete().await
            }
            Err(refusal) => Err(Error::Rejected(refusal.to_string())),
        }
    }

    /// In a namespace, one workload without a copy does not keep the others from being restored.
    fn may_keep_data(&self, refusal: &Refusal) -> bool {
        self.restore.spec.only.is_empty() && matches!(refusal, Refusal::NoCopy { .. })
    }

    /// Returns each group once, with its copies.
    async fn list_subjects<'m>(&self, groups: &'m [Members], scope: Scope) -> Vec<(&'m Members, Subject)> {
        let mut inventory = Inventory::open(&self.cx, self.restore.source_namespace(), scope).await;
        let mut subjects: Vec<(&Members, Subject)> = Vec::new();
        for members in groups {
            let is_listed = subjects.iter().any(|(other, subject)| {
                other.overlaps(members)
                    || members.claims.iter().any(|claim| subject.claims.contains_key(claim))
            });
            if !is_listed {
                let mut subject = inventory.subject(members).await;
                // A pasted command must not replace the original.
                subject.advised_command = self.restore.is_copy().then(|| {
                    let target = self.restore.target_namespace();
                    format!(
                        "stead restore {} -n {} --to-namespace {target}",
                        subject.argument, subject.namespace
                    )
                });
                subjects.push((members, subject));
            }
        }
        subjects
    }

    fn decide(&self, subjects: &[(&Members, Subject)], from: &[String]) -> Result<Vec<Decision>> {
        let mut decisions: Vec<Decision> = Vec::new();
        let mut unmatched: BTreeSet<&String> = from.iter().collect();
        for (members, subject) in subjects {
            let mut named = None;
            for name in from {
                let decision = choice::choose(subject, &self.request_of(std::slice::from_ref(name)));
                let is_unknown = matches!(decision.chosen, Err(Refusal::NoSuchCopy { .. }));
                if !is_unknown {
                    unmatched.remove(name);
                    named.get_or_insert(decision);
                }
            }
            let decision = match named {
                Some(named) if self.is_named(members) => named,
                None if self.is_named(members) => choice::choose(subject, &self.request_of(&[])),
                // A backup's ID also matches the companions, which the user does not mean by it.
                Some(named) if named.chosen.is_ok() && !reads_backup(&named) => named,
                _ => self.decide_for_companion(subject, decisions.iter().find(|other| reads_backup(other))),
            };
            decisions.push(decision);
        }
        // A misspelled name must not result in the newest copy.
        let Some(name) = unmatched.first() else { return Ok(decisions) };
        let request = self.request_of(std::slice::from_ref(*name));
        let refusal =
            subjects.first().and_then(|(_, subject)| choice::choose(subject, &request).chosen.err());
        let message = refusal
            .map_or_else(|| format!("--from: there is no copy {name:?}"), |refusal| refusal.to_string());
        Err(Error::Rejected(message))
    }

    /// A companion, such as a WAL archive, keeps or regains all of its data, whatever time the user has asked for.
    fn decide_for_companion(&self, subject: &Subject, main: Option<&Decision>) -> Decision {
        let latest = Request { at: None, ..self.request_of(&[]) };
        let decision = choice::choose_if_lost(subject, &latest);
        let is_on_nodes = decision.chosen.as_ref().is_ok_and(|state| state.kind != CopyKind::Backup);
        match main.and_then(|main| main.chosen.as_ref().ok()) {
            // A Restore reads one backup.
            Some(state) if state.kind == CopyKind::Backup && !is_on_nodes => {
                choice::choose(subject, &Request { from: std::slice::from_ref(&state.name), ..latest })
            }
            _ => decision,
        }
    }

    /// Returns a warning for each copy that may be better than the source. Fails if that is a backup which the user has
    /// not selected by its name or time, and which is not the newest copy.
    pub(super) async fn find_better(&self, source: &Source) -> Result<Vec<String>> {
        let restore = self.current();
        if !restore.status.choices.is_empty() {
            return Ok(restore.status.choices.iter().flat_map(|choice| choice.warnings.clone()).collect());
        }
        let backup = source.backup.as_ref().map(|(backup, _)| backup);
        let mut names = match restore.spec.source() {
            _ if restore.is_disposable() => return Ok(Vec::new()),
            RestoreSource::Undo(_) => return Ok(Vec::new()),
            RestoreSource::GroupSnapshot(name) => [&[name.to_owned()], &restore.spec.include[..]].concat(),
            RestoreSource::Snapshots(names) => names.to_vec(),
            RestoreSource::Copies(copies) => {
                let on_nodes = copies.values().filter(|copy| *copy != CURRENT_COPY);
                on_nodes.filter_map(|copy| Some(copy.split_once('/')?.1.to_owned())).collect()
            }
            RestoreSource::Backup | RestoreSource::Newest(_) => Vec::new(),
        };
        names.extend(backup.map(|backup| backup.id.clone()));
        let time = backup.map_or_else(|| self.cx.now(), |backup| backup.started_at);
        let ns = restore.source_namespace();
        let mut groups = {
            let world = self.cx.informers.world();
            let saved = Members::of_backup(&world, &selection::world_of(&source.saved), ns);
            [saved, Members::all(&world, ns)].concat()
        };
        groups.retain(|members| members.claims.iter().any(|claim| source.data.contains_key(claim)));
        // The user learns from `stead restore` which of the backups have the objects.
        groups.iter_mut().for_each(|members| members.is_deleted = false);
        let scope =
            Scope { is_admin: self.is_admin().await?, has_other_clusters: false, timeout: ADVICE_TIMEOUT };
        let mut warnings = Vec::new();
        let request = self.request_of(&names);
        let is_default = matches!(restore.spec.source(), RestoreSource::Backup)
            && self.restore.spec.backup.is_none()
            && request.at.is_none();
        let claims = Vec::from_iter(source.data.keys().map(String::as_str));
        for (_, subject) in self.list_subjects(&groups, scope).await {
            if let Some(backup) = backup.filter(|_| is_default) {
                choice::check_backup(&subject, request.purpose, &backup.id, &claims)
                    .map_err(|refusal| Error::Rejected(refusal.to_string()))?;
            }
            warnings.extend(choice::warn_of_better(&subject, &request, time));
        }
        Ok(warnings)
    }
}

fn reads_backup(decision: &Decision) -> bool {
    decision.chosen.as_ref().is_ok_and(|state| state.kind == CopyKind::Backup)
}
