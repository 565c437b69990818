//! Volumes that are a file: `image`, with a file system in it that is mounted at `mount/`, or as a block device.
//!
//! The file is allocated in full when it is made. A sparse one would promise room that somebody else may take first,
//! and a write that finds none comes back to the file system as an I/O error: ext4 stops writing, and a database with
//! it. So the host can never be filled by what is in an image, and an image is never short of what it was promised.
//!
//! Data lies in a folder *within* the file system: its root belongs to it (`lost+found`), and databases want an empty
//! folder. And as the folder is not there while nothing is mounted, nobody writes to the host's disk by mistake.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::error::VolumeError;
use crate::files::{ensure_data_dir, ensure_dir, entries, set_mode, sync, sync_file_system};
use crate::fs_tools::{self, E2FSPROGS, XFSPROGS};
use crate::loop_device::LoopDevice;
use crate::mount_options::MountOptions;
use crate::persistent::{DATA, Space, Volumes, is_volume_name};
use crate::record::{self, Backing, FsType, VolumeSpec};
use crate::{mounts, usage};

pub(crate) const IMAGE: &str = "image";
pub(crate) const MOUNT: &str = "mount";
/// Images have whole pages.
const PAGE_SIZE: u64 = 4096;
/// What an image leaves of the host's file system, so that stead and the machine can go on writing: a twentieth of
/// it, or this many bytes if that is less.
const MAX_HEADROOM: u64 = 1 << 30;

impl Volumes {
    /// Makes the image, unless it is there.
    pub(crate) fn create_image(&self, dir: &Path, spec: &VolumeSpec) -> Result<(), VolumeError> {
        let (image, temporary) = (dir.join(IMAGE), dir.join("image.new"));
        if image.exists() {
            return Ok(());
        }
        let bytes = whole_pages(spec.capacity_bytes);
        let io = |action| VolumeError::io(action, &temporary);
        // What an attempt that was cut short has left is begun anew, and gives its room back first.
        let mut options = OpenOptions::new();
        let options = options.create(true).truncate(true).read(true).write(true).mode(0o600);
        let file = options.open(&temporary).map_err(io("make"))?;
        self.check_space(&spec.name, bytes)?;
        self.allocate(&spec.name, &file, &temporary, 0, bytes)?;
        match spec.fs_type {
            Some(FsType::Ext4) => fs_tools::run(
                &E2FSPROGS,
                "mkfs.ext4",
                // Nothing is kept for root, who has no business in there; what was allocated is not given back.
                &["-q", "-F", "-m", "0", "-e", "remount-ro", "-E", "nodiscard"],
                &temporary,
            )?,
            Some(FsType::Xfs) => fs_tools::run(&XFSPROGS, "mkfs.xfs", &["-q", "-f", "-K"], &temporary)?,
            None => {}
        }
        file.sync_all().map_err(io("sync"))?;
        fs::rename(&temporary, &image).map_err(io("put in its place"))?;
        sync(dir)
    }

    /// The folder for the data of an image with a file system, which is mounted if it is not.
    pub(crate) fn open_image(&self, dir: &Path, spec: &VolumeSpec) -> Result<PathBuf, VolumeError> {
        let _guard = self.attach_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let mount = dir.join(MOUNT);
        ensure_dir(&mount, 0o700)?;
        if !mounts::is_mounted(&mount)? {
            let image = dir.join(IMAGE);
            let device = LoopDevice::attach(&image, true)
                .map_err(VolumeError::io("make a block device of", &image))?;
            let fs_type = spec.fs_type.unwrap_or_default();
            let options = MountOptions::parse(&spec.mount_options);
            mounts::mount_device(&device.path, &mount, fs_type.name(), &options).map_err(|errno| {
                VolumeError::Mount {
                    name: spec.name.clone(),
                    fs_type: fs_type.name(),
                    options: spec.mount_options.join(","),
                    error: errno.into(),
                }
            })?;
        }
        if !mount.join(DATA).exists() {
            // The root of the file system hides the folder that it is mounted on.
            set_mode(&mount, 0o700)?;
        }
        ensure_data_dir(&mount)
    }

