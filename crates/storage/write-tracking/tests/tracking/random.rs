//! Applies random operations to files while they are copied. `STEAD_SEED` selects the operations, but not their timing.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::SystemTime;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::fs::{FallocateFlags as Mode, fallocate, fstatfs};

use crate::fixture::{BLOCK, Disk, EXT4, PARTITION, Replica, SIZE, XFS};
use crate::sys::{self, Aio, Mapping};

const NAMES: [&str; 2] = ["mnt/a", "mnt/b"];

struct Writer<'a> {
    disk: &'a Disk,
    files: [File; 2],
    random: StdRng,
    aio: Aio,
}

impl Writer<'_> {
    /// Applies one operation. Direct writes stay in flight.
    fn step(&mut self, may_remap: bool) {
        self.aio.wait();
        let index = self.random.random_range(0..2);
        let file = &self.files[index];
        let other = &self.files[1 - index];
        let size = file.metadata().unwrap().len();
        let byte = self.random.random_range(1..=255);
        if size < SIZE / 2 {
            return file.write_all_at(&vec![byte; SIZE as usize / 2], size).unwrap();
        }
        let mut below = |end: u64| self.random.random_range(0..end);
        let offset = below(size / BLOCK - 9) * BLOCK;
        let length = (1 + below(8)) * BLOCK;
        let odd_offset = offset + below(BLOCK);
        let odd_length = 1 + below(length);
        let bytes = vec![byte; odd_length as usize];
        match below(if may_remap { 14 } else { 11 }) {
            0 | 1 => file.write_all_at(&bytes, odd_offset).unwrap(),
            2 => file.write_all_at(&bytes, size + below(2) * odd_length).unwrap(),
            3 => Mapping::new(file, 0, size).write(odd_offset, &bytes),
            4 => (0..length / BLOCK)
                .for_each(|block| self.aio.submit(file, offset + block * BLOCK, BLOCK, byte)),
            5 => sys::write_with_ring(file, offset, length, byte),
            6 => fallocate(file, Mode::PUNCH_HOLE | Mode::KEEP_SIZE, odd_offset, odd_length).unwrap(),
            7 => fallocate(file, Mode::ZERO_RANGE, odd_offset, odd_length).unwrap(),
            8 => fallocate(file, Mode::empty(), odd_offset, 2 * length).unwrap(),
            9 => file.set_len(SIZE - below(SIZE / 8)).unwrap(),
            10 => file.sync_all().unwrap(),
            11 => fallocate(file, Mode::COLLAPSE_RANGE, offset, length).unwrap(),
            12 => fallocate(file, Mode::INSERT_RANGE, offset, length).unwrap(),
            _ if fstatfs(file).unwrap().f_type == libc::EXT4_SUPER_MAGIC => {
                let donor = tempfile::tempfile_in(self.disk.path("mnt")).unwrap();
                fallocate(&donor, Mode::empty(), 0, size).unwrap();
                sys::defragment(file, &donor, offset / BLOCK, length / BLOCK);
            }
            _ => sys::reflink(other, below(64) * BLOCK, file, offset, length),
        }
    }
}

/// Keeps a frequent and a rare copy of each file, and compares them with the source after each frozen update.
pub(crate) fn check(disk: &Disk, rounds: u32) {
    let seed = std::env::var("STEAD_SEED").map_or(1, |seed| seed.parse().unwrap());
    let files = NAMES.map(|name| disk.create(name));
    let mut writer = Writer { disk, files, random: StdRng::seed_from_u64(seed), aio: Aio::new() };
    let mut replicas = [0, 1, 0, 1].map(|index| Replica::new(disk.path(NAMES[index])));
    let mut tracking = disk.start();
    let mut read = 0;
    for round in 0..rounds {
        if round % 11 == 10 {
            tracking = disk.start();
            tracking.maintain(SystemTime::now());
        }
        let tracker = tracking.tracker(&disk.path("mnt")).unwrap();
        let due = &mut replicas[..if round % 7 == 0 { 4 } else { 2 }];
        (0..4).for_each(|_| writer.step(true));
        std::thread::scope(|scope| {
            let writing = scope.spawn(|| (0..8).for_each(|_| writer.step(round % 4 == 3)));
            while round % 3 != 2 && !writing.is_finished() {
                due.iter_mut().for_each(|replica| drop(replica.update(&*tracker, true, || {})));
            }
        });
        for replica in &mut *due {
            read +=
                replica.update(&*tracker, false, || {}).map_or(SIZE, |blocks| blocks.len() as u64 * BLOCK);
            assert!(replica.mark.is_some(), "round {round}: {:?}", tracking.obstacle(&disk.path("mnt")));
        }
        writer.aio.wait();
        due.iter().for_each(Replica::verify);
    }
    assert!(read < u64::from(rounds) * SIZE * 3 / 2, "{read} bytes are not incremental");
}

fn check_all(rounds: u32) {
    let small_blocks = "ext4 -b 1024 $disk; mount -o discard,nodelalloc $disk mnt";
    for setup in [EXT4, XFS, PARTITION, small_blocks] {
        println!("{setup}");
        check(&Disk::new(setup), rounds);
    }
}

#[test]
#[ignore = "needs root, io_uring"]
fn copies_equal_their_source() {
    check_all(100);
}

#[test]
#[ignore = "needs root, io_uring"]
fn nightly_copies_equal_their_source() {
    check_all(2000);
}
