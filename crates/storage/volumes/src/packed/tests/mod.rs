mod backups;
mod damage;
mod disk;
mod files;
mod kept;
mod random;
mod rollback;
mod unchanged;
mod upgrade;

use std::cell::{Cell, RefCell};
use std::os::unix::fs::{FileExt, MetadataExt};

use fs_tree::OpenFile;

use super::*;
use crate::{OnDamage, ReplaceStep, extract};
use disk::{DIRECTORY, Disk, KINDS, Kind, MIB, PAGE, Pods, contents, shell};

const TABLE_BYTES: u64 = 36 * MIB;
const CHANGED_BYTES: u64 = 64 * PAGE;
const STAGED: &str = "live.replaced-1";

fn counter(file: &str, name: &str) -> u64 {
    let text = fs::read_to_string(Path::new("/proc/thread-self").join(file)).unwrap();
    text.split_whitespace().skip_while(|word| *word != name).nth(1).unwrap().parse().unwrap()
}

/// Returns the bytes that `work` reads and writes.
fn measure<T>(work: impl FnOnce() -> Result<T, VolumeError>) -> [u64; 2] {
    let before = ["rchar:", "wchar:"].map(|name| (name, counter("io", name)));
    work().unwrap();
    before.map(|(name, before)| counter("io", name) - before)
}

#[test]
#[ignore = "needs root"]
fn most_costly_file_that_tracking_refuses_is_recorded() {
    let mut disk = Disk::new("ext4", DIRECTORY, 64);
    let table = std::sync::Arc::get_mut(&mut disk.volumes.table).unwrap();
    table.tracking = write_tracking::Tracking::with_max_files(1).into();
    shell(&disk.data(), "truncate -s 40M admitted busy; truncate -s 50M idle");
    disk.snapshot("first", &|_| ()).unwrap();
    assert!(!disk.volumes.findings().untracked("live").unwrap().is_costly());
    shell(&disk.data(), "echo 1 >> admitted; echo 1 >> busy");
    disk.snapshot("second", &|_| ()).unwrap();
    let findings = disk.volumes.findings();
    let file = findings.untracked("live").unwrap();
    assert!(file.file == "busy" && file.is_costly() && file.reason.contains("slots"), "{file:?}");
    assert_eq!(findings.untracked_below(disk.dir.path()), Some((disk.data(), file)));
    assert_eq!(findings.untracked_below(Path::new("/other")), None);
}

fn with_table(file_system: &str, kind: Kind) -> Disk {
    let disk = Disk::new(file_system, kind, 56);
    disk.table().write_all_at(&vec![1; TABLE_BYTES as usize], 0).unwrap();
    disk
}

fn update_pages(disk: &Disk, byte: u8) {
    let table = disk.table();
    (0..CHANGED_BYTES / PAGE)
        .for_each(|page| table.write_all_at(&[byte; PAGE as usize], page * 67 * PAGE).unwrap());
}

/// Copies the volume, and returns the bytes that were read in each freeze.
fn frozen_reads(disk: &Disk, spec: &VolumeSpec, last_write: &dyn Fn()) -> Vec<u64> {
    let counts = RefCell::new(Vec::new());
    let pods = |is_freezing: bool| {
        is_freezing.then(last_write);
        counts.borrow_mut().push(counter("io", "rchar:"));
    };
    disk.volumes.copy(spec, "live", &Pods(&pods)).unwrap();
    assert_eq!(disk.contents(&spec.name), disk.contents("live"));
    counts.take().chunks(2).map(|pair| pair[1] - pair[0]).collect()
}

