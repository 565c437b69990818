//! Tests with completely full disks and failing disks.

use super::*;

/// Returns the spec of a directory-backed volume.
fn directory_volume(name: &str) -> VolumeSpec {
    VolumeSpec { backing: Backing::Directory, fs_type: None, ..ext4(name, 1) }
}

/// Returns a 32 MiB disk that is too full even for a new directory. It holds `volumes`, each with a `row` file.
fn full_disk(outer: &Disk, volumes: &[&str]) -> Disk {
    let small = outer.volumes.provision(&ext4("pvc-0", 32)).unwrap();
    let disk = Disk::open(&small);
    for name in volumes {
        fs::write(disk.volumes.provision(&directory_volume(name)).unwrap().join("row"), name).unwrap();
    }
    fill(&small.join("rest"));
    // The file system reserves some space for new directories.
    let first_failure =
        (0..5000).find_map(|number| fs::create_dir(small.join(format!("more-{number}"))).err());
    assert_eq!(first_failure.expect("a full disk").kind(), io::ErrorKind::StorageFull);
    disk
}

fn read_row(disk: &Disk, name: &str) -> String {
    fs::read_to_string(disk.volumes.path(name).unwrap().join("row")).unwrap()
}

#[test]
#[ignore = "needs root"]
fn delete_undelete_and_purge_work_on_full_disk() {
    with_disk(|outer| {
        let disk = full_disk(outer, &["pvc-1", "pvc-2"]);
        let now = SystemTime::now();
        assert!(disk.volumes.delete("pvc-1", now).unwrap());
        assert!(disk.volumes.delete("pvc-2", now).unwrap());
        disk.volumes.undelete("pvc-1").unwrap();
        assert_eq!(read_row(&disk, "pvc-1"), "pvc-1");
        disk.volumes.reassign(&directory_volume("pvc-1")).unwrap();
        assert_eq!(disk.volumes.empty_trash(now, Duration::ZERO).unwrap().len(), 1);
        disk.volumes.provision(&directory_volume("pvc-3")).unwrap();
    });
}

#[test]
#[ignore = "needs root"]
fn late_deletion_on_full_disk_keeps_the_time_of_the_data() {
    with_disk(|outer| {
        let disk = full_disk(outer, &["pvc-1"]);
        let released = SystemTime::UNIX_EPOCH + Duration::from_secs(5);
        disk.volumes.set_end_of_writes("pvc-1", released).unwrap();
        assert!(disk.volumes.delete("pvc-1", SystemTime::now()).unwrap());
        assert_eq!(SystemTime::from(disk.volumes.trash().unwrap()[0].to_copy().version.time), released);
    });
}

#[test]
#[ignore = "needs root"]
fn failed_expansion_on_full_disk_changes_nothing() {
    with_disk(|outer| {
        let disk = full_disk(outer, &["pvc-1"]);
        let failure = disk.volumes.grow("pvc-1", 2 * MIB).unwrap_err();
        let VolumeError::Io { error, .. } = &failure else { panic!("{failure}") };
        assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{failure}");
        assert_eq!(disk.volumes.describe("pvc-1").unwrap(), directory_volume("pvc-1"));
        assert_eq!(read_row(&disk, "pvc-1"), "pvc-1");
        let entries = fs::read_dir(disk.dir.join("pvc-1")).unwrap().count();
        assert_eq!(entries, 2, "nothing stays of the attempt");
    });
}

#[test]
#[ignore = "needs root"]
fn provisioning_on_full_disk_fails_and_is_cleaned_up() {
    with_disk(|outer| {
        let small = outer.volumes.provision(&ext4("pvc-0", 64)).unwrap();
        let disk = Disk::open(&small);
        let failure = disk.volumes.provision(&ext4("pvc-1", 53)).unwrap_err().to_string();
        assert!(failure.starts_with("volume pvc-1 needs 53Mi more, but only "), "{failure}");
        assert!(failure.ends_with("is reserved for the host): free space, or request less"), "{failure}");
        disk.volumes.provision(&ext4("pvc-2", 16)).unwrap();
        let failure = disk.volumes.grow("pvc-2", 53 * MIB).unwrap_err().to_string();
        assert!(failure.starts_with("volume pvc-2 needs 37Mi more"), "{failure}");
        assert_eq!(fs::metadata(disk.dir.join("pvc-2/image")).unwrap().len(), 16 * MIB);
        fill(&small.join("rest"));
        // The file system reserves some space for new directories, so exhaust that too.
        let first_failure = (3..5000).find_map(|n| {
            let spec =
                VolumeSpec { backing: Backing::Directory, fs_type: None, ..ext4(&format!("pvc-{n}"), 1) };
            disk.volumes.provision(&spec).err().map(|failure| (spec.name, failure))
        });
        let (name, failure) = first_failure.expect("a full disk");
        assert!(matches!(failure, VolumeError::Io { .. }), "{failure}");
        assert!(
            disk.volumes.list().unwrap().iter().all(|volume| volume.name != name),
            "nothing stays of {name}"
        );
        // A preallocated volume keeps its space.
        let data = disk.volumes.path("pvc-2").unwrap();
        let mut row = File::create(data.join("row")).unwrap();
        row.write_all(&vec![1; 8 << 20]).unwrap();
        row.sync_all().unwrap();
    });
}

