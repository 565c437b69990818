//! Mounts the file system on a user's block device, and formats the device only if it is blank.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::io::Errno;
use rustix::mount::MountFlags;

use crate::error::VolumeError;
use crate::fs_tools::{self, E2FSPROGS, XFSPROGS};
use crate::mount_options::MountOptions;
use crate::mounts;

/// The unit in which a device is checked for data, in bytes.
const CHUNK_SIZE: u64 = 1 << 20;
/// The number of chunks checked at each end, where formats keep their metadata.
const EDGE_CHUNKS: u64 = 16;
/// The number of evenly spaced chunks checked. Reading all of a large disk would take hours.
const SAMPLED_CHUNKS: u64 = 1024;
/// The exit code of blkid(8) if it finds no signature.
const BLKID_NOT_FOUND: i32 = 2;

/// The reason why a device cannot be mounted. The part after the semicolon is the advice.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    /// The device holds something other than a file system.
    #[error(
        "it holds {0}, and only a blank device is formatted; check local.path, or run mkfs on it to erase it"
    )]
    NotBlank(String),
    /// The device is blank, and the caller did not allow formatting.
    #[error("it is blank, and is formatted only for a new pod with write access; check local.path")]
    Blank,
    /// The file system is not of the requested type.
    #[error("its file system is {found}, but local.fsType is {requested}; recreate the PV without fsType")]
    WrongType {
        /// The type on the device.
        found: String,
        /// The type in the PV.
        requested: String,
    },
    /// stead cannot create the requested file system.
    #[error("it is blank, and stead cannot create local.fsType {0:?}; use ext4 or xfs, or run mkfs on it")]
    UnsupportedType(String),
    /// The kernel rejected the mount.
    #[error("{0}; check the PV's mountOptions and the kernel's log")]
    Mount(io::Error),
    /// A tool or an I/O operation failed.
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

/// A block device that is used as a file system.
#[derive(Clone, Debug, Default)]
pub struct BlockDevice {
    /// The device file.
    pub path: PathBuf,
    /// The required file system. `None` accepts any, and creates ext4.
    pub fs_type: Option<String>,
    /// The PV's `mountOptions`.
    pub mount_options: Vec<String>,
}

impl BlockDevice {
    /// Mounts the device on `target`. Several mounts of a device share one instance of its file system.
    ///
    /// # Errors
    ///
    /// Fails without writing to the device if it has no suitable file system, unless it is blank and `may_format`.
    pub fn mount(&self, target: &Path, may_format: bool) -> Result<(), DeviceError> {
        let file = File::open(&self.path).map_err(VolumeError::io("open", &self.path))?;
        // Otherwise two pods could both find the device blank.
        file.lock().map_err(VolumeError::io("lock", &self.path))?;
        let found = match self.probe()? {
            Some(found) => found,
            None if !is_zeroed(&file).map_err(VolumeError::io("read", &self.path))? => {
                return Err(DeviceError::NotBlank("unknown data".to_owned()));
            }
            None if may_format => self.format()?.to_owned(),
            None => return Err(DeviceError::Blank),
        };
        if let Some(requested) = self.fs_type.clone().filter(|requested| *requested != found) {
            return Err(DeviceError::WrongType { found, requested });
        }
        let mut options = MountOptions::parse(&self.mount_options);
        let mut result = mounts::mount_device(&self.path, target, &found, &options);
        // A write-protected device is mounted read-only, as by mount(8).
        if matches!(result, Err(Errno::ACCESS | Errno::ROFS)) {
            options.flags |= MountFlags::RDONLY;
            result = mounts::mount_device(&self.path, target, &found, &options);
        }
        result.map_err(|errno| DeviceError::Mount(errno.into()))
    }

