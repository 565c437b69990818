//! Restores volumes to their disks, or to the data directory if this machine lacks them.

use std::path::Path;

use anyhow::Result;
use apimachinery::meta::ObjectExt;
use cluster::settings::{EffectiveSettings, RawSettings};
use datadir::Instance;
use plan_core::storage::provisioner::{DISK, ENFORCE_SIZE};
use serde_json::Value;
use storage_controller::layout::VOLUMES_PATH;
use storage_plan::placement::mark_backup_unusable;
use volumes::{VolumeSpec, Volumes};

use super::select::Selected;
use super::{Failed, is_core, is_outage};
use crate::backup::print_progress;

/// Creates volumes with their contents, and updates their PVs in `objects`. The settings must be restored already.
/// The complete volumes of an interrupted restore are kept. Only an outage of the repository stops the others.
pub(super) fn restore_volumes<'s>(
    instance: &Instance,
    selected: &Selected,
    mut specs: impl Iterator<Item = &'s VolumeSpec>,
    objects: &mut [Value],
) -> Result<Failed> {
    let volumes = Volumes::open(&instance.dir.join("volumes"))?;
    volumes.remove_unfinished_copies()?;
    let mut restore = |spec: &VolumeSpec| {
        print_progress("restoring", spec);
        if spec.disk.is_some() {
            let effective = EffectiveSettings::resolve(&RawSettings::default(), &instance.dir, &[])?;
            volumes.allow_disks(&effective.settings.volume_path)?;
        }
        let spec = adapt(&volumes, spec.clone())?;
        let from =
            Path::new(VOLUMES_PATH).join(&spec.name).join(if spec.is_device() { "image" } else { "data" });
        let contents = &selected.volumes[&spec.name].contents;
        let content = contents.content_id(&from, &serde_json::json!(spec));
        let path = volumes.populate_resumable(&spec, &content, |to, progress| -> Result<()> {
            contents.resume(&from, to, progress)?;
            Ok(())
        })?;
        let is_its_volume =
            |object: &&mut Value| is_core(object, "PersistentVolume") && object.name() == spec.name;
        if let Some(volume) = objects.iter_mut().find(is_its_volume) {
            update_volume(volume, &spec, &path);
        }
        anyhow::Ok(())
    };
    let mut failed = Failed::new();
    let restored = specs.try_for_each(|spec| match restore(spec) {
        Err(error) if !is_outage(&error) => {
            failed.insert(spec.name.clone(), error.context(format!("PVC {}/{}", spec.namespace, spec.claim)));
            Ok(())
        }
        result => result,
    });
    // Any copy on a node is better than a backup that cannot be restored.
    for volume in objects.iter_mut().filter(|object| failed.contains_key(object.name())) {
        mark_backup_unusable(volume);
    }
    // This process leaves no mounts behind.
    restored.and(volumes.close_all().map_err(Into::into)).map(|()| failed)
}

/// Drops the properties that this machine cannot provide, with a warning: they must not prevent a recovery.
fn adapt(volumes: &Volumes, mut spec: VolumeSpec) -> Result<VolumeSpec> {
    let claim = format!("PVC {}/{}", spec.namespace, spec.claim);
    if let Some(disk) = spec.disk.take_if(|disk| volumes.probe_disk(Some(disk)).is_err()) {
        eprintln!(
            "warning: {claim} is restored into the data directory, because {} is not mounted or is not a --volume-path",
            disk.display()
        );
    }
    if spec.enforce_size && !volumes.probe_disk(spec.disk.as_deref())?.has_project_quotas {
        eprintln!(
            "warning: the size of {claim} is no longer enforced, because its disk has no project quotas"
        );
        spec.enforce_size = false;
    }
    Ok(spec)
}

fn update_volume(volume: &mut Value, spec: &VolumeSpec, path: &Path) {
    if let Some(recorded) = volume.pointer_mut("/spec/local/path") {
        *recorded = path.display().to_string().into();
    }
    if let Some(Value::Object(annotations)) = volume.pointer_mut("/metadata/annotations") {
        annotations.retain(|key, _| {
            (key != DISK || spec.disk.is_some()) && (key != ENFORCE_SIZE || spec.enforce_size)
        });
    }
}
