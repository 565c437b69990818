//! Installs missing tools with apt-get, through sudo if necessary, and prints each package with its purpose.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::{cargo, host, shell, target_dir};

/// A required program and the packages that provide it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requirement {
    pub(crate) program: &'static str,
    pub(crate) packages: &'static [&'static str],
    pub(crate) purpose: &'static str,
}

impl Requirement {
    fn is_met(&self) -> bool {
        // Debian's installer adds a dynamically linked busybox, which cannot run in an empty root.
        let is_static = |path| shell::output(Command::new("ldd").arg(path)).is_err();
        host::find_program(self.program)
            .is_some_and(|path| self.program != BUSYBOX.program || is_static(path))
    }
}

/// For building stead.
const BUILD: Requirement = Requirement {
    program: "cc",
    packages: &["gcc", "libc6-dev"],
    purpose: "dependencies, ring and mimalloc, are partly written in C",
};
/// For building images.
pub(crate) const MMDEBSTRAP: Requirement = Requirement {
    program: "mmdebstrap",
    packages: &["mmdebstrap"],
    purpose: "it builds container images from Debian packages",
};
/// For tests that run containers.
pub(crate) const BUSYBOX: Requirement = Requirement {
    program: "busybox",
    packages: &["busybox-static"],
    purpose: "tests of the runtime run it in containers",
};
/// For tests of OCI runtimes. runc is only unpacked, because its package conflicts with Docker's.
pub(crate) const CRUN: Requirement =
    Requirement { program: "crun", packages: &["crun"], purpose: "tests run containers with it" };
/// For tests that look at links and addresses.
pub(crate) const IPROUTE2: Requirement = Requirement {
    program: "ip",
    packages: &["iproute2"],
    purpose: "network tests inspect interfaces with ip",
};

/// For tests of hosts with a legacy firewall.
pub(crate) const IPTABLES: Requirement = Requirement {
    program: "iptables-legacy",
    packages: &["iptables"],
    purpose: "tests block pod traffic with it",
};

/// For tests that run the commands that `stead why` advises.
pub(crate) const SYSCTL: Requirement = Requirement {
    program: "sysctl",
    packages: &["procps"],
    purpose: "tests run advised commands that use sysctl",
};

/// For tests that inspect the firewall.
pub(crate) const NFTABLES: Requirement = Requirement {
    program: "nft",
    packages: &["nftables"],
    purpose: "tests list the firewall's rules and load them again with nft",
};

/// For tests that delay packets between hosts.
pub(crate) const WIREFILTER: Requirement = Requirement {
    program: "wirefilter",
    packages: &["vde-switch", "vde-wirefilter"],
    purpose: "tests delay packets between hosts with it",
};

/// For tests of volumes with a file system of their own.
pub(crate) const MKFS_EXT4: Requirement =
    Requirement { program: "mkfs.ext4", packages: &["e2fsprogs"], purpose: "tests create volumes with ext4" };
/// For the archives of tests.
pub(crate) const XZ: Requirement = Requirement {
    program: "xz",
    packages: &["xz-utils"],
    purpose: "it decompresses kernel modules and stored data directories",
};
/// For tests of XFS volumes.
pub(crate) const MKFS_XFS: Requirement =
    Requirement { program: "mkfs.xfs", packages: &["xfsprogs"], purpose: "tests create volumes with XFS" };
/// For tests of change tracking.
pub(crate) const MKFS_BTRFS: Requirement =
    Requirement { program: "mkfs.btrfs", packages: &["btrfs-progs"], purpose: "tests copy volumes on btrfs" };

/// For the scripts of examples and images.
pub(crate) const SHELLCHECK: Requirement = Requirement {
    program: "shellcheck",
    packages: &["shellcheck"],
    purpose: "tests check the examples' scripts with it",
};

/// For measuring disks.
pub(crate) const FIO: Requirement =
    Requirement { program: "fio", packages: &["fio"], purpose: "the bench measures disks with it" };

/// Counts instructions.
pub(crate) const VALGRIND: Requirement = Requirement {
    program: "valgrind",
    packages: &["valgrind"],
    purpose: "the benchmark counts instructions with it",
};

/// The baseline for volume moves.
pub(crate) const RSYNC: Requirement = Requirement {
    program: "rsync",
    packages: &["rsync"],
    purpose: "the bench compares volume moves with it",
};

