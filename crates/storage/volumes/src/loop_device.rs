//! Loop devices, which expose a file as a block device (loop(4)).
//!
//! **A file has at most one loop device.** Two would have separate caches, and a file system mounted from both would be
//! corrupted. So an existing device is always looked up first, by the file's device and inode: paths change when a
//! volume moves to the trash, and a container's mount namespace may keep a device that was unmounted here.

mod sys;

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// The sysfs directory of all block devices.
const DEVICES: &str = "/sys/block";
/// The number of attempts to get a free device, which another process may take first.
const MAX_ATTEMPTS: usize = 32;

/// An open loop device. It is not auto-cleared while it is open.
#[derive(Debug)]
pub(crate) struct LoopDevice {
    /// `/dev/loop0`, …
    pub(crate) path: PathBuf,
    device: File,
}

impl LoopDevice {
    /// Returns the loop device of a file, if it has one.
    pub(crate) fn find(image: &Path) -> io::Result<Option<Self>> {
        let image_meta = fs::metadata(image)?;
        for path in attached_devices()? {
            let device = match OpenOptions::new().read(true).write(true).open(&path) {
                Ok(device) => device,
                // The device was just removed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) if error.raw_os_error() == Some(Errno::NXIO.raw_os_error()) => continue,
                Err(error) => return Err(error),
            };
            match sys::backing_file(&device) {
                Ok(file) if file == (image_meta.dev(), image_meta.ino()) => {
                    return Ok(Some(Self { path, device }));
                }
                // The device belongs to another file, or was just detached.
                Ok(_) | Err(Errno::NXIO) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(None)
    }

    /// Returns the file's loop device, attaching one if necessary. A new device is detached on last close if it is
    /// `transient`, and otherwise by [`LoopDevice::detach`].
    ///
    /// The device uses direct I/O where the host file system supports it. Otherwise pages would be cached twice, and
    /// data that a database has synced would need a second sync.
    pub(crate) fn attach(image: &Path, transient: bool) -> io::Result<Self> {
        if let Some(existing) = Self::find(image)? {
            return Ok(existing);
        }
        let file = OpenOptions::new().read(true).write(true).open(image)?;
        let control = OpenOptions::new().read(true).write(true).open("/dev/loop-control")?;
        for _ in 0..MAX_ATTEMPTS {
            let path = PathBuf::from(format!("/dev/loop{}", sys::free_device(&control)?));
            let device = OpenOptions::new().read(true).write(true).open(&path)?;
            match sys::configure(&device, &file, transient) {
                Ok(()) => {
                    let attached = Self { path, device };
                    if !transient {
                        attached.set_discards("0");
                    }
                    return Ok(attached);
                }
                Err(Errno::BUSY) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        Err(io::Error::other("no loop device stays free for long enough"))
    }

    /// Updates the device's size after the file has grown.
    pub(crate) fn refresh_capacity(&self) -> io::Result<()> {
        Ok(sys::set_capacity(&self.device)?)
    }

    /// Detaches the file, immediately or on last close.
    pub(crate) fn detach(self) -> io::Result<()> {
        // Restore the default discard limit for the device's next user.
        if let Ok(hw_limit) = fs::read_to_string(self.queue().join("discard_max_hw_bytes")) {
            self.set_discards(hw_limit.trim());
        }
        match sys::detach(&self.device) {
            // The device was already detached.
            Ok(()) | Err(Errno::NXIO) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Sets the maximum discard size. It is 0 for raw block volumes, because discards would punch holes in the file and
    /// give up its reserved space. File systems discard only if their mount options enable it.
    fn set_discards(&self, bytes: &str) {
        let setting = self.queue().join("discard_max_bytes");
        if let Err(error) = fs::write(&setting, bytes) {
            tracing::warn!(%error, "cannot set {} to {bytes}", setting.display());
        }
    }

    fn queue(&self) -> PathBuf {
        Path::new(DEVICES).join(self.path.file_name().unwrap_or_default()).join("queue")
    }
}

/// Returns the loop devices that have a backing file.
fn attached_devices() -> io::Result<Vec<PathBuf>> {
    let mut devices = Vec::new();
    for entry in fs::read_dir(DEVICES)? {
        let entry = entry?;
        let name = entry.file_name();
        let is_loop = name.to_string_lossy().starts_with("loop");
        if is_loop && entry.path().join("loop/backing_file").exists() {
            devices.push(Path::new("/dev").join(name));
        }
    }
    Ok(devices)
}