#[test]
#[ignore = "needs root"]
fn snapshots_and_the_downtime_of_a_rollback_cost_what_changed() {
    for kind in KINDS {
        let mut disk = with_table("ext4", kind);
        let assert_small = |what: &str, bytes: &[u64]| {
            println!("{kind:?}, {what}: {bytes:?}");
            assert!(bytes.iter().all(|bytes| *bytes < 3 * CHANGED_BYTES));
        };
        assert_small(
            "first freeze",
            &frozen_reads(&disk, &disk.snapshot_spec("first"), &|| update_pages(&disk, 2)),
        );
        let first = disk.contents("live");
        let free = disk.free_bytes();
        update_pages(&disk, 3);
        assert_small("second", &measure(|| disk.snapshot("second", &|_| ())));
        assert_small("space", &[free - disk.free_bytes()]);
        disk.reboot();
        update_pages(&disk, 4);
        let free = disk.free_bytes();
        assert_small("freeze after a reboot", &frozen_reads(&disk, &disk.snapshot_spec("third"), &|| ()));
        assert_small("space after a reboot", &[free - disk.free_bytes()]);
        let third = disk.contents("live");
        let free = disk.free_bytes();
        // The file system in a mounted image can fill holes of that at any time.
        let image = disk.volumes.data_path("live").unwrap();
        let allocated = || fs::metadata(&image).unwrap().blocks() * 512;
        let available = free + allocated();
        disk.step("second", ReplaceStep::Purge).unwrap();
        assert!(disk.free_bytes() + allocated() >= available + CHANGED_BYTES);
        disk.step(STAGED, ReplaceStep::StageSnapshot("first".into())).unwrap();
        // Each block is read from the snapshot, and read back from the volume.
        let commit = |operation| {
            let [read, written] = measure(|| disk.commit(STAGED, operation));
            assert_small(operation, &[read / 2, written]);
        };
        commit("rollback");
        assert_eq!(disk.contents("live"), first);
        ["first", "third"].into_iter().for_each(|name| disk.step(name, ReplaceStep::Purge).unwrap());
        disk.step(STAGED, ReplaceStep::StageTrashed).unwrap();
        commit("undo");
        assert_eq!(disk.contents("live"), third);
        disk.empty_trash();
        assert!(disk.free_bytes() >= free + TABLE_BYTES, "{kind:?}");
    }
}

#[test]
#[ignore = "needs root"]
fn freeze_copies_only_the_last_writes_and_is_repeated_if_tracking_is_lost() {
    for (file_system, is_clone) in [("ext4", false), ("ext4", true), ("xfs", false)] {
        let disk = with_table(file_system, DIRECTORY);
        let is_lost = Cell::new(false);
        let mut spec = disk.snapshot_spec("copy");
        spec.snapshot.take_if(|_| is_clone);
        let reads = frozen_reads(&disk, &spec, &|| {
            update_pages(&disk, 2 + u8::from(is_lost.get()));
            if !is_lost.replace(true) {
                let table = OpenFile { file: disk.table(), path: "table".into(), size: TABLE_BYTES };
                let tracker = disk.volumes.tracker(&disk.data());
                tracker.report_missed_write(&table, 0);
                // The restart reads the kernel's types, which must not count as data.
                tracker.changes(&table, fs_tree::FileKey { device: 0, inode: 0 }, None, true);
            }
        });
        // A reflink would read nothing.
        assert!(
            matches!(reads[..], [..CHANGED_BYTES, last] if (CHANGED_BYTES..3 * CHANGED_BYTES).contains(&last)),
            "{file_system}: {reads:?}"
        );
    }
}

fn with_snapshot() -> (Disk, PathBuf) {
    let disk = Disk::new("ext4", DIRECTORY, 1);
    disk.table().write_all_at(&vec![1; MIB as usize], 0).unwrap();
    let dir = disk.snapshot("first", &|_| ()).unwrap();
    (disk, dir)
}

#[test]
#[ignore = "needs root"]
fn blocks_stay_while_a_map_is_elsewhere_damaged_or_being_read() {
    let (disk, dir) = with_snapshot();
    assert!(!has_plain_data(&dir));
    let first = disk.contents("live");
    let out = disk.dir.path().join("out");
    disk.table().write_all_at(&vec![2; MIB as usize], 0).unwrap();
    let second = disk.snapshot("second", &|_| ()).unwrap();
    for (hide, undo) in [("mv first ..", "mv ../first ."), ("echo >> first/map", "truncate -s -1 first/map")]
    {
        disk.snapshot("third", &|_| ()).unwrap();
        shell(&disk.volumes.dir, hide);
        extract(&dir, &out, OnDamage::Fail).unwrap_err();
        disk.step("third", ReplaceStep::Purge).unwrap();
        shell(&disk.volumes.dir, undo);
        assert_eq!(disk.contents("first"), first);
    }
    let reader = disk.volumes.open_packed(&dir).unwrap();
    disk.step("first", ReplaceStep::Purge).unwrap();
    fs::create_dir(&out).unwrap();
    reader.unpack(&out, &Limits::new(0, &NoWriters)).unwrap();
    extract(&second, &out, OnDamage::Fail).unwrap_err();
    assert_eq!(contents(&out), first);
    drop(reader);
    disk.empty_trash();
    disk.table().write_all_at(&vec![3; MIB as usize], 0).unwrap();
    disk.snapshot("third", &|_| ()).unwrap();
    assert!(second.join(POOL).metadata().unwrap().size() < 3 * MIB, "the holes are used again");
}

