//! A volume that is made with what is in another one: a snapshot, a restored snapshot, a clone. All three are this one
//! copy, and whoever wants to read a volume in peace (a backup, say) takes a snapshot and reads that.
//!
//! The copy is what the disk would hold had the machine lost its power at one moment: whoever writes there is held
//! still for the end of it ([`Writers`]), and no file system is frozen, as a folder lies on that of stead itself. Where
//! blocks can be shared (XFS, btrfs), that takes milliseconds. Where they cannot, most is copied before, and what has
//! changed since then while the writers wait.
//!
//! A snapshot of files is a folder of files, whatever its volume was made of, so that any volume can be made from it.
//! An image shares its blocks only for as long as it takes to copy what is in it: it was promised room, and who
//! overwrites shared blocks needs new ones.
//!
//! Copies are made in `.copying` and moved from there when they are whole and on the disk. What is there when nobody
//! copies was cut short, and goes.

mod attributes;
mod contents;
mod tree;

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{CWD, FallocateFlags, RenameFlags, fallocate, ioctl_ficlone, renameat_with, syncfs};

use crate::error::VolumeError;
use crate::files::{ensure_dir, entries, sync, sync_file_system};
use crate::image::{IMAGE, MOUNT};
use crate::loop_device::LoopDevice;
use crate::mount_options::MountOptions;
use crate::mounts;
use crate::persistent::{DATA, Volumes};
use crate::record::{self, Backing, FsType, VolumeSpec};
use crate::usage;
use contents::{FileCopier, Holes};
use tree::TreeCopy;

/// No volume has this name: names begin with a letter or digit.
const STAGING_DIR: &str = ".copying";
/// The image as it was at one moment, while what is in it is copied.
const FROZEN_DIR: &str = "still";
/// So often at the most is copied what has changed, before the writers are held still for the rest.
const MAX_LIVE_ROUNDS: usize = 4;
/// So much is left for the last round without another one before it, in bytes.
const FINAL_ROUND_BYTES: u64 = 32 << 20;

/// Those who write to a volume while it is copied.
pub trait Writers {
    /// Whether there are any. Without them nothing changes, and nobody needs to be held.
    fn exist(&self) -> bool;
    /// Holds them still: nothing changes in the volume from the return on.
    ///
    /// # Errors
    ///
    /// When they cannot be held; one sentence says why.
    fn freeze(&self) -> Result<(), String>;
    /// Lets them go on. Always called after `hold`, whatever became of that and of the copy.
    ///
    /// # Errors
    ///
    /// When they have not stood still all the time: the copy is worth nothing then. One sentence says why.
    fn thaw(&self) -> Result<(), String>;
    /// Whether anybody still waits for the copy; asked again and again.
    fn is_copy_wanted(&self) -> bool {
        true
    }
}

/// Nobody writes: for volumes that no container uses.
pub struct NoWriters;

impl Writers for NoWriters {
    fn exist(&self) -> bool {
        false
    }

    fn freeze(&self) -> Result<(), String> {
        Ok(())
    }

    fn thaw(&self) -> Result<(), String> {
        Ok(())
    }
}

/// Writers that are held still until this ends or is dropped.
struct FreezeGuard<'w>(Option<&'w dyn Writers>);

impl<'w> FreezeGuard<'w> {
    fn new(writers: &'w dyn Writers) -> Result<Self, VolumeError> {
        // Before they are: half of them may be held when it fails.
        let guard = Self(Some(writers));
        writers.freeze().map_err(|reason| match writers.is_copy_wanted() {
            true => VolumeError::FreezeFailed { reason },
            false => VolumeError::Cancelled,
        })?;
        Ok(guard)
    }

    fn finish(mut self) -> Result<(), VolumeError> {
        let thawed = self.0.take().map_or(Ok(()), Writers::thaw);
        thawed.map_err(|reason| VolumeError::FreezeFailed { reason })
    }
}

impl Drop for FreezeGuard<'_> {
    fn drop(&mut self) {
        // Why the copy failed is told already.
        let _ = self.0.take().map(Writers::thaw);
    }
}

