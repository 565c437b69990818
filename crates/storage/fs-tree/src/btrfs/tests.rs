use std::os::unix::fs::FileExt;

use rustix::fs::{FallocateFlags, Mode, OFlags, copy_file_range, fallocate};

use super::*;
use crate::test_disk::{Disk, shell};

const BLOCK: u64 = 4096;
const SIZE: u64 = 512 * BLOCK;

/// Returns a disk with the file `data/f`.
fn disk(options: &str) -> (Disk, File) {
    let disk = Disk::new("btrfs", options);
    shell(&disk.mount, &format!("mkdir data; seq 999999 | head -c {SIZE} > data/f"));
    let file = File::options().read(true).write(true).open(disk.mount.join("data/f")).unwrap();
    (disk, file)
}

fn open(disk: &Disk) -> Root {
    let data = disk.mount.join("data");
    Root::open(&data).unwrap().with_tracker(Arc::new(Btrfs::open(&data, &disk.mount.join("state")).unwrap()))
}

fn snapshot(disk: &Disk) -> Root {
    open(disk).tracker().snapshot().unwrap().expect("a snapshot")
}

fn content(disk: &Disk) -> Vec<u8> {
    fs::read(disk.mount.join("data/f")).unwrap()
}

#[derive(Default)]
struct Replica {
    content: Vec<u8>,
    mark: Option<Mark>,
}

impl Replica {
    /// Calls `meanwhile` between the query and the reads. Returns the number of bytes read.
    fn update(&mut self, root: &Root, meanwhile: impl FnOnce()) -> u64 {
        let listing = root.scan(false).unwrap();
        let listed = listing.files().next().unwrap();
        let file = root.open_file(listed).unwrap();
        let Changes { ranges, mark } = root.tracker().changes(&file, listed.entry.key, self.mark, true);
        meanwhile();
        self.mark = Some(mark.expect("the file is tracked"));
        self.content.resize(file.size as usize, 0xee);
        let ranges = ranges.unwrap_or_else(|| Vec::from_iter(Some(0..file.size)));
        for range in &ranges {
            file.read_at(&mut self.content[range.start as usize..range.end as usize], range.start).unwrap();
        }
        ranges.iter().map(|range| range.end - range.start).sum()
    }
}

fn open_direct(file: &File) -> File {
    let flags = OFlags::RDWR | OFlags::DIRECT | OFlags::CLOEXEC;
    rustix::fs::open(crate::beneath::fd_path(file), flags, Mode::empty()).unwrap().into()
}

fn mutate(file: &File, seed: u64) {
    let [kind, offset, length, source] = [0, 1, 2, 3].map(|field| hash((seed, field)));
    let offset = offset % SIZE;
    let length = length % (16 * BLOCK) + 1;
    let mut aligned = offset / BLOCK * BLOCK;
    let blocks = length.next_multiple_of(BLOCK) as usize;
    let bytes = vec![seed as u8; blocks + BLOCK as usize];
    let allocate = |flags| fallocate(file, flags, offset, length).unwrap();
    match kind % 10 {
        0 => allocate(FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE),
        1 => allocate(FallocateFlags::ZERO_RANGE),
        2 => allocate(FallocateFlags::empty()),
        3 => file.set_len(SIZE - offset / 8).unwrap(),
        4 => {
            let mut from = (aligned + (32 + source % 400) * BLOCK) % SIZE;
            copy_file_range(file, Some(&mut from), file, Some(&mut aligned), blocks).unwrap();
        }
        5 => {
            let bytes = &bytes[bytes.as_ptr().align_offset(BLOCK as usize)..][..blocks];
            open_direct(file).write_all_at(bytes, aligned).unwrap();
        }
        _ => file.write_all_at(&bytes[..length as usize], offset).unwrap(),
    }
}

