//! A Linux kernel from Debian's packages, and QEMU to run it in: tests start machines of their own, whose cgroups are
//! not this machine's, and whose plug can be pulled.

use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::clients::link;
use crate::setup::{self, Need};
use crate::shell;

/// Names the unpacked package of the kernel to the tests.
pub(crate) const KERNEL: &str = "STEAD_KERNEL";

/// Depends on today's kernel for virtual machines, which finds its disk without the help of an initramfs.
const PACKAGE: &str = "linux-image-cloud-amd64";
const QEMU: Need = Need {
    program: "qemu-system-x86_64",
    packages: &["qemu-system-x86"],
    why: "tests start machines of their own in it",
};

/// Unpacks the kernel into `tools/kernel`, if the distribution has it: Debian does, and Ubuntu does not.
///
/// # Errors
///
/// When the distribution has the package, and it cannot be had.
pub(crate) fn ensure(tools: &Path) -> Result<()> {
    // apt-cache knows what the last `apt-get update` has found.
    setup::ensure(&[])?;
    let depends = shell::output(setup::apt("apt-cache").args(["depends", "--important", PACKAGE]));
    let depends = depends.unwrap_or_default();
    let Some(package) = depends.lines().find_map(|line| line.trim().strip_prefix("Depends: ")) else {
        if emulator().is_some() {
            bail!(
                "apt-cache does not know {PACKAGE}, which tests start machines of their own with, and Debian has it: \
                 run `apt-get update`, and look for the component main in apt's sources"
            );
        }
        println!("there is no package {PACKAGE}: tests start no machines of their own");
        return Ok(());
    };
    setup::ensure(&[QEMU])?;
    let kernel = setup::unpack(package, "tests start it on machines of their own", tools)?;
    let kernel = kernel.canonicalize().with_context(|| format!("cannot look at {}", kernel.display()))?;
    link(&kernel, &tools.join("kernel"))
}

/// What the kernel runs in, where the distribution is known to have the kernel.
pub(crate) fn emulator() -> Option<Need> {
    has_kernel(&std::fs::read_to_string("/etc/os-release").unwrap_or_default()).then_some(QEMU)
}

/// Whether a distribution with this os-release(5) has the package.
fn has_kernel(os_release: &str) -> bool {
    cfg!(target_arch = "x86_64") && os_release.lines().any(|line| line == "ID=debian")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debian_has_the_kernel_and_what_is_like_it_may_not() {
        let ubuntu = "NAME=\"Ubuntu\"\nID=ubuntu\nID_LIKE=debian\n";
        assert!(!has_kernel(ubuntu) && !has_kernel(""));
        assert_eq!(has_kernel("NAME=\"Debian GNU/Linux\"\nID=debian\n"), cfg!(target_arch = "x86_64"));
    }
}
