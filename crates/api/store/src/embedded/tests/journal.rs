//! Tests of a full, corrupt, truncated or wrapped journal.

use super::*;

/// Writes until a write is rejected. Returns the number accepted and the error.
async fn write_until_rejected(store: &Embedded, name: &str) -> (usize, String) {
    for accepted in 0.. {
        match store.write(create(&format!("/{name}/{accepted}"))).await {
            Ok(_) => {}
            Err(Error::Backend(reason)) => return (accepted, reason),
            Err(other) => panic!("{other}"),
        }
    }
    unreachable!("the disk is full")
}

#[tokio::test]
async fn full_disk_rejects_new_keys_and_serves_reads() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    store.write(create("/a")).await.unwrap();

    fake_disk.set_full(true);
    let (accepted, reason) = write_until_rejected(&store, "b").await;
    assert!(accepted > 0 && reason.contains("no space"), "{accepted}: {reason}");
    store.flush().await.expect("there is room for what was taken");
    let last = store.revision();
    assert_eq!(contents(&store).await.len(), 1 + accepted);
    let mut watch = store.watch("", last).unwrap();

    fake_disk.set_full(false);
    let revision = store.write(create("/c")).await.unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap().revision, revision);
    assert_eq!(contents(&open(&fake_disk.crash(0).disk)).await.len(), 2 + accepted);
}

#[tokio::test]
async fn updates_and_deletes_succeed_on_full_disk() {
    let mut fake_disk = FakeDisk::default();
    let mut store = open(&fake_disk);
    fake_disk.set_full(true);
    let (accepted, _) = write_until_rejected(&store, "a").await;
    assert!(accepted > RECORDS_PER_HALF);
    // Imitate a graceful deletion: mark each key, update its status several times, then delete it.
    for number in 0..accepted {
        let key = format!("/a/{number}");
        for text in ["going", "still going", "", "gone soon"] {
            let (current, _) = store.get(&key).await.unwrap();
            let expect = Expect::Revision(current.unwrap().revision);
            store.write(put(&key, text, expect, Durability::Sync)).await.unwrap();
        }
        if number % 5 == 0 {
            fake_disk = fake_disk.crash(number as u64).disk;
            fake_disk.set_full(true);
            store = open(&fake_disk);
        }
        let current = store.get(&key).await.unwrap().0.unwrap();
        let expect = Expect::Revision(current.revision);
        let delete = Write { key: current.key, value: None, expect, durability: Durability::Sync };
        store.write(delete).await.unwrap();
    }
    assert!(contents(&store).await.is_empty());
    assert_eq!(write_until_rejected(&store, "b").await.0, 0);
    store.close().await.expect("closed cleanly");
    assert!(contents(&open(&fake_disk)).await.is_empty());
}

#[tokio::test]
async fn store_reopens_repeatedly_on_full_disk() {
    let mut fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    fake_disk.set_full(true);
    let (accepted, _) = write_until_rejected(&store, "a").await;
    for _ in 0..8 {
        fake_disk = fake_disk.crash(0).disk;
        fake_disk.set_full(true);
        let store = open(&fake_disk);
        assert_eq!(contents(&store).await.len(), accepted);
        assert_eq!(write_until_rejected(&store, "b").await.0, 0);
    }
    fake_disk.set_full(false);
    open(&fake_disk.crash(0).disk).write(create("/b")).await.unwrap();
}

#[tokio::test]
async fn journal_is_required_after_unclean_shutdown() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    store.write(create("/a")).await.unwrap();
    for blocks in [0, 1] {
        let crashed = fake_disk.crash(0).disk;
        crashed.truncate_journal(blocks);
        let error = Embedded::start(crashed.opener()).err().unwrap();
        assert!(
            matches!(&error, OpenError::Damaged { reason, .. } if reason.contains("-journal")),
            "{error}"
        );
    }
    drop(store);
    fake_disk.truncate_journal(0);
    assert_eq!(contents(&open(&fake_disk)).await.len(), 1);
}

