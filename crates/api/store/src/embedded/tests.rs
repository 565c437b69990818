//! Tests of disk-specific failures: crashes, failing disks and unrelated files.

mod fake_disk;
mod journal;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use proptest::prelude::*;
use redb::{ReadableDatabase, ReadableTable};

use self::fake_disk::FakeDisk;
use super::*;
use crate::{Durability, Expect, Store, Versioned};

fn open(fake_disk: &FakeDisk) -> Arc<Embedded> {
    Embedded::start(fake_disk.opener()).unwrap()
}

fn put(key: &str, value: &str, expect: Expect, durability: Durability) -> Write {
    Write { key: key.into(), value: Some(Bytes::copy_from_slice(value.as_bytes())), expect, durability }
}

fn create(key: &str) -> Write {
    put(key, "", Expect::Absent, Durability::Sync)
}

fn deferred(key: &str) -> Write {
    put(key, "", Expect::Absent, Durability::Deferred)
}

type Map = BTreeMap<String, (Bytes, Revision)>;

async fn contents(store: &Embedded) -> Map {
    let page = store.list("", None, 0, None).await.unwrap();
    page.items.into_iter().map(|item| (item.key.to_string(), (item.value, item.revision))).collect()
}

#[tokio::test]
async fn clean_close_continues_with_next_revision() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    store.write(create("/a")).await.unwrap();
    let last = store.write(deferred("/b")).await.unwrap();
    store.close().await.unwrap();
    assert!(matches!(store.write(create("/c")).await, Err(Error::Backend(_))));
    assert_eq!(contents(&store).await.len(), 2, "reads go on");
    drop(store);

    let store = open(&fake_disk);
    assert_eq!(store.revision(), last);
    assert_eq!(contents(&store).await.len(), 2);
    assert_eq!(store.write(create("/c")).await.unwrap(), last + 1);
}

#[tokio::test]
async fn successor_store_does_not_reuse_revisions() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    Embedded::create_after(&path, 5_000_000).unwrap();
    let store = Embedded::open(&path).unwrap();
    assert!(store.write(create("/a")).await.unwrap() > 5_000_000);
    store.close().await.unwrap();
    drop(store);
    let message = Embedded::create_after(&path, 1).unwrap_err().to_string();
    assert!(message.contains("already contains data"), "{message}");
}

#[tokio::test]
async fn crash_skips_possibly_visible_revisions() {
    let fake_disk = FakeDisk::default();
    // An earlier clean shutdown must not hide the crash.
    drop(open(&fake_disk));
    let store = open(&fake_disk);
    let visible = store.write(deferred("/a")).await.unwrap();
    let mut after = fake_disk.crash(0).disk;
    // Repeated crashes must not lower the revision either.
    for _ in 0..3 {
        let store = open(&after);
        assert!(store.revision() > visible);
        assert!(matches!(store.watch("", visible), Err(Error::Compacted { .. })));
        after = after.crash(0).disk;
    }
}

#[tokio::test]
async fn deferred_writes_extend_revision_reservation() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    let mut visible = 0;
    let (first, rest) = (store.revision() + 1, 100_500);
    for i in first..=rest {
        visible = store.write(deferred(&format!("/{}", i))).await.unwrap();
    }
    assert_eq!(visible, rest);
    assert!(open(&fake_disk.crash(0).disk).revision() > visible);
}

#[tokio::test]
async fn flush_makes_deferred_writes_durable() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    store.write(deferred("/a")).await.unwrap();
    store.flush().await.unwrap();
    assert_eq!(contents(&open(&fake_disk.crash(0).disk)).await.len(), 1);
}

#[tokio::test]
async fn sync_write_persists_earlier_deferred_writes() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    store.write(deferred("/a")).await.unwrap();
    store.write(create("/b")).await.unwrap();
    assert_eq!(contents(&open(&fake_disk.crash(0).disk)).await.len(), 2);
}

