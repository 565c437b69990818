//! Operations on a node's replicas. All calls block. Those that change a replica first end its session.

pub(crate) mod checksums;
pub(crate) mod differences;
pub(crate) mod journal;
pub(crate) mod lock;
pub(crate) mod origins;
pub(crate) mod writer;

use std::time::{Duration, Instant};

use fs_tree::entry::display_path;
use fs_tree::{Item, Root, split};
use serde::{Deserialize, Serialize};
use storage_plan::change_tracking::Damage;
use storage_plan::copies::Lineage;
use tokio_util::sync::CancellationToken;
use volumes::{Replica, VolumeSpec, Volumes};

use crate::Error;
use journal::{JOURNAL_DIR, Journal};
use lock::ReplicaLock;

/// Limits the time that a check adds to an outage. The scrub has checked the rest within a week.
const MAX_CHECK_TIME: Duration = Duration::from_secs(20);
const CHECKED_BYTES: u64 = 16 << 20;

/// The state of a replica. Times are in nanoseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaState {
    /// The spec that it has once it is activated.
    pub spec: VolumeSpec,
    /// The instant that it holds, or `None` before the first commit.
    pub captured_at: Option<i64>,
    /// The instant to which [`commit_prepared`] would advance it.
    pub prepared_at: Option<i64>,
}

fn read_state(replica: Replica) -> Result<ReplicaState, Error> {
    let Journal { replica, state } = Journal::open(replica)?;
    Ok(ReplicaState { spec: replica.spec, captured_at: state.captured_at, prepared_at: state.prepared_at })
}

/// Returns the state of a volume's replica, without mounting it.
///
/// # Errors
///
/// Fails on an I/O error.
pub fn state(volumes: &Volumes, name: &str) -> Result<Option<ReplicaState>, Error> {
    volumes.replica(name)?.map(read_state).transpose()
}

/// Returns the replicas on all available disks, without mounting them. A partly created or removed one has only its
/// name, so that it can be discarded.
///
/// # Errors
///
/// Fails on an I/O error.
pub fn list(volumes: &Volumes) -> Result<Vec<ReplicaState>, Error> {
    let read = |name: String| -> Result<ReplicaState, Error> {
        let found = state(volumes, &name)?;
        let spec = VolumeSpec { name, ..VolumeSpec::default() };
        Ok(found.unwrap_or(ReplicaState { spec, captured_at: None, prepared_at: None }))
    };
    volumes.replica_names()?.into_iter().map(read).collect()
}

/// Permanently removes a replica, if it exists.
///
/// # Errors
///
/// Fails on an I/O error. A retry continues from there.
pub fn discard(volumes: &Volumes, name: &str) -> Result<(), Error> {
    let _lock = ReplicaLock::acquire(volumes, name, &CancellationToken::new())?;
    Ok(volumes.discard_replica(name)?)
}

/// Advances a replica to its prepared instant, if it has one.
///
/// # Errors
///
/// Fails with [`Error::NoReplica`], or on an I/O error.
pub fn commit_prepared(volumes: &Volumes, name: &str) -> Result<(), Error> {
    let (_lock, mut journal) = open(volumes, name)?;
    journal.commit()
}

/// Compares a replica with its checksums for a limited time, and returns the first damage.
///
/// # Errors
///
/// Fails with [`Error::NoReplica`], or on an I/O error.
pub fn check(volumes: &Volumes, name: &str) -> Result<Option<Damage>, Error> {
    let (_lock, mut journal) = open(volumes, name)?;
    journal.replay()?;
    let damage = find_damage(&journal)?;
    journal.set_checked(damage.is_none())?;
    Ok(damage)
}

fn find_damage(journal: &Journal) -> Result<Option<Damage>, Error> {
    let replica = &journal.replica;
    let damage_to = |file: &str| Damage { file: file.to_owned(), ..Damage::default() };
    if journal.may_be_partly_applied()? {
        return Ok(Some(damage_to(&replica.dir.join(JOURNAL_DIR).to_string_lossy())));
    }
    // Only checksums can show that the damage is limited to a record.
    let unverified = replica.damaged_record()?.map(|path| damage_to(&path.to_string_lossy()));
    let Some(mut checksums) = checksums::open(replica)? else { return Ok(unverified) };
    let started = Instant::now();
    let root = Root::open(&replica.data_path()?)?;
    for item in root.scan(false)?.items().filter(Item::is_file) {
        let file = root.open_file(item.listed)?;
        fs_tree::drop_cache(&file.file);
        for part in split(0..file.size, CHECKED_BYTES) {
            if started.elapsed() > MAX_CHECK_TIME {
                return Ok(None);
            }
            if let Some(page) = checksums.check(&item.path, &file, part).first() {
                return Ok(Some(Damage {
                    file: display_path(&item.path),
                    offset: page.start,
                    ..Damage::default()
                }));
            }
        }
    }
    Ok(if checksums.is_readable() { None } else { unverified })
}

/// Records the lineage and the branch with which a replica continues after its promotion. It can be repeated.
///
/// # Errors
///
/// Fails with [`Error::NoReplica`], or on an I/O error.
pub fn fork(volumes: &Volumes, name: &str, lineage: &Lineage) -> Result<(), Error> {
    let (_lock, mut journal) = open(volumes, name)?;
    journal.replica.begin_promoted_branch()?;
    Ok(journal.replica.set_lineage(lineage)?)
}

/// Makes a replica the live volume, with the data of its last commit. The leader has decided that, so damage that it
/// has not ruled out is only reported.
///
/// # Errors
///
/// Fails with [`Error::NoReplica`], [`Error::LiveVolume`] or [`Error::Incomplete`], in this order, or on an I/O error.
pub fn activate(volumes: &Volumes, name: &str) -> Result<(), Error> {
    let (_lock, mut journal) = open(volumes, name)?;
    check_not_live(volumes, name)?;
    journal.replay()?;
    if journal.state.captured_at.is_none() {
        return Err(Error::Incomplete { name: name.to_owned() });
    }
    if !journal.state.is_checked
        && let Some(damage) = find_damage(&journal)?
    {
        volumes.findings().record_damage(name, &damage);
    }
    journal::clean_up(&journal.replica.activate()?);
    Ok(())
}

fn open(volumes: &Volumes, name: &str) -> Result<(ReplicaLock, Journal), Error> {
    let lock = ReplicaLock::acquire(volumes, name, &CancellationToken::new())?;
    let replica = volumes.replica(name)?.ok_or_else(|| Error::NoReplica { name: name.to_owned() })?;
    Ok((lock, Journal::open(replica)?))
}

pub(crate) fn check_not_live(volumes: &Volumes, name: &str) -> Result<(), Error> {
    if volumes.locate(name)?.dir().join(name).try_exists()? {
        return Err(Error::LiveVolume { name: name.to_owned() });
    }
    Ok(())
}
