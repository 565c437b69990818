//! Makes and deletes local volumes as `planner::volume_binder::provisioner` says: what an external
//! provisioner does upstream.

mod copies;
mod writers;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::PersistentVolume;
use planner::snapshot::types::VolumeSnapshotContent;
use planner::snapshot::work::{self, SnapshotWork, Step};
use planner::volume_binder::growth::{Growth, Work};
use planner::volume_binder::parameters::Backing;
use planner::volume_binder::provisioner::{self, VolumeAction};
use planner::world::to_value;
use planner::{Action, EventType, Object, ObjectRef};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use volumes::{FsType, SnapshotOf, VolumeSpec};

use crate::host::{Host, lock, now};
use copies::Copies;
use writers::{Held, PodWriters};

/// The pause after a failure; it doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// Deleted volumes rest in the trash for this long.
pub const KEEP_TRASH: Duration = Duration::from_secs(24 * 60 * 60);
/// How often the trash is looked at.
const TRASH_ROUND: Duration = Duration::from_secs(45);

/// Follows claims and volumes for ever.
pub(crate) async fn run(host: Arc<Host>) {
    let changed = Arc::new(Notify::new());
    let waker = Arc::clone(&changed);
    host.informers.on_change(move |_, change| {
        let object = change.new.as_ref().or(change.old.as_ref());
        if matches!(
            object,
            Some(
                Object::PersistentVolumeClaim(_)
                    | Object::PersistentVolume(_)
                    | Object::StorageClass(_)
                    | Object::Node(_)
                    | Object::Pod(_)
                    | Object::VolumeSnapshot(_)
                    | Object::VolumeSnapshotContent(_)
            )
        ) {
            waker.notify_one();
        }
    });
    let volumes = Arc::clone(&host.volumes);
    if let Err(error) = blocking(move || volumes.remove_unfinished_copies()).await {
        tracing::warn!("copies that were cut short: {error}");
    }
    tokio::join!(provision(&host, &changed), empty_trash(&host));
}

async fn provision(host: &Arc<Host>, changed: &Notify) {
    let mut pause = FIRST_PAUSE;
    let mut copies = Copies::new();
    let mut told = Told::default();
    // Who is told of a copy has heard of the end of the one before it.
    let (ending, mut has_ended) = (writers::end_all(host), false);
    tokio::pin!(ending);
    loop {
        let actions = {
            let dir = host.config.volumes_dir.display().to_string();
            let world = host.informers.world();
            lock(&host.trashed).retain(|uid| world.find_uid("PersistentVolume", uid).is_some());
            provisioner::plan(&world, &host.config.name, &dir)
        };
        copies.keep_wanted(&actions);
        let begun = Instant::now();
        let mut failed = false;
        for action in actions {
            let about = about(&action);
            if copies.has(&about) {
                continue;
            }
            if copies_data(&action) {
                if has_ended {
                    copies.begin(host, action, begun);
                }
                continue;
            }
            let done = copy(host, action, CancellationToken::new()).await;
            failed |= done.is_err();
            told.tell(host, &about, done);
        }
        // Somebody may make room meanwhile: what is on the disk cannot be watched.
        let again = if failed { pause } else { Duration::MAX };
        pause = if failed { (pause * 2).min(LONGEST_PAUSE) } else { FIRST_PAUSE };
        let retry = copies.next_retry(begun);
        tokio::select! {
            () = changed.notified() => {}
            () = &mut ending, if !has_ended => has_ended = true,
            (about, ended) = copies.next() => told.tell(host, &about, ended),
            () = copies::at(retry) => {}
            () = tokio::time::sleep(again) => {}
        }
    }
}

/// What was told of each object last, so that the same failure is not told again and again.
#[derive(Default)]
struct Told(HashMap<ObjectRef, String>);

impl Told {
    fn tell(&mut self, host: &Host, about: &ObjectRef, done: Result<(), Failure>) {
        match done {
            Ok(()) => {
                self.0.remove(about);
            }
            Err(Failure { reason, message }) => {
                if self.0.insert(about.clone(), message.clone()).as_ref() != Some(&message) {
                    host.provisioner.recorder.record(about, EventType::Warning, reason, &message);
                }
            }
        }
    }
}

