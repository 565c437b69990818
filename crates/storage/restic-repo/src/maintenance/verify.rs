//! Reads data back, and records damaged blobs so that the next backup stores them again.

use jiff::Timestamp;

use super::usage::{self, Roots};
use super::{Observer, Progress, ciphertext, plaintext};
use crate::blob_table::{BlobTable, PackRef};
use crate::error::Error;
use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::pack::Blob;
use crate::index::Index;
use crate::inventory::{self, Damage, Inventory, Listing};
use crate::repository::{Backup, Repository};
use crate::repository_location::RepositoryLocation;
use crate::storage::{EncryptedFiles, Kind, StorageError};

/// Each pack is due once in this period. With three weeks, even a weekly schedule reads everything within a month.
const CYCLE_SECONDS: i64 = 21 * 24 * 3600;
/// The bytes that verification may read from a remote repository in a month, unless half of its size is more.
const MIN_MONTHLY_BYTES: u64 = 25 << 30;
/// The number of packs that are read at once.
const CONCURRENT_PACKS: usize = 3;

/// The data packs to read. The structure of all backups is always checked.
#[derive(Clone, Copy, Debug)]
pub enum Share {
    /// Every pack.
    All,
    /// The packs that became due between two times. A pack's ID determines its time in each cycle.
    Due(Timestamp, Timestamp),
}

impl Share {
    /// Returns the time in which each pack is due once. Few steps keep the times of packs stable as a repository grows.
    pub(super) fn cycle(stored: u64, is_remote: bool) -> i64 {
        let fits = |cycles: u64| !is_remote || stored.saturating_mul(31) <= MIN_MONTHLY_BYTES * 21 * cycles;
        CYCLE_SECONDS * [1, 2].into_iter().find(|cycles| fits(*cycles)).unwrap_or(3).cast_signed()
    }

    pub(super) fn includes(self, pack: Id, cycle: i64) -> bool {
        let Self::Due(since, until) = self else { return true };
        let [a, b, c, d, ..] = pack.0;
        let wait = (i64::from(u32::from_be_bytes([a, b, c, d])) - since.as_second()).rem_euclid(cycle);
        wait <= until.as_second() - since.as_second()
    }
}

/// The result of a verification.
#[derive(Clone, Debug, Default)]
pub struct Verified {
    /// The number of backups that were checked.
    pub backups: usize,
    /// The bytes that were read back.
    pub bytes_read: u64,
    /// The bytes in all packs of those backups.
    pub bytes_stored: u64,
    /// The IDs of the backups that cannot be restored completely.
    pub damaged_backups: Vec<String>,
    /// The paths of the damaged or missing packs.
    pub damaged_files: Vec<String>,
}

impl Repository {
    /// Checks the backups that `select` accepts. If it accepts all, unused packs are read too.
    ///
    /// # Errors
    ///
    /// Fails if the repository is locked or cannot be read. Damaged packs are part of the result.
    pub fn verify(
        &self,
        select: impl Fn(&Backup) -> bool,
        share: Share,
        observer: Observer<'_>,
    ) -> Result<Verified, Error> {
        let lock = self.lock_for_reading()?;
        // List the snapshots before the index, because a concurrent backup writes them in the opposite order.
        let all = self.list()?;
        let selected = all.iter().filter(|backup| select(backup));
        let roots: Roots = selected.map(|backup| (backup.snapshot, backup.tree)).collect();
        let is_whole = roots.len() == all.len();
        let check = Check { files: &self.files, roots, share, is_whole, is_writable: lock.is_some() };
        let verified = check.run(&mut Progress::new(observer)).map_err(self.map_error())?;
        Ok(Verified { damaged_backups: self.backup_ids(verified.damaged_backups)?, ..verified })
    }
}

struct Check<'a> {
    files: &'a EncryptedFiles,
    roots: Roots,
    share: Share,
    is_whole: bool,
    is_writable: bool,
}

