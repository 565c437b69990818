//! With a tracker, a backup reads and stores what has changed.

use std::os::unix::fs::FileExt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use fs_tree::{Changes, FileKey, Mark, OpenFile};

use super::*;
use crate::Content;
use crate::format::tree::Tracking;

/// A segment or two may become due for the scrub while a test runs.
const SCRUB_BYTES: u64 = 512 << 10;
const CHUNK: u64 = 64 << 10;

/// Overwrites a page in each of these Mi.
fn write_pages(file: &File, mebibytes: std::ops::Range<u64>) {
    mebibytes.for_each(|mebibyte| file.write_all_at(&noise(8192), mebibyte << 20).unwrap());
}

#[test]
#[ignore = "needs root"]
fn passes_read_only_written_chunks_and_nothing_from_the_repository() {
    let fixture = Fixture::new("ext4").tracked();
    let table = fixture.create("table", &noise(24 << 20));
    fixture.back_up();
    let (unchanged, read) = fixture.back_up();
    assert!(read <= SCRUB_BYTES && unchanged.added_bytes < 1000, "{read} {unchanged:?}");

    write_pages(&table, 0..3);
    let mut run = fixture.begin();
    shell(&fixture.dir, "mv repository/data hidden");
    for expected in [2 * CHUNK, 2 * 8192] {
        write_pages(&table, 3..5);
        assert_eq!(run.session.copy_live().unwrap(), expected);
    }
    write_pages(&table, 4..6);
    let run = run.freeze();
    shell(&fixture.dir, "cp -a volume expected; : > volume/table");
    let (backup, read) = run.commit();
    assert!(read <= 6 * CHUNK + SCRUB_BYTES && backup.added_bytes < 7 * CHUNK, "{read} {backup:?}");
    shell(&fixture.dir, "cp -a hidden/* repository/data");
    fixture.assert_restores(&backup, "expected");
    fixture.check_with_restic();
    shell(
        &fixture.dir,
        "RESTIC_PASSWORD=secret restic --no-cache -r repository restore latest -t out; diff -r expected out/data",
    );
}

#[test]
#[ignore = "needs root"]
fn chunks_of_an_earlier_release_are_kept_until_they_change() {
    let fixture = Fixture::new("ext4").tracked();
    let table = fixture.create("table", &noise(20 << 20));
    let writer = fixture.repository.begin(&[], Transfer::default()).unwrap();
    // This cuts the file as restic does, and records no inode.
    writer.add("/data".as_ref(), Content::Disk(fixture.path(""))).unwrap();
    writer.commit("node", "", Vec::new()).unwrap();
    assert!(fixture.back_up().0.added_bytes < CHUNK);
    for limit in [9 << 20, 2 * CHUNK] {
        write_pages(&table, 0..1);
        let (backup, read) = fixture.back_up();
        assert!(backup.added_bytes < limit && read < 20 << 20, "{read} {backup:?}");
        fixture.assert_restores(&backup, "volume");
    }
}

#[test]
#[ignore = "needs root"]
fn interrupted_first_backup_continues_after_its_last_pack() {
    for fixture in [Fixture::new("ext4"), Fixture::new("ext4").tracked()] {
        fixture.create("table", &noise(20 << 20));
        fixture.begin().writer.packer.await_started_uploads();
        let (backup, read) = fixture.back_up();
        assert!((1..9 << 20).contains(&read) && backup.added_bytes < 5 << 20, "{read} {backup:?}");
        assert!(!fixture.dir.join(".backup-progress").exists());
        fixture.assert_restores(&backup, "volume");
    }
}

fn make_scrub_due(fixture: &Fixture, backup: &Backup) {
    let mut node = fixture.repository.contents(backup).unwrap().find("/data".as_ref()).unwrap().unwrap();
    let Tracking { scrubbed_until, .. } = &mut **node.tracking.as_mut().unwrap();
    *scrubbed_until -= fs_tree::scrub::PERIOD_SECONDS;
    let writer = fixture.repository.begin(&[], Transfer::default()).unwrap();
    writer
        .insert(
            "/data".as_ref(),
            crate::capture::Captured { node, totals: crate::capture::Totals::default() },
        )
        .unwrap();
    writer.commit("node", "", Vec::new()).unwrap();
}