/// A disk that fails once its host file system is full. Unlike a volume image it is a sparse file, so its file system
/// accepts writes that it cannot persist.
struct FailingDisk<'o> {
    host_dir: PathBuf,
    disk: Option<Disk>,
    _outer: &'o Disk,
}

impl<'o> FailingDisk<'o> {
    /// Creates a disk that is still healthy.
    fn new(outer: &'o Disk) -> Self {
        let host_dir = outer.volumes.provision(&ext4("pvc-0", 64)).unwrap();
        let sparse = host_dir.join("sparse");
        File::create(&sparse).unwrap().set_len(128 * MIB).unwrap();
        // With an uninitialized journal, each commit allocates new blocks.
        run("mkfs.ext4", &["-q", "-F", "-J", "size=32", "-E", "lazy_journal_init=1"], &[&sparse]);
        fs::create_dir(host_dir.join("disk")).unwrap();
        let mut this = Self { host_dir, disk: None, _outer: outer };
        this.mount();
        this
    }

    fn mount(&mut self) {
        let mount_point = self.host_dir.join("disk");
        run("mount", &["-o", "loop"], &[&self.host_dir.join("sparse"), &mount_point]);
        self.disk = Some(Disk::open(&mount_point));
    }

    fn volumes(&self) -> &Volumes {
        &self.disk.as_ref().expect("it is mounted").volumes
    }

    /// Fills the host file system, so that writes to new blocks fail.
    fn fail(&self) {
        let filler_dir = self.host_dir.join("rest");
        fs::create_dir(&filler_dir).unwrap();
        let sync = |dir: &Path| rustix::fs::syncfs(File::open(dir).unwrap()).unwrap();
        sync(&self.host_dir.join("disk"));
        sync(&self.host_dir);
        // Writeback releases some reserved space, so fill repeatedly.
        while fill(&filler_dir.join(fs::read_dir(&filler_dir).unwrap().count().to_string())) > 0 {
            sync(&self.host_dir);
        }
    }

    /// Repairs and remounts the disk. Only persisted data remains.
    fn repair(&mut self) {
        self.disk = None;
        run("umount", &[], &[&self.host_dir.join("disk")]);
        fs::remove_dir_all(self.host_dir.join("rest")).unwrap();
        let check =
            std::process::Command::new("e2fsck").arg("-fy").arg(self.host_dir.join("sparse")).output();
        let check = check.unwrap();
        assert!(check.status.code().is_some_and(|code| code < 4), "it is mended: {check:?}");
        self.mount();
    }
}

#[test]
#[ignore = "needs root"]
fn provisioning_succeeds_only_once_durable() {
    with_disk(|outer| {
        let mut disk = FailingDisk::new(outer);
        disk.fail();
        let name = |number: u32| format!("pvc-{number}");
        // Not every write needs a new block, so some succeed. Each reported success must be durable.
        let created = (1..1000).take_while(|number| {
            match disk.volumes().provision(&directory_volume(&name(*number))) {
                Ok(_) => true,
                Err(VolumeError::Io { .. }) => false,
                Err(other) => panic!("{other}"),
            }
        });
        let created = created.count() as u32;
        assert!(created < 999, "the disk has not failed");
        disk.repair();
        for number in 1..=created {
            disk.volumes().path(&name(number)).unwrap();
        }
    });
}

#[test]
#[ignore = "needs root"]
fn disk_failure_during_delete_or_undelete_loses_no_volume() {
    with_disk(|outer| {
        for is_undelete in [false, true] {
            let mut disk = FailingDisk::new(outer);
            let data = disk.volumes().provision(&directory_volume("pvc-1")).unwrap();
            fs::write(data.join("row"), "1").unwrap();
            if is_undelete {
                disk.volumes().delete("pvc-1", SystemTime::now()).unwrap();
            }
            disk.fail();
            let failure = match is_undelete {
                false => disk.volumes().delete("pvc-1", SystemTime::now()).map(drop),
                true => disk.volumes().undelete("pvc-1"),
            };
            assert!(matches!(failure, Err(VolumeError::Io { .. })), "{failure:?}");
            disk.repair();
            let listed = disk.volumes().list().unwrap();
            let trash = disk.volumes().trash().unwrap();
            assert_eq!(
                (listed.len(), trash.len()),
                if is_undelete { (0, 1) } else { (1, 0) },
                "it is where it was"
            );
            if is_undelete {
                disk.volumes().undelete("pvc-1").unwrap();
            }
            assert_eq!(fs::read_to_string(disk.volumes().path("pvc-1").unwrap().join("row")).unwrap(), "1");
            drop(disk);
            outer.volumes.close_all().unwrap();
            outer.volumes.delete("pvc-0", SystemTime::now()).unwrap();
        }
    });
}