impl Check<'_> {
    fn run(&self, progress: &mut Progress<'_>) -> Result<Verified, StorageError> {
        let files = self.files;
        let inventory = Inventory::read(files)?;
        let lengths = inventory::pack_lengths(files)?;
        let known = inventory.damage();
        let (present, lost): (Vec<&PackRef>, Vec<&PackRef>) =
            inventory.packs().partition(|pack| inventory::is_present(pack, &lengths));
        let mut index = Index::new(&inventory.table, present.iter().copied().cloned(), inventory.damage());
        let mut usage = usage::find(files, &index, &self.roots, progress)?;
        let is_relevant = |pack: &&PackRef| {
            self.is_whole
                || pack
                    .numbers
                    .clone()
                    .any(|number| usage.blobs.contains(number) || usage.unreadable.contains(number))
        };
        let is_remote = !RepositoryLocation::is_folder(&files.storage.0.display_name).unwrap_or(true);
        let cycle = Share::cycle(present.iter().map(|pack| pack.length).sum(), is_remote);
        let is_due = |pack: &PackRef| {
            self.share.includes(pack.id, cycle) || !usage.damaged.is_empty() && pack.has_trees
        };
        // Packs that were damaged are always read, because they may have been repaired.
        let due = present
            .iter()
            .copied()
            .filter(|pack| known.0.contains_key(&pack.id) || is_relevant(pack) && is_due(pack));
        let found = find_damage(files, &index.table, &due.collect::<Vec<_>>(), progress)?;
        let damage = Damage::new(found.iter());

        let damaged = present.iter().copied().filter(|pack| damage.0.contains_key(&pack.id)).chain(lost);
        let damaged_files =
            damaged.filter(is_relevant).map(|pack| Kind::Pack.path(&pack.id).to_string()).collect();
        let bytes_stored = present.iter().copied().filter(is_relevant).map(|pack| pack.length).sum();
        if damage != known {
            if self.is_writable {
                replace_records(files, &inventory, found)?;
            }
            index.damage = damage;
            usage = usage::find(files, &index, &self.roots, progress)?;
        }
        Ok(Verified {
            backups: self.roots.len(),
            bytes_read: progress.done,
            bytes_stored,
            damaged_backups: usage.damaged,
            damaged_files,
        })
    }
}

fn replace_records(
    files: &EncryptedFiles,
    inventory: &Inventory,
    damaged: Vec<Pack>,
) -> Result<(), StorageError> {
    if !damaged.is_empty() {
        files.write(Kind::Index, &Listing { damaged, ..Listing::default() })?;
    }
    let mut records = inventory.listings.iter().filter(|(_, file)| !file.damaged.is_empty());
    records.try_for_each(|(id, _)| files.storage.try_remove(Kind::Index, id).map(drop))
}

/// Reads packs, and returns the damaged ones with their unreadable blobs.
pub(super) fn find_damage(
    files: &EncryptedFiles,
    table: &BlobTable,
    packs: &[&PackRef],
    progress: &mut Progress<'_>,
) -> Result<Vec<Pack>, StorageError> {
    progress.total += packs.iter().map(|pack| pack.length).sum::<u64>();
    let mut damaged = Vec::new();
    for batch in packs.chunks(CONCURRENT_PACKS) {
        let mut outcomes: Vec<_> = batch.iter().map(|_| Ok(None)).collect();
        std::thread::scope(|scope| {
            for (pack, outcome) in batch.iter().zip(&mut outcomes) {
                scope.spawn(move || *outcome = check_pack(files, table, pack));
            }
        });
        for (pack, outcome) in batch.iter().zip(outcomes) {
            damaged.extend(outcome?);
            progress.advance(pack.length)?;
        }
    }
    Ok(damaged)
}

fn check_pack(
    files: &EncryptedFiles,
    table: &BlobTable,
    pack: &PackRef,
) -> Result<Option<Pack>, StorageError> {
    let bytes = files.storage.read(Kind::Pack, &pack.id)?;
    let is_damaged = |blob: &Blob| {
        ciphertext(&bytes, 0, blob).and_then(|bytes| plaintext(&files.key, bytes, blob)).is_none()
    };
    let blobs: Vec<Blob> = table.load(pack)?.blobs.into_iter().filter(is_damaged).collect();
    Ok((!blobs.is_empty() || Id::digest(&bytes) != pack.id).then_some(Pack { id: pack.id, blobs }))
}
