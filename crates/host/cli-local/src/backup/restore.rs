//! `stead backup restore`: creates the data directory of a new cluster's first machine from a backup.

mod decisions;
mod disks;
mod report;
mod repository;
mod select;
mod state;

use std::io::IsTerminal;
use std::path::Path;

use anyhow::{Context, Result, bail};
use apimachinery::meta::ObjectExt;
use cli::data::backup::{NodeFlags, RestoreArgs, absolute_url};
use cluster::dual_stack;
use datadir::Instance;
use jiff::Timestamp;
use plan_core::overlay::addresses::POD_CIDR;
use plan_core::recovery::Purpose;
use restic_repo::settings::{RETRY_SECONDS, Settings};
use restic_repo::{Contents, Error};
use serde_json::Value;
use storage_controller::layout::{
    CONFIG_DIRS, IMAGES_PATH, PKI_PATH, SETTINGS_FILE, SETTINGS_PATH, SPEC_FILE, VOLUMES_PATH,
};
use storage_plan::backup::gaps::{Gap, GapKind};
use storage_plan::backup::recovery::{NodeChoice, Recovery};
use storage_plan::copies::Version;
use volumes::{Backing, VolumeSpec};

use self::report::{Failed, Report};
use self::repository::Source;
use self::select::{Opened, Selected, select};
use self::state::populate_store;
use super::{LocalHost, gaps};

/// Restores a backup. The data directory cannot be used until it is complete.
pub(super) fn run(request: &RestoreArgs, host: &LocalHost) -> Result<()> {
    let RestoreArgs { repository: args, nodes: flags, .. } = request;
    let location = args.repository.as_deref().context(
        "specify --only KIND/NAME to restore into the running cluster, or a repository to restore a whole cluster from",
    )?;
    let data_dir = host.data_dir()?;
    // Giving up loses the current volume, so a user at a terminal decides when to do that.
    let retry_period =
        std::io::stderr().is_terminal().then(|| (RETRY_SECONDS.to_owned(), u32::MAX.to_string()));
    // The password is read only once, because its file may be a pipe.
    let (repository, password) =
        host.open_with_password(args, &data_dir, Settings::from_iter(retry_period))?;
    let source = Source { url: absolute_url(location)?, password, settings: args.settings(location)? };
    let _repository_lock = repository.lock_for_reading()?;
    let mut selected = select(&repository, request)?;
    let purpose = decisions::purpose(request)?;
    decisions::settle(&mut selected, request, purpose, &data_dir)?;
    let backup = &selected.base.backup;
    // The flags determine which volumes belong on this machine.
    let identity = serde_json::json!([
        backup.full_id(),
        flags.node_name,
        flags.keep_nodes,
        flags.map_node,
        Vec::from_iter(selected.volumes.keys())
    ]);
    let (instance, _lock) = Instance::begin_restore(&data_dir, &identity.to_string())?;
    let restored = restore_files(&instance, &selected, &source, flags, purpose).and_then(|report| {
        host.runtime.block_on(populate_store(
            &instance,
            &report.recovered.objects,
            selected.metadata.revision,
        ))?;
        instance.end_restore().map(|()| report)
    });
    if let Err(error) = &restored {
        if is_outage(error) {
            let again = match selected.assembly.sources.is_empty() {
                true => format!("restore backup {} again with the same flags", backup.id),
                false => "run the same command again".to_owned(),
            };
            bail!("{error:#}; the finished volumes are kept: to resume, {again}");
        }
        instance.purge().context("cannot remove the incomplete restore")?;
    }
    let report = restored.context("nothing was restored")?;
    report.print(&backup.id, &instance, purpose);
    report.check_complete()
}

/// Returns whether the repository could not be read, so that the restore can be resumed.
fn is_outage(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::Unavailable { .. } | Error::Repository { .. }))
}