/// Fails unless running as root, which containers, mounts and apt-get need.
pub(crate) fn require_root(command: &str) -> Result<()> {
    if nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    bail!("{command} runs real containers and installs packages: run it as root");
}

/// Updates the package lists and installs missing requirements.
///
/// # Errors
///
/// Fails if apt-get is needed but missing, or fails.
pub(crate) fn ensure(needs: &[Requirement]) -> Result<()> {
    let missing: Vec<&Requirement> = needs.iter().filter(|need| !need.is_met()).collect();
    let apt = shell::on_path("apt-get").is_some();
    if missing.is_empty() && (!apt || has_package_lists()) {
        return Ok(());
    }
    if !apt {
        let programs: Vec<_> = missing.iter().map(|need| need.program).collect();
        bail!(
            "there is no apt-get here to install what is missing: install {} yourself",
            programs.join(", ")
        );
    }
    acquire_root(&missing)?;
    eprintln!("apt-get update");
    run_apt(host::as_root(&apt_get(&["update"])), "update")?;
    install(&missing)
}

/// Installs the C compiler if it is missing, and otherwise does not run apt.
///
/// # Errors
///
/// See [`ensure`].
pub(crate) fn ensure_compiler() -> Result<()> {
    if shell::on_path(BUILD.program).is_some() { Ok(()) } else { ensure(&[BUILD]) }
}

/// Like [`ensure`], plus the tools for building stead.
///
/// # Errors
///
/// See [`ensure`].
pub(crate) fn ensure_to_build(needs: &[Requirement]) -> Result<()> {
    ensure(&[&[BUILD], needs].concat())
}

/// Installs the requirements' packages unconditionally.
///
/// # Errors
///
/// Fails if any cannot be installed; the others still are.
pub(crate) fn install(needs: &[&Requirement]) -> Result<()> {
    if !needs.is_empty() {
        acquire_root(needs)?;
    }
    for need in needs {
        eprintln!("apt-get install {} ({})", need.packages.join(" "), need.purpose);
    }
    together_or_each(needs, |needs| {
        // After a first boot, unattended-upgrades holds the lock for a while.
        let mut install =
            apt_get(&["install", "--yes", "--no-install-recommends", "-o", "DPkg::Lock::Timeout=600"]);
        run_apt(host::as_root(install.args(needs.iter().flat_map(|need| need.packages))), "install")
    })
}

fn acquire_root(needs: &[&Requirement]) -> Result<()> {
    let packages: Vec<_> = needs.iter().flat_map(|need| need.packages).copied().collect();
    host::acquire_root("install packages").with_context(|| match packages[..] {
        [] => "root must run `apt-get update`".to_owned(),
        _ => format!("root must run `apt-get install {}`", packages.join(" ")),
    })
}

/// Installs everything in one call to save time. apt-get installs nothing if one package is missing, so each is then
/// retried separately.
fn together_or_each(
    needs: &[&Requirement],
    mut install: impl FnMut(&[&Requirement]) -> Result<()>,
) -> Result<()> {
    if needs.is_empty() || needs.len() > 1 && install(needs).is_ok() {
        return Ok(());
    }
    let failed = |need: &&Requirement| {
        let error = install(&[need]).err()?;
        Some(format!("cannot install {}: {error:#}", need.packages.join(" ")))
    };
    let failed: Vec<_> = needs.iter().filter_map(failed).collect();
    if failed.is_empty() { Ok(()) } else { bail!("{}", failed.join("\n")) }
}

/// Unpacks a package into a directory without installing it, so that no service of it is started; returns the
/// directory.
pub(crate) fn unpack(package: &str, purpose: &str, tools: &Path) -> Result<PathBuf> {
    let dir = tools.join(package);
    if dir.is_dir() {
        return Ok(dir);
    }
    println!("unpacking the package {package} into {} ({purpose})", dir.display());
    let unfinished = tools.join(format!("{package}.new"));
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished).with_context(|| format!("cannot clear {}", unfinished.display()))?;
    }
    fs::create_dir_all(&unfinished).with_context(|| format!("cannot create {}", unfinished.display()))?;
    // By default apt downloads as the user `_apt`, which cannot write here.
    let mut download = apt_get(&["download", "-o", "APT::Sandbox::User=root", package]);
    download.current_dir(&unfinished);
    run_apt(download, "download")?;
    let deb = fs::read_dir(&unfinished)?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .find(|path| path.extension().is_some_and(|extension| extension == "deb"))
        .with_context(|| format!("apt-get download left no package {package}"))?;
    shell::run(Command::new("dpkg-deb").arg("--extract").arg(&deb).arg(&unfinished))?;
    fs::rename(&unfinished, &dir).with_context(|| format!("cannot create {}", dir.display()))?;
    Ok(dir)
}

