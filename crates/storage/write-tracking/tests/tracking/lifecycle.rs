//! Checks when histories continue and end.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use aya::programs::{ProgramInfo, loaded_programs};
use write_tracking::{Tracking, Untracked};

use crate::fixture::{Disk, EXT4, Replica, open};

const WRITE: &str = "dd if=/dev/urandom of=mnt/file bs=4096 seek=3 count=1 conv=notrunc oflag=direct";

fn tracked() -> (Disk, Replica) {
    let disk = Disk::new(EXT4);
    disk.create("mnt/file");
    let mut replica = Replica::new(disk.path("mnt/file"));
    replica.sync(&*disk.tracker());
    (disk, replica)
}

fn pin(disk: &Disk, name: &str) -> PathBuf {
    let mut paths = fs::read_dir(disk.path("pins")).unwrap().map(|entry| entry.unwrap().path().join(name));
    paths.find(|path| path.exists()).unwrap()
}

fn assert_unloads(disk: &Disk, action: impl FnOnce()) {
    let id = ProgramInfo::from_pin(pin(disk, "stead_write")).unwrap().id();
    action();
    let start = Instant::now();
    while loaded_programs().flatten().any(|program| program.id() == id) {
        assert!(start.elapsed() < Duration::from_secs(60), "the program is still loaded");
    }
}

#[test]
#[ignore = "needs root"]
fn history_survives_a_restart_but_no_doubt() {
    let (disk, mut replica) = tracked();
    let mut assert_ended = |cause: &str| {
        assert_eq!(replica.sync(&*disk.tracker()), None, "{cause}");
        disk.run(WRITE);
        assert_eq!(replica.sync(&*disk.tracker()), Some(vec![3]), "{cause}");
    };
    for script in [
        "umount pins",
        "rm pins/ext4*/block_bio_queue",
        "umount mnt; mount $disk mnt",
        "truncate -s 400M image; losetup -c $disk",
        "cp -a logs copy; rm -r logs; mv copy logs",
        "rm logs/*/*.log",
        "truncate -s -1 logs/*/*.extents",
    ] {
        disk.run(script);
        assert_ended(script);
    }
    let inode = disk.open("mnt/file").metadata().unwrap().ino();
    disk.run("rm mnt/file");
    assert_eq!(disk.create("mnt/file").metadata().unwrap().ino(), inode);
    assert_ended("a reused inode");
    let tracking = disk.start();
    tracking.tracker(&disk.path("mnt")).unwrap().report_missed_write(&open(&disk.path("mnt/file")), 7);
    assert_ended("a missed write");
}

#[test]
#[ignore = "needs root"]
fn tracking_runs_only_while_it_is_needed() {
    let (disk, mut replica) = tracked();
    let maintain = |days: u64| disk.start().maintain(SystemTime::now() + Duration::from_secs(days * 86_400));
    maintain(14);
    // Another instance takes nothing from this one.
    disk.run(WRITE);
    Replica::new(disk.path("mnt/file"))
        .sync(&*Arc::<Tracking>::default().tracker(&disk.path("mnt")).unwrap());
    assert_eq!(replica.sync(&*disk.tracker()), Some(vec![3]));
    assert_unloads(&disk, || maintain(17));
    assert_eq!(disk.start().obstacle(&disk.path("mnt")), None);
    disk.run("test ! -e pins; test ! -e logs");

    replica.sync(&*disk.tracker());
    disk.run("rm -r logs");
    assert_unloads(&disk, || Tracking::default().persist(disk.path("other-logs"), disk.path("other-pins")));
    replica.sync(&*disk.tracker());
    disk.run("rm mnt/file");
    assert_unloads(&disk, || maintain(0));
}

#[test]
#[ignore = "needs root"]
fn unsuitable_file_systems_are_explained() {
    let disk = Disk::new("ext4 -O inline_data $disk; mount -o data=journal $disk mnt");
    let tracking = disk.start();
    let data = disk.path("mnt");
    assert_eq!(tracking.obstacle(&disk.path("")), Some(Untracked::FileSystem));
    assert_eq!(tracking.tracker(&data).unwrap_err(), Untracked::Feature("the mount option data=journal"));
    let is_tracked = |tracking: &Arc<Tracking>, name| {
        let mut replica = Replica::new(data.join(name));
        replica.sync(&*tracking.tracker(&data).unwrap());
        replica.mark.is_some()
    };
    // The self-test cannot write.
    disk.create("mnt/file");
    disk.run("echo small > mnt/inline; umount mnt; mount -o ro $disk mnt");
    assert!(!is_tracked(&tracking, "file"));
    assert!(matches!(tracking.obstacle(&data), Some(Untracked::Io(_))));
    disk.run("mount -o remount,rw mnt");
    assert_eq!(["file", "inline"].map(|name| is_tracked(&disk.start(), name)), [true, false]);
}
