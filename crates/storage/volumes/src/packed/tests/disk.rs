//! A file system of its own with one volume, and random changes to that.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use nix::sched::{CloneFlags, unshare};
use rand::prelude::*;
use rustix::fs::{FallocateFlags, OFlags, XattrFlags, fallocate, lgetxattr, lsetxattr};

use crate::copy::round::Limits;
use crate::packed::is_packed;
use crate::persistent::tests::spec;
use crate::{
    Backing, FsType, NoWriters, ReplaceRequest, ReplaceStep, SnapshotSource, VolumeError, VolumeSpec,
    Volumes, Writers,
};

pub(super) const MIB: u64 = 1 << 20;
pub(super) const PAGE: u64 = 8 << 10;
pub(super) type Kind = (Backing, Option<FsType>);
pub(super) const DIRECTORY: Kind = (Backing::Directory, None);
pub(super) const KINDS: [Kind; 3] = [DIRECTORY, (Backing::Image, Some(FsType::Ext4)), (Backing::Image, None)];

/// Writers that call a function with true just before they freeze, and with false when they thaw.
pub(super) struct Pods<'a>(pub(super) &'a dyn Fn(bool));

impl Writers for Pods<'_> {
    fn exist(&self) -> bool {
        true
    }

    fn freeze(&self) -> Result<(), String> {
        self.0(true);
        Ok(())
    }

    fn thaw(&self) -> Result<(), String> {
        self.0(false);
        Ok(())
    }
}

pub(super) struct Disk {
    pub(super) volumes: Volumes,
    pub(super) spec: VolumeSpec,
    pub(super) dir: tempfile::TempDir,
}

