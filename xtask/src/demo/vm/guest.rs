//! Builds the disk of the demo's virtual machine, without mounting it.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::demo::images::Images;
use crate::setup::{self, MKFS_EXT4, Requirement};
use crate::{host, kernel, shell, target_dir};

/// The size of the sparse disk, which exceeds the requests of the demo's PVCs.
const DISK_BYTES: u64 = 128 << 30;
/// The CA certificates, with which the guest verifies registries.
const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The loader needs it for libraries outside the default directories.
const LOADER_CACHE: &str = "/etc/ld.so.cache";

/// The distribution's parts of the guest.
pub(crate) struct Guest {
    kernel: PathBuf,
    busybox: PathBuf,
}

impl Guest {
    /// Installs QEMU, and unpacks the kernel and busybox.
    pub(crate) fn fetch() -> Result<Self> {
        setup::ensure(&[
            kernel::QEMU,
            Requirement { purpose: "it creates the virtual machine's disk", ..MKFS_EXT4 },
        ])?;
        let tools = target_dir().join("tools");
        Ok(Self { kernel: kernel::unpack(&tools)?, busybox: kernel::busybox(&tools)? })
    }

    /// Writes `vmlinuz`, `initrd` and, last, `disk` to a directory.
    pub(super) fn install(&self, program: &Path, images: &Images, dir: &Path) -> Result<()> {
        // The disk has this kernel's modules, so a later boot must not use a newer one.
        for name in ["vmlinuz", "initrd"] {
            copy(&self.kernel.join(name), &dir.join(name))?;
        }
        let scratch = tempfile::tempdir_in(dir)?;
        let [files, disk] = ["files", "disk"].map(|name| scratch.path().join(name));
        self.write_system(&files)?;
        copy(program, &files.join("bin/stead"))?;
        // ldd fails for a static program.
        let libraries = shell::output(Command::new("ldd").arg(program)).unwrap_or_default();
        for path in library_paths(&libraries)
            .chain([CERTIFICATES, LOADER_CACHE])
            .filter(|path| Path::new(path).exists())
        {
            copy(Path::new(path), &files.join(&path[1..]))?;
        }
        // The guest imports them, because unpacking layers needs CAP_SYS_ADMIN.
        images.write_layout(&files.join("images"))?;
        File::create(&disk)?.set_len(DISK_BYTES)?;
        let mut mkfs = Command::new(MKFS_EXT4.program);
        mkfs.args(["-q", "-N", "500000", "-J", "size=64", "-d"]).args([&files, &disk]);
        shell::output(mkfs.env("PATH", host::system_path()))?;
        Ok(fs::rename(disk, dir.join("disk"))?)
    }

    /// Writes busybox, the init script and the kernel's modules.
    fn write_system(&self, files: &Path) -> Result<()> {
        copy(&self.busybox, &files.join("bin/busybox"))?;
        symlink("bin", files.join("sbin"))?;
        fs::write(files.join("bin/init"), include_str!("init.sh"))?;
        fs::set_permissions(files.join("bin/init"), fs::Permissions::from_mode(0o755))?;
        for applet in shell::output(Command::new(&self.busybox).arg("--list"))?.lines() {
            if !matches!(applet, "busybox" | "init") {
                symlink("busybox", files.join("bin").join(applet))?;
            }
        }
        for dir in ["dev", "etc", "lib", "proc", "run", "sys", "tmp"] {
            fs::create_dir(files.join(dir))?;
        }
        let modules = ["lib/modules", "usr/lib/modules"].map(|name| self.kernel.join(name));
        let modules = modules.iter().find(|dir| dir.exists()).context("the kernel has no modules")?;
        shell::output(Command::new("cp").arg("-r").arg(modules).arg(files.join("lib")))?;
        for release in fs::read_dir(modules)? {
            shell::output(
                Command::new(&self.busybox).args(["depmod", "-b"]).arg(files).arg(release?.file_name()),
            )?;
        }
        Ok(())
    }
}

/// Returns the absolute paths in the output of ldd(1).
fn library_paths(ldd: &str) -> impl Iterator<Item = &str> {
    ldd.lines().filter_map(|line| line.get(line.find('/')?..line.rfind(" (")?))
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = fs::create_dir_all(to.with_file_name("")).and_then(|()| fs::copy(from, to));
    copied.map(drop).with_context(|| format!("cannot copy {}", from.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn library_paths_can_contain_spaces() {
        let ldd = "\tlinux-vdso.so.1 (0x1)\n\tlibc.so.6 => /a b/libc.so.6 (0x2)\n\t/lib64/ld.so.2 (0x3)\n";
        assert_eq!(library_paths(ldd).collect::<Vec<_>>(), ["/a b/libc.so.6", "/lib64/ld.so.2"]);
    }
}
