//! Checks that the installed etcd can use this server's data, or join a cluster.
//!
//! etcd raises its *cluster version* once all members run a newer minor version, and never lowers it. A member must
//! have that minor version or the next: <https://etcd.io/docs/v3.6/upgrades/upgrade_3_6/>.

use std::fmt;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use datadir::{Instance, files};
use serde_json::Value;

/// The file in etcd's data directory with its last response to `GET /version`.
const RECORD: &str = "version.json";
/// The first version with learners.
const OLDEST: Version = Version(3, 4, 0);
/// The first version that repairs the member list that 3.6 reads: <https://etcd.io/blog/2025/zombie_members_upgrade/>.
const REQUIRED_FOR_3_6: Version = Version(3, 5, 26);
/// Where to get etcd. The package of Debian 11 and Ubuntu 22.04 has 3.3, which is older than [`OLDEST`].
const SOURCES: &str = "Debian 12, Ubuntu 24.04 or later: apt-get install etcd-server; older releases package etcd 3.3, so \
                       copy etcd from the etcd project's release to /usr/local/bin";
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// A major, minor and patch version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(u16, u16, u16);

impl Version {
    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.trim().split(['.', '-', '+']).map(|number| number.parse().ok());
        Some(Self(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    pub(super) fn series(self) -> (u16, u16) {
        (self.0, self.1)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// The versions that a running member reported.
struct Versions {
    member: Version,
    cluster: Version,
}

impl Versions {
    fn parse(json: &str) -> Option<Self> {
        let response: Value = serde_json::from_str(json).ok()?;
        let field = |name: &str| Version::parse(response[name].as_str()?);
        // A new cluster reports `not_decided`, then possibly 3.0.0.
        let cluster = field("etcdcluster").filter(|version| *version >= OLDEST)?;
        Some(Self { member: field("etcdserver")?, cluster })
    }

    fn recorded(data: &Path) -> Result<Option<Self>> {
        let record = datadir::files::read(&data.join(RECORD))?;
        Ok(record.and_then(|record| Self::parse(&String::from_utf8_lossy(&record))))
    }

    /// Checks that `installed` can run in this cluster. `is_shared` is false for a standalone etcd.
    fn check(&self, installed: Version, is_shared: bool) -> Result<()> {
        let (major, minor) = self.cluster.series();
        let next = minor.saturating_add(1);
        ensure!(
            installed.series() >= (major, minor),
            "this machine has etcd {installed}, which is older than the cluster's etcd {major}.{minor}: put etcd \
             {major}.{minor} first on stead's PATH, for example in /usr/local/bin"
        );
        ensure!(
            installed.series() <= (major, next),
            "this machine has etcd {installed}, and the cluster's etcd {major}.{minor} cannot skip a minor version: \
             first run etcd {major}.{next} on every server, for example from /usr/local/bin"
        );
        ensure!(
            !is_shared || installed.series() != (3, 6) || self.member >= REQUIRED_FOR_3_6,
            "this machine has etcd {installed}, which can misread the member list of the cluster's etcd {}: first run \
             etcd {REQUIRED_FOR_3_6} or a later 3.5 on every server, for example from /usr/local/bin",
            self.member
        );
        Ok(())
    }
}

/// Returns the version of the etcd on the PATH.
pub fn installed() -> Result<Version> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let program = std::env::split_paths(&path).map(|dir| dir.join("etcd")).find(|file| file.is_file());
    let program = program
        .with_context(|| format!("there is no etcd on the PATH: install {OLDEST} or newer ({SOURCES})"))?;
    let output = Command::new(&program).arg("--version").env_clear().env("PATH", path).output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    text.lines().find_map(|line| Version::parse(line.strip_prefix("etcd Version:")?)).with_context(|| {
        let line = text.lines().next().unwrap_or_default();
        format!("`{} --version` printed {line:?} instead of a version: reinstall etcd", program.display())
    })
}

/// Returns the version of the etcd on the PATH, if stead supports it.
pub(crate) fn supported() -> Result<Version> {
    let version = installed()?;
    ensure!(
        version >= OLDEST,
        "this machine has etcd {version}, and stead needs {OLDEST} or newer: copy etcd from the etcd project's \
         release to /usr/local/bin, or to another directory that is first on stead's PATH"
    );
    Ok(version)
}

/// Fails unless the etcd on the PATH can use the data in `data`, if any. `is_shared` is false for a standalone etcd.
pub fn check_installed(data: &Path, is_shared: bool) -> Result<()> {
    match Versions::recorded(data)? {
        Some(versions) => versions.check(installed()?, is_shared),
        None => supported().map(drop),
    }
}

/// Fails if a machine that reports this version cannot join this server's managed etcd. The message is for that
/// machine's user.
pub(crate) fn check_joining(instance: &Instance, version: &str) -> Result<()> {
    // An etcd that has only just started has no record yet.
    let own = || installed().ok().map(|member| Versions { member, cluster: member });
    let Some(versions) = Versions::recorded(&instance.etcd_data())?.or_else(own) else { return Ok(()) };
    let Some(version) = Version::parse(version) else {
        let (major, minor) = versions.cluster.series();
        bail!(
            "this machine has no working etcd on the PATH, and a server needs etcd {major}.{minor}: install it \
             ({SOURCES})"
        );
    };
    versions.check(version, true)
}

/// Records the versions of the etcd at `socket` in its data directory. Returns whether they are final: the cluster
/// has reached this member's version. Blocks.
pub(super) fn record(socket: &Path, data: &Path) -> Result<bool> {
    // The gRPC API does not report the cluster version.
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(QUERY_TIMEOUT))?;
    stream.write_all(b"GET /version HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let Some(versions) = Versions::parse(body) else { return Ok(false) };
    files::replace(&data.join(RECORD), body, 0o600)?;
    Ok(versions.cluster.series() == versions.member.series())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(member: &str, cluster: &str) -> Option<Versions> {
        Versions::parse(&serde_json::json!({"etcdserver": member, "etcdcluster": cluster}).to_string())
    }

    #[test]
    fn member_needs_the_cluster_version_or_the_next() {
        for (member, cluster, installed, is_shared, fix) in [
            ("3.4.23", "3.4.0", "3.4.3", true, None),
            ("3.4.23", "3.4.0", "3.5.16", true, None),
            // An upgrade can be undone until all members have it.
            ("3.5.16", "3.4.0", "3.4.23", true, None),
            ("3.5.16", "3.5.0", "3.4.23", true, Some("put etcd 3.5 first")),
            ("3.5.26", "3.4.0", "3.6.0-rc.1", false, Some("first run etcd 3.5 on")),
            ("3.5.16", "3.5.0", "3.6.4", true, Some("first run etcd 3.5.26 or")),
            ("3.5.16", "3.5.0", "3.6.4", false, None),
            ("3.5.26", "3.5.0", "3.6.4", true, None),
            ("3.9.0", "3.9.0", "3.10.0", true, None),
        ] {
            let result =
                versions(member, cluster).unwrap().check(Version::parse(installed).unwrap(), is_shared);
            match fix {
                Some(fix) => assert!(result.unwrap_err().to_string().contains(fix), "{fix}"),
                None => result.unwrap(),
            }
        }
    }

    #[test]
    fn provisional_cluster_versions_are_ignored() {
        assert!(versions("3.5.16", "not_decided").is_none() && versions("3.5.16", "3.0.0").is_none());
    }

    #[test]
    fn unreadable_record_permits_no_version() {
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir(data.path().join(RECORD)).unwrap();
        assert!(check_installed(data.path(), true).unwrap_err().to_string().starts_with("cannot read "));
    }
}
