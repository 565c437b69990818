//! Checks the host before anything is compiled, and runs single commands as root.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::unistd::geteuid;
use rustix::thread::{CapabilitySet, capability_is_in_bounding_set};

use crate::{shell, target_dir};

/// The capabilities that containers need beyond Docker's default set.
const CAPABILITIES: [(CapabilitySet, &str); 2] =
    [(CapabilitySet::SYS_ADMIN, "CAP_SYS_ADMIN"), (CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN")];
/// Tries the privileged operations of a container's start in an empty directory, and prints the first obstacle.
const PROBE_SCRIPT: &str = r#"fail() { echo "$1"; exit; }
unshare --mount --net --ipc --uts --pid --fork true || fail "root cannot create namespaces"
cgroup=/sys/fs/cgroup
[ -e $cgroup/cgroup.controllers ] || cgroup=$cgroup/memory
probe=$(mktemp -d $cgroup/probe-XXXXXX) && rmdir "$probe" || fail "root cannot create cgroups in $cgroup"
trap 'rm -rf lower upper work merged' EXIT
mkdir lower upper work merged &&
    unshare --mount mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay merged ||
    fail "root cannot mount an overlay file system in the target directory"
"#;
/// Runs a command and, even after an interrupt, gives the files below the directory `$2` to the owner `$1`.
/// It compares devices because `-xdev` still lists mount points, such as a bind mount of the host's `/dev/shm`.
const RETURN_FILES_SCRIPT: &str = r#"owner=$1 dir=$2; shift 2
trap : HUP INT TERM PIPE
mkdir -p "$dir" && flock --shared "$dir" "$@"
status=$?
# Descendants inherit the lock, and can still be writing after an interrupt.
flock --wait 120 "$dir" true
find "$dir/" -xdev '(' -type d -o -type f ')' -printf '%D %p\0' |
    sed -zn "s/^$(stat -c %d "$dir/") //p" | xargs -0r chown -h "$owner"
exit $status
"#;
/// The interval at which sudo's cached credential is renewed. By default it expires after 5 or 15 minutes.
const SUDO_RENEWAL: Duration = Duration::from_secs(60);
/// Prefixes of the inherited variables that a command keeps under sudo, besides the proxy settings.
const KEPT_VARIABLES: [&str; 12] = [
    "STEAD_",
    "RUST_",
    "RUSTUP_",
    "CARGO_HOME",
    "NEXTEST_",
    "INSTA_",
    "PROPTEST_",
    "UPDATE_GOLDEN",
    "SSL_CERT_",
    "CURL_CA_BUNDLE",
    "REQUESTS_CA_BUNDLE",
    "NODE_EXTRA_CA_CERTS",
];
const GIBIBYTE: u64 = 1 << 30;

/// Whether and how this process can run containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// It is root, with the necessary privileges.
    Root,
    /// It has them through [`as_root`].
    Sudo,
    /// It cannot run containers. The reason is one clause.
    Unprivileged(String),
}

impl Access {
    /// Probes the host. For an ordinary user this announces sudo, which may prompt for a password.
    pub(crate) fn detect() -> Self {
        // The bounding set also limits sudo.
        let has = |capability| capability_is_in_bounding_set(capability).unwrap_or(false);
        let missing: Vec<_> =
            CAPABILITIES.iter().filter(|(it, _)| !has(*it)).map(|(_, name)| *name).collect();
        // Even without containers, packages are installed later, by processes that cannot prompt.
        let root = acquire_root("install packages, build images and run containers");
        Self::decide(geteuid().is_root(), &missing, || root.and_then(|()| probe()))
    }

    fn decide(is_root: bool, missing_capabilities: &[&str], probe: impl FnOnce() -> Result<()>) -> Self {
        if !missing_capabilities.is_empty() {
            return Self::Unprivileged(format!("root lacks {}", missing_capabilities.join(" and ")));
        }
        match probe() {
            Ok(()) if is_root => Self::Root,
            Ok(()) => Self::Sudo,
            Err(error) => Self::Unprivileged(format!("{error:#}")),
        }
    }
}

fn probe() -> Result<()> {
    let scratch = scratch_dir()?;
    let mut script = Command::new("sh");
    script.args(["-c", PROBE_SCRIPT]).current_dir(scratch.path());
    match shell::output(&mut as_root(&script))?.trim() {
        "" => Ok(()),
        obstacle => bail!("{obstacle}"),
    }
}

/// Creates a temporary directory in the target directory. `/tmp` can be small, `nodev` or `noexec`.
pub(crate) fn scratch_dir() -> Result<tempfile::TempDir> {
    let target = target_dir();
    let created = fs::create_dir_all(&target).and_then(|()| tempfile::tempdir_in(&target));
    created.with_context(|| format!("cannot write to {}", target.display()))
}

/// Ensures that [`as_root`] works until this process exits. For an ordinary user, the first call announces that sudo
/// will be used to do `purpose`, and lets it prompt for a password.
///
/// # Errors
///
/// Fails if sudo is missing or refuses.
pub(crate) fn acquire_root(purpose: &str) -> Result<()> {
    static OUTCOME: OnceLock<Result<(), &str>> = OnceLock::new();
    if geteuid().is_root() {
        return Ok(());
    }
    OUTCOME.get_or_init(|| authenticate(purpose)).map_err(anyhow::Error::msg)
}

fn authenticate(purpose: &str) -> Result<(), &'static str> {
    shell::on_path("sudo").ok_or("this user is not root and sudo is not installed")?;
    eprintln!("using sudo to {purpose}; compilation runs as this user");
    // Unlike `sudo -v`, a command needs no password if only one of the user's rules has NOPASSWD.
    let renew = || shell::output(Command::new("sudo").args(["-n", "true"])).is_ok();
    let prompt = || can_prompt() && shell::run(Command::new("sudo").arg("true")).is_ok();
    if !(renew() || prompt() && renew()) {
        return Err("this user is not root and sudo did not grant access");
    }
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(SUDO_RENEWAL);
            renew();
        }
    });
    Ok(())
}

