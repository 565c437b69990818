//! Adjusts the objects of generated databases to the cluster that receives them.

use storage_plan::backup::ancestry::Provenance;
use storage_plan::restore::generated;

use super::Job;
use super::source::Source;
use crate::ancestry::provenance;

impl Job {
    /// Keeps the current passwords, and keeps clones out of the original's archive. It can be repeated.
    pub(super) fn adjust_databases(&self, source: &mut Source) {
        let ancestry = self.cx.ancestry();
        let provenance =
            source.backup.as_ref().map_or(Provenance::Own, |(backup, _)| provenance(&ancestry, backup));
        let world = self.cx.informers.snapshot();
        generated::protect_archives(&world, provenance, &mut source.objects);
        if !self.restore.is_copy() {
            generated::keep_current(&world, &self.namespace, &source.saved, &mut source.objects);
        }
    }
}
