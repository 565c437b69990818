//! Tests volume copies on a file system with reflinks (XFS) and on one without (ext4).

mod common;

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant, SystemTime};

use common::in_mount_namespace;
use rustix::fs::{XattrFlags, lgetxattr, setxattr, syncfs};
use volumes::{Backing, FsType, NoWriters, SnapshotSource, VolumeError, VolumeSpec, Volumes, Writers};

const MIB: u64 = 1 << 20;
/// The host file system types, and whether each supports reflinks.
const HOST_FILE_SYSTEMS: [(&str, bool); 2] = [("xfs", true), ("ext4", false)];

/// Runs `test` on a new file system of each type in turn.
fn on_each_file_system(mib: u64, test: impl Fn(&Volumes, &Path, bool) + Send + Sync) {
    for (fs_type, supports_reflink) in HOST_FILE_SYSTEMS {
        in_mount_namespace(|dir| {
            let image = dir.join("host");
            let mount = dir.join("mount");
            File::create(&image).unwrap().set_len(mib * MIB).unwrap();
            fs::create_dir(&mount).unwrap();
            run(Command::new(format!("mkfs.{fs_type}")).arg("-q").arg(&image));
            run(Command::new("mount").args(["-o", "loop"]).args([&image, &mount]));
            let volumes = Volumes::open(&mount.join("volumes")).unwrap();
            test(&volumes, &mount.join("volumes"), supports_reflink);
            volumes.close_all().unwrap();
            unmount(&mount);
        });
    }
}