/// Restores everything but the store, and returns its objects in the report.
fn restore_files(
    instance: &Instance,
    selected: &Selected,
    source: &Source,
    flags: &NodeFlags,
    purpose: Purpose,
) -> Result<Report> {
    let node = datadir::node_name(flags.node_name.as_deref(), instance)?;
    let Selected { base, metadata, assembly, volumes, .. } = selected;
    let Opened { backup, contents } = &**base;
    let objects = assembly.objects.clone();
    let (mut specs, mut failed) = volume_specs(selected)?;
    let unreadable =
        failed.keys().map(|volume| Gap { kind: GapKind::Missing, volume: volume.clone(), ..Gap::default() });
    let version = |spec: &VolumeSpec| Version {
        time: spec.time.unwrap_or(volumes[&spec.name].backup.started_at),
        ..spec.version()
    };
    let recovery = Recovery {
        backup: backup.id.clone(),
        sources: assembly.sources.clone(),
        leader: metadata.node.clone(),
        is_single_node: backup.origin().cluster.is_none(),
        volumes: specs.iter().map(|spec| (spec.name.clone(), data_path(instance, spec))).collect(),
        versions: specs.iter().map(|spec| (spec.name.clone(), version(spec))).collect(),
        now: Timestamp::now(),
        gaps: assembly.gaps.iter().cloned().chain(unreadable).collect(),
        repository: source.name(&objects),
        cluster: new_uid(),
        purpose,
        nodes: NodeChoice {
            local: node.clone(),
            renamed: flags.map_node.iter().cloned().collect(),
            keep: flags.keep_nodes,
        },
    };
    let mut gaps = assembly.gaps.clone();
    if recovery.is_single_node {
        // The earliest releases recorded no gaps of volumes.
        gaps.retain(|gap| gap.volume.is_empty() && gap.kind == GapKind::Skipped);
        gaps.extend(gaps::find(&objects, &metadata.node, &specs.iter().map(|spec| &*spec.name).collect()));
    }
    let mut recovered = recovery.plan(objects).map_err(anyhow::Error::msg)?;
    source.configure(&mut recovered.objects, &node, !recovered.awaited_nodes.is_empty())?;
    recovered.objects.iter_mut().filter(|object| is_core(object, "Pod")).for_each(mark_unready);
    recovered.objects.iter_mut().for_each(complete_metadata);

    restore_keys_and_images(instance, contents)?;
    save_identity(instance, &recovered.objects, &node)?;
    let [applied, mut omitted] = restore_settings(instance, contents)?;
    for spec in specs.iter_mut().filter(|spec| spec.snapshot.is_none()) {
        (spec.lineage, spec.time) = (version(spec).fork(recovery.now), None);
    }
    let local = specs.iter().filter(|spec| recovered.local_volumes.contains(&spec.name));
    failed.extend(disks::restore_volumes(instance, selected, local, &mut recovered.objects)?);
    recovered.local_volumes.retain(|volume| !failed.contains_key(volume));
    omitted.append(&mut recovered.floating_addresses);
    omitted.sort();
    omitted.dedup();
    Ok(Report {
        flags: [applied, omitted],
        recovered,
        gaps,
        failed,
        sources: report::describe_sources(selected, &specs),
    })
}

fn restore_keys_and_images(instance: &Instance, contents: &Contents) -> Result<()> {
    contents.restore(PKI_PATH.as_ref(), &instance.dir.join("pki"))?;
    // A new etcd must not trust the old members.
    let etcd_ca = instance.dir.join("pki/etcd");
    if etcd_ca.exists() {
        std::fs::remove_dir_all(&etcd_ca).with_context(|| format!("cannot remove {}", etcd_ca.display()))?;
    }
    if !contents.list_dir(IMAGES_PATH.as_ref())?.is_empty() {
        contents.restore(IMAGES_PATH.as_ref(), &instance.dir.join("images"))?;
    }
    Ok(())
}