#[tokio::test]
async fn deferred_writes_are_flushed_automatically() {
    // A recently active writer thread wakes on a timer. An idle one must be woken.
    for was_active in [true, false] {
        // The first store's thread becomes idle while the others open.
        let fake_disks = [(); 16].map(|()| FakeDisk::default());
        let stores = fake_disks.each_ref().map(open);
        if was_active {
            for store in &stores {
                store.write(create("/a")).await.unwrap();
            }
        }
        let (store, fake_disk) = (&stores[0], &fake_disks[0]);
        let before = fake_disk.syncs();
        store.write(deferred("/b")).await.unwrap();
        let synced = tokio::time::timeout(Duration::from_secs(60), fake_disk.synced_after(before));
        synced.await.expect("nobody needs to write again");
        assert_eq!(contents(&open(&fake_disk.crash(0).disk)).await.len(), 1 + usize::from(was_active));
    }
}

#[tokio::test]
async fn many_writers_share_commits() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    fake_disk.block_syncs();
    let writes: Vec<_> = (0..500)
        .map(|i| {
            let store = store.clone();
            tokio::spawn(async move { store.write(create(&format!("/{i}"))).await })
        })
        .collect();
    // Queue all writes before the first sync completes.
    while store.queue_permits.available_permits() > MAX_QUEUED - 500 {
        tokio::task::yield_now().await;
    }
    let before = fake_disk.syncs();
    fake_disk.release();
    for write in writes {
        write.await.unwrap().unwrap();
    }
    let syncs = fake_disk.syncs() - before;
    assert!(syncs <= 6, "500 writes took {syncs} syncs");
}

#[tokio::test]
async fn write_is_invisible_until_durable() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    fake_disk.block_syncs();
    let writing = tokio::spawn({
        let store = store.clone();
        async move { store.write(create("/a")).await }
    });
    fake_disk.wait_for_blocked_sync().await;
    assert_eq!((contents(&store).await.len(), store.revision()), (0, 1));
    // An Exists error would also reveal the write, so it waits too.
    let duplicate = tokio::spawn({
        let store = store.clone();
        async move { store.write(create("/a")).await }
    });
    while store.queue_permits.available_permits() > MAX_QUEUED - 2 {
        tokio::task::yield_now().await;
    }
    assert!(!duplicate.is_finished());
    fake_disk.release();
    assert_eq!(writing.await.unwrap(), Ok(2));
    assert!(matches!(duplicate.await.unwrap(), Err(Error::Exists { .. })));
}

#[test]
fn format_1_is_upgraded() {
    let fake_disk = FakeDisk::default();
    let database = (fake_disk.opener().open)(&redb::Builder::new()).unwrap();
    let transaction = database.begin_write().unwrap();
    let value = Versioned { key: "/a".into(), value: Bytes::from_static(b"kept"), revision: 7 };
    transaction.open_table(disk::OBJECTS).unwrap().insert("/a", &*disk::encode(&value)).unwrap();
    for (name, number) in [("format", 1), ("reserved", 100)] {
        transaction.open_table(disk::META).unwrap().insert(name, number).unwrap();
    }
    transaction.commit().unwrap();
    drop(database);
    let store = open(&fake_disk);
    assert_eq!(store.revision(), 101);
    assert_eq!(block_on(contents(&store)), Map::from([("/a".to_owned(), (value.value, 7))]));
}

/// Format 2 has a journal without halves.
#[test]
fn format_2_is_upgraded() {
    // In the second case the records extend past the middle.
    for records in [3, 40] {
        let fake_disk = FakeDisk::default();
        let database = (fake_disk.opener().open)(&redb::Builder::new()).unwrap();
        let transaction = database.begin_write().unwrap();
        transaction.open_table(disk::OBJECTS).unwrap();
        for (name, number) in [("format", 2), ("reserved", 100), ("journal", 7)] {
            transaction.open_table(disk::META).unwrap().insert(name, number).unwrap();
        }
        transaction.commit().unwrap();
        drop(database);
        let key = super::journal::key(7);
        let value =
            |revision| Versioned { key: format!("/{revision}").into(), value: Bytes::new(), revision };
        let record = |number| {
            super::journal::encode_record(
                &key,
                number,
                100,
                &[(value(number + 2).key, Some(value(number + 2)))],
            )
        };
        fake_disk.write_journal(&(0..records).flat_map(record).collect::<Vec<_>>());
        let store = open(&fake_disk);
        assert_eq!(block_on(contents(&store)).len() as u64, records);
        // The format is raised, so that older releases reject the files.
        let after = fake_disk.crash(0).disk;
        let database = (after.opener().open)(&redb::Builder::new()).unwrap();
        let meta = database.begin_read().unwrap().open_table(disk::META).unwrap();
        assert_eq!(meta.get("format").unwrap().unwrap().value(), 3);
        drop((meta, database));
        assert_eq!(block_on(contents(&open(&after))).len() as u64, records);
    }
}

