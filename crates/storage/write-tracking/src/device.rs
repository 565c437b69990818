//! Identifies the block device that receives a file's writes, and decides whether it can be tracked.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{fstatfs, major, minor};

use crate::{Untracked, hash};

/// What a device contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Ext4,
    Xfs,
    /// The device itself is the tracked file.
    Raw,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
            Self::Raw => "raw",
        }
    }
}

/// The device directly below a file system. Whatever LVM, LUKS or RAID do further down does not matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Device {
    /// In the kernel's own encoding.
    pub(crate) number: u64,
    pub(crate) kind: Kind,
}

/// The properties of a device whose change ends all histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Layout {
    /// The number of the disk that contains the partition, or of the device itself.
    pub(crate) disk: u64,
    pub(crate) first_sector: u64,
    pub(crate) sectors: u64,
    /// Changes with the medium, and each time the file system is mounted.
    instance: u64,
}

impl Device {
    pub(crate) fn of(file: &File) -> Result<Self, Untracked> {
        let metadata = file.metadata()?;
        let (number, kind) = match fstatfs(file)?.f_type {
            _ if metadata.file_type().is_block_device() => (metadata.rdev(), Kind::Raw),
            0xEF53 => (metadata.dev(), Kind::Ext4),
            0x5846_5342 => (metadata.dev(), Kind::Xfs),
            _ => return Err(Untracked::FileSystem),
        };
        Ok(Self { number: u64::from(major(number) << 20 | minor(number)), kind })
    }

    /// Returns the name of the device's directories.
    pub(crate) fn name(self) -> String {
        format!("{}-{}", self.kind.name(), self.number)
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        let (kind, number) = name.split_once('-')?;
        let kind = [Kind::Ext4, Kind::Xfs, Kind::Raw].into_iter().find(|it| it.name() == kind)?;
        Some(Self { number: number.parse().ok()?, kind })
    }

    fn sysfs(self) -> PathBuf {
        format!("/sys/dev/block/{}:{}", self.number >> 20, self.number & 0xF_FFFF).into()
    }

    /// Returns the file system's directory in `/sys/fs` or `/proc/fs`.
    fn file_system_dir(self, parent: &str) -> io::Result<PathBuf> {
        let device = fs::read_link(self.sysfs())?;
        Ok(Path::new(parent).join(self.kind.name()).join(device.file_name().unwrap_or_default()))
    }

    pub(crate) fn layout(self) -> Result<Layout, Untracked> {
        let dir = self.sysfs();
        let parse = |text: &str| text.trim().parse::<u64>().map_err(io::Error::other);
        let read = |name| parse(&fs::read_to_string(dir.join(name))?);
        let (disk, first_sector, medium) = if dir.join("partition").try_exists()? {
            let disk = fs::read_to_string(dir.join("../dev"))?;
            let (major, minor) = disk.split_once(':').unwrap_or_default();
            (parse(major)? << 20 | parse(minor)?, read("start")?, read("../diskseq")?)
        } else {
            (self.number, 0, read("diskseq")?)
        };
        let mount = match self.kind {
            // A request that a stacked device passes down is not traced again (BIO_TRACE_COMPLETION).
            Kind::Raw if fs::read_dir(dir.join("holders"))?.next().is_some() => {
                return Err(Untracked::Feature("another device on top of the volume"));
            }
            Kind::Raw => 0,
            // Each mount creates this directory, and sysfs does not reuse inode numbers.
            _ => fs::metadata(self.file_system_dir("/sys/fs")?)?.ino(),
        };
        Ok(Layout { disk, first_sector, sectors: read("size")?, instance: hash((medium, mount)) })
    }

    /// Checks the conditions that hold for as long as the file system is mounted.
    pub(crate) fn check(self) -> Result<(), Untracked> {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease")?;
        if !reports_all_writes(&release, &fs::read_to_string("/proc/sys/kernel/version")?) {
            return Err(Untracked::Kernel(release.trim().to_owned()));
        }
        if !rustix::process::geteuid().is_root() {
            return Err(Untracked::NotRoot);
        }
        if !Path::new("/sys/kernel/btf/vmlinux").exists() {
            return Err(Untracked::NoBtf);
        }
        // Journalled data reaches its own blocks only at a later checkpoint.
        if self.kind == Kind::Ext4
            && fs::read_to_string(self.file_system_dir("/proc/fs")?.join("options"))?.contains("data=journal")
        {
            return Err(Untracked::Feature("the mount option data=journal"));
        }
        Ok(())
    }
}

/// Throttled writes bypassed the tracepoint from Linux 5.18 until commit 0f7c8f0f7934, and vendors have backported
/// that bug. Debian 12 states its patch level only in the version.
fn reports_all_writes(release: &str, version: &str) -> bool {
    let upstream =
        version.split_once(" Debian ").map_or(release, |(_, package)| package.trim_start_matches("1:"));
    let mut numbers = upstream.split(|c: char| !c.is_ascii_digit()).map(|it| it.parse::<u32>().unwrap_or(0));
    let numbers = [(); 3].map(|()| numbers.next().unwrap_or(0));
    matches!(numbers, [6, 1, 16..=u32::MAX]) || numbers >= [6, 2, 3]
}

#[cfg(test)]
mod tests {
    #[test]
    fn kernels_that_miss_throttled_writes_are_rejected() {
        for (release, version, expected) in [
            ("5.15.0-91-generic", "#101-Ubuntu SMP", false),
            ("6.1.0-6-amd64", "#1 SMP PREEMPT_DYNAMIC Debian 6.1.15-1 (2023-03-05)", false),
            ("6.1.0-7-amd64", "#1 SMP PREEMPT_DYNAMIC Debian 6.1.20-2 (2023-04-08)", true),
            ("6.2.2", "#1", false),
            ("6.2.3\n", "#1", true),
            ("6.12.1+rpt-rpi-v8", "#1 SMP PREEMPT Debian 1:6.12.1-1+rpt1", true),
            ("7.0-rc1", "#1", true),
        ] {
            assert_eq!(super::reports_all_writes(release, version), expected, "{release}");
        }
    }
}