#[test]
#[ignore = "needs root"]
fn incremental_copies_equal_their_source() {
    for options in ["nobarrier", "nobarrier,nodatacow", "nobarrier,compress-force=lzo"] {
        let (disk, file) = disk(options);
        let [mut frequent, mut rare] = <[Replica; 2]>::default();
        for seed in 0..60 {
            let write = |phase| (0..3).for_each(|step| mutate(&file, hash((seed, phase, step))));
            write(0);
            let earlier = (seed % 5 == 4).then(|| (snapshot(&disk), content(&disk)));
            frequent.update(&open(&disk), || write(1));
            write(2);
            frequent.update(&open(&disk), || ());
            assert!(frequent.content == content(&disk), "{options}, seed {seed}");
            if let Some((snapshot, expected)) = earlier {
                rare.update(&snapshot, || ());
                assert!(rare.content == expected, "snapshot with {options}, seed {seed}");
            }
        }
    }
}

#[test]
#[ignore = "needs root"]
fn only_written_blocks_are_read_unless_there_is_doubt() {
    for options in ["rw", "nodatacow", "compress-force=lzo"] {
        let (disk, file) = disk(options);
        let mut replica = Replica::default();
        assert_eq!(replica.update(&snapshot(&disk), || ()), SIZE);
        for expected in [BLOCK, BLOCK, 0] {
            file.write_all_at(&vec![7; expected as usize], 99 * BLOCK).unwrap();
            assert_eq!(replica.update(&snapshot(&disk), || ()), expected, "{options}");
        }
        assert_eq!(replica.update(&open(&disk), || ()), 0, "{options}");
        open(&disk).tracker().report_missed_write(&OpenFile::new(file, PathBuf::new(), SIZE), 0);
        assert_eq!(replica.update(&open(&disk), || ()), SIZE);
        shell(disk.mount.parent().unwrap(), "umount m; mount -o loop image m");
        assert_eq!(replica.update(&open(&disk), || ()), SIZE);
    }
}

#[test]
#[ignore = "needs root"]
fn query_reports_a_direct_write_in_flight() {
    let (disk, file) = disk("rw");
    let root = open(&disk);
    let writer = open_direct(&file);
    let key = FileKey { device: 0, inode: file.metadata().unwrap().ino() };
    let file = OpenFile::new(file, PathBuf::new(), SIZE);
    let query = |since| root.tracker().changes(&file, key, since, false);
    let mark = query(None).mark;
    let throttle = disk.throttle("write", 512 << 10);
    let changes = sys::during_write(&writer, 256 << 10, || {
        throttle.leave();
        query(mark)
    });
    assert_eq!(changes.unwrap().ranges.unwrap(), Vec::from_iter(Some(0..256 << 10)));
}

#[test]
#[ignore = "needs root"]
fn snapshot_is_complete_and_leaves_nothing_behind() {
    let (disk, _) = disk("rw");
    let versions = |root: &Root| {
        Vec::from_iter(root.scan(false).unwrap().files().map(|file| (file.entry.key, file.entry.version)))
    };
    let listed = versions(&open(&disk));
    let expected = content(&disk);
    shell(&disk.mount, "btrfs subvolume snapshot . state/snapshots/killed; btrfs subvolume create data2");
    let snapshot = snapshot(&disk);
    let mut replica = Replica::default();
    assert_eq!(shell(&disk.mount, "ls state/snapshots"), "");
    // This wakes the thread that frees deleted subvolumes.
    shell(&disk.mount, "rm data/f; btrfs filesystem sync .; btrfs filesystem sync .");
    replica.update(&snapshot, || ());
    assert!(versions(&snapshot) == listed && replica.content == expected);

    shell(&disk.mount, "mkdir data/a; btrfs subvolume create data/a/nested; seq 99999 > data/a/nested/f");
    assert!(open(&disk).tracker().snapshot().unwrap().is_none());
    replica.update(&open(&disk), || ());
    shell(&disk.mount, "echo x | dd of=data/a/nested/f conv=notrunc");
    assert!(replica.update(&open(&disk), || ()) < 99999 && replica.content.starts_with(b"x\n2\n"));
}