const TABLE_BYTES: u64 = 50 << 20;

/// Returns the uncached parts of a table of which 3 Mi were cached, after its first backup and after a scrub.
fn cold_ranges_after_backup_and_scrub() -> [Vec<std::ops::Range<u64>>; 2] {
    let fixture = Fixture::new("ext4").tracked();
    let open = |name: &str, bytes: &[u8]| {
        let file =
            OpenFile { file: fixture.create(name, bytes), path: name.into(), size: bytes.len() as u64 };
        file.file.sync_all().unwrap();
        fs_tree::drop_cache(&file.file);
        file
    };
    let table = open("table", &noise(1 << 20).repeat(TABLE_BYTES as usize >> 20));
    let small = open("small", &noise(CHUNK as usize));
    rustix::fs::fadvise(&table.file, 0, None, rustix::fs::Advice::Random).unwrap();
    [(); 2].map(|()| {
        table.read_at(&mut vec![0; 3 << 20], 7 << 20).unwrap();
        let (backup, read) = fixture.back_up();
        assert!(read >= TABLE_BYTES, "{read}");
        assert_eq!(fs_tree::cold_ranges(&small, 0..CHUNK).first(), Some(&(0..CHUNK)));
        let cold = fs_tree::cold_ranges(&table, 0..TABLE_BYTES);
        make_scrub_due(&fixture, &backup);
        cold
    })
}

#[test]
#[ignore = "needs root"]
fn backup_and_its_scrub_leave_the_page_cache_as_it_was() {
    let expected = [0..7 << 20, 10 << 20..TABLE_BYTES];
    let mut attempts = Vec::new();
    // The kernel may reclaim a page at any time, whereas a fault shows in every attempt.
    while attempts.last() != Some(&[expected.to_vec(), expected.to_vec()]) {
        assert!(attempts.len() < 4, "{attempts:?}");
        attempts.push(cold_ranges_after_backup_and_scrub());
    }
}

/// Reports no write, or doubts everything.
#[derive(Debug, Default)]
struct Blind {
    doubts: AtomicBool,
    snapshot: Option<PathBuf>,
}

impl Tracker for Blind {
    fn changes(&self, _: &OpenFile, _: FileKey, since: Option<Mark>, _: bool) -> Changes {
        let mark = Some(Mark { history: self.doubts.load(SeqCst).into(), sequence: 0 });
        Changes { ranges: (since == mark).then(Vec::new), mark }
    }

    fn snapshot(&self) -> std::io::Result<Option<Root>> {
        Ok(self.snapshot.as_ref().map(|path| Root::open(path).unwrap()))
    }

    fn report_missed_write(&self, _: &OpenFile, _: u64) {
        self.doubts.store(true, SeqCst);
    }
}

#[test]
#[ignore = "needs root"]
fn scrub_finds_a_missed_write_and_the_doubt_postpones_the_freeze() {
    let mut fixture = Fixture::new("tmpfs");
    let tracker = Arc::new(Blind::default());
    fixture.tracker = tracker.clone();
    let table = fixture.create("table", &vec![1; 40 << 20]);
    let first = fixture.back_up().0;
    make_scrub_due(&fixture, &first);

    write_pages(&table, 7..8);
    let mut run = fixture.begin();
    assert!(tracker.doubts.load(SeqCst) && !run.session.copy_frozen(true).unwrap());
    assert_eq!(run.session.copy_live().unwrap(), 0, "the scrub has repaired the chunk");
    fixture.assert_restores(&run.freeze().commit().0, "volume");
    assert!(fixture.back_up().1 <= SCRUB_BYTES);
}

#[test]
#[ignore = "needs root"]
fn native_snapshot_is_read_after_the_thaw() {
    let mut fixture = Fixture::new("tmpfs");
    fixture.tracker = Arc::new(Blind { snapshot: Some(fixture.dir.join("snapshot")), ..Blind::default() });
    let run = fixture.begin();
    shell(&fixture.dir, "mkdir snapshot; echo row > snapshot/table; truncate -s 40M snapshot/table");
    fixture.assert_restores(&run.freeze().commit().0, "snapshot");
}
