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

use crate::about::{self, Backing, FsType, VolumeSpec};
use crate::error::VolumeError;
use crate::files::{entries, make_dir, sync, sync_file_system};
use crate::image::{IMAGE, MOUNT};
use crate::loop_device::LoopDevice;
use crate::mount_options::MountOptions;
use crate::mounts;
use crate::persistent::{DATA, Volumes};
use crate::usage;
use contents::{Contents, Holes};
use tree::TreeCopy;

/// No volume has this name: names begin with a letter or digit.
const COPYING: &str = ".copying";
/// The image as it was at one moment, while what is in it is copied.
const STILL: &str = "still";
/// So often at the most is copied what has changed, before the writers are held still for the rest.
const LIVE_ROUNDS: usize = 4;
/// So much is left for the last round without another one before it, in bytes.
const SOON_COPIED: u64 = 32 << 20;

/// Those who write to a volume while it is copied.
pub trait Writers {
    /// Whether there are any. Without them nothing changes, and nobody needs to be held.
    fn exist(&self) -> bool;
    /// Holds them still: nothing changes in the volume from the return on.
    ///
    /// # Errors
    ///
    /// When they cannot be held; one sentence says why.
    fn hold(&self) -> Result<(), String>;
    /// Lets them go on. Always called after `hold`, whatever became of that and of the copy.
    ///
    /// # Errors
    ///
    /// When they have not stood still all the time: the copy is worth nothing then. One sentence says why.
    fn release(&self) -> Result<(), String>;
    /// Whether anybody still waits for the copy; asked again and again.
    fn want_copy(&self) -> bool {
        true
    }
}

/// Nobody writes: for volumes that no container uses.
pub struct Nobody;

impl Writers for Nobody {
    fn exist(&self) -> bool {
        false
    }

    fn hold(&self) -> Result<(), String> {
        Ok(())
    }

    fn release(&self) -> Result<(), String> {
        Ok(())
    }
}

/// Writers that are held still until this ends or is dropped.
struct Held<'w>(Option<&'w dyn Writers>);

impl<'w> Held<'w> {
    fn new(writers: &'w dyn Writers) -> Result<Self, VolumeError> {
        // Before they are: half of them may be held when it fails.
        let held = Self(Some(writers));
        writers.hold().map_err(|why| match writers.want_copy() {
            true => VolumeError::NotHeld { why },
            false => VolumeError::Unwanted,
        })?;
        Ok(held)
    }

    fn end(mut self) -> Result<(), VolumeError> {
        let released = self.0.take().map_or(Ok(()), Writers::release);
        released.map_err(|why| VolumeError::NotHeld { why })
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        // Why the copy failed is told already.
        let _ = self.0.take().map(Writers::release);
    }
}

impl Volumes {
    /// Makes the volume, or snapshot, with what is in the volume or snapshot `from`, and answers with where its data
    /// is, once that would survive a power cut. One that is there already is whole, and kept as it is.
    ///
    /// # Errors
    ///
    /// When `from` is not there or holds more than fits, there is no room, the writers cannot be held, or the machine
    /// refuses: then nothing stays of the copy.
    pub fn copy(&self, spec: &VolumeSpec, from: &str, writers: &dyn Writers) -> Result<PathBuf, VolumeError> {
        let folder = self.folder(&spec.name)?;
        if about::read(&folder).is_some() {
            return self.copied(spec);
        }
        let source = self.folder(from)?;
        let Some(of) = about::read(&source) else {
            return Err(VolumeError::Missing { name: from.to_owned(), path: source });
        };
        if of.is_device() != spec.is_device() {
            return Err(VolumeError::OtherMode { name: spec.name.clone(), from: from.to_owned() });
        }
        self.check_total(spec)?;
        let unfinished = self.dir.join(COPYING);
        make_dir(&unfinished, 0o700)?;
        self.remove_copy(&spec.name)?;
        let staging = unfinished.join(&spec.name);
        make_dir(&staging, 0o700)?;
        // What the disk fails to write is told to whoever had it open by then, and not surely to others.
        let opened = File::open(&staging).map_err(VolumeError::io("open", &staging))?;
        let at = Cell::new(SystemTime::now());
        let copy =
            Copy { volumes: self, spec, staging: &staging, from, source: &source, of: &of, writers, at };
        let made = copy.make().and_then(|()| self.finish(&copy.described(), &staging, &opened, &folder));
        if let Err(error) = made {
            if let Err(error) = self.remove_copy(&spec.name) {
                tracing::warn!(%error, "what was copied for {} stays for now", spec.name);
            }
            return Err(copy.told(error));
        }
        self.copied(spec)
    }

