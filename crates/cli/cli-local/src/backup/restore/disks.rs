//! Restores volumes to their disks, or to the data directory if this machine lacks them.

use std::path::Path;

use anyhow::Result;
use apimachinery::meta::ObjectExt;
use cluster::settings::{EffectiveSettings, RawSettings};
use datadir::Instance;
use planner::volume_binder::provisioner::{DISK, ENFORCE_SIZE};
use restic_repo::Contents;
use serde_json::Value;
use storage_controller::layout::VOLUMES_PATH;
use volumes::{VolumeSpec, Volumes};

use super::is_core;
use crate::backup::print_progress;

/// Creates volumes with their contents, and updates their PVs in `objects`. The settings must be restored already.
/// The complete volumes of an interrupted restore are kept.
pub(super) fn restore_volumes<'s>(
    instance: &Instance,
    contents: &Contents,
    mut specs: impl Iterator<Item = &'s VolumeSpec>,
    objects: &mut [Value],
) -> Result<()> {
    let volumes = Volumes::open(&instance.dir.join("volumes"))?;
    volumes.remove_unfinished_copies()?;
    let restored = specs.try_for_each(|spec| {
        print_progress("restoring", spec);
        if spec.disk.is_some() {
            let effective = EffectiveSettings::resolve(&RawSettings::default(), &instance.dir, &[])?;
            volumes.allow_disks(&effective.settings.volume_path)?;
        }
        let spec = adapt(&volumes, spec.clone())?;
        let from =
            Path::new(VOLUMES_PATH).join(&spec.name).join(if spec.is_device() { "image" } else { "data" });
        let path = volumes.populate(&spec, |to| -> Result<()> {
            contents.restore(&from, to)?;
            Ok(())
        })?;
        let is_its_volume =
            |object: &&mut Value| is_core(object, "PersistentVolume") && object.name() == spec.name;
        if let Some(volume) = objects.iter_mut().find(is_its_volume) {
            update_volume(volume, &spec, &path);
        }
        anyhow::Ok(())
    });
    // This process leaves no mounts behind.
    restored.and(volumes.close_all().map_err(Into::into))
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
