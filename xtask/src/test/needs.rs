//! The needs that a test can declare with `#[ignore = "needs A, B"]`, and whether this host meets them.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::prerequisites::PROGRAMS;
use super::session::{ONLINE, Session};
use crate::{conda_forge, host, kernel, root, shell, target_dir, ui};

/// The file with the needs that may be unmet in CI.
pub(super) const ALLOWED_SKIPS: &str = ".ci/allowed-skips.txt";

type Probe = fn(&Session) -> bool;

/// Each need with its probe, and the obstacle if that fails. `root`, `image NAME` and [`PROGRAMS`] are needs too.
const NEEDS: [(&str, Probe, &str); 18] = [
    // It only keeps a plain `cargo test` short.
    ("several minutes", |_| true, ""),
    ("a registry", |session| session.has_variable(ONLINE), "only `cargo xtask examples --online` uses one"),
    ("local images", |session| !session.has_variable(ONLINE), "this run pulls its images"),
    ("x86-64", |_| cfg!(target_arch = "x86_64"), "kubectl, Helm and Traefik are packaged only for it"),
    ("QEMU", |_| kernel::emulator().is_some(), "the guests need Debian on x86-64"),
    (
        "kube-apiserver",
        |_| conda_forge::is_available() && cfg!(target_arch = "x86_64"),
        "it is installed with micromamba, on x86-64",
    ),
    (
        "Debian's kubectl",
        |_| target_dir().join("tools/clients/bin/kubectl-debian").exists(),
        "this distribution has no such package",
    ),
    (
        "dynamic linking",
        |session| {
            shell::output(Command::new("ldd").arg(&session.stead)).is_ok_and(|it| it.contains("libc.so"))
        },
        "tests cannot step the clock of a static --program",
    ),
    ("Java", |_| crate::clients::has_java(), "put `mvn` and `javac` on the PATH"),
    ("Chromium", |_| ui::has_browser(), "put a `chromium` that is not a snap on the PATH"),
    ("cgroup v1", |_| !Path::new("/sys/fs/cgroup/cgroup.controllers").exists(), "this host has only v2"),
    ("hybrid cgroups", |_| has_hybrid_cgroups(), "this host's controllers are all in one version"),
    ("non-hybrid cgroups", |_| !has_hybrid_cgroups(), "this host has controllers in both v1 and v2"),
    (
        "WireGuard",
        |_| succeeds_in_new_network(&["ip", "link", "add", "probe", "type", "wireguard"]),
        "this kernel lacks it",
    ),
    (
        "iptables-legacy",
        |_| succeeds_in_new_network(&["iptables-legacy", "-w", "-S"]),
        "this kernel lacks it",
    ),
    ("/dev/shm", |_| Path::new("/dev/shm").is_dir(), "mount a tmpfs there"),
    ("io_uring", |_| allows_io_uring(), "this host disables it or filters system calls"),
    (
        "a target directory outside /var/lib",
        |session| !session.dir.starts_with("/var/lib"),
        "set CARGO_TARGET_DIR",
    ),
];

/// Parses the reason of an `#[ignore]`. Returns `None` unless it lists only known needs.
pub(crate) fn parse(reason: &str) -> Option<Vec<String>> {
    let is_known = |need: &str| {
        need == "root"
            || need.strip_prefix("image ").is_some_and(|image| root().join("images").join(image).is_dir())
            || PROGRAMS.iter().any(|(program, ..)| *program == need)
            || NEEDS.iter().any(|(name, ..)| *name == need)
    };
    reason.strip_prefix("needs ")?.split(", ").map(|need| is_known(need).then(|| need.to_owned())).collect()
}

/// Returns the reason why this host does not meet a need, if there is one.
pub(super) fn obstacle(need: &str, session: &Session) -> Option<String> {
    if need == "root" {
        return session.unprivileged().map(str::to_owned);
    }
    if let Some(image) = need.strip_prefix("image ") {
        // A recipe that failed leaves no such file, so its tests run and fail.
        let marker = target_dir().join(format!("images/{image}.skipped"));
        return if session.has_variable(ONLINE) { None } else { fs::read_to_string(marker).ok() };
    }
    match NEEDS.iter().find(|(name, ..)| *name == need) {
        Some((_, is_met, obstacle)) => (!is_met(session)).then(|| (*obstacle).to_owned()),
        None => {
            let is_installed = Session::program_dirs().iter().any(|dir| dir.join(need).is_file());
            (!is_installed).then(|| "it could not be installed".to_owned())
        }
    }
}

/// Returns whether the text of [`ALLOWED_SKIPS`] lists a need for the distribution with this os-release(5).
pub(super) fn may_be_unmet(need: &str, list: &str, os_release: &str) -> bool {
    let field = |name| {
        let value = os_release.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap_or_default().trim_matches('"')
    };
    let distribution = field("ID=");
    let release = format!("{distribution} {}", field("VERSION_ID="));
    let accepted = [need.to_owned(), format!("{distribution}: {need}"), format!("{release}: {need}")];
    list.lines().any(|line| accepted.iter().any(|accepted| accepted == line))
}

fn has_hybrid_cgroups() -> bool {
    fs::read_to_string("/sys/fs/cgroup/unified/cgroup.controllers").is_ok_and(|list| !list.trim().is_empty())
}

fn allows_io_uring() -> bool {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    matches!(read("/proc/sys/kernel/io_uring_disabled").trim(), "" | "0")
        && !read("/proc/self/status").contains("Seccomp:\t2")
}

fn succeeds_in_new_network(argv: &[&str]) -> bool {
    shell::output(&mut host::as_root(Command::new("unshare").arg("--net").args(argv))).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_must_list_known_needs() {
        assert_eq!(
            parse("needs root, image mongo, etcd, QEMU").unwrap(),
            ["root", "image mongo", "etcd", "QEMU"]
        );
        for reason in ["", "flaky", "needs ", "needs root, luck", "needs image none"] {
            assert_eq!(parse(reason), None, "{reason}");
        }
    }

    #[test]
    fn a_skip_can_be_allowed_for_one_distribution() {
        let allowed = |need, os_release| may_be_unmet(need, "# root\nWireGuard\nubuntu: QEMU\n", os_release);
        assert!(allowed("WireGuard", "ID=debian") && allowed("QEMU", "ID_LIKE=debian\nID=ubuntu"));
        assert!(!allowed("QEMU", "ID=debian") && !allowed("root", "ID=ubuntu"));
    }

    #[test]
    fn bpf_object_is_checked_in_exactly_the_hosted_jobs_that_have_its_compiler() {
        let list = fs::read_to_string(root().join(ALLOWED_SKIPS)).unwrap();
        for (id, version, has_compiler) in [
            ("debian", "12", true),
            ("debian", "13", false),
            ("ubuntu", "24.04", true),
            ("ubuntu", "26.04", false),
        ] {
            let os_release = format!("VERSION_ID=\"{version}\"\nID={id}\n");
            assert_eq!(may_be_unmet(crate::bpf::STEP, &list, &os_release), !has_compiler, "{id} {version}");
        }
    }
}
