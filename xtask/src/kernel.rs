//! Fetches the distribution's kernel and QEMU, for the demo and for tests that need other cgroups than the host's, NFS
//! or a power cut.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::architecture::Architecture;
use crate::clients::link;
use crate::setup::{self, BUSYBOX, Requirement};
use crate::{root, shell};

/// The environment variable that passes the kernel's directory to tests.
pub(crate) const KERNEL: &str = "STEAD_KERNEL";

/// The NFS client and server for the virtual machines. Installing them would start services on the host.
const NFS_PACKAGES: [&str; 5] = ["nfs-common", "nfs-kernel-server", "rpcbind", "libwrap0", "libnsl2"];
/// QEMU for the host's architecture.
pub(crate) const QEMU: Requirement = Requirement {
    program: if cfg!(target_arch = "aarch64") { "qemu-system-aarch64" } else { "qemu-system-x86_64" },
    packages: &[if cfg!(target_arch = "aarch64") { "qemu-system-arm" } else { "qemu-system-x86" }],
    purpose: "it runs virtual machines",
};
const ZSTD: Requirement =
    Requirement { program: "zstd", packages: &["zstd"], purpose: "it decompresses kernel modules" };

/// Copies the modules of a separate package into the kernel's directory (`$1`), without the drivers for real hardware.
/// busybox cannot load modules that are compressed with zstd.
const ADD_MODULES_SCRIPT: &str = r#"set -eu
[ -d lib/modules ] || cd usr
find lib/modules -type f ! -path '*/sound/*' \
    '(' ! -path '*/drivers/*' -o -name 'virtio*' -o -regex '.*/drivers/net/[^/]*' -o -regex '.*/drivers/block/[^/]*' ')' \
    -exec cp --parents -t "$1" {} +
find "$1/lib/modules" -name '*.ko.zst' -exec zstd -dqf --rm {} +
"#;
/// The initrd's init script, which switches to `/sbin/init` on the first virtio disk. Without modules the kernel
/// supports only NVMe, which can hang in QEMU 7.2.
const INITRD_SCRIPT: &str = "#!/bin/sh
mount -t devtmpfs dev /dev
modprobe -a virtio_pci virtio_blk
mount -t ext4 /dev/vda /disk
exec switch_root /disk /sbin/init
";
/// Builds the initrd in an empty directory from the init script (`$2`), busybox (`$3`) and the package's modules
/// (`$1`). It also gives the kernel an unversioned name.
const BUILD_INITRD_SCRIPT: &str = r#"set -eu
mkdir bin dev disk lib
printf %s "$2" > init
chmod +x init
cp "$3" bin
for name in sh mount modprobe switch_root; do ln -s busybox "bin/$name"; done
here=$PWD
cd "$1"
ln -sf boot/vmlinuz-* vmlinuz
[ -d lib/modules ] || cd usr
find lib/modules '(' -name 'virtio*.ko*' -o -name 'modules.*' ')' -exec cp --parents -t "$here" {} +
cd "$here"
bin/busybox depmod -b . "$(ls lib/modules)"
find . | bin/busybox cpio -o -H newc > "$1/initrd.new"
mv "$1/initrd.new" "$1/initrd"
"#;

/// Returns the arguments that start a virtual machine of the host's architecture: `xtask/qemu.sh` and its first two.
pub(crate) fn launcher(kvm: bool) -> [OsString; 3] {
    [
        root().join("xtask/qemu.sh").into(),
        Architecture::NATIVE.machine.into(),
        if kvm { "kvm" } else { "tcg" }.into(),
    ]
}

/// Unpacks the tests' kernel into `tools/kernel`, and their guests' packages next to it. They need Debian on x86-64.
///
/// # Errors
///
/// Fails if a package cannot be fetched.
pub(crate) fn ensure(tools: &Path) -> Result<()> {
    let Some(qemu) = emulator() else {
        println!("this host is not Debian on x86-64: tests that need a virtual machine are skipped");
        return Ok(());
    };
    setup::ensure(&[qemu, BUSYBOX])?;
    for package in NFS_PACKAGES {
        setup::unpack(package, "tests use NFS in a virtual machine", tools)?;
    }
    setup::unpack("apparmor", "tests load profiles in a virtual machine", tools)?;
    link(&unpack(tools)?, &tools.join("kernel"))
}

/// Unpacks Debian 13's kernel, which Debian 12 offers too, into `tools/kernel-6.12`.
pub(crate) fn ensure_nightly(tools: &Path) -> Result<()> {
    if emulator().is_none() {
        return Ok(());
    }
    setup::ensure(&[
        Requirement { program: "dmsetup", packages: &["dmsetup"], purpose: "tests stack block devices" },
        setup::XZ,
    ])?;
    let mut metapackages = ["linux-image-6.12-cloud-amd64", "linux-image-cloud-amd64"].into_iter();
    let image = metapackages.find_map(|package| dependency(package, "linux-image-6.12."));
    let image = image.context("apt-cache cannot find Linux 6.12: run `apt-get update`")?;
    link(
        &setup::unpack(&image, "virtual machines boot it", tools)?.canonicalize()?,
        &tools.join("kernel-6.12"),
    )
}