#[tokio::test]
async fn failed_write_that_reached_disk_is_rolled_back() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    // The data is written and synced, but the disk reports failure.
    fake_disk.set_fail_syncs(true);
    assert!(matches!(store.write(create("/a")).await, Err(Error::Backend(_))));
    fake_disk.set_fail_syncs(false);
    store.write(create("/b")).await.unwrap();
    let survived = contents(&open(&fake_disk.crash(0).disk)).await;
    assert_eq!(survived.keys().collect::<Vec<_>>(), ["/b"]);
}

/// Checks that the store after a crash matches a single revision, no older than the last acknowledged one.
async fn check_crash(fake_disk: &FakeDisk, history: &BTreeMap<Revision, Map>, acknowledged: Revision) {
    let store = open(fake_disk);
    let survived = contents(&store).await;
    let (newest, _) = history.last_key_value().unwrap();
    assert!(history.range(acknowledged..).any(|(_, snapshot)| *snapshot == survived), "{survived:?}");
    assert!(store.revision() > *newest);
}

#[derive(Clone, Debug)]
struct Step {
    key: u8,
    delete: bool,
    deferred: bool,
    flush: bool,
}

fn step() -> impl Strategy<Value = Step> {
    (0u8..5, any::<bool>(), any::<bool>(), proptest::bool::weighted(0.1))
        .prop_map(|(key, delete, is_deferred, flush)| Step { key, delete, deferred: is_deferred, flush })
}

async fn crash_after_each_step(steps: Vec<Step>, seed: u64) {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    let mut history = BTreeMap::from([(store.revision(), Map::new())]);
    let mut acknowledged = store.revision();
    for step in steps {
        let key = format!("/{}", step.key);
        let mut state = history.last_key_value().unwrap().1.clone();
        let current = state.get(&key).map(|(_, revision)| *revision);
        let delete = step.delete && current.is_some();
        let durability = if step.deferred { Durability::Deferred } else { Durability::Sync };
        let expect = current.map_or(Expect::Absent, Expect::Revision);
        let value = (!delete).then(|| Bytes::from_static(b"value"));
        let write = Write { key: (*key).into(), value: value.clone(), expect, durability };
        let revision = store.write(write).await.unwrap();
        match value {
            Some(value) => state.insert(key, (value, revision)),
            None => state.remove(&key),
        };
        history.insert(revision, state);
        if step.flush {
            store.flush().await.unwrap();
        }
        if step.flush || !step.deferred {
            acknowledged = revision;
        }
        check_crash(&fake_disk.crash(seed).disk, &history, acknowledged).await;
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn crash_leaves_the_store_as_of_one_revision(
        steps in proptest::collection::vec(step(), 1..20),
        seed in any::<u64>(),
    ) {
        block_on(crash_after_each_step(steps, seed));
    }

    /// The power fails in the middle of commits, while eight writers are at work.
    #[test]
    fn crash_in_a_commit_keeps_what_was_acknowledged(at in 1usize..400, seed in any::<u64>()) {
        block_on(async {
            let fake_disk = FakeDisk::default();
            let store = open(&fake_disk);
            fake_disk.crash_at(at, seed);
            let writers = (0..8).map(|writer| {
                let (store, fake_disk) = (store.clone(), fake_disk.clone());
                tokio::spawn(async move {
                    let key = format!("/{writer}");
                    let mut expect = Expect::Absent;
                    for i in 0..12 {
                        let durability = if i % 4 == 1 { Durability::Deferred } else { Durability::Sync };
                        let revision = store.write(put(&key, "", expect, durability)).await.unwrap();
                        fake_disk.acknowledge(&key, revision, durability);
                        expect = Expect::Revision(revision);
                    }
                })
            });
            futures::future::try_join_all(writers).await.unwrap();
            let crash = fake_disk.take_crash().unwrap_or_else(|| fake_disk.crash(seed));
            let store = open(&crash.disk);
            let survived = contents(&store).await;
            for (key, revision, durability) in crash.acknowledged {
                assert!(store.revision() > revision);
                let found = survived.get(&key).map_or(0, |(_, revision)| *revision);
                assert!(durability == Durability::Deferred || found >= revision, "{key}: {found} < {revision}");
            }
        });
    }
}

#[test]
fn open_creates_owner_only_file() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    drop(Embedded::open(&path).unwrap());
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn second_open_reports_file_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let _first = Embedded::open(&path).unwrap();
    let message = Embedded::open(&path).err().unwrap().to_string();
    assert_eq!(
        message.replace(dir.path().to_str().unwrap(), "DIR"),
        "DIR/state.redb is in use: stop the stead that runs with it, or choose another --data-dir"
    );
}