/// Returns whether this process is in the foreground of a terminal. In the background, a prompt would stop it.
fn can_prompt() -> bool {
    fs::File::open("/dev/tty").is_ok_and(|tty| nix::unistd::tcgetpgrp(tty) == Ok(nix::unistd::getpgrp()))
}

/// Returns the `PATH` plus the directories of system programs, which Debian omits for ordinary users.
pub(crate) fn system_path() -> OsString {
    with_system_dirs(&std::env::var_os("PATH").unwrap_or_default())
}

fn with_system_dirs(path: &OsStr) -> OsString {
    let mut extended = path.to_owned();
    for dir in ["/usr/sbin", "/sbin"] {
        if !std::env::split_paths(path).any(|entry| entry == Path::new(dir)) {
            extended.push(if extended.is_empty() { dir.to_owned() } else { format!(":{dir}") });
        }
    }
    extended
}

/// Searches [`system_path`] for a program.
pub(crate) fn find_program(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&system_path()).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// Returns a copy of the command that runs as root, without stdin: through sudo, unless this process is root.
///
/// Set variables before this call, and redirect streams after it. sudo never prompts here, so call [`Access::detect`]
/// or [`acquire_root`] first.
pub(crate) fn as_root(command: &Command) -> Command {
    let mut copy = match geteuid().is_root() {
        true => Command::new(command.get_program()),
        false => sudo(command, std::env::vars_os()),
    };
    shell::copy_environment(command, &mut copy);
    if let Some(dir) = command.get_current_dir() {
        copy.current_dir(dir);
    }
    copy.args(command.get_args()).stdin(Stdio::null());
    copy
}

/// Returns a command that runs xtask as root, with the arguments that the caller appends. Afterwards this user owns
/// everything in the directory `output`, so that `cargo clean` can delete it.
pub(crate) fn xtask_as_root(output: &Path) -> Result<Command> {
    // Root would otherwise create this directory.
    crate::setup::apt_cache_dir();
    let mut command = Command::new("sh");
    command.args(["-c", RETURN_FILES_SCRIPT, "xtask", &format!("{}:{}", geteuid(), nix::unistd::getegid())]);
    command.arg(std::path::absolute(output)?);
    Ok(as_root(command.arg(std::env::current_exe().context("cannot find the xtask binary")?)))
}

/// Reads a file that only root may read.
pub(crate) fn read_as_root(file: &Path) -> Result<String> {
    shell::output(&mut as_root(Command::new("cat").arg("--").arg(file)))
}