    /// The block device of a volume that is one (`volumeMode: Block`).
    ///
    /// # Errors
    ///
    /// When there is no such volume, it has a file system, or the machine gives no loop device.
    pub fn device(&self, name: &str) -> Result<PathBuf, VolumeError> {
        let dir = self.volume_dir(name)?;
        let image = dir.join(IMAGE);
        let is_device = record::read(&dir).is_some_and(|spec| spec.is_device());
        if !is_device || !image.exists() {
            return Err(VolumeError::Missing { name: name.to_owned(), path: image });
        }
        let _guard = self.attach_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let device = LoopDevice::attach(&image, false);
        Ok(device.map_err(VolumeError::io("make a block device of", &image))?.path)
    }

    /// Waits until what was written to the file system in an image would survive a power cut. Unmounting it does that,
    /// too, and tells nobody what could not be written.
    pub(crate) fn sync_image(&self, dir: &Path) -> Result<(), VolumeError> {
        let mount = dir.join(MOUNT);
        if !mounts::is_mounted(&mount)? {
            return Ok(());
        }
        sync_file_system(&mount)?;
        // A journal that has failed before is told of to those alone who have something for it.
        set_mode(&mount, 0o700)?;
        sync(&mount)
    }

    /// Unmounts the image and gives its device back; nothing happens to a volume that is none.
    pub(crate) fn close_image(&self, name: &str, dir: &Path) -> Result<(), VolumeError> {
        let image = dir.join(IMAGE);
        if !image.exists() {
            return Ok(());
        }
        let _guard = self.attach_lock.lock().unwrap_or_else(PoisonError::into_inner);
        mounts::unmount_idle(&dir.join(MOUNT)).map_err(|errno| match errno {
            Errno::BUSY => VolumeError::InUse { name: name.to_owned() },
            errno => VolumeError::io("unmount", &dir.join(MOUNT))(errno),
        })?;
        let device = LoopDevice::find(&image).map_err(VolumeError::io("find the block device of", &image))?;
        let Some(device) = device else { return Ok(()) };
        device.detach().map_err(VolumeError::io("detach the block device of", &image))
    }

    /// Unmounts all images and gives their devices back: when the machine is to keep nothing but files. The pods that
    /// used them are gone; what others have mounted of them goes when they do.
    ///
    /// # Errors
    ///
    /// When something cannot be unmounted; doing it again goes on from there.
    pub fn close_all(&self) -> Result<(), VolumeError> {
        mounts::unmount_all(&self.dir)?;
        for name in entries(&self.dir)?.into_iter().filter(|name| is_volume_name(name)) {
            self.close_image(&name, &self.dir.join(&name))?;
        }
        Ok(())
    }

    /// Lets the volume hold more, while it is in use: a file system in it learns of it by
    /// [`Volumes::grow_file_system`]. It never shrinks.
    ///
    /// # Errors
    ///
    /// When there is no such volume or no room for it; it is then as large as it was.
    pub fn grow(&self, name: &str, capacity_bytes: u64) -> Result<(), VolumeError> {
        let dir = self.volume_dir(name)?;
        let Some(spec) = record::read(&dir) else {
            return Err(VolumeError::Missing { name: name.to_owned(), path: dir });
        };
        if capacity_bytes <= spec.capacity_bytes {
            return Ok(());
        }
        match spec.backing {
            Backing::Directory => {}
            Backing::Image => self.grow_image(name, &dir.join(IMAGE), whole_pages(capacity_bytes))?,
        }
        record::write(&dir, &VolumeSpec { capacity_bytes, ..spec })
    }

    fn grow_image(&self, name: &str, image: &Path, bytes: u64) -> Result<(), VolumeError> {
        let file = OpenOptions::new().read(true).write(true).open(image);
        let file = file.map_err(VolumeError::io("open", image))?;
        let old_size = file.metadata().map_err(VolumeError::io("look at", image))?.len();
        if old_size < bytes {
            self.check_space(name, bytes - old_size)?;
            self.allocate(name, &file, image, old_size, bytes - old_size)?;
            file.sync_all().map_err(VolumeError::io("sync", image))?;
        }
        let device = LoopDevice::find(image).map_err(VolumeError::io("find the block device of", image))?;
        let Some(device) = device else { return Ok(()) };
        device.refresh_capacity().map_err(VolumeError::io("grow the block device of", image))
    }