/// The process is killed during a commit, then the power fails while the next process starts.
#[tokio::test]
async fn power_cut_after_a_kill_damages_nothing() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    store.write(create("/a")).await.unwrap();
    fake_disk.block_syncs();
    let writing = tokio::spawn({
        let store = store.clone();
        async move { store.write(create("/b")).await }
    });
    fake_disk.wait_for_blocked_sync().await;
    let after_kill = fake_disk.kill();
    fake_disk.release();
    writing.await.unwrap().unwrap();
    for seed in 0..16 {
        // Crash at each I/O operation of the open.
        for operation in 1.. {
            let killed = after_kill.kill();
            killed.crash_at(operation, seed);
            let _next = open(&killed);
            let Some(crash) = killed.take_crash() else { break };
            assert!(contents(&open(&crash.disk)).await.contains_key("/a"), "{operation}, {seed}");
        }
    }
}

#[tokio::test]
async fn corrupt_record_is_reported_unless_last() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    for key in ["/a", "/b", "/c"] {
        store.write(create(key)).await.unwrap();
    }
    let crashed = fake_disk.crash(0).disk;
    crashed.damage_journal(1);
    let error = Embedded::start(crashed.opener()).err().unwrap();
    assert!(matches!(&error, OpenError::Damaged { .. }), "{error}");
    // A corrupt last record looks like a torn write, which was never acknowledged.
    let crashed = fake_disk.crash(0).disk;
    crashed.damage_journal(2);
    assert_eq!(contents(&open(&crashed)).await.len(), 2);
}

/// The number of small records that fit in half of the journal.
const RECORDS_PER_HALF: usize = 7;

#[tokio::test]
async fn no_commit_waits_for_the_database_until_both_halves_are_full() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    fake_disk.block_database_syncs();
    let written = async {
        for number in 0..2 * RECORDS_PER_HALF {
            store.write(create(&format!("/{number}"))).await.unwrap();
        }
    };
    let written = tokio::time::timeout(Duration::from_secs(60), written).await;
    let crash = fake_disk.crash(0).disk;
    let last = tokio::spawn({
        let store = store.clone();
        async move { store.write(create("/last")).await }
    });
    while store.queue_permits.available_permits() == MAX_QUEUED {
        tokio::task::yield_now().await;
    }
    let is_blocked = !last.is_finished();
    fake_disk.release();
    written.expect("the journal has room");
    assert!(is_blocked);
    last.await.unwrap().unwrap();
    assert_eq!(contents(&open(&crash)).await.len(), 2 * RECORDS_PER_HALF);
    assert_eq!(contents(&open(&fake_disk.crash(0).disk)).await.len(), 2 * RECORDS_PER_HALF + 1);
}

#[tokio::test]
async fn failed_checkpoint_does_not_overwrite_newer_values() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    let mut newest = store.write(create("/a")).await.unwrap();
    fake_disk.set_full(true);
    for _ in 0..4 * RECORDS_PER_HALF {
        newest = store.write(put("/a", "", Expect::Revision(newest), Durability::Sync)).await.unwrap();
    }
    fake_disk.set_full(false);
    store.write(create("/b")).await.unwrap();
    let survived = contents(&open(&fake_disk.crash(0).disk)).await;
    assert_eq!(survived["/a"].1, newest);
}

/// The process is killed during a checkpoint, and the next one loses power while it reuses that half.
#[tokio::test]
async fn halves_are_not_mixed_up_after_a_kill() {
    let fake_disk = FakeDisk::default();
    let store = open(&fake_disk);
    fake_disk.block_database_syncs();
    for number in 0..=RECORDS_PER_HALF {
        store.write(create(&format!("/{number}"))).await.unwrap();
    }
    fake_disk.wait_for_blocked_sync().await;
    let after_kill = fake_disk.kill();
    fake_disk.release();
    for operation in 1.. {
        let killed = after_kill.kill();
        killed.crash_at(operation, operation as u64);
        let store = open(&killed);
        for number in 0..3 * RECORDS_PER_HALF {
            let revision = store.write(create(&format!("/again/{number}"))).await.unwrap();
            killed.acknowledge(&format!("/again/{number}"), revision, Durability::Sync);
        }
        let Some(crash) = killed.take_crash() else { break };
        let survived = contents(&open(&crash.disk)).await;
        assert!(
            (0..=RECORDS_PER_HALF).all(|number| survived.contains_key(&format!("/{number}"))),
            "{operation}"
        );
        assert!(crash.acknowledged.iter().all(|(key, ..)| survived.contains_key(key)), "{operation}");
    }
}