/// Returns the sudo command line up to the command's program. sudo resets the environment, so env(1) restores it.
fn sudo(command: &Command, inherited: impl Iterator<Item = (OsString, OsString)>) -> Command {
    let is_proxy = |name: &str| name.to_lowercase().ends_with("_proxy");
    let is_kept = |name: &str| {
        matches!(name, "PATH" | "CI")
            || is_proxy(name)
            || KEPT_VARIABLES.iter().any(|it| name.starts_with(it))
    };
    let mut variables: BTreeMap<_, _> =
        inherited.filter(|(name, _)| name.to_str().is_some_and(is_kept)).collect();
    variables.insert("CARGO_TARGET_DIR".into(), target_dir().into());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => variables.insert(name.into(), value.into()),
            None => variables.remove(name),
        };
    }
    variables.entry("PATH".into()).and_modify(|path| *path = with_system_dirs(path));
    // These can contain credentials, and every user can read command lines.
    let is_secret = |name: &str| is_proxy(name) || name.contains("PASSWORD") || name.contains("TOKEN");
    let (secret, plain): (Vec<_>, Vec<_>) =
        variables.into_iter().partition(|(name, _)| name.to_str().is_some_and(is_secret));
    let mut sudo = Command::new("sudo");
    let secret: Vec<_> = secret.iter().map(|(name, _)| name.to_string_lossy()).collect();
    sudo.arg("-n").args((!secret.is_empty()).then(|| format!("--preserve-env={}", secret.join(","))));
    sudo.arg("env").args(plain.into_iter().map(|(name, value)| [name, value].join(OsStr::new("="))));
    sudo.arg(command.get_program());
    sudo
}

/// Fails unless the target directory can grow to this size. Files of earlier runs count towards it.
pub(crate) fn require_free_space(gibibytes: u64) -> Result<()> {
    let target = target_dir();
    let existing = target.ancestors().find(|dir| dir.exists()).unwrap_or(&target);
    let disk =
        rustix::fs::statvfs(existing).with_context(|| format!("cannot access {}", existing.display()))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    check_space(&target, gibibytes * GIBIBYTE, free, || disk_usage(&target))
}

fn check_space(dir: &Path, total: u64, free: u64, used: impl FnOnce() -> u64) -> Result<()> {
    if free >= total {
        return Ok(());
    }
    // Every run writes temporary data, however much is cached.
    let needed = total.saturating_sub(used()).max(total / 5);
    if free < needed {
        let [needed, free] = [needed, free].map(|bytes| bytes as f64 / GIBIBYTE as f64);
        bail!(
            "{} needs {needed:.1}Gi more, and {free:.1}Gi is free: delete files, or set CARGO_TARGET_DIR to a \
             directory on a larger disk",
            dir.display()
        );
    }
    Ok(())
}

/// Returns the bytes that the readable files below a directory occupy.
fn disk_usage(dir: &Path) -> u64 {
    // du fails on an unreadable directory, but still prints the sum of the others.
    let output = Command::new("du").args(["-sxD", "--block-size=1"]).arg(dir).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    text.split_whitespace().next().and_then(|bytes| bytes.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_needs_the_capabilities_and_a_successful_probe() {
        assert_eq!(Access::decide(true, &[], || Ok(())), Access::Root);
        assert_eq!(Access::decide(false, &[], || Ok(())), Access::Sudo);
        for is_root in [true, false] {
            let access = Access::decide(is_root, &["CAP_A", "CAP_B"], || Ok(()));
            assert_eq!(access, Access::Unprivileged("root lacks CAP_A and CAP_B".into()));
            let access = Access::decide(is_root, &[], || bail!("no cgroups"));
            assert_eq!(access, Access::Unprivileged("no cgroups".into()));
        }
    }

    #[test]
    fn sudo_keeps_the_relevant_variables_and_hides_credentials() {
        let inherited = [
            ("HOME", "/home/ann"),
            ("PATH", "/my bin:/sbin"),
            ("STEAD_IMAGES", "/a b"),
            ("STEAD_LOG", "debug"),
            ("https_proxy", "http://ann:secret@proxy.example"),
        ];
        let mut command = Command::new("/a b/stead");
        command.env("CARGO_TARGET_DIR", "/t").env("OWN", "1").env_remove("STEAD_LOG");
        let sudo = sudo(&command, inherited.into_iter().map(|(name, value)| (name.into(), value.into())));
        assert_eq!(
            sudo.get_args().collect::<Vec<_>>().join(OsStr::new("|")),
            "-n|--preserve-env=https_proxy|env|CARGO_TARGET_DIR=/t|OWN=1|PATH=/my bin:/sbin:/usr/sbin|\
             STEAD_IMAGES=/a b|/a b/stead"
        );
    }

    #[test]
    fn earlier_runs_reduce_the_required_space_to_a_minimum() {
        let check =
            |free, used| check_space(Path::new("/t"), 10 * GIBIBYTE, free * GIBIBYTE, || used * GIBIBYTE);
        assert!(check(10, 0).is_ok() && check(4, 6).is_ok());
        assert!(check(3, 6).unwrap_err().to_string().starts_with("/t needs 4.0Gi more, and 3.0Gi is free"));
        assert!(check(1, 50).unwrap_err().to_string().starts_with("/t needs 2.0Gi more"));
    }
}
