mod copies;
mod excerpts;
mod memory;
mod passwords;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};

use jiff::{SignedDuration, Timestamp};
use memory::{Access, Files, Memory, check_with_restic};
use tokio::runtime::Runtime;

use super::*;
use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::pack;
use crate::inventory::Inventory;
use crate::storage::Kind;
use crate::{Backup, Content, Error, Part, Repository, RepositoryLocation};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// Five backups, with one file per letter. Keeping the last two leaves unused, partly used and used packs.
static HISTORY: LazyLock<Files> = LazyLock::new(|| {
    let files = Files::default();
    let repository = Repository::create(&location(&files, |_, _| Ok(())), "secret").unwrap();
    for letters in ["ab", "cd", "ef", "acg", "aeh"] {
        store(&repository, letters);
    }
    files
});

fn location(
    files: &Files,
    before: impl Fn(Access, Kind) -> object_store::Result<()> + Send + Sync + 'static,
) -> RepositoryLocation {
    let backend = Arc::new(Memory { files: Arc::clone(files), before });
    RepositoryLocation {
        backend,
        runtime: RUNTIME.handle().clone(),
        display_name: "memory".to_owned(),
        outages: Arc::default(),
    }
}

fn history() -> (Files, Repository) {
    let files = Arc::new(Mutex::new(HISTORY.lock().unwrap().clone()));
    let repository = Repository::open(&location(&files, |_, _| Ok(())), "secret").unwrap();
    (files, repository)
}

fn content(letter: char) -> Vec<u8> {
    (0..128).flat_map(|block| Id::digest(&[letter as u8, block]).0).collect()
}

fn part(path: &str, content: Content) -> Result<Part, Error> {
    Ok(Part { path: path.into(), content })
}

fn store(repository: &Repository, letters: &str) -> Backup {
    let parts =
        letters.chars().map(|letter| part(&format!("/dir/{letter}"), Content::Bytes(content(letter))));
    repository.store("node", letters, parts).unwrap()
}

/// Reads every file of every backup, and returns the backups' letters.
fn read_all(repository: &Repository) -> String {
    let read = |backup: Backup| {
        let contents = repository.contents(&backup).unwrap();
        for letter in backup.description.chars() {
            assert!(contents.read(format!("/dir/{letter}").as_ref()).unwrap() == content(letter));
        }
        backup.description
    };
    repository.list().unwrap().into_iter().map(read).collect::<Vec<_>>().join(" ")
}

fn keep_last(repository: &Repository, count: usize) -> Result<Pruned, Error> {
    let select = |all: Vec<Backup>| Ok(all[..all.len() - count].to_vec());
    repository.prune(select, false, &|_, _| ControlFlow::Continue(()))
}

fn verify(repository: &Repository) -> Verified {
    repository.verify(|_| true, Share::All, &|_, _| ControlFlow::Continue(())).unwrap()
}

/// Returns the size of the packs, in whole files.
fn stored_files(repository: &Repository) -> u64 {
    repository.files.storage.list(Kind::Pack).unwrap().iter().map(|(_, length)| length / 4096).sum()
}

/// Returns the copies of a file's blob.
fn copies(repository: &Repository, letter: char) -> Vec<(Id, Blob)> {
    let id = Id::digest(&content(letter));
    let find = |pack: &Pack| Some((pack.id, *pack.blobs.iter().find(|blob| blob.id == id)?));
    Inventory::read(&repository.files).unwrap().load_packs().iter().filter_map(find).collect()
}

fn flip_bit(repository: &Repository, (pack, blob): (Id, Blob)) {
    let mut bytes = repository.files.storage.read(Kind::Pack, &pack).unwrap().to_vec();
    bytes[blob.offset as usize + 20] ^= 1;
    repository.files.storage.write(Kind::Pack, &pack, bytes.into()).unwrap();
}

#[test]
#[ignore = "needs restic"]
fn prune_killed_at_some_requests_leaves_all_remaining_backups_intact() {
    check_killed_prunes(19);
}

#[test]
#[ignore = "needs restic"]
fn full_size_prune_killed_at_any_request_leaves_all_remaining_backups_intact() {
    check_killed_prunes(1);
}

