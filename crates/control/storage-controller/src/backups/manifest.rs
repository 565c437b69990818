//! Completes a backup or a checkpoint with everything besides its volumes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use restic_repo::{Backup, Checkpoint, Content, Origin, Writer};
use serde_json::json;
use storage_plan::backup::gaps::Gap;

use super::attempt::Stored;
use super::objects::{self, Objects};
use super::volumes::Captured;
use crate::layout::{
    BackupMetadata, CATALOG_FILE, CONFIG_DIRS, FORMAT_VERSION, METADATA_PATH, OBJECTS_PATH, PKI_PATH,
    SETTINGS_FILE, SETTINGS_PATH,
};
use crate::{Context, Result};

/// The origin and the objects of an attempt.
pub(super) struct Manifest {
    pub(super) cx: Arc<Context>,
    pub(super) origin: Origin,
    pub(super) objects: Objects,
}

impl Manifest {
    /// Writes the restic snapshot of the backup. This function blocks.
    pub(super) fn commit(&self, writer: &Writer, captured: Captured) -> Result<Stored> {
        for (path, content) in self.files(&captured) {
            writer.add(&path, content)?;
        }
        writer.set_catalog(json!(captured.catalog));
        let backup =
            writer.commit(&self.cx.host, &self.describe(&captured), tags(&self.origin, &captured))?;
        Ok(self.stored(backup, captured))
    }

    /// Writes the restic snapshot of a checkpoint. This function blocks.
    pub(super) fn commit_checkpoint(&self, checkpoint: Checkpoint, captured: Captured) -> Result<Stored> {
        // With the object's uid, the next attempt would take the checkpoint for the finished backup.
        let origin = Origin { uid: None, ..self.origin.clone() };
        let files = self.files(&captured);
        let description = self.describe(&captured);
        let backup = checkpoint.commit(
            files,
            json!(captured.catalog),
            &self.cx.host,
            &description,
            tags(&origin, &captured),
        )?;
        Ok(self.stored(backup, captured))
    }

    fn files(&self, captured: &Captured) -> Vec<(PathBuf, Content)> {
        let metadata = BackupMetadata {
            format: FORMAT_VERSION,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node: self.cx.host.clone(),
            revision: self.objects.revision,
            gaps: captured.gaps.clone(),
        };
        let mut files = vec![
            (METADATA_PATH.into(), Content::Bytes(format!("{:#}", json!(metadata)).into())),
            (OBJECTS_PATH.into(), Content::Bytes(self.objects.lines.clone())),
            (CATALOG_FILE.into(), Content::Bytes(json!(captured.catalog).to_string().into())),
        ];
        if self.origin.namespace.is_none() {
            files.extend(leader_files(&self.cx));
        }
        files
    }

    fn describe(&self, captured: &Captured) -> String {
        let volumes = captured.volumes;
        let plural = if volumes == 1 { "" } else { "s" };
        let scope = self.origin.namespace.as_ref().map(|namespace| format!(" of namespace {namespace}"));
        format!("{volumes} volume{plural}, {} objects{}", self.objects.count, scope.unwrap_or_default())
    }

    fn stored(&self, backup: Backup, captured: Captured) -> Stored {
        let Captured { catalog, gaps, frozen, .. } = captured;
        Stored { backup, catalog, gaps, annotated: objects::annotated(&self.objects.lines), frozen }
    }
}

fn tags(origin: &Origin, captured: &Captured) -> Vec<String> {
    captured.gaps.iter().map(Gap::tag).chain(origin.tags()).collect()
}

/// Returns the leader's own files, which a disaster recovery needs.
fn leader_files(cx: &Context) -> Vec<(PathBuf, Content)> {
    let settings = Path::new(SETTINGS_PATH);
    let dir = |name| Some((settings.join(name), Content::Disk(cx.data_dir.join(name).canonicalize().ok()?)));
    let flags = (settings.join(SETTINGS_FILE), Content::Bytes((cx.settings)().into()));
    let pki = (PKI_PATH.into(), Content::Disk(cx.data_dir.join("pki")));
    CONFIG_DIRS.into_iter().filter_map(dir).chain([flags, pki]).collect()
}
