//! Tests image-backed volumes with real loop devices. Each test has a private mount namespace, so a failing test leaks
//! no mounts.

#[path = "../common/mod.rs"]
mod common;
mod failures;
mod lost_disks;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use common::in_mount_namespace;
use volumes::{Backing, FsType, VolumeError, VolumeSpec, Volumes};

const MIB: u64 = 1 << 20;

/// A volume directory whose loop devices are detached on drop, even if the test fails.
struct Disk {
    volumes: Volumes,
    dir: PathBuf,
}

impl Disk {
    fn open(dir: &Path) -> Self {
        Self { volumes: Volumes::open(&dir.join("volumes")).unwrap(), dir: dir.join("volumes") }
    }

    /// Waits until none of the images has a loop device. Other tests scan all devices, which briefly holds each one
    /// open.
    fn assert_no_loop_devices(&self) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !self.loop_devices().is_empty() {
            assert!(Instant::now() < deadline, "{:?} stay", self.loop_devices());
        }
    }

    /// Returns the backing file of each loop device attached to one of this disk's images.
    fn loop_devices(&self) -> Vec<String> {
        let all = fs::read_dir("/sys/block").unwrap().map(|entry| entry.unwrap().path());
        let file = |device: PathBuf| fs::read_to_string(device.join("loop/backing_file")).ok();
        all.filter_map(file).filter(|file| file.contains(self.dir.to_str().unwrap())).collect()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let closed = self.volumes.close_all();
        if !std::thread::panicking() {
            closed.unwrap();
            self.assert_no_loop_devices();
        }
    }
}

/// Runs `test` with its own `Disk`.
fn with_disk(test: impl FnOnce(&Disk) + Send) {
    in_mount_namespace(|dir| test(&Disk::open(dir)));
}

fn image(name: &str, mib: u64, fs_type: Option<FsType>) -> VolumeSpec {
    VolumeSpec {
        name: name.into(),
        capacity_bytes: mib * MIB,
        namespace: "default".into(),
        claim: "data-db-0".into(),
        backing: Backing::Image,
        fs_type,
        ..VolumeSpec::default()
    }
}

fn ext4(name: &str, mib: u64) -> VolumeSpec {
    image(name, mib, Some(FsType::Ext4))
}

fn available(path: &Path) -> u64 {
    let stat = nix::sys::statvfs::statvfs(path).unwrap();
    stat.blocks_available() * stat.fragment_size()
}

fn mountinfo_line(path: &Path) -> Option<String> {
    let mountinfo = fs::read_to_string("/proc/thread-self/mountinfo").unwrap();
    mountinfo.lines().find(|line| line.contains(&format!(" {} ", path.display()))).map(str::to_owned)
}

/// Whether this process has CAP_SYS_RESOURCE (24), as root has outside of containers.
fn has_cap_sys_resource() -> bool {
    let status = fs::read_to_string("/proc/thread-self/status").unwrap();
    let caps = status.lines().find_map(|line| line.strip_prefix("CapEff:")).unwrap();
    u64::from_str_radix(caps.trim(), 16).unwrap() & (1 << 24) != 0
}