    fn copied(&self, spec: &VolumeSpec) -> Result<PathBuf, VolumeError> {
        // What is written down about a snapshot does not change any more.
        if spec.snapshot.is_some() { self.place(&spec.name) } else { self.provision(spec) }
    }

    /// What is written down about a volume or snapshot.
    ///
    /// # Errors
    ///
    /// When it is not there, or nothing can be read of it.
    pub fn describe(&self, name: &str) -> Result<VolumeSpec, VolumeError> {
        let folder = self.folder(name)?;
        about::read(&folder).ok_or_else(|| VolumeError::Missing { name: name.to_owned(), path: folder })
    }

    /// Puts a whole copy in its place, durably.
    fn finish(
        &self,
        spec: &VolumeSpec,
        staging: &Path,
        opened: &File,
        folder: &Path,
    ) -> Result<(), VolumeError> {
        self.sync_image(staging)?;
        self.close_image(&spec.name, staging)?;
        about::write(staging, spec)?;
        syncfs(opened).map_err(VolumeError::io("sync", staging))?;
        renameat_with(CWD, staging, CWD, folder, RenameFlags::NOREPLACE)
            .map_err(VolumeError::io("put in its place", staging))?;
        sync(&self.dir)
    }

    /// Removes what copies have left that were cut short. Nobody may be copying.
    ///
    /// # Errors
    ///
    /// When the file system refuses.
    pub fn remove_unfinished_copies(&self) -> Result<(), VolumeError> {
        let unfinished = self.dir.join(COPYING);
        if !unfinished.exists() {
            return Ok(());
        }
        entries(&unfinished)?.iter().try_for_each(|name| self.remove_copy(name))
    }

    fn remove_copy(&self, name: &str) -> Result<(), VolumeError> {
        let unfinished = self.dir.join(COPYING);
        let staging = unfinished.join(name);
        mounts::unmount_all(&staging)?;
        let folder = File::open(&unfinished).map_err(VolumeError::io("open", &unfinished))?;
        crate::tree::reclaim(folder.as_fd(), OsStr::new(name), &staging)
    }
}

/// One copy.
struct Copy<'a> {
    volumes: &'a Volumes,
    spec: &'a VolumeSpec,
    staging: &'a Path,
    from: &'a str,
    source: &'a Path,
    of: &'a VolumeSpec,
    writers: &'a dyn Writers,
    /// The moment of which the copy is.
    at: Cell<SystemTime>,
}

