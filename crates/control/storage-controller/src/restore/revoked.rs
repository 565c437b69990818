//! Keeps a restore from bringing back access that was revoked after the backup.

use apimachinery::meta::ObjectExt;
use storage_plan::restore::access::{self, Saved};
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
            } else if access::is_revocable(&world, &self.restore, &saved, original)
                && self.is_missing(original).await?
            {
                source.warnings.push(access::warning(original));
                revoked.push(id(original));
            }
        }
        source.objects.retain(|object| !revoked.contains(&id(object)));
        source.saved.retain(|object| !revoked.contains(&id(object)));
        Ok(())
    }
}