#[test]
#[ignore = "needs root"]
fn plain_snapshot_of_an_older_release_is_rolled_back_to() {
    let (disk, _) = with_snapshot();
    shell(&disk.volumes.dir, "rm first/map first/blocks; cp -a live/data first");
    let old = disk.contents("live");
    disk.table().write_all_at(b"newest", 0).unwrap();
    disk.snapshot("second", &|_| ()).unwrap();
    disk.step(STAGED, ReplaceStep::StageSnapshot("first".into())).unwrap();
    disk.commit(STAGED, "1").unwrap();
    assert_eq!(disk.contents("live"), old);
}

#[test]
#[ignore = "needs root"]
fn schedule_is_skipped_before_it_fills_the_disk() {
    for file_system in ["ext4", "xfs"] {
        let disk = with_table(file_system, DIRECTORY);
        let reserve = disk.volumes.space().unwrap().total / 10;
        shell(
            disk.dir.path(),
            &format!("fallocate -l {} mount/ballast", disk.free_bytes() - reserve - TABLE_BYTES * 3 / 2),
        );
        let take = |name| disk.volumes.copy_on_schedule(&disk.snapshot_spec(name), "live", &NoWriters);
        take("first").unwrap();
        disk.table().write_all_at(&vec![2; TABLE_BYTES as usize], 0).unwrap();
        let free = disk.free_bytes();
        let error = take("second").unwrap_err();
        assert!(matches!(error, VolumeError::SnapshotSkipped { .. }), "{error}");
        assert!(disk.free_bytes() + MIB > free.max(reserve), "{file_system}");
    }
}

#[test]
#[ignore = "needs root"]
fn snapshots_and_usage_leave_the_access_time_of_directories_unchanged() {
    let disk = Disk::new("ext4", DIRECTORY, 56);
    let data = disk.volumes.provision(&disk.spec).unwrap();
    shell(&data, "mkdir directory && touch -a -d @0 directory");
    let accessed = || fs::metadata(data.join("directory")).unwrap().accessed().unwrap();
    disk.snapshot("first", &|_| ()).unwrap();
    assert_eq!(accessed(), std::time::UNIX_EPOCH);
    assert!(crate::usage::tree_bytes(&data) > 0);
    assert_eq!(accessed(), std::time::UNIX_EPOCH);
    shell(&data, "ls directory");
    assert_ne!(accessed(), std::time::UNIX_EPOCH, "the file system records accesses");
}

#[test]
#[ignore = "needs root"]
fn nightly_million_files_need_little_memory_and_share_their_map() {
    let mut disk = Disk::new("ext4", DIRECTORY, 1);
    shell(
        disk.dir.path(),
        "umount mount; mkfs.ext4 -qF -b 2048 -N 1010000 image 1G; mount -o loop image mount",
    );
    disk.volumes = Volumes::open(&disk.dir.path().join("mount/volumes")).unwrap();
    let data = disk.volumes.provision(&disk.spec).unwrap();
    for dir in (0..1000).map(|number| data.join(format!("directory-{number}"))) {
        fs::create_dir(&dir).unwrap();
        (0..1000).for_each(|number| drop(File::create(dir.join(format!("file-{number}"))).unwrap()));
    }
    let [_, written] = measure(|| disk.snapshot("first", &|_| ()));
    let kibibytes = counter("status", "VmHWM:");
    println!("{written} bytes written, {kibibytes}Ki of memory");
    assert!(kibibytes < 150 << 10 && written < 100 * MIB);
}