/// Returns a `PATH` that includes the given (program, package, purpose) entries. Packages are only unpacked, because
/// installing some would start a service.
pub(crate) fn path_with(programs: &[(&str, &str, &str)], tools: &Path) -> Result<OsString> {
    let mut dirs = Vec::new();
    for (program, package, purpose) in programs {
        if shell::on_path(program).is_none() {
            let root = unpack(package, purpose, tools)?;
            dirs.extend(["usr/bin", "usr/sbin"].map(|dir| root.join(dir)));
        }
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    dirs.extend(std::env::split_paths(&path));
    std::env::join_paths(dirs).context("the PATH cannot be extended")
}

/// Installs rustfmt and clippy, which a minimal toolchain lacks.
pub(crate) fn ensure_components() -> Result<()> {
    for (command, component) in [("fmt", "rustfmt"), ("clippy", "clippy")] {
        let status =
            cargo().args([command, "--version"]).stdout(Stdio::null()).stderr(Stdio::null()).status();
        if status.is_ok_and(|status| status.success()) {
            continue;
        }
        println!("rustup component add {component} (cargo {command} is missing)");
        shell::run(Command::new("rustup").args(["component", "add", component]))
            .with_context(|| format!("cargo {command} is missing: install Rust's component {component}"))?;
    }
    Ok(())
}

/// Whether apt has lists of packages at all: images of Debian come without.
fn has_package_lists() -> bool {
    let lists = fs::read_dir("/var/lib/apt/lists").into_iter().flatten().flatten();
    lists.map(|entry| entry.file_name()).any(|name| name.to_string_lossy().contains("_Packages"))
}

/// Builds an apt command with a persistent cache. Debian's container images disable it, and rebuilding it takes
/// seconds.
pub(crate) fn apt(program: &str) -> Command {
    let mut command = Command::new(program);
    if let Some(dir) = apt_cache_dir() {
        for cache in ["pkgcache", "srcpkgcache"] {
            command.arg(format!("--option=Dir::Cache::{cache}={}", dir.join(cache).display()));
        }
    }
    command
}

/// Creates the directory of apt's cache, and returns it if that succeeds.
pub(crate) fn apt_cache_dir() -> Option<PathBuf> {
    Some(target_dir().join("apt")).filter(|dir| fs::create_dir_all(dir).is_ok())
}

fn apt_get(args: &[&str]) -> Command {
    let mut command = apt("apt-get");
    command.arg("-qq").args(args).current_dir("/").stdin(Stdio::null());
    // On Ubuntu, needrestart would restart unrelated services.
    command.env("DEBIAN_FRONTEND", "noninteractive").env("NEEDRESTART_SUSPEND", "1");
    command.env("PATH", host::system_path());
    command
}

fn run_apt(mut command: Command, verb: &str) -> Result<()> {
    // dpkg prints three lines per package even in quiet mode, so show them only on failure.
    let output = command.output().context("cannot start apt-get")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        eprint!("{}", String::from_utf8_lossy(&output.stdout));
        bail!("apt-get {verb} failed: {}", stderr.trim());
    }
    // An unreachable source is only a warning, but explains later failures.
    stderr.lines().filter(|line| line.starts_with("W: ")).for_each(|line| eprintln!("{line}"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_package_is_reported_and_others_are_installed() {
        let tried = |needs: &[&Requirement]| {
            let mut installed = Vec::new();
            let outcome = together_or_each(needs, |needs| {
                let programs: Vec<_> = needs.iter().map(|need| need.program).collect();
                anyhow::ensure!(!programs.contains(&"fio"), "no such package");
                installed.push(programs.join(" "));
                Ok(())
            });
            (installed, outcome.map_err(|error| error.to_string()))
        };
        assert_eq!(tried(&[&CRUN, &XZ]), (vec!["crun xz".to_owned()], Ok(())));
        let named = Err("cannot install fio: no such package".to_owned());
        assert_eq!(tried(&[&CRUN, &FIO, &XZ]), (vec!["crun".to_owned(), "xz".to_owned()], named));
    }
}