#[test]
#[ignore = "needs root"]
fn expansion_and_copy_fail_cleanly_on_failing_disk() {
    with_disk(|outer| {
        let mut disk = FailingDisk::new(outer);
        let data = disk.volumes().provision(&directory_volume("pvc-1")).unwrap();
        fs::write(data.join("row"), "1").unwrap();
        disk.fail();
        let snapshot = VolumeSpec {
            snapshot: Some(volumes::SnapshotSource { volume: "pvc-1".into(), taken_at: 0 }),
            ..directory_volume("snapshot-1")
        };
        let failure = disk.volumes().copy(&snapshot, "pvc-1", &volumes::NoWriters).unwrap_err();
        assert!(matches!(failure, VolumeError::Io { .. }), "{failure}");
        let failure = disk.volumes().grow("pvc-1", 2 * MIB).unwrap_err();
        assert!(matches!(failure, VolumeError::Io { .. }), "{failure}");
        disk.repair();
        assert_eq!(disk.volumes().list().unwrap().len(), 1, "there is no snapshot");
        assert_eq!(disk.volumes().describe("pvc-1").unwrap(), directory_volume("pvc-1"));
        assert_eq!(fs::read_to_string(disk.volumes().path("pvc-1").unwrap().join("row")).unwrap(), "1");
        disk.volumes().remove_unfinished_copies().unwrap();
        disk.volumes().copy(&snapshot, "pvc-1", &volumes::NoWriters).unwrap();
        disk.volumes().grow("pvc-1", 2 * MIB).unwrap();
    });
}

/// Truncates a mounted image, then writes more data than the remainder can hold.
fn truncate_mounted_image(image: &Path) {
    let mount = image.with_file_name("mount");
    // Freeze first: a write in flight during truncation would extend the file again.
    run("fsfreeze", &["--freeze"], &[&mount]);
    OpenOptions::new().write(true).open(image).unwrap().set_len(8 * MIB).unwrap();
    let mut devices = fs::read_dir("/sys/block").unwrap().map(|entry| entry.unwrap().path());
    let is_backed_by_image = |device: &PathBuf| {
        let file = fs::read_to_string(device.join("loop/backing_file"));
        file.is_ok_and(|file| Path::new(file.trim_end()) == image)
    };
    let device = devices.find(is_backed_by_image).expect("it has a device");
    run("losetup", &["--set-capacity"], &[&Path::new("/dev").join(device.file_name().unwrap())]);
    run("fsfreeze", &["--unfreeze"], &[&mount]);
    // This fails only if an earlier write has already hit the end of the device.
    let _ = fs::write(mount.join("more"), vec![7; 6 << 20]);
}

/// Reports no writers, and truncates the image in a staging directory once all data has been copied.
struct TruncateAfterCopy(PathBuf);

impl volumes::Writers for TruncateAfterCopy {
    fn exist(&self) -> bool {
        false
    }

    fn freeze(&self) -> Result<(), String> {
        Ok(())
    }

    fn thaw(&self) -> Result<(), String> {
        truncate_mounted_image(&self.0.read_dir().unwrap().next().unwrap().unwrap().path().join("image"));
        Ok(())
    }
}

#[test]
#[ignore = "needs root"]
fn copy_fails_if_image_sync_fails() {
    with_disk(|disk| {
        let data = disk.volumes.provision(&directory_volume("pvc-1")).unwrap();
        fs::write(data.join("rows"), vec![7; 16 << 20]).unwrap();
        let writers = TruncateAfterCopy(disk.dir.join(".copying"));
        let failure = disk.volumes.copy(&ext4("pvc-2", 32), "pvc-1", &writers).unwrap_err();
        assert!(matches!(failure, VolumeError::Io { action: "sync", .. }), "{failure}");
        assert_eq!(disk.volumes.list().unwrap().len(), 1);
        let copy = disk.volumes.copy(&ext4("pvc-2", 32), "pvc-1", &volumes::NoWriters).unwrap();
        assert_eq!(fs::metadata(copy.join("rows")).unwrap().len(), 16 << 20);
    });
}

#[test]
#[ignore = "needs root"]
fn sync_reports_lost_writes_before_unmount() {
    with_disk(|disk| {
        let data = disk.volumes.provision(&ext4("pvc-1", 32)).unwrap();
        disk.volumes.sync("pvc-1").unwrap();
        fs::write(data.join("rows"), vec![7; 16 << 20]).unwrap();
        truncate_mounted_image(&disk.dir.join("pvc-1/image"));
        let failure = disk.volumes.sync("pvc-1").unwrap_err();
        assert!(matches!(failure, VolumeError::Io { action: "sync", .. }), "{failure}");
    });
}

fn run(program: &str, args: &[&str], paths: &[&Path]) {
    let output = std::process::Command::new(program).args(args).args(paths).output().unwrap();
    assert!(output.status.success(), "{program}: {output:?}");
}