impl Volumes {
    /// Makes the volume, or snapshot, with what is in the volume or snapshot `source_name`, and answers with where its
    /// data
    /// is, once that would survive a power cut. One that is there already is whole, and kept as it is.
    ///
    /// # Errors
    ///
    /// When `source_name` is not there or holds more than fits, there is no room, the writers cannot be held, or the
    /// machine
    /// refuses: then nothing stays of the copy.
    pub fn copy(
        &self,
        spec: &VolumeSpec,
        source_name: &str,
        writers: &dyn Writers,
    ) -> Result<PathBuf, VolumeError> {
        let dir = self.volume_dir(&spec.name)?;
        if record::read(&dir).is_some() {
            return self.open_copy(spec);
        }
        let source = self.volume_dir(source_name)?;
        let Some(source_spec) = record::read(&source) else {
            return Err(VolumeError::Missing { name: source_name.to_owned(), path: source });
        };
        if source_spec.is_device() != spec.is_device() {
            return Err(VolumeError::VolumeModeMismatch {
                name: spec.name.clone(),
                from: source_name.to_owned(),
            });
        }
        self.check_total(spec)?;
        let staging_root = self.dir.join(STAGING_DIR);
        ensure_dir(&staging_root, 0o700)?;
        self.remove_copy(&spec.name)?;
        let staging = staging_root.join(&spec.name);
        ensure_dir(&staging, 0o700)?;
        // What the disk fails to write is told to whoever had it open by then, and not surely to others.
        let staging_fd = File::open(&staging).map_err(VolumeError::io("open", &staging))?;
        let taken_at = Cell::new(SystemTime::now());
        let copy = CopyJob {
            volumes: self,
            spec,
            staging: &staging,
            source_name,
            source: &source,
            source_spec: &source_spec,
            writers,
            taken_at,
        };
        let result = copy.run().and_then(|()| self.finish(&copy.final_spec(), &staging, &staging_fd, &dir));
        if let Err(error) = result {
            if let Err(error) = self.remove_copy(&spec.name) {
                tracing::warn!(%error, "what was copied for {} stays for now", spec.name);
            }
            return Err(copy.explain_error(error));
        }
        self.open_copy(spec)
    }

    fn open_copy(&self, spec: &VolumeSpec) -> Result<PathBuf, VolumeError> {
        // What is written down about a snapshot does not change any more.
        if spec.snapshot.is_some() { self.data_path(&spec.name) } else { self.provision(spec) }
    }

    /// What is written down about a volume or snapshot.
    ///
    /// # Errors
    ///
    /// When it is not there, or nothing can be read of it.
    pub fn describe(&self, name: &str) -> Result<VolumeSpec, VolumeError> {
        let dir = self.volume_dir(name)?;
        record::read(&dir).ok_or_else(|| VolumeError::Missing { name: name.to_owned(), path: dir })
    }

    /// Puts a whole copy in its place, durably.
    fn finish(
        &self,
        spec: &VolumeSpec,
        staging: &Path,
        staging_fd: &File,
        dir: &Path,
    ) -> Result<(), VolumeError> {
        self.sync_image(staging)?;
        self.close_image(&spec.name, staging)?;
        record::write(staging, spec)?;
        syncfs(staging_fd).map_err(VolumeError::io("sync", staging))?;
        renameat_with(CWD, staging, CWD, dir, RenameFlags::NOREPLACE)
            .map_err(VolumeError::io("put in its place", staging))?;
        sync(&self.dir)
    }

    /// Removes what copies have left that were cut short. Nobody may be copying.
    ///
    /// # Errors
    ///
    /// When the file system refuses.
    pub fn remove_unfinished_copies(&self) -> Result<(), VolumeError> {
        let staging_root = self.dir.join(STAGING_DIR);
        if !staging_root.exists() {
            return Ok(());
        }
        entries(&staging_root)?.iter().try_for_each(|name| self.remove_copy(name))
    }

    fn remove_copy(&self, name: &str) -> Result<(), VolumeError> {
        let staging_root = self.dir.join(STAGING_DIR);
        let staging = staging_root.join(name);
        mounts::unmount_all(&staging)?;
        let dir = File::open(&staging_root).map_err(VolumeError::io("open", &staging_root))?;
        crate::tree::reclaim(dir.as_fd(), OsStr::new(name), &staging)
    }
}

/// One copy.
struct CopyJob<'a> {
    volumes: &'a Volumes,
    spec: &'a VolumeSpec,
    staging: &'a Path,
    source_name: &'a str,
    source: &'a Path,
    source_spec: &'a VolumeSpec,
    writers: &'a dyn Writers,
    /// The moment of which the copy is.
    taken_at: Cell<SystemTime>,
}

