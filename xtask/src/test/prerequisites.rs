//! `cargo xtask setup`: installs the packages, clients and images that the tests need.

use std::path::Path;
use std::{fs, thread};

use anyhow::Result;
use clap::ValueEnum;

use super::tiers::Tier;
use crate::host::Access;
use crate::setup::{self, Requirement};
use crate::shell::Runner;
use crate::{clients, images, kernel, package, target_dir, ui, xtask};

/// The programs that are unpacked instead of installed, as (program, package, purpose).
pub(super) const PROGRAMS: [(&str, &str, &str); 9] = [
    ("containerd", "containerd", "tests compare containers with its own"),
    ("docker-registry", "docker-registry", "tests pull images from it"),
    ("etcd", "etcd-server", "tests keep state in it"),
    ("pebble", "pebble", "tests order certificates from it"),
    ("prometheus", "prometheus", "a test scrapes metrics with it"),
    ("rclone", "rclone", "tests back up to its REST server"),
    ("restic", "restic", "tests compare backups with its own"),
    ("runc", "runc", "tests run containers with it"),
    ("sshd", "openssh-server", "tests back up to it"),
];
/// The programs that the default tier uses.
const DEFAULT_PROGRAMS: [&str; 4] = ["docker-registry", "etcd", "restic", "runc"];
/// The programs that only the nightly tier uses.
const NIGHTLY_PROGRAMS: [&str; 1] = ["containerd"];
/// The libraries of an unpacked sshd that a host may lack. Older releases neither have nor need the second.
const SSHD_LIBRARIES: [&str; 2] = ["libwrap0", "libwtmpdb0"];
const SSH: Requirement =
    Requirement { program: "ssh", packages: &["openssh-client"], purpose: "tests back up over SFTP" };
const DEFAULT_PACKAGES: [Requirement; 10] = [
    setup::MMDEBSTRAP,
    setup::BUSYBOX,
    setup::IPROUTE2,
    setup::NFTABLES,
    setup::IPTABLES,
    setup::MKFS_EXT4,
    setup::MKFS_XFS,
    setup::MKFS_BTRFS,
    setup::CRUN,
    Requirement { packages: &["python3"], purpose: "tests write to mapped files with it", ..clients::PYTHON },
];
const FULL_PACKAGES: [Requirement; 6] =
    [SSH, setup::XZ, setup::SYSCTL, setup::WIREFILTER, setup::SHELLCHECK, package::RPMBUILD];
const DEFAULT_IMAGES: [&str; 3] = ["busybox", "myapp", "postgres"];
const FULL_IMAGES: [&str; 7] =
    ["curl", "etcd", "mirrored-coreos-etcd", "prometheus", "redis", "timescaledb-ha", "traefik"];
/// The `on_demand` images of the nightly tier, which has all others too.
const NIGHTLY_IMAGES: [&str; 2] = ["argocd", "gitea"];

/// The tests to set up for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scope {
    /// The tests that need no containers
    Unprivileged,
    /// The tests of the default tier that need no containers
    UnprivilegedDefault,
    /// The default tier
    Default,
    /// The full tier
    Full,
    /// All tests
    Nightly,
}

impl Scope {
    pub(super) fn of(tier: Tier, access: &Access) -> Self {
        match (access, tier) {
            (Access::Unprivileged(_), Tier::Default) => Self::UnprivilegedDefault,
            (Access::Unprivileged(_), _) => Self::Unprivileged,
            (_, Tier::Default) => Self::Default,
            (_, Tier::Full) => Self::Full,
            (_, Tier::Nightly) => Self::Nightly,
        }
    }
}

/// The command line of `cargo xtask setup`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The tests to set up for
    #[arg(value_enum, default_value_t = Scope::Full)]
    scope: Scope,
}

/// Runs the command in a child process, which an interrupt ends.
pub(super) fn install(runner: &Runner, scope: Scope) -> Result<()> {
    let scope = scope.to_possible_value().expect("no scope is hidden");
    runner.run(xtask().args(["setup", scope.get_name()]))
}

fn unpack_sshd_libraries(tools: &Path) -> Result<()> {
    let programs =
        ["usr/sbin/sshd", "usr/lib/openssh/sshd-session"].map(|path| tools.join("openssh-server").join(path));
    let content = programs.map(|path| fs::read(path).unwrap_or_default()).concat();
    let content = String::from_utf8_lossy(&content);
    let mut needed =
        SSHD_LIBRARIES.into_iter().filter(|package| content.contains(&package.replace('0', ".so.0")));
    needed.try_for_each(|package| setup::unpack(package, "sshd needs it", tools).map(drop))
}

/// Installs as much as possible, and then fails if a part did.
pub(crate) fn run(&Args { scope }: &Args) -> Result<()> {
    let tools = target_dir().join("tools");
    let is_full = !matches!(scope, Scope::Default | Scope::UnprivilegedDefault);
    let is_used = |(program, ..): &(&str, _, _)| match scope {
        Scope::Nightly => true,
        _ if is_full => !NIGHTLY_PROGRAMS.contains(program),
        _ => DEFAULT_PROGRAMS.contains(program),
    };
    let programs: Vec<_> = PROGRAMS.into_iter().filter(is_used).collect();
    let unpack = || setup::path_with(&programs, &tools).map(drop);
    if matches!(scope, Scope::Unprivileged | Scope::UnprivilegedDefault) {
        // This user may be unable to update apt's lists. The summary then names the tests that lack a program.
        if let Err(error) = setup::ensure(&[]).and_then(|()| unpack()) {
            println!("{error:#}");
        }
        return Ok(());
    }
    let mut packages = Vec::from(DEFAULT_PACKAGES);
    if is_full {
        packages.extend(FULL_PACKAGES.into_iter().chain(kernel::emulator()).chain(ui::browser_package()));
    }
    let mut outcomes = vec![setup::ensure(&packages)];
    let names = match scope {
        Scope::Nightly => Vec::new(),
        Scope::Full => [&DEFAULT_IMAGES[..], &FULL_IMAGES].concat(),
        _ => DEFAULT_IMAGES.into(),
    };
    thread::scope(|threads| {
        let images = threads.spawn(|| images::ensure(&names, &target_dir().join("images")).map(drop));
        // These run in sequence, because each may need apt's lock.
        outcomes.push(unpack());
        if is_full {
            outcomes.extend([unpack_sshd_libraries(&tools), clients::ensure_kubectl(&tools)]);
            outcomes.extend([clients::ensure_others(&tools), kernel::ensure(&tools), ui::install_modules()]);
        }
        outcomes.push(images.join().expect("building images does not panic"));
    });
    if scope == Scope::Nightly {
        outcomes.extend([kernel::ensure_nightly(&tools), clients::ensure_java(&tools)]);
        outcomes.extend([clients::ensure_librdkafka(&tools), clients::ensure_kube_apiserver(&tools)]);
        outcomes.push(setup::unpack("nginx", "a test compares Ingresses with it", &tools).map(drop));
        outcomes.push(images::ensure(&NIGHTLY_IMAGES, &target_dir().join("images")).map(drop));
    }
    let errors: Vec<_> =
        outcomes.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    anyhow::ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}