/// The object that something is done about.
fn about(action: &VolumeAction) -> ObjectRef {
    match action {
        VolumeAction::ProvisionVolume { claim, .. } => claim.clone(),
        VolumeAction::DeleteVolume { volume, .. } => volume.clone(),
        VolumeAction::Grow(growth) => growth.claim.clone(),
        VolumeAction::Snapshot(work) => work.content.clone(),
    }
}

/// Whether that may take as long as the disk needs for all that is in a volume.
fn copies_data(action: &VolumeAction) -> bool {
    match action {
        VolumeAction::ProvisionVolume { source, .. } => source.is_some(),
        VolumeAction::Snapshot(work) => matches!(work.step, Step::Take { .. }),
        VolumeAction::DeleteVolume { .. } | VolumeAction::Grow(_) => false,
    }
}

struct Failure {
    reason: &'static str,
    message: String,
}

/// Moves a volume's data to the trash, and then deletes its object. That may still be seen for a while, and somebody
/// may take the data out again as soon as it is gone: it is moved once.
async fn delete(host: &Host, volume: ObjectRef) -> Result<(), Failure> {
    let failed = |message: String| Failure { reason: "VolumeFailedDelete", message };
    if !lock(&host.trashed).contains(&volume.uid) {
        let (name, volumes) = (volume.name.clone(), Arc::clone(&host.volumes));
        let deleted = blocking(move || volumes.delete(&name, SystemTime::now())).await;
        deleted.map_err(|e| failed(e.to_string()))?;
        lock(&host.trashed).insert(volume.uid.clone());
    }
    let delete = Action::Delete { target: volume, resource_version: None, grace_period: None };
    match host.provisioner.executor.execute_action(&delete).await {
        Err(error) if !error.is_stale() => Err(failed(error.to_string())),
        _ => Ok(()),
    }
}

/// Carries out what is planned; a copy ends soon when it is not wanted any more.
async fn copy(host: &Arc<Host>, action: VolumeAction, unwanted: CancellationToken) -> Result<(), Failure> {
    match action {
        VolumeAction::ProvisionVolume { claim, volume, source } => {
            let failed = |message: String| Failure { reason: "ProvisioningFailed", message };
            let name = volume.metadata.name.clone().unwrap_or_default();
            let path = make_folder(host, &claim, &volume, source, unwanted).await.map_err(failed)?;
            let mut volume = *volume;
            if let Some(local) = volume.spec.as_mut().and_then(|s| s.local.as_mut()) {
                local.path = path.display().to_string();
            }
            match host.provisioner.executor.execute_action(&Action::Create(to_value(&volume))).await {
                Err(error) if error.is_not_found() => discard(host, &volume).await.map_err(failed),
                Err(error) if !error.is_stale() => Err(failed(error.to_string())),
                _ => {
                    let message = format!("Successfully provisioned volume {name}");
                    host.provisioner.recorder.record(
                        &claim,
                        EventType::Normal,
                        "ProvisioningSucceeded",
                        &message,
                    );
                    warn_of_size(host, &claim, capacity(&volume));
                    Ok(())
                }
            }
        }
        VolumeAction::DeleteVolume { volume, .. } => delete(host, volume).await,
        VolumeAction::Grow(growth) => grow(host, growth).await,
        VolumeAction::Snapshot(work) => snapshot(host, work, unwanted).await,
    }
}

/// Applies the reclaim policy to a new volume whose PVC was deleted before the PV could be created.
async fn discard(host: &Host, volume: &PersistentVolume) -> Result<(), String> {
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    if policy != Some("Delete") {
        return Ok(());
    }
    let (name, volumes) = (volume.metadata.name.clone().unwrap_or_default(), Arc::clone(&host.volumes));
    blocking(move || volumes.delete(&name, SystemTime::now()))
        .await
        .map(drop)
        .map_err(|error| error.to_string())
}

