//! One of the stead instances on a host: its data directory, and the names derived from it.

mod lock;
mod restore;
mod role;
mod saved;

use std::ffi::OsString;
use std::fs::{File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use apimachinery::hash::fnv1a_64;
use network::{Ipv4Cidr, dns_port};
use runtime::native::NativeConfig;

pub use self::role::Role;
use crate::{data_disk, files};

/// The file in the data directory that stores the pod CIDR.
const POD_CIDR: &str = "pod-cidr";
/// The file in the data directory that stores the service CIDR.
const SERVICE_CIDR: &str = "service-cidr";
/// The file in the data directory that stores the node name.
const NODE_NAME: &str = "node-name";
/// The file in the data directory that stores the remaining flags of `stead up`.
const SETTINGS: &str = "settings.yaml";
const SHARES_DNS_PORT: &str = "network/dns-port-taken";
const PUBLISHED_SETTINGS: &str = "published-settings.json";
/// Subdirectories of the data directory. Only root may access them: they hold Secrets, keys and setuid binaries.
const SUBDIRS: [&str; 6] = ["images", "network", "pki", "pods", "sandboxes", "volumes"];
/// The data directory of the managed etcd. Exists only while the state is stored there.
const ETCD: &str = "etcd";
/// The etcd member of a witness, with its credentials.
const WITNESS: &str = "witness-member";
/// The snapshots of the state.
const STATE_SNAPSHOTS: &str = "state-snapshots";
/// The timeline and the usage history. Exists only on servers.
const HISTORY: &str = "history";
/// The audit log and its rotated files. Exists only on servers that have led.
const AUDIT: &str = "audit";
/// The sockets and mounts of CSI drivers. Exists only once a pod has used it.
const KUBELET: &str = "kubelet";
/// Files below the data directory.
const FILES: &[&str] = &[
    KEYS,
    "encryption-keys.retired",
    NODE_KUBECONFIG,
    SERVERS,
    "kubeconfig",
    LOCK,
    NODE_NAME,
    POD_CIDR,
    SERVICE_CIDR,
    SETTINGS,
    PUBLISHED_SETTINGS,
    LOG,
    PREVIOUS_LOG,
    STATE,
    STATE_RESERVE,
    STATE_JOURNAL,
    STORE,
    RESTORE_MARKER,
    PURGE_MARKER,
];
const LOCK: &str = "lock";
/// Marker file that exists during a restore. If it remains, the data directory is incomplete.
const RESTORE_MARKER: &str = "restoring";
/// Marker file that exists during a purge. If it remains, any volume may lack some of its files.
const PURGE_MARKER: &str = "purging";
/// The prefix of the generated backup passwords. A purge keeps them, because the backups outlive the data directory.
const BACKUP_PASSWORD: &str = "backup-password";
/// The runtime directory, which a reboot clears.
const RUN_DIR: &str = "/run/stead";
/// The node's kubeconfig on an HA server, where `kubeconfig` holds the admin credentials.
const NODE_KUBECONFIG: &str = "node-kubeconfig";
/// The addresses of the known servers, one per line.
const SERVERS: &str = "servers";
/// The log of a detached stead.
const LOG: &str = "stead.log";
const PREVIOUS_LOG: &str = "stead.log.1";
/// The keys that encrypt Secrets.
const KEYS: &str = "encryption-keys";
/// The store's file.
const STATE: &str = "state.redb";
/// Records the storage backend, if the state is or ever was outside the embedded store.
const STORE: &str = "store.json";
/// The store's journal, next to the store file.
const STATE_JOURNAL: &str = "state.redb-journal";
/// The disk space that the store reserves for deletions.
const STATE_RESERVE: &str = "state.redb-reserve";

/// The paths and names of one instance.
#[derive(Clone)]
pub struct Instance {
    /// The data directory, absolute.
    pub dir: PathBuf,
    /// A hash of the data directory's path, as 16 hexadecimal digits.
    pub id: String,
}

/// Returns the id of the instance whose data directory has this canonical path.
pub(crate) fn instance_id(dir: &Path) -> String {
    format!("{:016x}", fnv1a_64(dir.as_os_str().as_encoded_bytes().iter().copied()))
}

impl Instance {
    /// Opens the instance in `dir`, creating the directory if necessary.
    pub fn open(dir: &Path) -> Result<Self> {
        data_disk::check(dir)?;
        let create_private_dir = |path: &Path| {
            let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
            created.with_context(|| {
                format!(
                    "cannot create the data directory {}: choose another one with --data-dir",
                    path.display()
                )
            })
        };
        create_private_dir(dir)?;
        for directory in SUBDIRS.map(|name| dir.join(name)) {
            create_private_dir(&directory)?;
            // An older release or the user's umask may have left wider permissions.
            std::fs::set_permissions(&directory, Permissions::from_mode(0o700))
                .with_context(|| format!("cannot use {}", directory.display()))?;
        }
        Self::find(dir)
    }

    /// Returns the paths and names that an instance in `dir` has. The directory need not exist, and is not created.
    pub fn at(dir: &Path) -> Self {
        let dir = volumes::fstab::resolve(dir);
        Self { id: instance_id(&dir), dir }
    }

    /// Opens the existing instance in `dir`.
    pub fn find(dir: &Path) -> Result<Self> {
        let display_path = dir.display();
        let dir = dir.canonicalize().map_err(|error| match error.kind() {
            ErrorKind::NotFound => {
                anyhow!(
                    "there is no data directory {display_path}: specify the right one with --data-dir, or \
                     create it with stead up"
                )
            }
            _ => anyhow!("cannot use the data directory {display_path}: {error}"),
        })?;
        let images = std::fs::metadata(dir.join("images"));
        if images.as_ref().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
            bail!("{display_path} is accessible only to its owner: run as that user (try sudo)");
        }
        if !images.is_ok_and(|images| images.is_dir()) {
            bail!("{display_path} is not a data directory of stead: specify the right one with --data-dir");
        }
        Ok(Self { id: instance_id(&dir), dir })
    }

    /// Removes the data directory if it holds no data yet, for example after a start that failed its initial checks.
    pub fn remove_if_unused(&self) {
        if self.role() != Role::New {
            return;
        }
        data_disk::remove_record(&self.dir);
        // Only empty directories are removed, so errors are expected.
        for directory in SUBDIRS.map(|name| self.dir.join(name)) {
            let _ = std::fs::remove_dir(directory);
        }
        if !SUBDIRS.iter().any(|name| self.dir.join(name).exists()) {
            let _ = std::fs::remove_file(self.lock_path());
            let _ = std::fs::remove_dir(&self.dir);
        }
    }

    /// Deletes all of stead's files, including volumes on any disk, and the data directory if it is then empty.
    /// Returns the remaining entries.
    pub fn purge(&self) -> Result<Vec<OsString>> {
        // A restore must not resume with volumes that are partly removed.
        let marker = self.dir.join(RESTORE_MARKER);
        if files::exists(&marker)? {
            let cleared = File::create(&marker).and_then(|file| file.sync_all());
            cleared.with_context(|| format!("cannot write {}", marker.display()))?;
        }
        // A disk without room for the marker must still be freed.
        if File::create(self.dir.join(PURGE_MARKER)).is_ok() {
            let synced = File::open(&self.dir).and_then(|dir| dir.sync_all());
            synced.with_context(|| format!("cannot sync {}", self.dir.display()))?;
        }
        let volumes_dir = self.dir.join("volumes");
        if volumes_dir.is_dir() {
            for dir in volumes::Volumes::open(&volumes_dir)?.purge_disks()? {
                eprintln!(
                    "warning: {} was not removed: its disk is not mounted, or another data directory uses it",
                    dir.display()
                );
            }
        }
        // Remove the lock last, so that an interrupted purge can be found again.
        let files = FILES.iter().filter(|name| **name != LOCK).map(|name| self.dir.join(name));
        let files = files.flat_map(files::with_leftovers);
        for path in SUBDIRS
            .iter()
            .chain([&ETCD, &STATE_SNAPSHOTS, &HISTORY, &AUDIT, &KUBELET, &WITNESS])
            .map(|name| self.dir.join(name))
            .chain(files)
        {
            volumes::tear_down(&path)?;
        }
        volumes::tear_down(&self.dir.join(pod_logs::Archive::DIR))?;
        volumes::tear_down(&self.lock_path())?;
        data_disk::remove_record(&self.dir);
        let others = std::fs::read_dir(&self.dir)
            .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect::<Result<Vec<_>, _>>());
        let others = others.with_context(|| format!("cannot read {}", self.dir.display()))?;
        if others.is_empty() {
            std::fs::remove_dir(&self.dir)
                // A mount point cannot be removed.
                .or_else(|error| if error.kind() == ErrorKind::ResourceBusy { Ok(()) } else { Err(error) })
                .with_context(|| format!("cannot remove {}", self.dir.display()))?;
        }
        Ok(others)
    }

    /// Returns whether a file of the data directory is a generated backup password.
    pub fn is_backup_password(name: &std::ffi::OsStr) -> bool {
        name.as_encoded_bytes().starts_with(BACKUP_PASSWORD.as_bytes())
    }

    /// Returns the path of the first generated backup password.
    pub fn backup_password(dir: &Path) -> PathBuf {
        dir.join(BACKUP_PASSWORD)
    }

    /// The store's file.
    pub fn state(&self) -> PathBuf {
        self.dir.join(STATE)
    }

    /// Returns whether the instance has cluster state, locally or in etcd.
    pub fn has_state(&self) -> bool {
        [STATE, STORE].iter().any(|name| files::may_exist(&self.dir.join(name)))
    }

    /// Returns the paths of the store file, its journal and its reserve file.
    pub fn state_files(&self) -> [PathBuf; 3] {
        [STATE, STATE_JOURNAL, STATE_RESERVE].map(|name| self.dir.join(name))
    }

    /// Returns the directory with the snapshots of the state.
    pub fn state_snapshots(&self) -> PathBuf {
        self.dir.join(STATE_SNAPSHOTS)
    }

    /// Removes the store file, its journal and its reserve file.
    pub fn remove_state(&self) -> Result<()> {
        for path in self.state_files() {
            match std::fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(error).with_context(|| format!("cannot remove {}", path.display()));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the path of the file that records the storage backend.
    pub fn store_record(&self) -> PathBuf {
        self.dir.join(STORE)
    }

    /// Returns the data directory of the managed etcd.
    pub fn etcd_data(&self) -> PathBuf {
        self.dir.join(ETCD)
    }

    /// The keys that Secrets in the store's file are encrypted with.
    pub fn encryption_keys(&self) -> PathBuf {
        self.dir.join(KEYS)
    }

    /// Returns the directory of certificates for registries that do not use a public CA.
    pub fn registry_certs(&self) -> PathBuf {
        self.dir.join("certs.d")
    }

    /// The log of a detached stead.
    pub fn log(&self) -> PathBuf {
        self.dir.join(LOG)
    }

    /// The log before its last rotation.
    pub fn previous_log(&self) -> PathBuf {
        self.dir.join(PREVIOUS_LOG)
    }

    /// Returns the directory for sockets and locks, which a reboot clears.
    pub fn run_dir(&self) -> PathBuf {
        PathBuf::from(RUN_DIR).join(&self.id)
    }

    /// Returns the path of the sysctl records that all instances on this host share.
    pub fn sysctl_records() -> PathBuf {
        PathBuf::from(RUN_DIR).join("sysctls")
    }

    /// The parent of all this instance's cgroups.
    pub(crate) fn cgroup_root(&self) -> String {
        format!("/stead-{}", &self.id[..8])
    }

    /// Returns the container runtime's configuration: directories, cgroup root and shim command.
    pub fn runtime(&self) -> NativeConfig {
        NativeConfig {
            root: self.dir.join("sandboxes"),
            run_dir: self.run_dir(),
            cgroup_root: self.cgroup_root(),
            shim_command: vec!["/proc/self/exe".into(), "shim".into()],
        }
    }

    /// Returns the pod network configuration, with the current service CIDR. That CIDR may overlap another instance's
    /// if the user chose it or pods already use it. `host_ports` are the host's ports that pods must reach.
    pub fn network(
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
            is_established: self.pod_cidr()? == Some(pod_cidr),
            dns_port: self.dns_port(),
            instance: self.id.clone(),
            mtu: None,
            sysctl_state_file: Self::sysctl_records(),
            host_ports,
        })
    }

    /// Returns the port on which cluster DNS listens.
    pub fn dns_port(&self) -> u16 {
        if self.dir.join(SHARES_DNS_PORT).exists() { dns_port::FALLBACK } else { dns_port::STANDARD }
    }

    /// Leaves the standard port to the host's own DNS server from now on, which may start after stead at the next boot.
    pub fn give_up_dns_port(&self) -> Result<()> {
        let path = self.dir.join(SHARES_DNS_PORT);
        std::fs::create_dir_all(path.with_file_name(""))?;
        files::replace(&path, "", 0o600)
    }

    /// Returns whether there are running or leftover pod sandboxes.
    pub fn has_sandboxes(&self) -> bool {
        runtime::native::has_sandboxes(&self.runtime().root)
    }

    /// Returns the `stead VERB` command line that targets this instance.
    pub fn command(&self, verb: &str) -> String {
        stead_console::advice::command_line(verb, &self.dir)
    }

    /// Returns the advice to purge this instance, with its consequence. Messages never advise a purge in other words.
    pub fn purge_advice(&self) -> String {
        format!(
            "run `{}`, which permanently deletes its volumes and their data",
            self.command("down --purge")
        )
    }

    /// Returns the path of the flags saved by earlier starts.
    pub fn settings(&self) -> PathBuf {
        self.dir.join(SETTINGS)
    }

    /// The digests of the cluster-wide settings that this server last published.
    pub fn published_settings(&self) -> PathBuf {
        self.dir.join(PUBLISHED_SETTINGS)
    }

    /// Returns the directory of a witness's etcd member, which has the layout of a server's data directory.
    #[must_use]
    pub fn witness(&self) -> Self {
        Self { dir: self.dir.join(WITNESS), id: self.id.clone() }
    }

    /// Returns the file in which a fencing witness keeps the time of each node's last contact.
    pub fn fencing_contacts(&self) -> PathBuf {
        self.dir.join("network/contacts.json")
    }

    /// Returns the directory of the cluster's history.
    pub fn history(&self) -> PathBuf {
        self.dir.join(HISTORY)
    }

    /// Returns the default path of the audit log.
    pub fn audit_log(&self) -> PathBuf {
        self.dir.join(AUDIT).join("audit.log")
    }

    /// Removes this node's cluster credentials, its IPv6 ranges, its server list and its copy of the cluster's history.
    pub fn remove_membership(&self) -> Result<()> {
        self.save_pod_cidr_v6(None)?;
        self.save_service_cidr_v6(None)?;
        self.become_standalone()?;
        for path in [self.kubeconfig(), self.dir.join(SERVERS), self.history(), self.witness().dir] {
            volumes::tear_down(&path)?;
        }
        Ok(())
    }

    /// Returns the path of the node's kubeconfig on a host that also runs an API server.
    pub fn node_kubeconfig(&self) -> PathBuf {
        self.dir.join(NODE_KUBECONFIG)
    }

    /// The kubeconfig that `stead up` writes, or `stead join`.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join("kubeconfig")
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
        assert!(error.ends_with("specify the right one with --data-dir"), "{error}");
        let error = Instance::find(&home.path().join("missing")).err().unwrap().to_string();
        assert!(error.starts_with("there is no data directory"), "{error}");
    }

    #[test]
    fn lock_waits_only_if_holder_was_killed() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(home.path()).unwrap();
        let mut guard = Some(instance.lock().unwrap());
        let message = instance.lock_when_free(|| panic!("the lock holder is alive")).unwrap_err().to_string();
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