impl Copy<'_> {
    /// What is written down about the copy.
    fn described(&self) -> VolumeSpec {
        let mut spec = self.spec.clone();
        if let Some(snapshot) = &mut spec.snapshot {
            let since = self.at.get().duration_since(UNIX_EPOCH).unwrap_or_default();
            snapshot.taken_at = i64::try_from(since.as_nanos()).unwrap_or(i64::MAX);
        }
        spec
    }

    fn hold(&self) -> Result<Held<'_>, VolumeError> {
        let held = Held::new(self.writers)?;
        self.at.set(SystemTime::now());
        Ok(held)
    }

    fn make(&self) -> Result<(), VolumeError> {
        let still = match self.of.backing {
            Backing::Image => self.still_image()?,
            Backing::Directory => None,
        };
        match (self.spec.is_device(), still) {
            (true, Some(still)) => self.copy_device(&still, true),
            (true, None) => self.copy_device(&self.source.join(IMAGE), false),
            (false, Some(still)) => {
                let data = self.mount_still(&still)?;
                self.copy_files(&data, true)?;
                mounts::unmount_all(&self.staging.join(STILL))
            }
            (false, None) => {
                let data = match self.of.backing {
                    Backing::Image => self.volumes.open_image(self.source, self.of)?,
                    Backing::Directory => self.source.join(DATA),
                };
                self.copy_files(&data, false)
            }
        }?;
        match fs::remove_dir_all(self.staging.join(STILL)) {
            Ok(()) => {
                self.forget_sharing();
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(VolumeError::io("remove", &self.staging.join(STILL))(error)),
        }
    }

    /// Lets XFS find that the image shares no blocks any more: until then, nobody writes to it past the page cache.
    fn forget_sharing(&self) {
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
    fn still_image(&self) -> Result<Option<PathBuf>, VolumeError> {
        let image = self.source.join(IMAGE);
        let used = match self.of.fs_type {
            Some(_) => usage::of_file_system(&self.source.join(MOUNT)).unwrap_or(0),
            None => self.of.capacity_bytes,
        };
        // Once for the copy, and once for that.
        if !self.writers.exist() || self.volumes.check_room(&self.spec.name, used.saturating_mul(2)).is_err()
        {
            return Ok(None);
        }
        let folder = self.staging.join(STILL);
        make_dir(&folder, 0o700)?;
        let path = folder.join(IMAGE);
        let open = |options: &mut OpenOptions, path: &Path| {
            options.read(true).mode(0o600).open(path).map_err(VolumeError::io("open", path))
        };
        let from = open(&mut OpenOptions::new(), &image)?;
        let to = open(OpenOptions::new().write(true).create(true), &path)?;
        // Once before, so that most is on the disk and little is left to do while they wait.
        if ioctl_ficlone(&to, &from).is_err() {
            return Ok(None);
        }
        let held = self.hold()?;
        self.flush()?;
        ioctl_ficlone(&to, &from).map_err(VolumeError::io("copy", &image))?;
        held.end()?;
        Ok(Some(path))
    }

    /// Brings what was written to an image's device or file system into the image.
    fn flush(&self) -> Result<(), VolumeError> {
        let open = |path: &Path| File::open(path).map_err(VolumeError::io("open", path));
        if self.of.fs_type.is_some() {
            return sync_file_system(&self.source.join(MOUNT));
        }
        let image = self.source.join(IMAGE);
        match LoopDevice::find(&image).map_err(VolumeError::io("find the block device of", &image))? {
            Some(device) => open(&device.path)?.sync_all().map_err(VolumeError::io("sync", &device.path)),
            None => Ok(()),
        }
    }

    /// Mounts the image that is kept still, to be read, and answers with where its data is.
    fn mount_still(&self, image: &Path) -> Result<PathBuf, VolumeError> {
        let mount = self.staging.join(STILL).join(MOUNT);
        make_dir(&mount, 0o700)?;
        let fs_type = self.of.fs_type.unwrap_or_default();
        // The journal is replayed all the same. XFS refuses what has the identity of another one that is mounted.
        let same = if fs_type == FsType::Xfs { "ro,nouuid" } else { "ro" };
        let _turn = self.volumes.attaching.lock().unwrap_or_else(PoisonError::into_inner);
        let device =
            LoopDevice::attach(image, true).map_err(VolumeError::io("make a block device of", image))?;
        let options = MountOptions::parse(&[same.to_owned()]);
        mounts::mount_device(&device.path, &mount, fs_type.name(), &options).map_err(|errno| {
            VolumeError::Mount {
                name: self.from.to_owned(),
                fs_type: fs_type.name(),
                options: same.to_owned(),
                error: errno.into(),
            }
        })?;
        Ok(mount.join(DATA))
    }

    /// Copies a folder of files, in which nothing changes if it `is_still`, to where the new volume has its data.
    fn copy_files(&self, from: &Path, is_still: bool) -> Result<(), VolumeError> {
        let to = match self.spec.backing {
            Backing::Directory => {
                let data = self.staging.join(DATA);
                make_dir(&data, 0o700)?;
                data
            }
            Backing::Image => {
                self.volumes.make_image(self.staging, self.spec)?;
                self.volumes.open_image(self.staging, self.spec)?
            }
        };
        // An image of its own may be filled to the brim.
        let headroom = if self.spec.backing == Backing::Image { 0 } else { self.volumes.headroom()? };
        let want = || self.writers.want_copy();
        let mut copy = TreeCopy::new(from, &to, Contents::new(true, headroom, &want))?;
        self.rounds(is_still, &mut |is_live| copy.round(is_live))
    }

    /// Copies a block device, likewise.
    fn copy_device(&self, from: &Path, is_still: bool) -> Result<(), VolumeError> {
        let to = self.staging.join(IMAGE);
        let is_snapshot = self.spec.snapshot.is_some();
        if is_snapshot {
            // It is never written to, and needs no room for what is not in it.
            let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&to);
            let made = made.and_then(|file| file.set_len(self.spec.capacity_bytes.next_multiple_of(4096)));
            made.map_err(VolumeError::io("make", &to))?;
        } else {
            self.volumes.make_image(self.staging, self.spec)?;
        }
        let holes = if is_snapshot { Holes::Punched } else { Holes::Zeros };
        let source = File::open(from).map_err(VolumeError::io("open", from))?;
        let target = OpenOptions::new().read(true).write(true).open(&to);
        let target = target.map_err(VolumeError::io("open", &to))?;
        let length = source.metadata().map_err(VolumeError::io("look at", from))?.len();
        let headroom = if is_snapshot { self.volumes.headroom()? } else { 0 };
        let want = || self.writers.want_copy();
        let mut contents = Contents::new(false, headroom, &want);
        let mut is_fresh = true;
        self.rounds(is_still, &mut |_| {
            self.flush()?;
            let fresh = std::mem::replace(&mut is_fresh, false);
            let copied = contents.copy_data(source.as_fd(), target.as_fd(), length, fresh, holes);
            copied.map_err(|errno| match errno {
                rustix::io::Errno::NOSPC => VolumeError::CopyFull,
                rustix::io::Errno::CANCELED => VolumeError::Unwanted,
                errno => VolumeError::io("copy", from)(errno),
            })?;
            Ok(contents.take_written())
        })
    }

    /// Rounds while writers write, until little is left; then the last one while they are held still. Where there are
    /// none, they are held all the same: one may come.
    fn rounds(
        &self,
        is_still: bool,
        round: &mut dyn FnMut(bool) -> Result<u64, VolumeError>,
    ) -> Result<(), VolumeError> {
        if is_still {
            return round(false).map(drop);
        }
        let mut before = u64::MAX;
        for _ in 0..if self.writers.exist() { LIVE_ROUNDS } else { 0 } {
            let written = round(true)?;
            // Who writes faster than this copies is held longer, and no later.
            if written < SOON_COPIED || written > before / 2 {
                break;
            }
            before = written;
        }
        let held = self.hold()?;
        round(false)?;
        held.end()
    }

    /// The error as whoever asked for the copy can understand it.
    fn told(&self, error: VolumeError) -> VolumeError {
        let VolumeError::CopyFull = error else { return error };
        let (name, from) = (self.spec.name.clone(), self.from.to_owned());
        if self.spec.backing == Backing::Image && self.spec.snapshot.is_none() {
            return VolumeError::DoesNotFit { name, from };
        }
        let headroom = self.volumes.headroom().unwrap_or(0);
        VolumeError::NoRoomForCopy { from, headroom, path: self.volumes.dir.clone() }
    }
}