/// One step of a claim's growth: the disk first, then what is said of it.
async fn grow(host: &Arc<Host>, growth: Growth) -> Result<(), Failure> {
    let reason =
        if growth.work == Work::FileSystem { "FileSystemResizeFailed" } else { "VolumeResizeFailed" };
    let failed = |message: String| Failure { reason, message };
    let (volumes, name, work) = (Arc::clone(&host.volumes), growth.volume.clone(), growth.work);
    let grown = blocking(move || match work {
        Work::Nothing => Ok(()),
        Work::Volume { bytes } => volumes.grow(&name, bytes),
        Work::FileSystem => volumes.grow_file_system(&name),
    });
    grown.await.map_err(|e| failed(format!("failed to grow volume {}: {e}", growth.volume)))?;
    if let Work::Volume { bytes } = work {
        warn_of_size(host, &growth.claim, bytes);
    }
    for action in &growth.then {
        match host.provisioner.executor.execute_action(action).await {
            // Somebody has changed it meanwhile: the step is planned anew.
            Err(error) if error.is_stale() => return Ok(()),
            Err(error) => return Err(failed(error.to_string())),
            Ok(_) => {}
        }
    }
    Ok(())
}

/// Says on the claim when its volume is larger than the disk. That can only be a folder, whose size nobody enforces.
fn warn_of_size(host: &Host, claim: &ObjectRef, bytes: u64) {
    let Some(space) = host.volumes.space().ok().filter(|space| bytes > space.total) else { return };
    let [asked, total, left] = [bytes, space.total, space.available].map(volumes::in_gib);
    let message = format!(
        "the claim asks for {asked}, and the disk has {total}, of which {left} are free for all volumes: it cannot hold \
         more"
    );
    host.provisioner.recorder.record(claim, EventType::Warning, "VolumeLargerThanDisk", &message);
}

/// What the volume is to hold, in bytes.
fn capacity(volume: &PersistentVolume) -> u64 {
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
    let bytes = capacity.and_then(|q| Quantity::parse(&q.0).ok()).map_or(0, Quantity::value);
    u64::try_from(bytes).unwrap_or(0)
}

/// Makes the volume's folder; the message of a failure names what to do.
async fn make_folder(
    host: &Arc<Host>,
    claim: &ObjectRef,
    volume: &PersistentVolume,
    source: Option<String>,
    unwanted: CancellationToken,
) -> Result<PathBuf, String> {
    let wanted = volume.spec.clone().unwrap_or_default();
    let spec = VolumeSpec {
        name: volume.metadata.name.clone().unwrap_or_default(),
        capacity_bytes: capacity(volume),
        namespace: claim.namespace.clone(),
        claim: claim.name.clone(),
        backing: match provisioner::backing(volume) {
            Backing::Directory => volumes::Backing::Directory,
            Backing::Image => volumes::Backing::Image,
        },
        fs_type: wanted.local.and_then(|local| FsType::of(&local.fs_type?)),
        mount_options: wanted.mount_options.unwrap_or_default(),
        storage_class: wanted.storage_class_name.unwrap_or_default(),
        access_modes: wanted.access_modes.unwrap_or_default(),
        snapshot: None,
    };
    let volumes = Arc::clone(&host.volumes);
    let made = match source {
        None => blocking(move || volumes.provision(&spec)).await,
        Some(from) => {
            let writers = writers_to(host, &from, claim, unwanted);
            blocking(move || volumes.copy(&spec, &from, &writers)).await
        }
    };
    made.map_err(|e| format!("failed to provision volume for claim {}: {e}", claim.name))
}

/// Those who write to a volume of this node; nobody, when it is a snapshot.
fn writers_to(host: &Arc<Host>, volume: &str, about: &ObjectRef, unwanted: CancellationToken) -> PodWriters {
    let claim = {
        let world = host.informers.world();
        let held = world.volumes.get("", volume);
        let claim = held.and_then(|volume| volume.spec.as_ref()?.claim_ref.clone());
        claim.and_then(|claim| Some((claim.namespace?, claim.name?)))
    };
    let held = Mutex::new(Held::default());
    let (host, handle) = (Arc::clone(host), tokio::runtime::Handle::current());
    PodWriters { host, handle, claim, about: about.clone(), unwanted, held }
}