    /// Lets the file system in the volume fill what [`Volumes::grow`] has added; nothing happens where there is none.
    ///
    /// # Errors
    ///
    /// When the volume is not there, or the file system's own program fails or is missing.
    pub fn grow_file_system(&self, name: &str) -> Result<(), VolumeError> {
        let dir = self.volume_dir(name)?;
        let spec = record::read(&dir).unwrap_or_default();
        let Some(fs_type) = spec.fs_type.filter(|_| spec.backing == Backing::Image) else { return Ok(()) };
        self.open_image(&dir, &spec)?;
        let image = dir.join(IMAGE);
        let device = LoopDevice::find(&image).map_err(VolumeError::io("find the block device of", &image))?;
        let Some(device) = device else {
            return Err(VolumeError::Missing { name: name.to_owned(), path: image });
        };
        match fs_type {
            FsType::Ext4 => {
                fs_tools::run(&E2FSPROGS, "resize2fs", &[], &device.path).map_err(explain_resize_error)
            }
            FsType::Xfs => fs_tools::run(&XFSPROGS, "xfs_growfs", &[], &dir.join(MOUNT)),
        }
    }

    /// The bytes that are used in an image, while it is mounted.
    pub(crate) fn used_in_image(&self, dir: &Path) -> Option<u64> {
        let mount = dir.join(MOUNT);
        if !mounts::is_mounted(&mount).ok()? {
            return None;
        }
        usage::file_system_bytes(&mount)
    }

    /// Allocates more of the file, or leaves it as it was.
    fn allocate(
        &self,
        name: &str,
        file: &File,
        path: &Path,
        from: u64,
        bytes: u64,
    ) -> Result<(), VolumeError> {
        let errno = match fallocate(file, FallocateFlags::empty(), from, bytes) {
            Ok(()) => return Ok(()),
            Err(errno) => errno,
        };
        file.set_len(from).map_err(VolumeError::io("cut", path))?;
        Err(match errno {
            Errno::NOSPC => self.no_space_error(name, bytes)?,
            Errno::OPNOTSUPP => VolumeError::PreallocationUnsupported { path: self.dir.clone() },
            errno => VolumeError::io("allocate", path)(errno),
        })
    }

    /// The bytes that stay free for the machine.
    pub(crate) fn headroom(&self) -> Result<u64, VolumeError> {
        Ok((self.space()?.total / 20).min(MAX_HEADROOM))
    }

    /// Whether so many more bytes can be allocated.
    pub(crate) fn check_space(&self, name: &str, bytes: u64) -> Result<(), VolumeError> {
        let (space, headroom) = (self.space()?, self.headroom()?);
        if bytes.saturating_add(headroom) <= space.available {
            Ok(())
        } else {
            Err(self.no_space_error(name, bytes)?)
        }
    }

    fn no_space_error(&self, name: &str, needed: u64) -> Result<VolumeError, VolumeError> {
        let (Space { available, .. }, headroom) = (self.space()?, self.headroom()?);
        Ok(VolumeError::NoSpace {
            name: name.to_owned(),
            needed,
            available: available.saturating_sub(headroom),
            headroom,
            path: self.dir.clone(),
        })
    }
}

/// ext4 grows under its users for those alone who may go beyond limits (`ext4_resize_begin`): not for root in every
/// container.
fn explain_resize_error(error: VolumeError) -> VolumeError {
    match error {
        VolumeError::ToolFailed { program, path, output } if output.contains("Permission denied") => {
            let output = format!("{output}: stead needs CAP_SYS_RESOURCE to grow an ext4 that is mounted");
            VolumeError::ToolFailed { program, path, output }
        }
        other => other,
    }
}

fn whole_pages(bytes: u64) -> u64 {
    bytes.div_ceil(PAGE_SIZE).saturating_mul(PAGE_SIZE).max(PAGE_SIZE)
}

/// Removes what an attempt to make a volume has left. **Only for whoever has just made the folder, and has told nobody
/// of it**: the image goes, whatever is in it.
pub(crate) fn remove_unfinished(dir: &Path) {
    if let Err(error) = mounts::unmount_idle(&dir.join(MOUNT)) {
        tracing::warn!(%error, "{}, of a volume that was not made, stays mounted", dir.display());
        return;
    }
    for name in [IMAGE, "image.new", "volume.json", "volume.json.new"] {
        match fs::remove_file(dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "{} of a volume that was not made stays", dir.join(name).display());
            }
            _ => {}
        }
    }
    for name in [MOUNT, DATA] {
        // Only what is empty goes.
        let _ = fs::remove_dir(dir.join(name));
    }
    let _ = fs::remove_dir(dir);
}