/// Saves the node's name and address ranges. They come from the objects, which the backups of all releases have.
fn save_identity(instance: &Instance, objects: &[Value], node: &str) -> Result<()> {
    let find = |kind: &str, name: &str| {
        objects.iter().find(|object| object["kind"] == kind && object.name() == name)
    };
    if let Some(object) = find("Node", node) {
        instance.save_node_name(node)?;
        instance.save_pod_cidr_v6(dual_stack::pod_cidr_of(object))?;
        if let Some(Ok(range)) =
            object.annotation(POD_CIDR).or(object["spec"]["podCIDR"].as_str()).map(str::parse)
        {
            instance.save_pod_cidr(range)?;
        }
    }
    dual_stack::mark_restored(instance)?;
    let cidrs = find("ServiceCIDR", "kubernetes").map(|object| &object["spec"]["cidrs"]);
    instance.save_service_cidr_v6(cidrs.and_then(dual_stack::ipv6_range))?;
    let services = cidrs.and_then(|cidrs| cidrs[0].as_str()?.parse().ok());
    services.map_or(Ok(()), |range| instance.save_service_cidr(range))
}

/// Returns the applied and the omitted flags.
fn restore_settings(instance: &Instance, contents: &Contents) -> Result<[Vec<String>; 2]> {
    let (base, mut flags) = (Path::new(SETTINGS_PATH), Default::default());
    for name in contents.list_dir(base)? {
        if name == SETTINGS_FILE {
            flags =
                cluster::settings::import(&String::from_utf8(contents.read(&base.join(name))?)?, instance)?;
        } else if CONFIG_DIRS.contains(&name.as_str()) && !instance.dir.join(&name).exists() {
            // The cleanup of an interrupted restore keeps these directories, so they must never be incomplete.
            let staged = instance.dir.join("pki").join(&name);
            contents.restore(&base.join(&name), &staged)?;
            std::fs::rename(&staged, instance.dir.join(&name))?;
        }
    }
    Ok(flags)
}

fn new_uid() -> String {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string()
}

/// Sets the fields that the API would, for an object that the restore has added.
fn complete_metadata(object: &mut Value) {
    if object.uid().is_empty() {
        object["metadata"]["uid"] = new_uid().into();
    }
    if object["metadata"]["creationTimestamp"].is_null() {
        object["metadata"]["creationTimestamp"] = apimachinery::time::format_seconds(Timestamp::now()).into();
    }
}

fn is_core(object: &Value, kind: &str) -> bool {
    object["apiVersion"] == "v1" && object["kind"] == kind
}

/// A pod on another node counts as not ready until that node reports on it.
fn mark_unready(pod: &mut Value) {
    let conditions = pod.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for ready in conditions.into_iter().flatten().filter(|condition| condition["type"] == "Ready") {
        ready["status"] = "False".into();
    }
    let containers = pod.pointer_mut("/status/containerStatuses").and_then(Value::as_array_mut);
    containers.into_iter().flatten().for_each(|container| container["ready"] = false.into());
}

fn volume_specs(selected: &Selected) -> Result<(Vec<VolumeSpec>, Failed)> {
    let read = |name: &str, contents: &Contents| -> Result<VolumeSpec> {
        Ok(serde_json::from_slice(&contents.read(&Path::new(VOLUMES_PATH).join(name).join(SPEC_FILE))?)?)
    };
    let (mut specs, mut failed) = (Vec::new(), Failed::new());
    for (name, opened) in selected.volumes.clone() {
        match read(&name, &opened.contents) {
            Ok(spec) => specs.push(VolumeSpec { name, ..spec }),
            Err(error) if is_outage(&error) => return Err(error),
            Err(error) => drop(failed.insert(name, error)),
        }
    }
    Ok((specs, failed))
}

/// Returns the path for a volume's PV. It only informs users: a node finds its volumes by name.
fn data_path(instance: &Instance, spec: &VolumeSpec) -> String {
    let data = match spec.backing {
        Backing::Directory => "data",
        Backing::Image if spec.is_device() => "image",
        Backing::Image => "mount/data",
    };
    instance.dir.join("volumes").join(&spec.name).join(data).display().to_string()
}