/// Makes, finds or deletes the data of a snapshot, and says on its object what has become of it.
async fn snapshot(host: &Arc<Host>, work: SnapshotWork, unwanted: CancellationToken) -> Result<(), Failure> {
    let content = host.informers.world().snapshot_contents.get("", &work.content.name).cloned();
    // It is gone: so is the work.
    let Some(content) = content else { return Ok(()) };
    let (volumes, handle) = (Arc::clone(&host.volumes), work.handle.clone());
    let done = match work.step {
        Step::Delete { then } => {
            let deleted = blocking(move || volumes.delete(&handle, SystemTime::now())).await;
            deleted.map(|_| *then)
        }
        Step::Find => blocking(move || volumes.describe(&handle)).await.map(|spec| ready(&content, &spec)),
        Step::Take { volume } => {
            let spec = snapshot_spec(host, &content, handle, &volume);
            let writers = writers_to(host, &volume, &reference(&content), unwanted);
            let taken = blocking(move || {
                volumes.copy(&spec, &volume, &writers)?;
                volumes.describe(&spec.name)
            });
            taken.await.map(|spec| ready(&content, &spec))
        }
    };
    let (write, failure) = match done {
        Ok(write) => (Some(write), None),
        Err(volumes::VolumeError::Unwanted) => return Ok(()),
        Err(error) => {
            let write = work::failed(&content, &now().to_string(), &error.to_string());
            // Events of cluster-scoped objects are stored in `default`, and the error may contain a command's output.
            let message = "the snapshot operation failed; see status.error".to_owned();
            (write, Some(Failure { reason: "SnapshotCreationFailed", message }))
        }
    };
    if let Some(write) = write {
        match host.provisioner.executor.execute_action(&write).await {
            Err(error) if !error.is_stale() => {
                return Err(Failure {
                    reason: "SnapshotContentObjectUpdateFailed",
                    message: error.to_string(),
                });
            }
            _ => {}
        }
    }
    failure.map_or(Ok(()), Err)
}

fn ready(content: &VolumeSnapshotContent, spec: &VolumeSpec) -> Action {
    let taken_at = spec.snapshot.as_ref().map_or(0, |snapshot| snapshot.taken_at);
    work::ready(content, taken_at, i64::try_from(spec.capacity_bytes).unwrap_or(i64::MAX))
}

/// The VolumeSnapshot of a content.
fn reference(content: &VolumeSnapshotContent) -> ObjectRef {
    let snapshot = content.spec.volume_snapshot_ref.clone();
    ObjectRef {
        api_version: "snapshot.storage.k8s.io/v1".to_owned(),
        kind: "VolumeSnapshot".to_owned(),
        namespace: snapshot.namespace.unwrap_or_default(),
        name: snapshot.name.unwrap_or_default(),
        uid: snapshot.uid.unwrap_or_default(),
    }
}

/// What is written down about a snapshot: whose volume it is of, and what that was.
fn snapshot_spec(host: &Host, content: &VolumeSnapshotContent, name: String, volume: &str) -> VolumeSpec {
    let of = host.volumes.describe(volume).unwrap_or_default();
    let is_device = content.spec.source_volume_mode.as_deref() == Some("Block");
    let backing = if is_device { volumes::Backing::Image } else { volumes::Backing::Directory };
    let snapshot = Some(SnapshotOf { volume: volume.to_owned(), taken_at: 0 });
    VolumeSpec { name, backing, fs_type: None, mount_options: Vec::new(), snapshot, ..of }
}

async fn empty_trash(host: &Arc<Host>) {
    loop {
        let volumes = Arc::clone(&host.volumes);
        match blocking(move || volumes.empty_trash(SystemTime::now(), KEEP_TRASH)).await {
            Ok(removed) if removed.is_empty() => {}
            Ok(removed) => tracing::info!("emptied from the trash: {}", removed.join(", ")),
            Err(error) => tracing::warn!("trash: {error}"),
        }
        tokio::time::sleep(TRASH_ROUND).await;
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