#[test]
fn locked_journal_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    drop(Embedded::open(&path).unwrap());
    // A process that is reopening the database still holds the journal's lock.
    let other = std::fs::File::open(dir.path().join("state.redb-journal")).unwrap();
    other.lock().unwrap();
    let error = Embedded::open(&path).err().unwrap().to_string();
    assert!(error.contains("another process has locked its journal"), "{error}");
}

#[test]
fn unrelated_file_is_rejected_unmodified() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let text = "these are somebody's notes\n".repeat(1000);
    std::fs::write(&path, &text).unwrap();
    let error = Embedded::open(&path).err().unwrap();
    assert!(matches!(&error, OpenError::Damaged { .. }), "{error}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
}

#[test]
fn corrupt_file_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let store = Embedded::open(&path).unwrap();
    let value = "wanted".repeat(100);
    block_on(store.write(put("/a", &value, Expect::Absent, Durability::Sync))).unwrap();
    drop(store);
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.windows(6).rposition(|window| window == b"wanted").unwrap();
    bytes[at] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let error = Embedded::open(&path).err().unwrap();
    assert!(matches!(&error, OpenError::Damaged { .. }), "{error}");
}

#[test]
fn missing_database_is_reported_if_journal_exists() {
    let dir = tempfile::tempdir().unwrap();
    let [path, journal] = ["state.redb", "state.redb-journal"].map(|name| dir.path().join(name));
    drop(Embedded::open(&path).unwrap());
    let database = std::fs::read(&path).unwrap();
    for is_truncated in [false, true] {
        std::fs::remove_file(&path).unwrap();
        if is_truncated {
            std::fs::write(&path, "").unwrap();
        }
        let error = Embedded::open(&path).err().unwrap();
        assert!(matches!(&error, OpenError::Missing { .. }), "{error}");
        std::fs::write(&path, &database).unwrap();
        drop(Embedded::open(&path).unwrap());
    }
    std::fs::remove_file(&path).unwrap();
    std::fs::remove_file(&journal).unwrap();
    Embedded::open(&path).unwrap();
}

#[test]
fn newer_format_is_rejected() {
    let fake_disk = FakeDisk::default();
    drop(open(&fake_disk));
    let database = (fake_disk.opener().open)(&redb::Builder::new()).unwrap();
    let transaction = database.begin_write().unwrap();
    transaction.open_table(disk::META).unwrap().insert("format", 4).unwrap();
    transaction.commit().unwrap();
    drop(database);
    let error = Embedded::start(fake_disk.opener()).err().unwrap();
    assert!(matches!(error, OpenError::Newer { found: 4, known: 3, .. }), "{error}");
}

#[test]
fn other_programs_database_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.redb");
    let other = redb::Database::create(&path).unwrap();
    let transaction = other.begin_write().unwrap();
    transaction.open_table(redb::TableDefinition::<u64, u64>::new("theirs")).unwrap();
    transaction.commit().unwrap();
    drop(other);
    let error = Embedded::open(&path).err().unwrap();
    assert!(matches!(&error, OpenError::Damaged { .. }), "{error}");
}
