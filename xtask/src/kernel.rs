//! Fetches a Debian kernel and QEMU, for tests that need other cgroups than the host's, NFS or a power cut.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::clients::link;
use crate::setup::{self, BUSYBOX, Requirement};
use crate::shell;

/// The environment variable that passes the kernel's directory to tests.
pub(crate) const KERNEL: &str = "STEAD_KERNEL";

/// The metapackage of the current kernel for virtual machines.
const PACKAGE: &str = "linux-image-cloud-amd64";
/// The NFS client and server for the virtual machines. Installing them would start services on the host.
const NFS_PACKAGES: [&str; 5] = ["nfs-common", "nfs-kernel-server", "rpcbind", "libwrap0", "libnsl2"];
const QEMU: Requirement = Requirement {
    program: "qemu-system-x86_64",
    packages: &["qemu-system-x86"],
    purpose: "tests run virtual machines in it",
};

/// The initrd's init script, which switches to `/sbin/init` on the first virtio disk. Without modules the kernel
/// supports only NVMe, which can hang in QEMU 7.2.
const INITRD_SCRIPT: &str = "#!/bin/sh
mount -t devtmpfs dev /dev
modprobe -a virtio_pci virtio_blk
mount -t ext4 /dev/vda /disk
exec switch_root /disk /sbin/init
";
/// Builds the initrd in an empty directory from the init script (`$2`), busybox and the package's modules (`$1`). It
/// also gives the kernel an unversioned name.
const BUILD_INITRD_SCRIPT: &str = r#"set -eu
mkdir bin dev disk lib
printf %s "$2" > init
chmod +x init
cp /bin/busybox bin
for name in sh mount modprobe switch_root; do ln -s busybox "bin/$name"; done
here=$PWD
cd "$1"
ln -sf boot/vmlinuz-* vmlinuz
[ -d lib/modules ] || cd usr
find lib/modules '(' -name 'virtio*.ko*' -o -name 'modules.*' ')' -exec cp --parents -t "$here" {} +
cd "$here"
busybox depmod -b . "$(ls lib/modules)"
find . | busybox cpio -o -H newc > "$1/initrd.new"
mv "$1/initrd.new" "$1/initrd"
"#;

/// Unpacks `vmlinuz` and `initrd` into `tools/kernel`, if the distribution has the package. Debian does; Ubuntu does
/// not.
///
/// # Errors
///
/// Fails if the package exists but cannot be fetched.
pub(crate) fn ensure(tools: &Path) -> Result<()> {
    // apt-cache reads the package lists from the last `apt-get update`.
    setup::ensure(&[])?;
    let depends = shell::output(setup::apt("apt-cache").args(["depends", "--important", PACKAGE]));
    let depends = depends.unwrap_or_default();
    let Some(package) = depends.lines().find_map(|line| line.trim().strip_prefix("Depends: ")) else {
        if emulator().is_some() {
            bail!(
                "apt-cache cannot find {PACKAGE}, which tests need for virtual machines: run `apt-get \
                 update`, and check that apt's sources include the component main"
            );
        }
        println!("there is no package {PACKAGE}: tests that need a virtual machine are skipped");
        return Ok(());
    };
    setup::ensure(&[QEMU, BUSYBOX])?;
    for package in NFS_PACKAGES {
        setup::unpack(package, "tests use NFS in a virtual machine", tools)?;
    }
    setup::unpack("apparmor", "tests load profiles in a virtual machine", tools)?;
    let kernel = setup::unpack(package, "tests boot it in virtual machines", tools)?;
    let kernel = kernel.canonicalize().with_context(|| format!("cannot access {}", kernel.display()))?;
    if !["vmlinuz", "initrd"].iter().all(|name| kernel.join(name).exists()) {
        let files = tempfile::tempdir_in(tools).context("cannot create a directory")?;
        let mut pack = Command::new("sh");
        shell::output(
            pack.args(["-c", BUILD_INITRD_SCRIPT, "pack"])
                .arg(&kernel)
                .arg(INITRD_SCRIPT)
                .current_dir(files.path()),
        )
        .context("cannot create the kernel's initrd")?;
    }
    link(&kernel, &tools.join("kernel"))
}

/// Returns QEMU as a requirement, if the distribution has the kernel.
pub(crate) fn emulator() -> Option<Requirement> {
    has_kernel(&fs::read_to_string("/etc/os-release").unwrap_or_default()).then_some(QEMU)
}

/// Whether a distribution with this os-release(5) has the package.
fn has_kernel(os_release: &str) -> bool {
    cfg!(target_arch = "x86_64") && os_release.lines().any(|line| line == "ID=debian")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_debian_has_the_kernel_package() {
        let ubuntu = "NAME=\"Ubuntu\"\nID=ubuntu\nID_LIKE=debian\n";
        assert!(!has_kernel(ubuntu) && !has_kernel(""));
        assert_eq!(has_kernel("NAME=\"Debian GNU/Linux\"\nID=debian\n"), cfg!(target_arch = "x86_64"));
    }
}
