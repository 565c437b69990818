//! Checks which blocks are reported.

use std::os::unix::fs::FileExt;

use rustix::fs::{FallocateFlags as Mode, fallocate};

use crate::fixture::{BLOCK, Disk, EXT4, Replica, SIZE, XFS};
use crate::sys::{self, Aio, Mapping};

/// Writes single blocks in each way. Small writes create the file, because a large folio is written as a whole.
pub(crate) fn check_writes(disk: &Disk) {
    let tracker = disk.tracker();
    let mut replica = Replica::new(disk.path("mnt/file"));
    disk.run("dd if=/dev/urandom of=mnt/file bs=4096 count=256");
    let file = disk.open("mnt/file");
    assert_eq!(replica.sync(&*tracker), None);
    assert_eq!(replica.sync(&*tracker), Some(vec![]));
    let mapping = Mapping::new(&file, 0, SIZE);
    let mut aio = Aio::new();
    for byte in [2, 3] {
        file.write_all_at(&[byte; 2], 64 * BLOCK - 1).unwrap();
        mapping.write(70 * BLOCK, &[byte]);
        sys::write_with_ring(&file, 80 * BLOCK, BLOCK, byte);
        (100..130).for_each(|block| aio.submit(&file, block * BLOCK, BLOCK, byte));
        assert_eq!(replica.sync(&*tracker), Some([63, 64, 70, 80].into_iter().chain(100..130).collect()));
        aio.wait();
    }
    fallocate(&file, Mode::PUNCH_HOLE | Mode::KEEP_SIZE, 5 * BLOCK, BLOCK).unwrap();
    fallocate(&file, Mode::ZERO_RANGE, 9 * BLOCK, BLOCK).unwrap();
    file.set_len(SIZE + 1).unwrap();
    assert_eq!(replica.sync(&*tracker), Some(vec![5, 9, 256]));
}

/// Lets a copy read states that are then undone without a write.
pub(crate) fn check_undone_changes(disk: &Disk) {
    let tracker = disk.tracker();
    let file = disk.create("mnt/undone");
    file.set_len(2 * SIZE).unwrap();
    let check = |change: &dyn Fn(), undo: &dyn Fn()| {
        let mut replica = Replica::new(disk.path("mnt/undone"));
        replica.update(&*tracker, true, change);
        undo();
        replica.sync(&*tracker).is_some()
    };
    let fill = || file.write_all_at(&[7], SIZE).unwrap();
    let apply = |mode, offset| fallocate(&file, mode, offset, BLOCK).unwrap();
    assert!(check(&fill, &|| apply(Mode::PUNCH_HOLE | Mode::KEEP_SIZE, SIZE)));
    assert!(check(&fill, &|| apply(Mode::ZERO_RANGE, SIZE)));
    assert!(check(&fill, &|| file.set_len(SIZE).and_then(|()| file.set_len(2 * SIZE)).unwrap()));
    check(&|| apply(Mode::INSERT_RANGE, 0), &|| apply(Mode::COLLAPSE_RANGE, 0));
}

#[test]
#[ignore = "needs root, io_uring"]
fn ext4_reports_the_changed_blocks() {
    let disk = Disk::new(EXT4);
    check_writes(&disk);
    check_undone_changes(&disk);
    let tracker = disk.tracker();
    let file = disk.create("mnt/a");
    let mut replica = Replica::new(disk.path("mnt/a"));
    replica.sync(&*tracker);
    let donor = disk.create("mnt/donor");
    donor.sync_all().unwrap();
    assert_eq!(sys::defragment(&file, &donor, 0, 256), 256);
    replica.sync(&*tracker);
    sys::write_with_ring(&file, BLOCK, BLOCK, 2);
    assert_eq!(replica.sync(&*tracker), Some(vec![1]));
}

#[test]
#[ignore = "needs root, io_uring"]
fn xfs_reports_the_changed_blocks() {
    let disk = Disk::new(XFS);
    check_writes(&disk);
    check_undone_changes(&disk);
    // A block passes to another file, which overwrites it and is queried, and then returns.
    let tracker = disk.tracker();
    let names = ["mnt/a", "mnt/b"];
    let [a, b] = names.map(|it| disk.create(it));
    let [mut of_a, mut of_b] = names.map(|it| Replica::new(disk.path(it)));
    of_a.sync(&*tracker);
    sys::reflink(&a, 0, &b, 0, BLOCK);
    fallocate(&a, Mode::PUNCH_HOLE | Mode::KEEP_SIZE, 0, BLOCK).unwrap();
    sys::write_with_ring(&b, 0, BLOCK, 2);
    of_b.sync(&*tracker);
    sys::reflink(&b, 0, &a, 0, BLOCK);
    assert_eq!(of_a.sync(&*tracker), Some(vec![0]));
}

#[test]
#[ignore = "needs root, io_uring"]
fn device_reports_writes_and_discards() {
    let disk = Disk::new("truncate -s 1M image; losetup -c $disk");
    let device = disk.open("device");
    let mut replica = Replica::new(disk.path("device"));
    let tracker = disk.start().tracker(&disk.path("device")).unwrap();
    device.write_all_at(&vec![1; SIZE as usize], 0).unwrap();
    assert_eq!(replica.sync(&*tracker), None);
    sys::write_with_ring(&device, BLOCK, BLOCK, 2);
    // An earlier user of the loop device may have disabled discards, which some kernels cannot undo.
    let range = format!("-o {} -l {} $disk", 60 * BLOCK, 140 * BLOCK);
    disk.run(&format!("blkdiscard {range} || blkdiscard -z {range}"));
    assert_eq!(replica.sync(&*tracker), Some([1].into_iter().chain(60..200).collect()));
    device.write_all_at(&[3], 0).unwrap();
    assert!(replica.sync(&*tracker).is_some());
}

#[test]
#[ignore = "needs root, io_uring"]
fn blocks_of_a_large_device_share_bits() {
    let disk = Disk::new("truncate -s 3T image; losetup -c $disk");
    let tracker = disk.start().tracker(&disk.path("device")).unwrap();
    let file = crate::fixture::open(&disk.path("device"));
    let changes = |since| tracker.changes(&file, fs_tree::FileKey { device: 0, inode: 0 }, since, false);
    let mark = changes(None).mark;
    sys::write_with_ring(&disk.open("device"), 2 << 40, BLOCK, 1);
    assert_eq!(changes(mark).ranges.unwrap(), [0, 1 << 40, 2 << 40].map(|start| start..start + BLOCK));
}
