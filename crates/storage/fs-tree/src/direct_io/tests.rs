use super::*;
use crate::Root;
use crate::test_disk::{Disk, shell};

const BYTES: usize = 256 << 10;
/// A write of [`BYTES`] takes half a second.
const RATE: u64 = 512 << 10;

fn open_direct(path: &Path) -> File {
    open(path, OFlags::RDWR | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()).unwrap().into()
}

/// Checks that a frozen pass reads a write that was in flight, and leaves the version unchanged.
fn assert_write_is_read(disk: &Disk, writer: &File, root: &Path) {
    let root = Root::open(root).unwrap();
    let throttle = disk.throttle("write", RATE);
    let read = || {
        throttle.leave();
        let listing = root.scan(false).unwrap();
        let mut content = vec![0; BYTES];
        let listed = listing.files().next().unwrap();
        let file = root.open_file(listed).unwrap();
        file.read_at(&mut content, 0).unwrap();
        assert!(!content.contains(&0), "the write was missed");
        file.wait_for_direct_writes().unwrap();
        assert_eq!(root.scan(false).unwrap().files().next().unwrap().entry.version, listed.entry.version);
    };
    sys::during_write(writer, BYTES, read).unwrap();
}

#[test]
#[ignore = "needs root"]
fn files_are_read_after_their_direct_writes() {
    for (mkfs, prepare) in [("ext4", ":"), ("xfs", ":"), ("btrfs", ":"), ("btrfs", "chattr +C")] {
        println!("{mkfs} {prepare}");
        let disk = Disk::new(mkfs, "rw");
        shell(&disk.mount, &format!("touch f; {prepare} f; dd if=/dev/zero of=f bs=1M count=1 conv=fsync"));
        assert_write_is_read(&disk, &open_direct(&disk.mount.join("f")), &disk.mount);
    }
}

#[test]
#[ignore = "needs root"]
fn wait_outlasts_the_writes_to_a_device() {
    let disk = Disk::new("ext4", "rw");
    let path = shell(&disk.mount, "truncate -s 1M f; losetup -f --show --direct-io=on f");
    let device = open_direct(Path::new(&path));
    let image = File::open(disk.mount.join("f")).unwrap();
    shell(&disk.mount, &format!("losetup -d {path}"));
    let _throttle = disk.throttle("write", RATE);
    let written = || wait_for_direct_writes(&device).map(|()| seek(&image, SeekFrom::Hole(0)));
    assert_eq!(sys::during_write(&device, BYTES, written).unwrap().unwrap(), Ok(BYTES as u64));
}

#[test]
#[ignore = "needs root"]
fn self_test_rejects_a_call_that_does_not_wait() {
    let disk = Disk::new("ext4", "rw");
    let dir = File::open(&disk.mount).unwrap();
    let _throttle = disk.throttle("write", 4 * RATE);
    assert!(!self_test(&dir, |_| Ok(())).unwrap());
    assert!(self_test(&dir, wait_on_ext4).unwrap());
}

#[test]
#[ignore = "needs root"]
fn file_with_a_writer_does_not_settle_where_no_call_waits() {
    let disk = Disk::new("xfs -m reflink=0", "rw");
    shell(&disk.mount, "echo 1 > closed; echo 1 > open");
    let root = Root::open(&disk.mount).unwrap();
    let _writer = open_direct(&disk.mount.join("open"));
    let listing = root.scan(true).unwrap();
    assert_eq!(root.settle(&Vec::from_iter(listing.files())).unwrap(), [true, false]);
}

#[test]
#[ignore = "needs root"]
fn file_system_that_rejects_the_call_gets_no_self_test() {
    let disk = Disk::new("ext4 -O bigalloc", "rw");
    shell(&disk.mount, "echo 1 > open");
    let written = || {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<usize>().ok()).unwrap()
    };
    let file = open_direct(&disk.mount.join("open"));
    let before = written();
    assert!(wait_for_direct_writes(&file).is_err());
    assert!(written() - before < SELF_TEST_BYTES);
}
