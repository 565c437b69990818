//! One stead among others on a machine: its data directory, and the names derived from it.

use std::ffi::OsString;
use std::fs::{File, Permissions};
use std::io::{ErrorKind, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use apimachinery::hash::fnv1a_64;
use network::Ipv4Cidr;
use nix::fcntl::{Flock, FlockArg};
use runtime::native::NativeConfig;

use crate::{data_disk, files};

/// The file below the data directory that holds the pods' range.
const POD_CIDR: &str = "pod-cidr";
/// The file below the data directory that holds the services' range.
const SERVICE_CIDR: &str = "service-cidr";
/// The file below the data directory that holds the node's name.
const NODE_NAME: &str = "node-name";
/// The file below the data directory that holds all else that flags of `stead up` said.
const SETTINGS: &str = "settings.yaml";
/// Folders below the data directory. They hold Secrets, keys and set-user-id programs: root's alone.
const SUBDIRS: [&str; 6] = ["images", "network", "pki", "pods", "sandboxes", "volumes"];
/// The data of an etcd that stead looks after; only there while the state is in it.
const ETCD: &str = "etcd";
/// Files below the data directory.
const FILES: [&str; 16] = [
    KEYS,
    NODE_KUBECONFIG,
    SERVERS,
    "kubeconfig",
    LOCK,
    NODE_NAME,
    POD_CIDR,
    SERVICE_CIDR,
    SETTINGS,
    LOG,
    PREVIOUS_LOG,
    STATE,
    STATE_RESERVE,
    STATE_JOURNAL,
    STORE,
    RESTORE_MARKER,
];
const LOCK: &str = "lock";
/// How long a stead that was killed may keep its lock: the processes that it had just begun have it until they run
/// their own program.
const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Is there while a backup is brought back: without the end of that all is worth nothing.
const RESTORE_MARKER: &str = "restoring";
/// The password of backups that this machine made up. A purge leaves it: the backups are elsewhere, and stay.
const BACKUP_PASSWORD: &str = "backup-password";
/// What is gone after a reboot.
const RUN_DIR: &str = "/run/stead";
/// What the node of a server asks with that is one of several; there, `kubeconfig` is the admin's.
const NODE_KUBECONFIG: &str = "node-kubeconfig";
/// Where the servers are that this machine knows, one a line.
const SERVERS: &str = "servers";
/// The log of a detached stead.
const LOG: &str = "stead.log";
const PREVIOUS_LOG: &str = "stead.log.1";
/// The keys that encrypt Secrets.
const KEYS: &str = "encryption-keys";
/// The store's file.
const STATE: &str = "state.redb";
/// Says where the state is, when it is not in that file or has not always been.
const STORE: &str = "store.json";
/// The store's journal, which it puts beside it.
const STATE_JOURNAL: &str = "state.redb-journal";
/// And the room that it keeps for deletions.
const STATE_RESERVE: &str = "state.redb-reserve";

/// The places and names of one instance.
#[derive(Clone)]
pub(crate) struct Instance {
    /// The data directory, absolute.
    pub(crate) dir: PathBuf,
    /// Sixteen hexadecimal digits from the data directory's path.
    pub(crate) id: String,
}

/// Returns the id of the instance whose data directory has this canonical path.
pub(crate) fn instance_id(dir: &Path) -> String {
    format!("{:016x}", fnv1a_64(dir.as_os_str().as_encoded_bytes().iter().copied()))
}

impl Instance {
    /// The instance whose data is in `dir`, which is made if it is missing.
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        data_disk::check(dir)?;
        let create_private_dir = |path: &Path| {
            let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
            created.with_context(|| {
                format!(
                    "cannot make the data directory {}: choose another one with --data-dir",
                    path.display()
                )
            })
        };
        create_private_dir(dir)?;
        for directory in SUBDIRS.map(|name| dir.join(name)) {
            create_private_dir(&directory)?;
            // One that an older stead made, or that the user's umask opened.
            std::fs::set_permissions(&directory, Permissions::from_mode(0o700))
                .with_context(|| format!("cannot use {}", directory.display()))?;
        }
        Self::find(dir)
    }

    /// The instance whose data is in `dir`, which exists.
    pub(crate) fn find(dir: &Path) -> Result<Self> {
        let display_path = dir.display();
        let dir = dir.canonicalize().map_err(|error| match error.kind() {
            ErrorKind::NotFound => {
                anyhow!("there is no data directory {display_path}: name the right one with --data-dir, or make it with stead up")
            }
            _ => anyhow!("cannot use the data directory {display_path}: {error}"),
        })?;
        let images = std::fs::metadata(dir.join("images"));
        if images.as_ref().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
            bail!("{display_path} is for its owner alone: become that user (try sudo)");
        }
        if !images.is_ok_and(|images| images.is_dir()) {
            bail!("{display_path} is not a data directory of stead: name the right one with --data-dir");
        }
        Ok(Self { id: instance_id(&dir), dir })
    }

    /// Removes a data directory in which nothing has been kept yet, as after a start that was refused at
    /// the door.
    pub(crate) fn remove_if_unused(&self) {
        if self.has_state() || self.has_joined() {
            return;
        }
        data_disk::remove_record(&self.dir);
        // Only what is empty goes: what fails to go holds something.
        for directory in SUBDIRS.map(|name| self.dir.join(name)) {
            let _ = std::fs::remove_dir(directory);
        }
        if !SUBDIRS.iter().any(|name| self.dir.join(name).exists()) {
            let _ = std::fs::remove_file(self.lock_path());
            let _ = std::fs::remove_dir(&self.dir);
        }
    }

    /// Removes all of stead's in the data directory, volumes' data included, and the directory itself when
    /// nothing else is in it. Answers what else is.
    pub(crate) fn purge(&self) -> Result<Vec<OsString>> {
        // The lock goes last: what is left of it is found again.
        let files = FILES.iter().filter(|name| **name != LOCK).map(|name| self.dir.join(name));
        let files = files.flat_map(files::with_leftovers);
        for path in SUBDIRS.iter().chain([&ETCD]).map(|name| self.dir.join(name)).chain(files) {
            volumes::tear_down(&path)?;
        }
        volumes::tear_down(&self.lock_path())?;
        data_disk::remove_record(&self.dir);
        let others = std::fs::read_dir(&self.dir)
            .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect::<Result<Vec<_>, _>>());
        let others = others.with_context(|| format!("cannot read {}", self.dir.display()))?;
        if others.is_empty() {
            std::fs::remove_dir(&self.dir)
                // A mount point stays.
                .or_else(|error| if error.kind() == ErrorKind::ResourceBusy { Ok(()) } else { Err(error) })
                .with_context(|| format!("cannot remove {}", self.dir.display()))?;
        }
        Ok(others)
    }

    /// Refuses a directory in which a restore was cut short.
    pub(crate) fn reject_incomplete_restore(&self) -> Result<()> {
        if !self.dir.join(RESTORE_MARKER).exists() {
            return Ok(());
        }
        bail!("a restore into {} was cut short: run it again, or {}", self.dir.display(), self.purge_advice())
    }

    /// Marks the directory as one that is being filled from a backup. Nothing of another one may be in it; what is left
    /// of a restore that was cut short is removed. It is this process's, as long as the lock lives.
    pub(crate) fn begin_restore(dir: &Path) -> Result<(Self, Flock<File>)> {
        data_disk::check(dir)?;
        if dir.join(RESTORE_MARKER).exists() {
            let interrupted = Self::open(dir)?;
            let _lock = interrupted.lock()?;
            interrupted.purge()?;
        }
        let existing = match std::fs::read_dir(dir) {
            Ok(entries) => entries.map(|entry| Ok(entry?.file_name())).collect::<std::io::Result<Vec<_>>>(),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        };
        let existing = existing.with_context(|| format!("cannot read {}", dir.display()))?;
        if let Some(other) = existing.iter().find(|name| *name != BACKUP_PASSWORD && *name != "lost+found") {
            bail!(
                "{} is not empty (it has {other:?}), and a restore replaces nothing: name another directory with \
                 --data-dir, or move this one away once stead and its pods are stopped",
                dir.display()
            );
        }
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        created.and_then(|()| File::create(dir.join(RESTORE_MARKER))).with_context(|| {
            format!("cannot use {}: choose another directory with --data-dir", dir.display())
        })?;
        let instance = Self::open(dir)?;
        let lock = instance.lock()?;
        Ok((instance, lock))
    }

    /// All is there, and on the disk.
    pub(crate) fn end_restore(&self) -> Result<()> {
        let finish = || {
            let directory = File::open(&self.dir)?;
            rustix::fs::syncfs(&directory)?;
            std::fs::remove_file(self.dir.join(RESTORE_MARKER))?;
            directory.sync_all()
        };
        finish().with_context(|| format!("cannot finish {}", self.dir.display()))
    }

    /// The password that was made up for backups.
    pub(crate) fn backup_password(dir: &Path) -> PathBuf {
        dir.join(BACKUP_PASSWORD)
    }

    /// The store's file.
    pub(crate) fn state(&self) -> PathBuf {
        self.dir.join(STATE)
    }

    /// Whether it has objects, here or in an etcd.
    pub(crate) fn has_state(&self) -> bool {
        [STATE, STORE].iter().any(|name| self.dir.join(name).exists())
    }

    /// Removes the store's file with all that belongs to it.
    pub(crate) fn remove_state(&self) -> Result<()> {
        for path in [STATE, STATE_JOURNAL, STATE_RESERVE].map(|name| self.dir.join(name)) {
            match std::fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(error).with_context(|| format!("cannot remove {}", path.display()));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// What says where the state is.
    pub(crate) fn store_record(&self) -> PathBuf {
        self.dir.join(STORE)
    }

    /// The data of an etcd that stead looks after.
    pub(crate) fn etcd_data(&self) -> PathBuf {
        self.dir.join(ETCD)
    }

    /// The keys that Secrets in the store's file are encrypted with.
    pub(crate) fn encryption_keys(&self) -> PathBuf {
        self.dir.join(KEYS)
    }

    /// The certificates of registries for which no public authority vouches.
    pub(crate) fn registry_certs(&self) -> PathBuf {
        self.dir.join("certs.d")
    }

    /// The log of a detached stead.
    pub(crate) fn log(&self) -> PathBuf {
        self.dir.join(LOG)
    }

    /// The log before its last rotation.
    pub(crate) fn previous_log(&self) -> PathBuf {
        self.dir.join(PREVIOUS_LOG)
    }

    /// Sockets and locks; gone after a reboot.
    pub(crate) fn run_dir(&self) -> PathBuf {
        PathBuf::from(RUN_DIR).join(&self.id)
    }

    /// What all instances of this machine know of its settings.
    pub(crate) fn sysctl_records() -> PathBuf {
        PathBuf::from(RUN_DIR).join("sysctls")
    }

    /// The parent of all this instance's cgroups.
    pub(crate) fn cgroup_root(&self) -> String {
        format!("/stead-{}", &self.id[..8])
    }

    /// Where containers run, and as whose children.
    pub(crate) fn runtime(&self) -> NativeConfig {
        NativeConfig {
            root: self.dir.join("sandboxes"),
            run_dir: self.run_dir(),
            cgroup_root: self.cgroup_root(),
            shim_command: vec!["/proc/self/exe".into(), "shim".into()],
        }
    }

    /// The pods' network, where services have the range of this start. One that somebody chose, or that pods know, may
    /// be another's too. Pods need `host_ports` of this machine.
    pub(crate) fn network(
        &self,
        pod_cidr: Ipv4Cidr,
        is_service_cidr_chosen: bool,
        host_ports: Vec<(network::Protocol, u16)>,
    ) -> Result<network::Config> {
        Ok(network::Config {
            dir: self.dir.join("network"),
            pod_cidr,
            service_cidr: self.service_cidr()?,
            shares_service_cidr: is_service_cidr_chosen || self.pod_cidr()?.is_some(),
            instance: self.id.clone(),
            mtu: None,
            sysctl_state_file: Self::sysctl_records(),
            host_ports,
        })
    }

    /// Keeps the pods' range for the next start, and for `stead down`, which is not told it again.
    pub(crate) fn save_pod_cidr(&self, pod_cidr: Ipv4Cidr) -> Result<()> {
        self.save(POD_CIDR, &pod_cidr.to_string())
    }

    /// The pods' range; `None` when this instance never had a node.
    pub(crate) fn pod_cidr(&self) -> Result<Option<Ipv4Cidr>> {
        self.load_cidr(POD_CIDR)
    }

    /// Keeps the services' range for the next start: pods know services by their addresses.
    pub(crate) fn save_service_cidr(&self, service_cidr: Ipv4Cidr) -> Result<()> {
        self.save(SERVICE_CIDR, &service_cidr.to_string())
    }

    /// The services' range at the last start; `None` when there was none, or an older stead made it.
    pub(crate) fn service_cidr(&self) -> Result<Option<Ipv4Cidr>> {
        self.load_cidr(SERVICE_CIDR)
    }

    /// Keeps the node's name for the next start: the host's may change, and pods are bound to this one.
    pub(crate) fn save_node_name(&self, name: &str) -> Result<()> {
        self.save(NODE_NAME, name)
    }

    /// The node's name at the last start; `None` when this instance never had a node.
    pub(crate) fn node_name(&self) -> Result<Option<String>> {
        self.load(NODE_NAME)
    }

    fn load_cidr(&self, name: &str) -> Result<Option<Ipv4Cidr>> {
        let Some(text) = self.load(name)? else { return Ok(None) };
        let range = text.parse().with_context(|| format!("{} is damaged", self.dir.join(name).display()));
        range.map(Some)
    }

    fn save(&self, name: &str, text: &str) -> Result<()> {
        files::replace(&self.dir.join(name), text, 0o644)
    }

    fn load(&self, name: &str) -> Result<Option<String>> {
        let path = self.dir.join(name);
        match std::fs::read_to_string(&path) {
            // An empty one is what a full disk has left of an older stead's.
            Ok(text) => Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Whether pods run, or have left something that a start would find.
    pub(crate) fn has_sandboxes(&self) -> bool {
        runtime::native::has_sandboxes(&self.runtime().root)
    }

    /// How somebody runs `stead VERB` for this stead and no other.
    pub(crate) fn command(&self, verb: &str) -> String {
        cli::command_line(verb, &self.dir)
    }

    /// Returns the advice to purge this instance, with its consequence. Messages never advise a purge in other words.
    pub(crate) fn purge_advice(&self) -> String {
        format!(
            "run `{}`, which permanently deletes its volumes and their data",
            self.command("down --purge")
        )
    }

    /// What flags said at earlier starts.
    pub(crate) fn settings(&self) -> PathBuf {
        self.dir.join(SETTINGS)
    }

    /// Whether this machine runs pods for a stead elsewhere: it has a kubeconfig, and no state.
    pub(crate) fn has_joined(&self) -> bool {
        self.kubeconfig().exists() && !self.has_state()
    }

    /// Whether this machine is one of several servers: it has a state, and a node's kubeconfig besides the admin's.
    pub(crate) fn is_ha_server(&self) -> bool {
        self.node_kubeconfig().exists() && self.has_state()
    }

    /// This machine runs pods for nobody any more.
    pub(crate) fn remove_membership(&self) -> Result<()> {
        for path in [self.kubeconfig(), self.node_kubeconfig(), self.dir.join(SERVERS)] {
            volumes::tear_down(&path)?;
        }
        Ok(())
    }

    /// This machine is the only server from now on.
    pub(crate) fn become_standalone(&self) -> Result<()> {
        volumes::tear_down(&self.node_kubeconfig())?;
        Ok(())
    }

    /// What the node asks with, on a machine that has an API besides.
    pub(crate) fn node_kubeconfig(&self) -> PathBuf {
        self.dir.join(NODE_KUBECONFIG)
    }

    /// Keeps where servers are, each an address and a port.
    pub(crate) fn save_servers(&self, servers: &[String]) -> Result<()> {
        self.save(SERVERS, &servers.join("\n"))
    }

    /// Where servers were when this machine heard of them last.
    pub(crate) fn servers(&self) -> Result<Vec<String>> {
        Ok(self.load(SERVERS)?.iter().flat_map(|text| text.lines()).map(str::to_owned).collect())
    }

    /// The kubeconfig that `stead up` writes, or `stead join`.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.join("kubeconfig")
    }

    /// Claims the data directory for this process, for as long as the answer lives.
    pub(crate) fn lock(&self) -> Result<Flock<File>> {
        let deadline = Instant::now() + LOCK_RELEASE_TIMEOUT;
        self.lock_when_free(|| {
            std::thread::sleep(LOCK_POLL_INTERVAL);
            Instant::now() < deadline
        })
    }

    /// The same, where `wait` says whether to look again while only what a killed stead had begun has the lock.
    fn lock_when_free(&self, mut wait: impl FnMut() -> bool) -> Result<Flock<File>> {
        let path = self.lock_path();
        let mut file = File::options()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .mode(0o600)
            .open(&path)
            .with_context(|| format!("cannot open {}", path.display()))?;
        loop {
            file = match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
                Ok(mut lock) => {
                    // In place and as long as ever: a full disk has no room for another one.
                    write!(lock, "{:<10}", std::process::id())?;
                    return Ok(lock);
                }
                Err((file, _)) => file,
            };
            let holder = self.lock_holder();
            let is_exiting = holder.is_none_or(runtime::shim::is_exiting);
            if !is_exiting || !wait() {
                bail!(
                    "another stead (process {}) uses the data directory {}: stop it, or choose another --data-dir",
                    holder.map_or_else(|| "unknown".to_owned(), |pid| pid.to_string()),
                    self.dir.display()
                );
            }
        }
    }

    /// The process that holds the data directory, when one does.
    pub(crate) fn lock_holder(&self) -> Option<i32> {
        let mut file = File::open(self.lock_path()).ok()?;
        let mut text = String::new();
        file.rewind().ok()?;
        file.read_to_string(&mut text).ok()?;
        match Flock::lock(file, FlockArg::LockSharedNonblock) {
            Ok(_) => None,
            Err(_) => text.trim().parse().ok(),
        }
    }

    fn lock_path(&self) -> PathBuf {
        self.dir.join(LOCK)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_dir_lock_is_exclusive() {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(dir.path()).unwrap();
        assert_eq!(instance.lock_holder(), None);
        let guard = instance.lock().unwrap();
        assert_eq!(instance.lock_holder(), Some(std::process::id().cast_signed()));
        let error = instance.lock().unwrap_err().to_string();
        assert!(error.contains("choose another --data-dir"), "{error}");
        drop(guard);
        assert!(instance.lock().is_ok());
    }

    #[test]
    fn open_restricts_permissions_to_owner() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("pods")).unwrap();
        std::fs::set_permissions(dir.path().join("pods"), Permissions::from_mode(0o777)).unwrap();
        let instance = Instance::open(dir.path()).unwrap();
        let _guard = instance.lock().unwrap();
        for entry in std::fs::read_dir(dir.path()).unwrap() {
            let entry = entry.unwrap();
            let mode = entry.metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{:?}", entry.path());
        }
    }

    #[test]
    fn unrelated_directory_is_rejected() {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("thesis"), "four years").unwrap();
        let error = Instance::find(home.path()).err().unwrap().to_string();
        assert!(error.ends_with("name the right one with --data-dir"), "{error}");
        let error = Instance::find(&home.path().join("missing")).err().unwrap().to_string();
        assert!(error.starts_with("there is no data directory"), "{error}");
    }

    #[test]
    fn lock_waits_only_if_holder_was_killed() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(home.path()).unwrap();
        let mut guard = Some(instance.lock().unwrap());
        let message = instance.lock_when_free(|| panic!("it lives")).unwrap_err().to_string();
        assert!(message.contains(&format!("another stead (process {})", std::process::id())), "{message}");
        let mut exited = std::process::Command::new("true").spawn().unwrap();
        exited.wait().unwrap();
        std::fs::write(instance.lock_path(), exited.id().to_string()).unwrap();
        assert!(instance.lock_when_free(|| false).is_err());
        instance.lock_when_free(|| guard.take().is_some()).unwrap();
        assert!(guard.is_none());
    }

    #[test]
    fn purge_keeps_unrelated_files() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("stead");
        let instance = Instance::open(&dir).unwrap();
        drop(store::Embedded::open(instance.state()).unwrap());
        std::fs::write(dir.join("volumes/row"), "1").unwrap();
        std::fs::write(dir.join("thesis"), "four years").unwrap();
        assert_eq!(instance.purge().unwrap(), ["thesis"]);
        let remaining = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name());
        assert_eq!(remaining.collect::<Vec<_>>(), ["thesis"]);
        std::fs::remove_file(dir.join("thesis")).unwrap();
        assert!(instance.purge().unwrap().is_empty());
        assert!(!dir.exists());
    }

    #[test]
    fn restore_needs_empty_directory_and_restarts_after_interruption() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("stead");
        let (instance, lock) = Instance::begin_restore(&dir).unwrap();
        assert!(Instance::begin_restore(&dir).is_err(), "one at a time");
        std::fs::write(instance.state(), "half of the objects").unwrap();
        std::fs::write(Instance::backup_password(&dir), "swordfish").unwrap();
        drop(lock);
        let message = instance.reject_incomplete_restore().unwrap_err().to_string();
        assert!(message.contains("was cut short: run it again"), "{message}");
        assert!(
            message.contains("--purge --data-dir ") && message.contains("permanently deletes"),
            "{message}"
        );

        let (instance, _lock) = Instance::begin_restore(&dir).unwrap();
        assert!(!instance.state().exists());
        instance.end_restore().unwrap();
        instance.reject_incomplete_restore().unwrap();
        let message = Instance::begin_restore(&dir).err().unwrap().to_string();
        assert!(message.contains("is not empty") && message.contains("replaces nothing"), "{message}");
        assert!(!message.contains("--purge"), "{message}");
        instance.purge().unwrap();
        assert_eq!(std::fs::read_to_string(Instance::backup_password(&dir)).unwrap(), "swordfish");
    }

    #[test]
    fn failed_start_removes_only_unused_data_dir() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("stead");
        let instance = Instance::open(&dir).unwrap();
        drop(instance.lock().unwrap());
        instance.remove_if_unused();
        assert!(!dir.exists());
        let instance = Instance::open(&dir).unwrap();
        std::fs::write(dir.join("images/refs.json"), "{}").unwrap();
        instance.remove_if_unused();
        assert!(dir.join("images/refs.json").exists());
    }
}
