//! Keeps a restore from bringing back access that was revoked after the backup.

use apimachinery::meta::ObjectExt;
use jiff::Timestamp;
use serde_json::Value;
use storage_plan::restore::access::{self, Grant, Saved};
use storage_plan::restore::adapt::{self, id, kind};

use super::Job;
use super::source::Source;
use crate::Result;

impl Job {
    /// Removes the revoked objects from the source. A copy gets the current rules and subjects of the others.
    pub(super) async fn leave_out_revoked(&self, source: &mut Source) -> Result<()> {
        // A rehearsal grants only current permissions.
        if self.restore.spec.rehearsal.is_some() || self.restore.spec.restore_access {
            return Ok(());
        }
        let Some(since) = source.backup.as_ref().map(|(backup, _)| backup.started_at) else { return Ok(()) };
        let world = self.cx.informers.snapshot();
        let saved = Saved { namespace: &source.namespace, objects: &source.saved };
        let mut revoked = Vec::new();
        for object in &mut source.objects {
            let original =
                saved.objects.iter().find(|one| one.name() == object.name() && kind(one) == kind(object));
            let Some(original) = original else { continue };
            if self.restore.is_copy()
                && matches!(kind(original), "Role" | "RoleBinding")
                && let Some(current) = self.get(original).await?
            {
                *object = adapt::adapt(&current, &self.namespace);
                continue;
            }
            let Some(grant) = Grant::of(&world, &self.restore, &saved, original) else { continue };
            if !self.is_missing(original).await? {
                continue;
            }
            if grant.has_living_owner(&world, &self.restore, &saved)
                || grant.was_deleted_alone(&world, &self.entries_of(original, &grant, since).await)
            {
                source.warnings.push(access::warning(original));
                revoked.push(id(original));
            } else {
                source.warnings.push(access::notice(original));
            }
        }
        source.objects.retain(|object| !revoked.contains(&id(object)));
        source.saved.retain(|object| !revoked.contains(&id(object)));
        Ok(())
    }

    /// Returns the entries that the timeline still has of an object and its owners.
    async fn entries_of(&self, object: &Value, grant: &Grant<'_>, since: Timestamp) -> Vec<Value> {
        let mut entries = Vec::new();
        for subject in [&[object][..], &grant.owners[..]].concat() {
            let timeline = self.timeline(subject, since).await.unwrap_or_default();
            entries.extend(timeline["items"].as_array().into_iter().flatten().cloned());
        }
        entries
    }
}