impl CopyJob<'_> {
    /// What is written down about the copy.
    fn final_spec(&self) -> VolumeSpec {
        let mut spec = self.spec.clone();
        if let Some(snapshot) = &mut spec.snapshot {
            let since = self.taken_at.get().duration_since(UNIX_EPOCH).unwrap_or_default();
            snapshot.taken_at = i64::try_from(since.as_nanos()).unwrap_or(i64::MAX);
        }
        spec
    }

    fn freeze(&self) -> Result<FreezeGuard<'_>, VolumeError> {
        let guard = FreezeGuard::new(self.writers)?;
        self.taken_at.set(SystemTime::now());
        Ok(guard)
    }

    fn run(&self) -> Result<(), VolumeError> {
        let frozen = match self.source_spec.backing {
            Backing::Image => self.reflink_image()?,
            Backing::Directory => None,
        };
        match (self.spec.is_device(), frozen) {
            (true, Some(frozen)) => self.copy_device(&frozen, true),
            (true, None) => self.copy_device(&self.source.join(IMAGE), false),
            (false, Some(frozen)) => {
                let data = self.mount_frozen(&frozen)?;
                self.copy_files(&data, true)?;
                mounts::unmount_all(&self.staging.join(FROZEN_DIR))
            }
            (false, None) => {
                let data = match self.source_spec.backing {
                    Backing::Image => self.volumes.open_image(self.source, self.source_spec)?,
                    Backing::Directory => self.source.join(DATA),
                };
                self.copy_files(&data, false)
            }
        }?;
        match fs::remove_dir_all(self.staging.join(FROZEN_DIR)) {
            Ok(()) => {
                self.unshare_source();
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(VolumeError::io("remove", &self.staging.join(FROZEN_DIR))(error)),
        }
    }

    /// Lets XFS find that the image shares no blocks any more: until then, nobody writes to it past the page cache.
    fn unshare_source(&self) {
        let image = OpenOptions::new().read(true).write(true).open(self.source.join(IMAGE));
        if let Ok(image) = image
            && let Ok(length) = image.metadata().map(|metadata| metadata.len())
        {
            // Others have nothing to forget, and refuse.
            let _ = fallocate(&image, FallocateFlags::UNSHARE_RANGE, 0, length);
        }
    }

    /// The source's image as it is at one moment, if its file system can share blocks, there is room for what is
    /// overwritten meanwhile, and somebody writes there at all.
    fn reflink_image(&self) -> Result<Option<PathBuf>, VolumeError> {
        let image = self.source.join(IMAGE);
        let used = match self.source_spec.fs_type {
            Some(_) => usage::file_system_bytes(&self.source.join(MOUNT)).unwrap_or(0),
            None => self.source_spec.capacity_bytes,
        };
        // Once for the copy, and once for that.
        if !self.writers.exist() || self.volumes.check_space(&self.spec.name, used.saturating_mul(2)).is_err()
        {
            return Ok(None);
        }
        let dir = self.staging.join(FROZEN_DIR);
        ensure_dir(&dir, 0o700)?;
        let path = dir.join(IMAGE);
        let open = |options: &mut OpenOptions, path: &Path| {
            options.read(true).mode(0o600).open(path).map_err(VolumeError::io("open", path))
        };
        let from = open(&mut OpenOptions::new(), &image)?;
        let to = open(OpenOptions::new().write(true).create(true), &path)?;
        // Once before, so that most is on the disk and little is left to do while they wait.
        if ioctl_ficlone(&to, &from).is_err() {
            return Ok(None);
        }
        let guard = self.freeze()?;
        self.flush()?;
        ioctl_ficlone(&to, &from).map_err(VolumeError::io("copy", &image))?;
        guard.finish()?;
        Ok(Some(path))
    }

    /// Brings what was written to an image's device or file system into the image.
    fn flush(&self) -> Result<(), VolumeError> {
        let open = |path: &Path| File::open(path).map_err(VolumeError::io("open", path));
        if self.source_spec.fs_type.is_some() {
            return sync_file_system(&self.source.join(MOUNT));
        }
        let image = self.source.join(IMAGE);
        match LoopDevice::find(&image).map_err(VolumeError::io("find the block device of", &image))? {
            Some(device) => open(&device.path)?.sync_all().map_err(VolumeError::io("sync", &device.path)),
            None => Ok(()),
        }
    }

    /// Mounts the image that is kept still, to be read, and answers with where its data is.
    fn mount_frozen(&self, image: &Path) -> Result<PathBuf, VolumeError> {
        let mount = self.staging.join(FROZEN_DIR).join(MOUNT);
        ensure_dir(&mount, 0o700)?;
        let fs_type = self.source_spec.fs_type.unwrap_or_default();
        // The journal is replayed all the same. XFS refuses what has the identity of another one that is mounted.
        let flags = if fs_type == FsType::Xfs { "ro,nouuid" } else { "ro" };
        let _guard = self.volumes.attach_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let device =
            LoopDevice::attach(image, true).map_err(VolumeError::io("make a block device of", image))?;
        let options = MountOptions::parse(&[flags.to_owned()]);
        mounts::mount_device(&device.path, &mount, fs_type.name(), &options).map_err(|errno| {
            VolumeError::Mount {
                name: self.source_name.to_owned(),
                fs_type: fs_type.name(),
                options: flags.to_owned(),
                error: errno.into(),
            }
        })?;
        Ok(mount.join(DATA))
    }

    /// Copies a folder of files, in which nothing changes if it `is_frozen`, to where the new volume has its data.
    fn copy_files(&self, from: &Path, is_frozen: bool) -> Result<(), VolumeError> {
        let to = match self.spec.backing {
            Backing::Directory => {
                let data = self.staging.join(DATA);
                ensure_dir(&data, 0o700)?;
                data
            }
            Backing::Image => {
                self.volumes.create_image(self.staging, self.spec)?;
                self.volumes.open_image(self.staging, self.spec)?
            }
        };
        // An image of its own may be filled to the brim.
        let headroom = if self.spec.backing == Backing::Image { 0 } else { self.volumes.headroom()? };
        let is_wanted = || self.writers.is_copy_wanted();
        let mut copy = TreeCopy::new(from, &to, FileCopier::new(true, headroom, &is_wanted))?;
        self.run_rounds(is_frozen, &mut |is_live| copy.round(is_live))
    }

    /// Copies a block device, likewise.
    fn copy_device(&self, from: &Path, is_frozen: bool) -> Result<(), VolumeError> {
        let to = self.staging.join(IMAGE);
        let is_snapshot = self.spec.snapshot.is_some();
        if is_snapshot {
            // It is never written to, and needs no room for what is not in it.
            let result = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&to);
            let result =
                result.and_then(|file| file.set_len(self.spec.capacity_bytes.next_multiple_of(4096)));
            result.map_err(VolumeError::io("make", &to))?;
        } else {
            self.volumes.create_image(self.staging, self.spec)?;
        }
        let holes = if is_snapshot { Holes::Punched } else { Holes::Zeros };
        let source = File::open(from).map_err(VolumeError::io("open", from))?;
        let target = OpenOptions::new().read(true).write(true).open(&to);
        let target = target.map_err(VolumeError::io("open", &to))?;
        let length = source.metadata().map_err(VolumeError::io("look at", from))?.len();
        let headroom = if is_snapshot { self.volumes.headroom()? } else { 0 };
        let is_wanted = || self.writers.is_copy_wanted();
        let mut contents = FileCopier::new(false, headroom, &is_wanted);
        let mut is_fresh = true;
        self.run_rounds(is_frozen, &mut |_| {
            self.flush()?;
            let fresh = std::mem::replace(&mut is_fresh, false);
            let copied = contents.copy_data(source.as_fd(), target.as_fd(), length, fresh, holes);
            copied.map_err(|errno| match errno {
                rustix::io::Errno::NOSPC => VolumeError::CopyFull,
                rustix::io::Errno::CANCELED => VolumeError::Cancelled,
                errno => VolumeError::io("copy", from)(errno),
            })?;
            Ok(contents.take_written())
        })
    }

    /// Rounds while writers write, until little is left; then the last one while they are held still. Where there are
    /// none, they are held all the same: one may come.
    fn run_rounds(
        &self,
        is_frozen: bool,
        round: &mut dyn FnMut(bool) -> Result<u64, VolumeError>,
    ) -> Result<(), VolumeError> {
        if is_frozen {
            return round(false).map(drop);
        }
        let mut previous = u64::MAX;
        for _ in 0..if self.writers.exist() { MAX_LIVE_ROUNDS } else { 0 } {
            let written = round(true)?;
            // Who writes faster than this copies is held longer, and no later.
            if written < FINAL_ROUND_BYTES || written > previous / 2 {
                break;
            }
            previous = written;
        }
        let guard = self.freeze()?;
        round(false)?;
        guard.finish()
    }

    /// The error as whoever asked for the copy can understand it.
    fn explain_error(&self, error: VolumeError) -> VolumeError {
        let VolumeError::CopyFull = error else { return error };
        let (name, from) = (self.spec.name.clone(), self.source_name.to_owned());
        if self.spec.backing == Backing::Image && self.spec.snapshot.is_none() {
            return VolumeError::DoesNotFit { name, from };
        }
        let headroom = self.volumes.headroom().unwrap_or(0);
        VolumeError::NoSpaceForCopy { from, headroom, path: self.volumes.dir.clone() }
    }
}