    /// Returns the type of the file system, or `None` if the device has no known signature.
    fn probe(&self) -> Result<Option<String>, DeviceError> {
        let program = "blkid";
        let path =
            fs_tools::find(program).ok_or(VolumeError::ToolMissing { program, package: "util-linux" })?;
        let output = Command::new(&path)
            .args(["-p", "-o", "export", "--"])
            .arg(&self.path)
            .stdin(Stdio::null())
            .output();
        let output = output.map_err(VolumeError::io("run", &path))?;
        if !matches!(output.status.code(), Some(0 | BLKID_NOT_FOUND)) {
            let output = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            return Err(VolumeError::ToolFailed { program, path: self.path.clone(), output }.into());
        }
        let text = String::from_utf8_lossy(&output.stdout);
        let tag = |prefix: &str| text.lines().find_map(|line| line.strip_prefix(prefix));
        match (tag("PTTYPE="), tag("TYPE=")) {
            (Some(table), _) => Err(DeviceError::NotBlank(format!("a {table} partition table"))),
            (None, Some(kind)) if tag("USAGE=") != Some("filesystem") => {
                Err(DeviceError::NotBlank(format!("{kind} data")))
            }
            (None, kind) => Ok(kind.map(str::to_owned)),
        }
    }

    /// Creates the file system and returns its type. Without their force flags, the tools refuse a device in use.
    fn format(&self) -> Result<&str, DeviceError> {
        let fs_type = self.fs_type.as_deref().unwrap_or("ext4");
        match fs_type {
            "ext4" => fs_tools::run(&E2FSPROGS, "mkfs.ext4", &["-q", "-m", "0"], &self.path)?,
            "xfs" => fs_tools::run(&XFSPROGS, "mkfs.xfs", &["-q"], &self.path)?,
            other => return Err(DeviceError::UnsupportedType(other.to_owned())),
        }
        Ok(fs_type)
    }
}

/// Returns whether both ends of the device and samples in between contain only zeros.
fn is_zeroed(mut device: &File) -> io::Result<bool> {
    let size = device.seek(SeekFrom::End(0))?;
    let chunks = size.div_ceil(CHUNK_SIZE);
    let stride = chunks.div_ceil(SAMPLED_CHUNKS);
    let is_checked =
        |chunk: &u64| *chunk < EDGE_CHUNKS || chunks - chunk <= EDGE_CHUNKS || chunk.is_multiple_of(stride);
    let zeros = vec![0_u8; CHUNK_SIZE as usize];
    let mut buffer = zeros.clone();
    for offset in (0..chunks).filter(is_checked).map(|chunk| chunk * CHUNK_SIZE) {
        device.read_exact_at(&mut buffer[..CHUNK_SIZE.min(size - offset) as usize], offset)?;
        if buffer != zeros {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = (40 << 20) + 512;

    /// Returns the error for a device with these bytes, and checks that it is unchanged.
    fn refusal(content: &[(usize, &[u8])], fs_type: Option<&str>, may_format: bool) -> String {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("device");
        let mut bytes = vec![0; SIZE];
        for (offset, data) in content {
            bytes[*offset..][..data.len()].copy_from_slice(data);
        }
        std::fs::write(&path, &bytes).unwrap();
        let device = BlockDevice { path, fs_type: fs_type.map(str::to_owned), ..BlockDevice::default() };
        let error = device.mount(dir.path(), may_format).unwrap_err().to_string();
        assert!(std::fs::read(&device.path).unwrap() == bytes, "the device was changed: {error}");
        error
    }

    #[test]
    fn a_device_with_data_is_never_formatted() {
        let check = |content: &[(usize, &[u8])], expected: &str| {
            let error = refusal(content, None, true);
            assert!(error.starts_with(&format!("it holds {expected},")), "{error}");
        };
        check(&[(450, b"\x83\0\0\0\0\x08\0\0\0\x08"), (510, b"\x55\xaa")], "a dos partition table");
        check(&[(0, b"LUKS\xba\xbe\0\x01")], "crypto_LUKS data");
        for offset in [0, SIZE / 2, SIZE - 1] {
            check(&[(offset, b"x")], "unknown data");
        }
    }

    #[test]
    fn a_blank_device_needs_permission_and_a_supported_type() {
        assert_eq!(refusal(&[], None, false), DeviceError::Blank.to_string());
        assert!(refusal(&[], Some("zfs"), true).contains("cannot create local.fsType \"zfs\""));
    }
}