/// Unpacks Debian's or Ubuntu's kernel for virtual machines. Returns the directory with `vmlinuz`, `initrd` and the
/// modules.
pub(crate) fn unpack(tools: &Path) -> Result<PathBuf> {
    let metapackages = [&format!("linux-image-cloud-{}", Architecture::NATIVE.debian), "linux-image-virtual"];
    let image = metapackages.iter().find_map(|package| dependency(package, "linux-image-")).with_context(|| {
        format!(
            "apt-cache cannot find a kernel for virtual machines ({}): run `apt-get update`, and check that apt's \
             sources include the component main",
            metapackages.join(" or ")
        )
    })?;
    let kernel = setup::unpack(&image, "virtual machines boot it", tools)?;
    let kernel = kernel.canonicalize().with_context(|| format!("cannot access {}", kernel.display()))?;
    if ["vmlinuz", "initrd"].iter().all(|name| kernel.join(name).exists()) {
        return Ok(kernel);
    }
    // Ubuntu has the modules in a separate package.
    if let Some(package) = [&image, metapackages[1]].iter().find_map(|it| dependency(it, "linux-modules-")) {
        setup::ensure(&[ZSTD])?;
        let modules = setup::unpack(&package, "virtual machines load them", tools)?;
        let mut add = Command::new("sh");
        shell::output(add.args(["-c", ADD_MODULES_SCRIPT, "add"]).arg(&kernel).current_dir(modules))
            .context("cannot copy the kernel's modules")?;
    }
    let files = tempfile::tempdir_in(tools).context("cannot create a directory")?;
    let mut pack = Command::new("sh");
    pack.args(["-c", BUILD_INITRD_SCRIPT, "pack"]).arg(&kernel).arg(INITRD_SCRIPT).arg(busybox(tools)?);
    shell::output(pack.current_dir(files.path())).context("cannot create the kernel's initrd")?;
    Ok(kernel)
}

/// Unpacks a static busybox and returns its path.
pub(crate) fn busybox(tools: &Path) -> Result<PathBuf> {
    let package = setup::unpack("busybox-static", "virtual machines boot with it", tools)?;
    let mut paths = ["usr/bin/busybox", "bin/busybox"].into_iter();
    paths.find_map(|path| package.join(path).canonicalize().ok()).context("the package has no busybox")
}

/// Returns the dependency of a package whose name is `prefix` and a version.
fn dependency(package: &str, prefix: &str) -> Option<String> {
    let mut apt = setup::apt("apt-cache");
    let depends = shell::output(apt.args(["depends", "--important", package]).env("LC_ALL", "C")).ok()?;
    versioned_dependency(&depends, prefix).map(str::to_owned)
}

fn versioned_dependency<'a>(depends: &'a str, prefix: &str) -> Option<&'a str> {
    let mut names = depends.lines().filter_map(|line| Some(line.split_once("Depends: ")?.1));
    names.find(|name| name.strip_prefix(prefix).is_some_and(|rest| rest.starts_with(char::is_numeric)))
}

/// Returns QEMU as a requirement, if the distribution has the tests' kernel.
pub(crate) fn emulator() -> Option<Requirement> {
    has_kernel(&fs::read_to_string("/etc/os-release").unwrap_or_default()).then_some(QEMU)
}

/// Whether a distribution with this os-release(5) has the tests' kernel.
fn has_kernel(os_release: &str) -> bool {
    cfg!(target_arch = "x86_64") && os_release.lines().any(|line| line == "ID=debian")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_packages_are_found_among_other_dependencies() {
        let depends = "linux-image-6.8.0-1-generic\n  Depends: kmod\n  Depends: linux-modules-extra-6.8.0-1-generic\n \
                       |Depends: linux-modules-6.8.0-1-generic\n";
        assert_eq!(versioned_dependency(depends, "linux-modules-"), Some("linux-modules-6.8.0-1-generic"));
        assert_eq!(versioned_dependency(depends, "linux-image-"), None);
    }

    #[test]
    fn only_debian_has_the_kernel_package() {
        let ubuntu = "NAME=\"Ubuntu\"\nID=ubuntu\nID_LIKE=debian\n";
        assert!(!has_kernel(ubuntu) && !has_kernel(""));
        assert_eq!(has_kernel("NAME=\"Debian GNU/Linux\"\nID=debian\n"), cfg!(target_arch = "x86_64"));
    }
}