/// Writes until even small writes fail with ENOSPC. Returns the number of bytes written.
fn fill(path: &Path) -> u64 {
    let mut file = File::create(path).unwrap();
    let mut written = 0;
    for size in [1 << 20, 1 << 12, 1 << 10] {
        let block = vec![7; size];
        let error = loop {
            match file.write(&block) {
                Ok(bytes) => written += bytes as u64,
                Err(error) => break error,
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
    written
}

#[test]
#[ignore = "needs root"]
fn full_image_uses_no_extra_host_space() {
    with_disk(|disk| {
        let data = disk.volumes.provision(&ext4("pvc-1", 32)).unwrap();
        assert_eq!(data, disk.dir.join("pvc-1/mount/data"));
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0, "databases want an empty folder");
        let file = fs::metadata(disk.dir.join("pvc-1/image")).unwrap();
        assert_eq!((file.len(), file.mode() & 0o7777), (32 * MIB, 0o600));
        assert!(file.blocks() * 512 >= 32 * MIB, "all of it is allocated");
        assert_eq!(disk.volumes.allocated(), file.blocks() * 512);
        for private_dir in ["pvc-1", "pvc-1/mount"] {
            let mode = fs::metadata(disk.dir.join(private_dir)).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{private_dir}");
        }
        let written = fill(&data.join("rows"));
        assert!((16 * MIB..=32 * MIB).contains(&written), "{written}");
        let blocks = fs::metadata(disk.dir.join("pvc-1/image")).unwrap().blocks();
        assert!(blocks <= file.blocks() + 64, "the host gave no more than before");
        let used = disk.volumes.used("pvc-1").unwrap().unwrap();
        assert!((written..=32 * MIB).contains(&used), "{used}");
    });
}

#[test]
#[ignore = "needs root"]
fn image_on_tmpfs_is_fully_allocated() {
    in_mount_namespace(|dir| {
        let mounted = std::process::Command::new("mount").args(["-t", "tmpfs", "disk"]).arg(dir).status();
        assert!(mounted.unwrap().success());
        let disk = Disk::open(dir);
        disk.volumes.provision(&ext4("pvc-1", 32)).unwrap();
        assert!(disk.volumes.allocated() >= 32 * MIB);
    });
}

#[test]
#[ignore = "needs root"]
fn image_is_remounted_at_same_path_after_reboot() {
    with_disk(|disk| {
        let data = disk.volumes.provision(&ext4("pvc-1", 16)).unwrap();
        fs::write(data.join("row"), "1").unwrap();
        disk.volumes.close_all().unwrap();
        disk.assert_no_loop_devices();
        assert!(!data.exists(), "nobody writes to the host's disk meanwhile");
        assert_eq!(disk.volumes.used("pvc-1").unwrap(), None);
        assert_eq!(disk.volumes.path("pvc-1").unwrap(), data);
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "1");
        // A second `Volumes` instance reuses the same device.
        let other = Volumes::open(&disk.dir).unwrap();
        assert_eq!(other.path("pvc-1").unwrap(), data);
        assert_eq!(disk.loop_devices().len(), 1);
    });
}

#[test]
#[ignore = "needs root"]
fn retry_of_interrupted_image_creation_reuses_its_space() {
    with_disk(|outer| {
        let disk = Disk::open(&outer.volumes.provision(&ext4("pvc-0", 64)).unwrap());
        fs::create_dir(disk.dir.join("pvc-1")).unwrap();
        let partial_image = File::create(disk.dir.join("pvc-1/image.new")).unwrap();
        nix::fcntl::fallocate(&partial_image, nix::fcntl::FallocateFlags::empty(), 0, 32 << 20).unwrap();
        let data = disk.volumes.provision(&ext4("pvc-1", 32)).unwrap();
        assert!(data.is_dir() && !disk.dir.join("pvc-1/image.new").exists());
    });
}

#[test]
#[ignore = "needs root"]
fn file_system_expands_online() {
    with_disk(|disk| {
        for (name, fs_type, before, after) in
            [("pvc-1", FsType::Ext4, 32, 96), ("pvc-2", FsType::Xfs, 300, 400)]
        {
            let data = disk.volumes.provision(&image(name, before, Some(fs_type))).unwrap();
            let mut open = File::create(data.join("row")).unwrap();
            let available_before = available(&data);
            disk.volumes.grow(name, after * MIB).unwrap();
            let grown = disk.volumes.grow_file_system(name);
            if fs_type == FsType::Ext4 && !has_cap_sys_resource() {
                // Without the capability, as in a container, the error names it.
                let error = grown.unwrap_err().to_string();
                assert!(error.ends_with("needs CAP_SYS_RESOURCE to grow an ext4 that is mounted"), "{error}");
                continue;
            }
            grown.unwrap();
            let gained = available(&data) - available_before;
            assert!(gained > (after - before) * MIB * 8 / 10, "{name}: {gained}");
            open.write_all(b"still open").unwrap();
            open.sync_all().unwrap();
            // Repeating the expansion, as after a crash, is a no-op. A smaller size does not shrink the volume.
            disk.volumes.grow(name, after * MIB).unwrap();
            disk.volumes.grow_file_system(name).unwrap();
            disk.volumes.grow(name, MIB).unwrap();
            assert_eq!(disk.volumes.list().unwrap().len(), if name == "pvc-1" { 1 } else { 2 });
            let spec = disk.volumes.list().unwrap().pop().unwrap().spec.unwrap();
            assert_eq!(spec.capacity_bytes, after * MIB);
        }
    });
}

#[test]
#[ignore = "needs root"]
fn block_device_has_requested_size_and_expands() {
    with_disk(|disk| {
        let path = disk.volumes.provision(&image("pvc-1", 8, None)).unwrap();
        assert_eq!(path, disk.dir.join("pvc-1/image"));
        let device = disk.volumes.device("pvc-1").unwrap();
        assert_eq!(disk.volumes.device("pvc-1").unwrap(), device, "one device for one image");
        let mut open = OpenOptions::new().read(true).write(true).open(&device).unwrap();
        assert_eq!(open.seek(io::SeekFrom::End(0)).unwrap(), 8 * MIB);
        disk.volumes.grow("pvc-1", 16 * MIB).unwrap();
        disk.volumes.grow_file_system("pvc-1").unwrap();
        let grown = OpenOptions::new().read(true).open(&device).unwrap().seek(io::SeekFrom::End(0)).unwrap();
        assert_eq!(grown, 16 * MIB);
        assert!(matches!(disk.volumes.path("pvc-1"), Err(VolumeError::Missing { .. })), "it has no files");
        // The user of the device cannot deallocate its blocks.
        let discarded = std::process::Command::new("blkdiscard").arg(&device).output().unwrap();
        assert!(!discarded.status.success(), "{discarded:?}");
        assert!(fs::metadata(disk.dir.join("pvc-1/image")).unwrap().blocks() * 512 >= 16 * MIB);
    });
}

#[test]
#[ignore = "needs root"]
fn image_is_deleted_only_when_unused_and_can_be_undeleted() {
    with_disk(|disk| {
        let data = disk.volumes.provision(&ext4("pvc-1", 16)).unwrap();
        let mut open = File::create(data.join("row")).unwrap();
        let error = disk.volumes.delete("pvc-1", SystemTime::now()).unwrap_err();
        assert!(matches!(error, VolumeError::InUse { .. }), "{error}");
        open.write_all(b"1").unwrap();
        drop(open);
        assert!(disk.volumes.delete("pvc-1", SystemTime::now()).unwrap());
        disk.assert_no_loop_devices();
        assert!(disk.volumes.used_in_trash(&disk.volumes.trash().unwrap()[0]) >= 16 * MIB);
        disk.volumes.undelete("pvc-1").unwrap();
        assert_eq!(fs::read_to_string(disk.volumes.path("pvc-1").unwrap().join("row")).unwrap(), "1");
    });
}

#[test]
#[ignore = "needs root"]
fn mount_options_are_applied_and_invalid_ones_reported() {
    with_disk(|disk| {
        let options = vec!["noatime,nofail,x-systemd.growfs,diratime".to_owned(), "commit=17".to_owned()];
        let data =
            disk.volumes.provision(&VolumeSpec { mount_options: options, ..ext4("pvc-1", 16) }).unwrap();
        let mounted = mountinfo_line(data.parent().unwrap()).unwrap();
        assert!(mounted.contains("noatime") && mounted.contains("commit=17"), "{mounted}");
        assert!(mounted.contains("noinit_itable"), "the image would become sparse: {mounted}");
        let wrong = VolumeSpec { mount_options: vec!["colour=red".into()], ..ext4("pvc-2", 16) };
        let error = disk.volumes.provision(&wrong).unwrap_err().to_string();
        assert!(
            error.starts_with("cannot mount the ext4 of volume pvc-2 with options \"colour=red\":"),
            "{error}"
        );
        assert!(!disk.dir.join("pvc-2").exists(), "it takes no room");
    });
}

#[test]
#[ignore = "needs root"]
fn existing_volume_keeps_data_when_mount_fails() {
    with_disk(|disk| {
        let spec = ext4("pvc-1", 16);
        let wrong = VolumeSpec { mount_options: vec!["colour=red".into()], ..spec.clone() };
        fs::write(disk.volumes.provision(&spec).unwrap().join("row"), "1").unwrap();
        for has_metadata_file in [true, false] {
            disk.volumes.close_all().unwrap();
            if !has_metadata_file {
                fs::remove_file(disk.dir.join("pvc-1/volume.json")).unwrap();
            }
            let error = disk.volumes.provision(&wrong).unwrap_err();
            assert!(matches!(error, VolumeError::Mount { .. }), "{error}");
            let data = disk.volumes.provision(&spec).unwrap();
            assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "1");
        }
    });
}