pub(super) fn shell(dir: &Path, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

impl Disk {
    pub(super) fn new(file_system: &str, (backing, fs_type): Kind, mib: u64) -> Self {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let options = if file_system == "ext4" { "-b 4096" } else { "" };
        shell(dir.path(), "mount --make-rprivate /; mkdir mount; truncate -s 400M image");
        shell(dir.path(), &format!("mkfs.{file_system} {options} -q image; mount -o loop image mount"));
        let volumes = Volumes::open(&dir.path().join("mount/volumes")).unwrap();
        let spec = VolumeSpec { backing, fs_type, capacity_bytes: mib * MIB, ..spec("live") };
        volumes.provision(&spec).unwrap();
        Self { volumes, spec, dir }
    }

    pub(super) fn reboot(&mut self) {
        self.volumes.close_all().unwrap();
        self.volumes = Volumes::open(&self.dir.path().join("none")).unwrap();
        shell(self.dir.path(), "umount mount; mount -o loop image mount");
        self.volumes = Volumes::open(&self.dir.path().join("mount/volumes")).unwrap();
        self.volumes.remove_unfinished_copies().unwrap();
    }

    /// Returns the path that pods write to.
    pub(super) fn data(&self) -> PathBuf {
        if self.spec.is_device() { self.volumes.device("live") } else { self.volumes.path("live") }.unwrap()
    }

    pub(super) fn table(&self) -> File {
        open(&if self.spec.is_device() { self.data() } else { self.data().join("table") }).unwrap()
    }

    pub(super) fn snapshot_spec(&self, name: &str) -> VolumeSpec {
        let snapshot = Some(SnapshotSource { volume: "live".into(), taken_at: 0 });
        let backing = if self.spec.is_device() { Backing::Image } else { Backing::Directory };
        VolumeSpec { name: name.into(), snapshot, backing, fs_type: None, ..self.spec.clone() }
    }

    pub(super) fn snapshot(&self, name: &str, pods: &dyn Fn(bool)) -> Result<PathBuf, VolumeError> {
        self.volumes.copy(&self.snapshot_spec(name), "live", &Pods(pods))
    }

    pub(super) fn step(&self, staged: &str, step: ReplaceStep) -> Result<(), VolumeError> {
        let staged = VolumeSpec { name: staged.into(), ..self.spec.clone() };
        let request = ReplaceRequest {
            volume: "live".into(),
            staged,
            step,
            is_disposable: false,
            kept_paths: Vec::new(),
        };
        self.volumes.replace(&request, None, &NoWriters)
    }

    pub(super) fn commit(&self, staged: &str, operation: &str) -> Result<(), VolumeError> {
        self.step(staged, ReplaceStep::Commit { operation: operation.into(), keep_empty: true })
    }

    pub(super) fn empty_trash(&self) {
        self.volumes.empty_trash(SystemTime::now(), Duration::ZERO).unwrap();
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.volumes.sync("live").unwrap();
        self.volumes.space().unwrap().available
    }

    pub(super) fn contents(&self, name: &str) -> Contents {
        self.volumes.flush_device("live").unwrap();
        let dir = self.volumes.dir.join(name);
        if name == "live" || !is_packed(&dir) {
            return contents(&self.volumes.data_path(name).unwrap());
        }
        let packed = self.volumes.open_packed(&dir).unwrap();
        let scratch = tempfile::tempdir_in(self.dir.path()).unwrap();
        let out = scratch.path().join("out");
        if packed.is_image() { File::create(&out).map(drop) } else { fs::create_dir(&out) }.unwrap();
        packed.unpack(&out, &Limits::new(0, &NoWriters)).unwrap();
        contents(&out)
    }

    /// Fills the disk until `bytes` are free, apart from the headroom.
    pub(super) fn leave_free(&self, bytes: u64) {
        shell(self.dir.path(), "rm -f mount/ballast");
        let ballast = self.free_bytes() - self.volumes.headroom().unwrap() - bytes;
        shell(self.dir.path(), &format!("fallocate -l {ballast} mount/ballast"));
    }

    /// Changes a few bytes of a file on the disk, without the file system's knowledge.
    pub(super) fn damage_block(&self, file: &File, offset: u64) {
        file.sync_all().unwrap();
        let size = file.metadata().unwrap().len();
        let open = fs_tree::OpenFile { file: file.try_clone().unwrap(), path: PathBuf::new(), size };
        let extents = write_tracking::extents(&open).unwrap();
        let extent = extents.iter().find(|extent| (extent.start..extent.end).contains(&offset)).unwrap();
        let image = File::options().write(true).open(self.dir.path().join("image")).unwrap();
        image.write_all_at(b"rotten", extent.physical + offset - extent.start).unwrap();
        fs_tree::drop_cache(file);
    }

    /// Applies random operations, some of which fail because of earlier ones.
    pub(super) fn change(&self, random: &mut StdRng) {
        let data = self.data();
        for _ in 0..12 {
            if self.spec.is_device() {
                let length = random.random_range(1..99_000);
                let offset = random.random_range(0..self.spec.capacity_bytes - MIB);
                self.table().write_all_at(&bytes(random, length), offset).unwrap();
            } else {
                let _ = change(&data, random);
            }
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = self.volumes.close_all();
        let _ = crate::unmount_below(self.dir.path());
    }
}

fn open(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    let flags = OFlags::NOFOLLOW.bits().cast_signed();
    File::options().read(true).write(true).create(true).truncate(false).custom_flags(flags).open(path)
}

fn bytes(random: &mut StdRng, length: u64) -> Vec<u8> {
    let mut bytes = vec![0; length as usize];
    if random.random_ratio(5, 6) {
        bytes.iter_mut().step_by(97).for_each(|byte| *byte = random.random());
    }
    bytes
}

fn change(data: &Path, random: &mut StdRng) -> io::Result<()> {
    let [path, other] =
        [(); 2].map(|()| data.join(["a", "b", "c", "d", "d/a", "d/b", "c/a"].choose(random).unwrap()));
    let scale = *[100, 20_000, 2 * MIB].choose(random).unwrap();
    let offset = random.random_range(0..scale);
    let length = random.random_range(1..scale / 4);
    let range =
        |mode| Ok(fallocate(open(&path)?, mode, offset / PAGE * PAGE, length.next_multiple_of(PAGE))?);
    match random.random_range(0..22) {
        0 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
        1 | 2 => fs::rename(path, other),
        3 => fs::hard_link(path, other),
        4 => symlink(format!("missing/{offset}"), path),
        5 => fs::create_dir(&path).or_else(|_| fs::remove_file(&path).and_then(|()| fs::create_dir(&path))),
        6 | 7 => open(&path)?.set_len(offset),
        8 => Ok(fallocate(
            open(&path)?,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            offset,
            length,
        )?),
        9 => range(FallocateFlags::ZERO_RANGE),
        10 => range(FallocateFlags::COLLAPSE_RANGE),
        11 => fs::set_permissions(path, Permissions::from_mode(offset as u32 & 0o7777)),
        12 => Ok(lsetxattr(path, "user.note", &offset.to_le_bytes(), XattrFlags::empty())?),
        _ => open(&path)?.write_all_at(&bytes(random, length), offset),
    }
}

/// The metadata and the bytes of each path.
#[derive(Clone, PartialEq)]
pub(super) struct Contents(BTreeMap<PathBuf, (String, Vec<u8>)>);

impl std::fmt::Debug for Contents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|(path, (meta, data))| {
            writeln!(f, "{} {meta} {} {:x}", path.display(), data.len(), blocks::hash::fingerprint(0, data))
        })
    }
}

pub(super) fn contents(root: &Path) -> Contents {
    let mut found = BTreeMap::new();
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let stat = path.symlink_metadata().unwrap();
        let mut note = [0_u8; 8];
        pending.extend(fs::read_dir(&path).into_iter().flatten().map(|entry| entry.unwrap().path()));
        let _ = lgetxattr(&path, "user.note", &mut note[..]);
        let meta =
            (stat.mode(), stat.nlink(), stat.mtime(), stat.mtime_nsec(), note, fs::read_link(&path).ok());
        let data = if stat.is_file() { fs::read(&path).unwrap() } else { Vec::new() };
        found.insert(
            path.strip_prefix(root).unwrap().to_owned(),
            (format!("{:?}", root.is_dir().then_some(meta)), data),
        );
    }
    Contents(found)
}
