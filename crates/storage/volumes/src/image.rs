//! Volumes backed by a file, `image`, which is a block device or holds a file system mounted at `mount/`.
//!
//! The file is fully allocated when it is created. A sparse file could run out of host space, which the inner file
//! system sees as an I/O error: ext4 then stops writing, and so does the database on it. With preallocation, an image's
//! contents can never fill the host, and its capacity is guaranteed.
//!
//! The data is in a directory *within* the file system, because the root contains `lost+found` and databases require an
//! empty directory. That directory does not exist while the image is unmounted, which prevents accidental writes to the
//! host's disk.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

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
/// Image sizes are rounded up to whole pages.
const PAGE_SIZE: u64 = 4096;
/// The upper limit of the space reserved for stead and the host, which is otherwise 5% of the file system.
const MAX_HEADROOM: u64 = 1 << 30;

impl Volumes {
    /// Creates the image if it does not exist.
    pub(crate) fn create_image(&self, dir: &Path, spec: &VolumeSpec) -> Result<(), VolumeError> {
        let image = dir.join(IMAGE);
        let temporary = dir.join("image.new");
        if crate::stored::exists(&image)? {
            return Ok(());
        }
        let bytes = whole_pages(spec.capacity_bytes);
        let io = |action| VolumeError::io(action, &temporary);
        // Truncate any file left by an interrupted attempt, which also frees its space.
        let mut options = OpenOptions::new();
        let options = options.create(true).truncate(true).read(true).write(true).mode(0o600);
        let file = options.open(&temporary).map_err(io("create"))?;
        self.check_space(&spec.name, bytes)?;
        self.allocate(&spec.name, &file, &temporary, 0, bytes)?;
        match spec.fs_type {
            Some(FsType::Ext4) => fs_tools::run(
                &E2FSPROGS,
                "mkfs.ext4",
                // Reserve no blocks for root, and do not discard the preallocated space.
                &["-q", "-F", "-m", "0", "-e", "remount-ro", "-E", "nodiscard"],
                &temporary,
            )?,
            Some(FsType::Xfs) => fs_tools::run(&XFSPROGS, "mkfs.xfs", &["-q", "-f", "-K"], &temporary)?,
            None => {}
        }
        // Where the host cannot zero a range in place, as on tmpfs, mkfs.ext4 punches holes instead.
        if file.metadata().map_err(io("inspect"))?.blocks() * 512 < bytes {
            self.allocate(&spec.name, &file, &temporary, 0, bytes)?;
        }
        file.sync_all().map_err(io("sync"))?;
        fs::rename(&temporary, &image).map_err(io("rename"))?;
        sync(dir)
    }

    /// Mounts a new image, and returns its data directory, which it creates if necessary.
    pub(crate) fn open_image(&self, dir: &Path, spec: &VolumeSpec) -> Result<PathBuf, VolumeError> {
        let mount = self.mount_image(dir, spec)?;
        if !mount.join(DATA).exists() {
            // The mounted root has its own mode, which hides that of the mount point.
            set_mode(&mount, 0o700)?;
        }
        ensure_data_dir(&mount)
    }

    /// Mounts the image's file system if necessary, and returns the mount point.
    pub(crate) fn mount_image(&self, dir: &Path, spec: &VolumeSpec) -> Result<PathBuf, VolumeError> {
        let _guard = self.attach_lock.lock();
        let mount = dir.join(MOUNT);
        ensure_dir(&mount, 0o700)?;
        if !mounts::is_mounted(&mount)? {
            let image = dir.join(IMAGE);
            let device = LoopDevice::attach(&image, true)
                .map_err(VolumeError::io("attach a loop device to", &image))?;
            let fs_type = spec.fs_type.unwrap_or_default();
            // ext4 would zero its inode tables in the background, which a loop device does by punching holes in the
            // image. The preallocated blocks already read as zeros.
            let own = (fs_type == FsType::Ext4).then(|| "noinit_itable".to_owned());
            let options = MountOptions::parse(&[own.as_slice(), &spec.mount_options].concat());
            mounts::mount_device(&device.path, &mount, fs_type.name(), &options).map_err(|errno| {
                VolumeError::Mount {
                    name: spec.name.clone(),
                    fs_type: fs_type.name(),
                    options: spec.mount_options.join(","),
                    error: errno.into(),
                }
            })?;
        }
        Ok(mount)
    }