/// Kills a prune at every `stride`-th request.
fn check_killed_prunes(stride: usize) {
    let mut checked_writes = 0;
    for limit in (0..).step_by(stride) {
        let (files, repository) = history();
        let requests = AtomicUsize::new(0);
        let writes = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&writes);
        let killed = location(&files, move |access, _| {
            if requests.fetch_add(1, Ordering::SeqCst) >= limit {
                return Err(object_store::Error::Generic { store: "memory", source: "killed".into() });
            }
            counted.fetch_add(usize::from(access != Access::Read), Ordering::SeqCst);
            Ok(())
        });
        let outcome = Repository::open(&killed, "secret").and_then(|killed| keep_last(&killed, 2));
        assert!(read_all(&repository).ends_with("acg aeh"), "request {limit}");
        if std::mem::replace(&mut checked_writes, writes.load(Ordering::SeqCst)) != checked_writes {
            check_with_restic(&files);
        }
        // The next backup needs data that was being deleted, and the next prune finishes the work.
        store(&repository, "b");
        keep_last(&repository, 3).unwrap();
        assert_eq!((&*read_all(&repository), stored_files(&repository)), ("acg aeh b", 6), "request {limit}");
        if let Ok(pruned) = outcome {
            assert!(
                pruned.removed.len() == 3 && pruned.bytes_freed > 3 * 4096 && checked_writes > 20,
                "{pruned:?}"
            );
            break;
        }
    }
}

#[test]
fn prune_that_is_paused_and_loses_its_lock_harms_no_later_backup() {
    for limit in 0.. {
        let (files, repository) = history();
        let requests = AtomicUsize::new(0);
        let successor = repository.clone();
        let shared = Arc::clone(&files);
        let paused = location(&files, move |access, kind| {
            if access != Access::Read
                && kind != Kind::Lock
                && requests.fetch_add(1, Ordering::SeqCst) == limit
            {
                shared.lock().unwrap().retain(|path, _| !path.starts_with("locks/"));
                std::thread::scope(|scope| _ = scope.spawn(|| store(&successor, "bdf")));
            }
            Ok(())
        });
        let outcome = keep_last(&Repository::open(&paused, "secret").unwrap(), 2);
        let backups = read_all(&repository);
        if backups == "acg aeh" {
            assert!(outcome.is_ok() && limit > 20);
            break;
        }
        assert!(backups.ends_with("acg aeh bdf"), "write {limit}");
        assert_eq!(keep_last(&repository, 3).unwrap().damaged_backups, [""; 0], "write {limit}");
        assert_eq!(read_all(&repository), "acg aeh bdf", "write {limit}");
    }
}

#[test]
fn backup_that_loses_its_lock_is_not_stored() {
    for last_write in [Kind::Pack, Kind::Snapshot] {
        let (files, repository) = history();
        let shared = Arc::clone(&files);
        let unlocked = location(&files, move |access, kind| {
            if (access, kind) == (Access::Write, last_write) {
                shared.lock().unwrap().retain(|path, _| !path.starts_with("locks/"));
            }
            Ok(())
        });
        let unlocked = Repository::open(&unlocked, "secret").unwrap();
        unlocked.store("node", "", [part("/new", Content::Bytes(vec![1]))]).unwrap_err();
        assert_eq!(repository.list().unwrap().len(), 5);
    }
}

#[test]
#[ignore = "needs restic"]
fn file_with_the_bytes_of_a_directory_listing_survives_with_that_directory() {
    let (files, repository) = history();
    let empty = tempfile::tempdir().unwrap();
    repository.store("node", "", [part("/dir", Content::Disk(empty.path().to_owned()))]).unwrap();
    let listing = b"{\"nodes\":[]}\n";
    repository.store("node", "", [part("/file", Content::Bytes(listing.to_vec()))]).unwrap();
    keep_last(&repository, 2).unwrap();
    let inventory = Inventory::read(&repository.files).unwrap();
    let blobs = inventory.load_packs().into_iter().flat_map(|pack| pack.blobs);
    assert_eq!(blobs.filter(|blob| blob.id == Id::digest(listing)).count(), 2);
    check_with_restic(&files);
}

#[test]
#[ignore = "needs restic"]
fn files_that_the_bucket_protects_are_removed_by_a_later_prune() {
    for protected in [Some(Kind::Snapshot), Some(Kind::Index), Some(Kind::Pack), None] {
        let (files, repository) = history();
        let locked = location(&files, move |access, kind| {
            if access == Access::Remove && protected.is_none_or(|protected| protected == kind) {
                return Err(crate::fault::Fault::Denied("retained".to_owned()).into());
            }
            Ok(())
        });
        let locked = Repository::open(&locked, "secret").unwrap();
        assert!(keep_last(&locked, 2).unwrap().protected_files > 0);
        assert_eq!(stored_files(&repository), 8, "{protected:?}");
        store(&locked, "b");
        check_with_restic(&files);
        assert_eq!(keep_last(&repository, 3).unwrap().protected_files, 0);
        assert_eq!((&*read_all(&repository), stored_files(&repository)), ("acg aeh b", 6));
    }
}