/// Unmounts `mount`, retrying while it is busy. A process forked by another test briefly holds this test's file
/// descriptors, until it calls exec.
fn unmount(mount: &Path) {
    let deadline = Instant::now() + Duration::from_secs(5);
    while Instant::now() < deadline {
        if Command::new("umount").arg(mount).output().unwrap().status.success() {
            return;
        }
    }
    run(Command::new("umount").arg(mount));
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

fn volume(name: &str, mib: u64) -> VolumeSpec {
    VolumeSpec {
        name: name.into(),
        capacity_bytes: mib * MIB,
        namespace: "default".into(),
        claim: name.into(),
        ..VolumeSpec::default()
    }
}

fn image(name: &str, mib: u64, fs_type: Option<FsType>) -> VolumeSpec {
    VolumeSpec { backing: Backing::Image, fs_type, ..volume(name, mib) }
}

fn snapshot(name: &str, source: &VolumeSpec) -> VolumeSpec {
    let backing = if source.is_device() { Backing::Image } else { Backing::Directory };
    let snapshot = Some(SnapshotSource { volume: source.name.clone(), taken_at: 0 });
    VolumeSpec { name: name.into(), backing, fs_type: None, snapshot, ..source.clone() }
}

/// Syncs only the file system of `dir`. A host-wide sync keeps the deleted files of other tests allocated.
fn sync(dir: &Path) {
    syncfs(File::open(dir).unwrap()).unwrap();
}

fn used_bytes(path: &Path) -> u64 {
    let stat = nix::sys::statvfs::statvfs(path).unwrap();
    (stat.blocks() - stat.blocks_free()) * stat.fragment_size()
}

fn unfinished_copy_count(dir: &Path) -> usize {
    fs::read_dir(dir.join(".copying")).map_or(0, Iterator::count)
}

/// Formats a file's metadata for comparison.
fn describe_metadata(path: &Path) -> String {
    let stat = fs::symlink_metadata(path).unwrap();
    let link = fs::read_link(path).ok();
    let attribute = |name: &str| {
        let mut value = vec![0; 1024];
        let length = lgetxattr(path, name, &mut value[..]);
        length.ok().map(|length| value[..length].to_vec())
    };
    let attributes = ["user.note", "system.posix_acl_access", "security.capability"].map(attribute);
    let length = if stat.is_dir() { 0 } else { stat.len() };
    format!(
        "{:o} {}:{} {length} links={} {}.{} {link:?} {attributes:?}",
        stat.mode(),
        stat.uid(),
        stat.gid(),
        stat.nlink(),
        stat.mtime(),
        stat.mtime_nsec(),
    )
}

/// Creates one file of every kind that containers create, and returns the relative paths.
fn create_sample_files(data: &Path) -> Vec<PathBuf> {
    fs::create_dir_all(data.join("deep/er")).unwrap();
    fs::write(data.join("plain"), vec![7; 3 << 20]).unwrap();
    fs::hard_link(data.join("plain"), data.join("deep/second-name")).unwrap();
    symlink("../plain", data.join("deep/link")).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, data.join("pipe"), rustix::fs::Mode::from_raw_mode(0o620)).unwrap();
    let mut sparse = File::create(data.join("sparse")).unwrap();
    sparse.seek(SeekFrom::Start(64 * MIB)).unwrap();
    sparse.write_all(b"the end").unwrap();
    sparse.set_len(100 * MIB).unwrap();
    chown(data.join("plain"), Some(999), Some(998)).unwrap();
    fs::set_permissions(data.join("plain"), fs::Permissions::from_mode(0o4750)).unwrap();
    setxattr(data.join("plain"), "user.note", b"kept", XattrFlags::empty()).unwrap();
    // CAP_NET_BIND_SERVICE, as setcap(8) writes it.
    let mut capability = [0; 20];
    capability[..4].copy_from_slice(&0x0200_0001_u32.to_le_bytes());
    capability[4..8].copy_from_slice(&(1_u32 << 10).to_le_bytes());
    setxattr(data.join("sparse"), "security.capability", &capability, XattrFlags::empty()).unwrap();
    // An ACL: u::rw-, u:7:r--, g::r--, m::r--, o::---.
    let entries =
        [(1_u16, 6_u16, u32::MAX), (2, 4, 7), (4, 4, u32::MAX), (16, 4, u32::MAX), (32, 0, u32::MAX)];
    let entries = entries.iter().flat_map(|(tag, permissions, id)| {
        [&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat()
    });
    let acl: Vec<u8> = 2_u32.to_le_bytes().into_iter().chain(entries).collect();
    fs::write(data.join("deep/er/shared"), "x").unwrap();
    setxattr(data.join("deep/er/shared"), "system.posix_acl_access", &acl, XattrFlags::empty()).unwrap();
    fs::set_permissions(data.join("deep"), fs::Permissions::from_mode(0o1777)).unwrap();
    let all = [
        "plain",
        "deep/second-name",
        "deep/link",
        "pipe",
        "sparse",
        "deep/er/shared",
        "deep/er",
        "deep",
        ".",
    ];
    all.map(PathBuf::from).to_vec()
}

/// Returns a temporary directory, and the files of a snapshot within it.
fn extracted(dir: &Path, snapshot: &str) -> (tempfile::TempDir, PathBuf) {
    let scratch = tempfile::tempdir_in(dir.parent().unwrap()).unwrap();
    let files = scratch.path().join("files");
    volumes::extract(&dir.join(snapshot), &files, volumes::OnDamage::Fail).unwrap();
    (scratch, files)
}

#[test]
#[ignore = "needs root"]
fn copy_preserves_metadata_links_and_holes() {
    on_each_file_system(400, |volumes, dir, supports_reflink| {
        let original = volume("pvc-1", 200);
        let data = volumes.provision(&original).unwrap();
        let files = create_sample_files(&data);
        sync(dir);
        let before = used_bytes(dir);
        volumes.copy(&snapshot("snapshot-1", &original), "pvc-1", &NoWriters).unwrap();
        sync(dir);
        let added_bytes = used_bytes(dir) - before;
        let (_scratch, copy) = extracted(dir, "snapshot-1");
        assert_eq!(dir.join("snapshot-1/data").exists(), supports_reflink);
        for file in &files {
            assert_eq!(
                describe_metadata(&copy.join(file)),
                describe_metadata(&data.join(file)),
                "{}",
                file.display()
            );
        }
        assert_eq!(fs::read(copy.join("plain")).unwrap(), fs::read(data.join("plain")).unwrap());
        let inode = |path: &str| fs::metadata(copy.join(path)).unwrap().ino();
        assert_eq!(inode("plain"), inode("deep/second-name"), "one file with two names");
        assert!(added_bytes < if supports_reflink { 2 * MIB } else { 6 * MIB }, "{added_bytes} bytes");
        // Overwriting the original does not change the copy.
        File::options().write(true).open(data.join("plain")).unwrap().write_all_at(b"new", 0).unwrap();
        let (_scratch, copy) = extracted(dir, "snapshot-1");
        assert_eq!(fs::read(copy.join("plain")).unwrap()[0], 7);
        assert_eq!(unfinished_copy_count(dir), 0);
    });
}

/// A pausable writer that repeatedly writes an increasing number to several files in order.
struct CountingWriter {
    paused: Mutex<bool>,
    resumed: Condvar,
    is_done: AtomicBool,
    pause_count: AtomicU64,
    last_written: AtomicU64,
}

impl CountingWriter {
    const FILES: u64 = 8;

    fn new() -> Self {
        let paused = Mutex::new(false);
        let resumed = Condvar::new();
        let is_done = AtomicBool::new(false);
        let pause_count = AtomicU64::new(0);
        let last_written = AtomicU64::new(0);
        Self { paused, resumed, is_done, pause_count, last_written }
    }

    /// Writes one file at a time until the test ends. A number found in one file has already been written to all
    /// earlier files.
    fn write(&self, data: &Path) {
        let name = |file: u64| data.join(format!("file-{file}"));
        let files: Vec<File> = (0..Self::FILES).map(|file| File::create(name(file)).unwrap()).collect();
        for number in 1_u64.. {
            for file in &files {
                let paused = self.resumed.wait_while(self.paused.lock().unwrap(), |paused| *paused).unwrap();
                file.write_all_at(&number.to_le_bytes(), 0).unwrap();
                drop(paused);
            }
            self.last_written.store(number, Ordering::Relaxed);
            if self.is_done.load(Ordering::Relaxed) {
                return;
            }
        }
    }

    /// Runs `test` while the writer is running.
    fn while_writing<T>(&self, data: &Path, test: impl FnOnce() -> T) -> T {
        std::thread::scope(|scope| {
            scope.spawn(|| self.write(data));
            while self.last_written.load(Ordering::Relaxed) < 100 {
                std::thread::yield_now();
            }
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(test));
            self.is_done.store(true, Ordering::Relaxed);
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Asserts that the copy is point-in-time: no file is ahead of the previous one, and the first has reached
    /// `minimum`.
    fn assert_point_in_time(copy: &Path, minimum: u64) {
        let number = |file: u64| {
            let bytes = fs::read(copy.join(format!("file-{file}"))).unwrap();
            u64::from_le_bytes(bytes.try_into().unwrap())
        };
        let numbers: Vec<u64> = (0..Self::FILES).map(number).collect();
        assert!(numbers.is_sorted_by(|a, b| a >= b), "{numbers:?}");
        assert!(numbers[0] - numbers[numbers.len() - 1] <= 1, "{numbers:?}");
        assert!(numbers[0] >= minimum, "{numbers:?} has less than was written before, {minimum}");
    }
}

impl Writers for CountingWriter {
    fn exist(&self) -> bool {
        true
    }

    fn freeze(&self) -> Result<(), String> {
        *self.paused.lock().unwrap() = true;
        self.pause_count.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn thaw(&self) -> Result<(), String> {
        *self.paused.lock().unwrap() = false;
        self.resumed.notify_all();
        Ok(())
    }
}

#[test]
#[ignore = "needs root"]
fn copy_during_writes_is_point_in_time() {
    on_each_file_system(1400, |volumes, dir, _| {
        let originals = [
            volume("pvc-folder", 100),
            image("pvc-ext4", 100, Some(FsType::Ext4)),
            image("pvc-xfs", 300, Some(FsType::Xfs)),
        ];
        for original in originals {
            let data = volumes.provision(&original).unwrap();
            fs::write(data.join("large"), vec![1; 40 << 20]).unwrap();
            for round in 0..3 {
                let counter = CountingWriter::new();
                let name = format!("{}-{round}", original.name.replace("pvc", "snapshot"));
                let ((_scratch, copy), minimum) = counter.while_writing(&data, || {
                    let minimum = counter.last_written.load(Ordering::Relaxed);
                    volumes.copy(&snapshot(&name, &original), &original.name, &counter).unwrap();
                    (extracted(dir, &name), minimum)
                });
                assert_eq!(counter.pause_count.load(Ordering::Relaxed), 1);
                CountingWriter::assert_point_in_time(&copy, minimum);
                assert_eq!(fs::metadata(copy.join("large")).unwrap().len(), 40 << 20);
                volumes.delete(&name, SystemTime::now()).unwrap();
                volumes.empty_trash(SystemTime::now(), std::time::Duration::ZERO).unwrap();
            }
            // Simulate a reboot.
            volumes.close_all().unwrap();
            assert!(volumes.path(&original.name).unwrap().join("large").exists());
        }
    });
}

#[test]
#[ignore = "needs root"]
fn copy_on_full_disk_fails_and_is_cleaned_up() {
    on_each_file_system(400, |volumes, dir, supports_reflink| {
        let original = image("pvc-1", 200, Some(FsType::Ext4));
        let data = volumes.provision(&original).unwrap();
        fs::write(data.join("rows"), vec![1; 150 << 20]).unwrap();
        let ballast = dir.with_file_name("ballast");
        fs::write(&ballast, vec![1; 60 << 20]).unwrap();
        sync(&data);
        sync(dir);
        let before = used_bytes(dir);
        let error = volumes.copy(&snapshot("snapshot-1", &original), "pvc-1", &NoWriters).unwrap_err();
        assert!(matches!(error, VolumeError::NoSpaceForCopy { .. }), "{error}");
        assert!(
            error
                .to_string()
                .starts_with("there is not enough space for a copy of pvc-1 on the file system of")
        );
        if !supports_reflink {
            // ext4 frees blocks when its journal commits. On XFS the space must be free when `copy` returns.
            sync(dir);
        }
        let leaked_bytes = used_bytes(dir).abs_diff(before);
        assert!(leaked_bytes < 2 * MIB, "{leaked_bytes} bytes stay (shares blocks: {supports_reflink})");
        assert_eq!((unfinished_copy_count(dir), volumes.list().unwrap().len()), (0, 1));
        // A target that is too small for the data gives a different error. XFS frees the blocks of a deleted file
        // lazily, but truncation frees them immediately.
        fs::File::create(ballast).unwrap().sync_all().unwrap();
        let small = image("pvc-2", 32, Some(FsType::Ext4));
        let error = volumes.copy(&small, "pvc-1", &NoWriters).unwrap_err();
        assert_eq!(error.to_string(), "the data of pvc-1 does not fit into pvc-2: request more");
        assert_eq!((unfinished_copy_count(dir), volumes.list().unwrap().len()), (0, 1));
    });
}

#[test]
#[ignore = "needs root"]
fn snapshot_restores_to_any_backing_and_size() {
    on_each_file_system(900, |volumes, _, _| {
        let original = volume("pvc-1", 100);
        let files = create_sample_files(&volumes.provision(&original).unwrap());
        volumes.copy(&snapshot("snapshot-1", &original), "pvc-1", &NoWriters).unwrap();
        let specs = [
            volume("pvc-2", 200),
            image("pvc-3", 64, Some(FsType::Ext4)),
            image("pvc-4", 300, Some(FsType::Xfs)),
        ];
        for spec in specs {
            let data = volumes.copy(&spec, "snapshot-1", &NoWriters).unwrap();
            for file in &files {
                assert_eq!(
                    describe_metadata(&data.join(file)),
                    describe_metadata(&volumes.path("pvc-1").unwrap().join(file)),
                    "{}",
                    file.display()
                );
            }
            assert_eq!(volumes.path(&spec.name).unwrap(), data);
            fs::write(data.join("more"), "writable").unwrap();
            assert_eq!(volumes.copy(&spec, "snapshot-1", &NoWriters).unwrap(), data, "it is kept as it is");
            assert!(data.join("more").exists());
        }
    });
}

#[test]
#[ignore = "needs root"]
fn block_device_snapshot_is_sparse() {
    on_each_file_system(400, |volumes, dir, _| {
        let original = image("pvc-1", 64, None);
        volumes.provision(&original).unwrap();
        let device = volumes.device("pvc-1").unwrap();
        let write = |text: &[u8], at| {
            let device = File::options().write(true).open(&device).unwrap();
            device.write_all_at(text, at).unwrap();
        };
        write(b"precious", 32 * MIB);
        let counter = CountingWriter::new();
        let snapshot_path = volumes.copy(&snapshot("snapshot-1", &original), "pvc-1", &counter).unwrap();
        assert_eq!(counter.pause_count.load(Ordering::Relaxed), 1);
        assert!(volumes::tree_size(&snapshot_path).bytes < 8 * MIB, "sparse");
        write(b"replaced", 32 * MIB);
        volumes.copy(&image("pvc-2", 128, None), "snapshot-1", &NoWriters).unwrap();
        let mut restored = File::open(volumes.device("pvc-2").unwrap()).unwrap();
        restored.seek(SeekFrom::Start(32 * MIB)).unwrap();
        let mut text = [0; 8];
        restored.read_exact(&mut text).unwrap();
        assert_eq!(&text, b"precious");
        let metadata = fs::metadata(dir.join("pvc-2/image")).unwrap();
        assert!(metadata.blocks() * 512 >= 128 * MIB, "a volume has all the room that it was promised");
        let error = volumes.copy(&volume("pvc-3", 64), "snapshot-1", &NoWriters).unwrap_err().to_string();
        assert!(error.contains("one has a file system and the other is a block device"), "{error}");
    });
}

/// Writers that either fail to pause or cancel the copy.
struct FailingWriters {
    pause_error: Option<&'static str>,
}

impl Writers for FailingWriters {
    fn exist(&self) -> bool {
        true
    }

    fn freeze(&self) -> Result<(), String> {
        self.pause_error.map_or(Ok(()), |message| Err(message.to_owned()))
    }

    fn thaw(&self) -> Result<(), String> {
        Ok(())
    }

    fn is_copy_wanted(&self) -> bool {
        self.pause_error.is_some()
    }
}

#[test]
#[ignore = "needs root"]
fn failed_or_interrupted_copy_is_cleaned_up() {
    on_each_file_system(400, |volumes, dir, supports_reflink| {
        let original = volume("pvc-1", 64);
        let data = volumes.provision(&original).unwrap();
        fs::write(data.join("rows"), vec![1; 8 << 20]).unwrap();
        let take_snapshot =
            |writers: &dyn Writers| volumes.copy(&snapshot("snapshot-1", &original), "pvc-1", writers);
        let error = take_snapshot(&FailingWriters { pause_error: Some("the database said no") })
            .unwrap_err()
            .to_string();
        assert_eq!(error, "the database said no");
        if !supports_reflink {
            assert!(matches!(
                take_snapshot(&FailingWriters { pause_error: None }),
                Err(VolumeError::Cancelled)
            ));
        }
        assert_eq!((unfinished_copy_count(dir), volumes.list().unwrap().len()), (0, 1));
        // Simulate a power failure.
        fs::create_dir_all(dir.join(".copying/snapshot-1/data/half")).unwrap();
        assert_eq!(volumes.list().unwrap().len(), 1);
        volumes.remove_unfinished_copies().unwrap();
        assert_eq!(unfinished_copy_count(dir), 0);
        let missing = volumes.copy(&volume("pvc-3", 64), "pvc-2", &NoWriters).unwrap_err();
        assert!(matches!(missing, VolumeError::Missing { .. }), "{missing}");
    });
}