    /// Returns the device of a block volume (`volumeMode: Block`).
    ///
    /// # Errors
    ///
    /// Fails if the volume is missing or has a file system, or no loop device is available.
    pub fn device(&self, name: &str) -> Result<PathBuf, VolumeError> {
        let dir = self.find_dir(name)?;
        self.ensure_unpacked(name)?;
        let image = dir.join(IMAGE);
        let is_device = self.record_in(&dir, name)?.is_some_and(|spec| spec.is_device());
        if !is_device || !image.exists() {
            return Err(VolumeError::Missing { name: name.to_owned(), path: image });
        }
        let _guard = self.attach_lock.lock();
        let device = LoopDevice::attach(&image, false);
        Ok(device.map_err(VolumeError::io("attach a loop device to", &image))?.path)
    }

    /// Flushes the writes to a block volume's device to its image. Does nothing for other volumes.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn flush_device(&self, name: &str) -> Result<(), VolumeError> {
        let dir = self.find_dir(name)?;
        if !self.record_in(&dir, name)?.is_some_and(|spec| spec.is_device()) {
            return Ok(());
        }
        let image = dir.join(IMAGE);
        let device = LoopDevice::find(&image).map_err(VolumeError::io("find the block device of", &image))?;
        let Some(device) = device else { return Ok(()) };
        // This fails while pods keep the device busy. Their writes change the image's version when they arrive.
        let _ = std::fs::File::open(&device.path).and_then(|device| fs_tree::wait_for_direct_writes(&device));
        sync(&device.path)
    }

    /// Syncs the file system in an image. Unmounting also syncs it, but does not report write errors.
    pub(crate) fn sync_image(&self, dir: &Path) -> Result<(), VolumeError> {
        let mount = dir.join(MOUNT);
        if !mounts::is_mounted(&mount)? {
            return Ok(());
        }
        sync_file_system(&mount)?;
        // An earlier journal failure is reported only to a new metadata write, so make one.
        set_mode(&mount, 0o700)?;
        sync(&mount)
    }

    /// Unmounts the image and detaches its loop device. Does nothing for other volumes.
    pub(crate) fn close_image(&self, name: &str, dir: &Path) -> Result<(), VolumeError> {
        let image = dir.join(IMAGE);
        if !crate::stored::exists(&image)? {
            return Ok(());
        }
        let _guard = self.attach_lock.lock();
        mounts::unmount_idle(&dir.join(MOUNT)).map_err(|errno| match errno {
            Errno::BUSY => VolumeError::InUse { name: name.to_owned() },
            errno => VolumeError::io("unmount", &dir.join(MOUNT))(errno),
        })?;
        let device = LoopDevice::find(&image).map_err(VolumeError::io("find the block device of", &image))?;
        let Some(device) = device else { return Ok(()) };
        device.detach().map_err(VolumeError::io("detach the block device of", &image))
    }

    /// Unmounts all images and detaches their loop devices, leaving only files. The pods that used them must be
    /// stopped. Mounts held by other processes disappear when those exit.
    ///
    /// # Errors
    ///
    /// Fails if an unmount fails. A retry continues from there.
    pub fn close_all(&self) -> Result<(), VolumeError> {
        for disk in self.available_disks() {
            mounts::unmount_all(&disk.dir)?;
            for name in entries(&disk.dir)?.into_iter().filter(|name| is_volume_name(name)) {
                disk.close_image(&name, &disk.dir.join(&name))?;
            }
        }
        Ok(())
    }

    /// Expands the volume, even while it is in use. [`Volumes::grow_file_system`] then expands its file system. Never
    /// shrinks.
    ///
    /// # Errors
    ///
    /// Fails if the volume is missing or there is not enough space. Its size is then unchanged.
    pub fn grow(&self, name: &str, capacity_bytes: u64) -> Result<(), VolumeError> {
        let disk = self.locate(name)?;
        let dir = disk.volume_dir(name)?;
        let Some(spec) = disk.record_in(&dir, name)? else {
            return Err(VolumeError::Missing { name: name.to_owned(), path: dir });
        };
        if capacity_bytes <= spec.capacity_bytes {
            return Ok(());
        }
        disk.unpack(name, 0)?;
        let spec = VolumeSpec { capacity_bytes, ..spec };
        match spec.backing {
            Backing::Directory => disk.apply_quota(&dir, &spec)?,
            Backing::Image => disk.grow_image(name, &dir.join(IMAGE), whole_pages(capacity_bytes))?,
        }
        record::write(&dir, &spec)
    }

    pub(crate) fn grow_image(&self, name: &str, image: &Path, bytes: u64) -> Result<(), VolumeError> {
        let file = OpenOptions::new().read(true).write(true).open(image);
        let file = file.map_err(VolumeError::io("open", image))?;
        let old_size = file.metadata().map_err(VolumeError::io("stat", image))?.len();
        if old_size < bytes {
            self.check_space(name, bytes - old_size)?;
            self.allocate(name, &file, image, old_size, bytes - old_size)?;
            file.sync_all().map_err(VolumeError::io("sync", image))?;
        }
        let device = LoopDevice::find(image).map_err(VolumeError::io("find the block device of", image))?;
        let Some(device) = device else { return Ok(()) };
        device.refresh_capacity().map_err(VolumeError::io("grow the block device of", image))
    }

    /// Expands the volume's file system, if it has one, into the space that [`Volumes::grow`] added.
    ///
    /// # Errors
    ///
    /// Fails if the volume is missing, or the resize tool fails or is not installed.
    pub fn grow_file_system(&self, name: &str) -> Result<(), VolumeError> {
        let dir = self.find_dir(name)?;
        if !dir.exists() {
            return Err(VolumeError::Missing { name: name.to_owned(), path: dir });
        }
        self.grow_file_system_in(name, &dir)
    }

    pub(crate) fn grow_file_system_in(&self, name: &str, dir: &Path) -> Result<(), VolumeError> {
        let Some(spec) = self.record_in(dir, name)? else { return Ok(()) };
        let Some(fs_type) = spec.fs_type.filter(|_| spec.backing == Backing::Image) else { return Ok(()) };
        self.mount_image(dir, &spec)?;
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

    /// Extends the file by `bytes`. On failure, restores its length.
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
        file.set_len(from).map_err(VolumeError::io("truncate", path))?;
        Err(match errno {
            Errno::NOSPC => self.no_space_error(name, bytes)?,
            Errno::OPNOTSUPP => VolumeError::PreallocationUnsupported { path: self.dir.clone() },
            errno => VolumeError::io("allocate", path)(errno),
        })
    }

    /// Returns the number of bytes reserved for the host.
    ///
    /// # Errors
    ///
    /// Fails if statvfs fails.
    pub fn headroom(&self) -> Result<u64, VolumeError> {
        Ok((self.space()?.total / 20).min(MAX_HEADROOM))
    }

    /// Returns whether `bytes` more can be allocated.
    pub(crate) fn has_space(&self, bytes: u64) -> Result<bool, VolumeError> {
        Ok(bytes.saturating_add(self.headroom()?) <= self.space()?.available)
    }

    /// Checks that `bytes` more can be allocated. The trash gives way, but only if that is enough.
    pub(crate) fn check_space(&self, name: &str, bytes: u64) -> Result<(), VolumeError> {
        if self.has_space(bytes)? {
            return Ok(());
        }
        let wanted = bytes.saturating_add(self.headroom()?);
        if wanted <= self.space()?.available + self.spare_bytes() {
            self.make_room(crate::TreeSize { bytes: wanted, files: 0 }, std::time::SystemTime::now())?;
        }
        if self.has_space(bytes)? { Ok(()) } else { Err(self.no_space_error(name, bytes)?) }
    }

    fn no_space_error(&self, name: &str, needed: u64) -> Result<VolumeError, VolumeError> {
        let Space { available, .. } = self.space()?;
        let headroom = self.headroom()?;
        Ok(VolumeError::NoSpace {
            name: name.to_owned(),
            needed,
            available: available.saturating_sub(headroom),
            headroom,
            path: self.dir.clone(),
        })
    }
}