#[test]
#[ignore = "needs restic"]
fn damage_is_reported_blocks_pruning_and_is_healed_by_the_next_backup() {
    let (files, repository) = history();
    let ids: Vec<String> = repository.list().unwrap().into_iter().map(|backup| backup.id).collect();
    let copy = copies(&repository, 'e')[0];
    flip_bit(&repository, copy);
    let found = verify(&repository);
    let mut affected = [&*ids[2], &*ids[4]];
    affected.sort_unstable();
    assert_eq!(found.damaged_backups, affected);
    assert_eq!(found.damaged_files, [Kind::Pack.path(&copy.0).to_string()]);
    assert_eq!(keep_last(&repository, 1).unwrap().damaged_backups, [&*ids[4]]);

    // A repaired pack is readable at once.
    flip_bit(&repository, copy);
    assert_eq!(read_all(&repository), "ab cd ef acg aeh");
    assert_eq!(verify(&repository).damaged_files, [""; 0]);

    flip_bit(&repository, copy);
    verify(&repository);
    store(&repository, "e");
    assert_eq!(read_all(&repository), "ab cd ef acg aeh e");
    keep_last(&repository, 6).unwrap();
    assert_eq!(verify(&repository).damaged_files, [""; 0]);
    check_with_restic(&files);

    repository.files.storage.remove(Kind::Pack, &copies(&repository, 'g')[0].0).unwrap();
    assert_eq!(verify(&repository).damaged_backups, [&*ids[3]]);
}

#[test]
#[ignore = "needs restic"]
fn prune_keeps_the_intact_copy_of_a_duplicate() {
    let (files, repository) = history();
    // The new copy is alone in its pack, so the plan prefers it.
    let storage = &repository.files.storage;
    let (pack, blob) = copies(&repository, 'a')[0];
    let mut bytes =
        storage.read_range(Kind::Pack, &pack, blob.offset.into(), blob.length.into()).unwrap().to_vec();
    let blob = Blob { offset: 0, ..blob };
    bytes.extend(pack::encode_trailer(&[blob], &repository.files.key));
    let id = Id::digest(&bytes);
    storage.write(Kind::Pack, &id, bytes.into()).unwrap();
    flip_bit(&repository, (id, blob));
    keep_last(&repository, 2).unwrap();
    assert_eq!(read_all(&repository), "acg aeh");
    check_with_restic(&files);
}

#[test]
fn rotating_shares_cover_every_pack_once_in_three_weeks() {
    let day = |day: i64| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24 * (20_000 + day));
    for pack in (0..=255).map(|byte| Id::digest(&[byte])) {
        for runs in [(0..=21).collect(), vec![3, 10, 17, 24], vec![0, 1, 21], vec![0, 31]] {
            let due = runs.windows(2).filter(|run| {
                Share::Due(day(run[0]), day(run[1])).includes(pack, Share::cycle(1 << 40, false))
            });
            assert_eq!(due.count(), 1, "{pack} {runs:?}");
        }
    }
}

#[test]
fn verification_of_a_remote_repository_reads_half_of_its_size_in_a_month_or_25_gi() {
    for (stored_gi, days) in [(1, 21), (16, 21), (17, 42), (33, 42), (34, 63), (1000, 63)] {
        assert_eq!(Share::cycle(stored_gi << 30, true), days * 24 * 3600);
        assert!(stored_gi * 31 <= (stored_gi / 2).max(25) * days.cast_unsigned(), "{stored_gi}");
    }
}

#[test]
fn refreshed_inventory_has_only_the_current_blobs() {
    let (_, repository) = history();
    let cached = Inventory::read(&repository.files).unwrap();
    keep_last(&repository, 1).unwrap();
    store(&repository, "z");
    let inventory = cached.refresh(&repository.files).unwrap();
    let index = crate::index::Index::new(&inventory.table, inventory.packs().cloned(), inventory.damage());
    let read = |letter| index.read_blob(&repository.files, pack::Kind::Data, &Id::digest(&content(letter)));
    assert!("aehz".chars().all(|letter| read(letter).is_ok()));
    assert!(index.find(pack::Kind::Data, &Id::digest(&content('b'))).unwrap().is_none());
}
