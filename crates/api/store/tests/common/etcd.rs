//! Real etcd servers for tests. Each cluster keeps its data and Unix sockets in its own directory, so tests can run in
//! parallel.

// Each test binary uses only part of this module.
#![allow(dead_code)]

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use store::{Endpoint, EtcdOptions, TlsFiles};
use tempfile::TempDir;

/// An etcd cluster. Dropping it kills the members and deletes their data.
pub(crate) struct Cluster {
    pub(crate) dir: TempDir,
    pub(crate) members: Vec<Member>,
}

pub(crate) struct Member {
    name: String,
    flags: Vec<String>,
    process: Child,
}

impl Cluster {
    /// A cluster of one member.
    pub(crate) fn single_member(flags: &[&str]) -> Self {
        Self::start(1, flags)
    }

    /// Starts `size` members without waiting: clients block until they are ready.
    pub(crate) fn start(size: usize, flags: &[&str]) -> Self {
        // Prefer tmpfs, since the disk is not under test. Docker's has only 64 MiB, less than one member's WAL files.
        let has_room = rustix::fs::statvfs("/dev/shm").is_ok_and(|shm| shm.f_bavail * shm.f_frsize > 2 << 30);
        let dir =
            if has_room { tempfile::tempdir_in("/dev/shm") } else { tempfile::tempdir() }.expect("a folder");
        let names: Vec<String> = (0..size).map(|member| format!("m{member}")).collect();
        let cluster: Vec<_> = names.iter().map(|name| format!("{name}=unix://{name}-peer:0")).collect();
        let common = [format!("--initial-cluster={}", cluster.join(",")), "--log-level=warn".to_owned()];
        let common = common.into_iter().chain(flags.iter().map(|flag| (*flag).to_owned()));
        let common: Vec<String> = common.collect();
        let start = |name: String| {
            let client = format!("unix://{name}-client:0");
            let mut member_flags = vec![
                format!("--name={name}"),
                format!("--data-dir={name}"),
                format!("--listen-peer-urls=unix://{name}-peer:0"),
                format!("--initial-advertise-peer-urls=unix://{name}-peer:0"),
            ];
            if !flags.iter().any(|flag| flag.starts_with("--listen-client-urls")) {
                member_flags.push(format!("--listen-client-urls={client}"));
                member_flags.push(format!("--advertise-client-urls={client}"));
            }
            member_flags.extend(common.iter().cloned());
            Member { process: spawn_etcd(dir.path(), &name, &member_flags), name, flags: member_flags }
        };
        let members = names.into_iter().map(start).collect();
        Self { dir, members }
    }

    /// Returns the members' client endpoints.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        let socket = |member: &Member| self.dir.path().join(format!("{}-client:0", member.name));
        self.members.iter().map(|member| Endpoint::Unix(socket(member))).collect()
    }

    /// Returns the options for opening a store in this cluster.
    pub(crate) fn options(&self, prefix: &str) -> EtcdOptions {
        EtcdOptions {
            endpoints: self.endpoints().into(),
            tls: TlsFiles::default(),
            prefix: prefix.to_owned(),
            holder: "test".to_owned(),
            location: "a test".to_owned(),
        }
    }

    /// Kills a member to simulate a host failure.
    pub(crate) fn kill(&mut self, member: usize) {
        let process = &mut self.members[member].process;
        process.kill().expect("a signal");
        process.wait().expect("it has ended");
    }

    /// Restarts a killed member.
    pub(crate) fn restart(&mut self, member: usize) {
        let Member { name, flags, process } = &mut self.members[member];
        for socket in ["client", "peer"] {
            let _ = std::fs::remove_file(self.dir.path().join(format!("{name}-{socket}:0")));
        }
        *process = spawn_etcd(self.dir.path(), name, flags);
    }

    /// Returns a member's PID.
    pub(crate) fn pid(&self, member: usize) -> u32 {
        self.members[member].process.id()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = member.process.kill();
            let _ = member.process.wait();
        }
    }
}

/// Starts an etcd process that is killed when the calling thread exits or is killed.
fn spawn_etcd(dir: &Path, name: &str, flags: &[String]) -> Child {
    let log = File::options().create(true).append(true).open(dir.join(format!("{name}.log")));
    Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "etcd"])
        .args(flags)
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log.expect("a log"))
        .spawn()
        .expect("setpriv of util-linux runs")
}