/// Explains a permission error: online ext4 resizing needs CAP_SYS_RESOURCE (`ext4_resize_begin`), which root lacks in
/// some containers.
fn explain_resize_error(error: VolumeError) -> VolumeError {
    match error {
        VolumeError::ToolFailed { program, path, output } if output.contains("Permission denied") => {
            let output = format!("{output}: stead needs CAP_SYS_RESOURCE to grow an ext4 that is mounted");
            VolumeError::ToolFailed { program, path, output }
        }
        other => other,
    }
}

pub(crate) fn whole_pages(bytes: u64) -> u64 {
    bytes.div_ceil(PAGE_SIZE).saturating_mul(PAGE_SIZE).max(PAGE_SIZE)
}

/// Cleans up after a failed provisioning. **Call it only for a directory that was just created and never handed out**:
/// it deletes the image regardless of its contents.
pub(crate) fn remove_unfinished(dir: &Path) {
    if let Err(error) = mounts::unmount_idle(&dir.join(MOUNT)) {
        tracing::warn!(%error, "cannot unmount {} after provisioning failed", dir.display());
        return;
    }
    for name in [IMAGE, "image.new", "volume.json", "volume.json.new"] {
        match fs::remove_file(dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "cannot remove {} after provisioning failed", dir.join(name).display());
            }
            _ => {}
        }
    }
    for name in [MOUNT, DATA] {
        // Only empty directories are removed.
        let _ = fs::remove_dir(dir.join(name));
    }
    let _ = fs::remove_dir(dir);
}
