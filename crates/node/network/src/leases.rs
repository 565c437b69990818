//! Pod IP address leases, stored in an append-only file.
//!
//! A lease protects a live network namespace, and namespaces survive a stead restart but not a reboot. So a lease only
//! has to survive a process crash, which needs a plain write and no fsync: starting a hundred pods costs a hundred
//! short writes. Records lost in a power failure belong to pods that no longer exist. Addresses are allocated
//! round-robin, also across restarts, so a released address is reused as late as possible.

use std::collections::{BTreeMap, HashSet};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::cidr::Ipv4Cidr;

const LEASE_FILE: &str = "leases";
/// The file is rewritten when it holds this many more records than there are leases.
const MAX_STALE_RECORDS: usize = 4096;

/// The pod that owns an address. The UID identifies it; the names are informational.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodRef {
    /// `metadata.uid`.
    pub uid: String,
    /// `metadata.namespace`.
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
}

/// An address in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The pod that holds the lease.
    #[serde(flatten)]
    pub pod: PodRef,
    /// The address.
    pub ip: Ipv4Addr,
}

/// An error from reading, writing or allocating leases.
#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    /// Every address is in use.
    #[error(
        "all {in_use} pod addresses of {cidr} are in use: delete pods, or start with a larger --pod-cidr"
    )]
    Exhausted {
        /// The range.
        cidr: Ipv4Cidr,
        /// The number of addresses that are leased or still used by a namespace.
        in_use: usize,
    },
    /// The address in a pod's network namespace is leased to another pod.
    #[error("address {ip} of pod {namespace}/{name} is leased to pod {owner}")]
    Taken {
        /// The address.
        ip: Ipv4Addr,
        /// The namespace of the pod that uses the address.
        namespace: String,
        /// The name of the pod that uses the address.
        name: String,
        /// The uid of the pod that has the lease.
        owner: String,
    },
    /// Another process has locked the directory.
    #[error("address leases in {} are in use by another stead", path.display())]
    Locked {
        /// The lease directory.
        path: PathBuf,
    },
    /// A file system operation failed.
    #[error("cannot {doing} address leases in {}: {error}", path.display())]
    Io {
        /// `read`, `write`, …
        doing: &'static str,
        /// The lease directory.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
}

/// A line of the file.
#[derive(Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "lowercase")]
enum Record {
    Lease(Lease),
    Release { uid: String },
    Cursor { ip: Ipv4Addr },
}

pub(crate) struct Leases {
    cidr: Ipv4Cidr,
    path: PathBuf,
    /// Holds the lock on the directory.
    dir_lock: File,
    file: File,
    records: usize,
    by_uid: BTreeMap<String, Lease>,
    in_use: HashSet<Ipv4Addr>,
    /// The most recently allocated address.
    cursor: Ipv4Addr,
}

impl Leases {
    /// Opens or creates the directory, locks it and loads the leases.
    pub(crate) fn open(path: &Path, cidr: Ipv4Cidr) -> Result<Leases, LeaseError> {
        let io_error =
            |operation| move |error| LeaseError::Io { doing: operation, path: path.to_owned(), error };
        std::fs::create_dir_all(path).map_err(io_error("create a directory for"))?;
        let dir = File::open(path).map_err(io_error("open"))?;
        match flock(&dir, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(LeaseError::Locked { path: path.to_owned() }),
            Err(errno) => return Err(io_error("lock")(errno.into())),
        }
        let text = match std::fs::read(path.join(LEASE_FILE)) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(io_error("read")(error)),
        };
        let file = OpenOptions::new()
            .append(true)
            .create(true)
            .open(path.join(LEASE_FILE))
            .map_err(io_error("open"))?;
        let mut leases = Leases {
            cidr,
            path: path.to_owned(),
            dir_lock: dir,
            file,
            records: 0,
            by_uid: BTreeMap::new(),
            in_use: HashSet::new(),
            cursor: cidr.gateway(),
        };
        leases.replay(&text);
        leases.compact();
        Ok(leases)
    }

    fn replay(&mut self, text: &str) {
        for line in text.lines().filter(|line| !line.is_empty()) {
            self.records += 1;
            match serde_json::from_str(line) {
                Ok(record) => self.apply(record),
                Err(error) => {
                    tracing::warn!(line, %error, "skipping an unreadable address lease");
                }
            }
        }
    }

    fn apply(&mut self, record: Record) {
        match record {
            Record::Lease(lease) => {
                self.cursor = lease.ip;
                if !self.in_use.insert(lease.ip) {
                    // The previous owner released the address, but a full disk prevented recording that.
                    self.by_uid.retain(|uid, existing| existing.ip != lease.ip || *uid == lease.pod.uid);
                }
                if let Some(previous) = self.by_uid.insert(lease.pod.uid.clone(), lease.clone())
                    && previous.ip != lease.ip
                {
                    self.in_use.remove(&previous.ip);
                }
            }
            Record::Release { uid } => {
                if let Some(lease) = self.by_uid.remove(&uid) {
                    self.in_use.remove(&lease.ip);
                }
            }
            Record::Cursor { ip } => self.cursor = ip,
        }
    }

    pub(crate) fn find(&self, uid: &str) -> Option<&Lease> {
        self.by_uid.get(uid)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Lease> {
        self.by_uid.values()
    }

    /// Returns the pod's address, or allocates the next free one. A lease from an earlier `--pod-cidr` is replaced.
    pub(crate) fn allocate(&mut self, pod: &PodRef) -> Result<Ipv4Addr, LeaseError> {
        match self.find(&pod.uid) {
            Some(lease) if self.cidr.contains(lease.ip) => Ok(lease.ip),
            _ => self.allocate_next(pod),
        }
    }

    /// Allocates the next free address, replacing any lease that the pod has.
    pub(crate) fn allocate_next(&mut self, pod: &PodRef) -> Result<Ipv4Addr, LeaseError> {
        let ip = self
            .free_after(self.cursor)
            .ok_or(LeaseError::Exhausted { cidr: self.cidr, in_use: self.in_use.len() })?;
        self.write(Record::Lease(Lease { pod: pod.clone(), ip }))?;
        Ok(ip)
    }

    /// Records a lease for an address that the pod already uses.
    pub(crate) fn adopt(&mut self, pod: &PodRef, ip: Ipv4Addr) -> Result<(), LeaseError> {
        match self.by_uid.values().find(|lease| lease.ip == ip) {
            Some(lease) if lease.pod.uid == pod.uid => Ok(()),
            Some(lease) => Err(LeaseError::Taken {
                ip,
                namespace: pod.namespace.clone(),
                name: pod.name.clone(),
                owner: lease.pod.uid.clone(),
            }),
            None => self.write(Record::Lease(Lease { pod: pod.clone(), ip })),
        }
    }

    /// Releases a pod's address. This takes effect even if a full disk prevents recording it, because terminating pods
    /// is how space is freed. Orphaned leases are released at the next start.
    pub(crate) fn release(&mut self, uid: &str) {
        if !self.by_uid.contains_key(uid) {
            return;
        }
        let record = Record::Release { uid: uid.to_owned() };
        if let Err(error) = self.append(&record) {
            tracing::warn!(%uid, "cannot record the release of an address: {error}");
        }
        self.apply_and_compact(record);
    }

    fn free_after(&self, cursor: Ipv4Addr) -> Option<Ipv4Addr> {
        let first = self.cidr.gateway().to_bits() + 1;
        let count = self.cidr.capacity();
        let start = match cursor.to_bits().checked_sub(first) {
            Some(offset) if offset < count => offset + 1,
            _ => 0,
        };
        (0..count)
            .map(|step| Ipv4Addr::from_bits(first + (start + step) % count))
            .find(|ip| !self.in_use.contains(ip))
    }

    fn write(&mut self, record: Record) -> Result<(), LeaseError> {
        self.append(&record).map_err(|error| self.io_error("write", error))?;
        self.apply_and_compact(record);
        Ok(())
    }

    /// Applies a record in memory, and compacts the file if it has too many stale records.
    fn apply_and_compact(&mut self, record: Record) {
        self.apply(record);
        if self.records > self.by_uid.len() + MAX_STALE_RECORDS {
            self.compact();
        }
    }

    fn append(&mut self, record: &Record) -> io::Result<()> {
        self.file.write_all(&encode_line(record)?)?;
        self.records += 1;
        Ok(())
    }

    /// Compacts the file. A failure, for example on a full disk, is harmless because the existing file remains valid.
    fn compact(&mut self) {
        if let Err(error) = self.rewrite() {
            tracing::warn!(%error, path = %self.path.display(), "cannot rewrite the address leases");
        }
    }

    /// Durably rewrites the file with the current leases.
    fn rewrite(&mut self) -> io::Result<()> {
        let path = self.path.join(LEASE_FILE);
        let mut text = Vec::new();
        let records = self.by_uid.values().cloned().map(Record::Lease);
        for record in records.chain([Record::Cursor { ip: self.cursor }]) {
            text.extend(encode_line(&record)?);
        }
        let written = atomic_file::write(&path, &text, 0o644);
        // The file may have been replaced even if the write failed.
        self.file = OpenOptions::new().append(true).open(&path)?;
        written?;
        self.records = self.by_uid.len() + 1;
        Ok(())
    }

    fn io_error(&self, operation: &'static str, error: io::Error) -> LeaseError {
        LeaseError::Io { doing: operation, path: self.path.clone(), error }
    }
}

impl Drop for Leases {
    /// Unlocks explicitly. Closing the file is not enough while a newly forked child shares it.
    fn drop(&mut self) {
        if let Err(error) = flock(&self.dir_lock, FlockOperation::Unlock) {
            tracing::warn!(%error, "cannot unlock the address leases");
        }
    }
}

/// Encodes a record with a leading newline, so that a torn record before it cannot corrupt it.
fn encode_line(record: &Record) -> io::Result<Vec<u8>> {
    let mut line = vec![b'\n'];
    serde_json::to_writer(&mut line, record)?;
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(uid: &str) -> PodRef {
        PodRef { uid: uid.into(), namespace: "default".into(), name: format!("db-{uid}") }
    }

    fn open(dir: &tempfile::TempDir, cidr: &str) -> Leases {
        Leases::open(dir.path(), cidr.parse().unwrap()).unwrap()
    }

    fn allocate(leases: &mut Leases, uid: &str) -> String {
        leases.allocate(&pod(uid)).unwrap().to_string()
    }

    #[test]
    fn a_pod_keeps_its_address() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = open(&dir, "10.42.0.0/24");
        assert_eq!(allocate(&mut leases, "a"), "10.42.0.2", "after the gateway");
        assert_eq!(allocate(&mut leases, "b"), "10.42.0.3");
        assert_eq!(allocate(&mut leases, "a"), "10.42.0.2");
        drop(leases);
        let mut leases = open(&dir, "10.42.0.0/24");
        assert_eq!(allocate(&mut leases, "b"), "10.42.0.3", "also after a restart");
    }

    #[test]
    fn a_released_address_is_reused_last() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = open(&dir, "10.42.0.0/29");
        for uid in ["a", "b", "c"] {
            allocate(&mut leases, uid);
        }
        leases.release("c");
        leases.release("a");
        drop(leases);
        let mut leases = open(&dir, "10.42.0.0/29");
        let order: Vec<String> = ["d", "e", "f", "g"].iter().map(|uid| allocate(&mut leases, uid)).collect();
        assert_eq!(order, ["10.42.0.5", "10.42.0.6", "10.42.0.2", "10.42.0.4"]);
    }

    #[test]
    fn exhausted_cidr_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = open(&dir, "10.42.0.0/30");
        allocate(&mut leases, "a");
        assert_eq!(
            leases.allocate(&pod("b")).unwrap_err().to_string(),
            "all 1 pod addresses of 10.42.0.0/30 are in use: delete pods, or start with a larger --pod-cidr"
        );
        leases.release("a");
        assert_eq!(allocate(&mut leases, "b"), "10.42.0.2");
    }

    #[test]
    fn torn_write_loses_only_one_record() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = open(&dir, "10.42.0.0/24");
        allocate(&mut leases, "a");
        allocate(&mut leases, "b");
        drop(leases);
        let path = dir.path().join(LEASE_FILE);
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(&path, &bytes[..bytes.len() - 5]).unwrap();
        let mut leases = open(&dir, "10.42.0.0/24");
        assert_eq!(leases.find("a").unwrap().ip.to_string(), "10.42.0.2");
        assert_eq!(leases.find("b"), None);
        assert_eq!(allocate(&mut leases, "c"), "10.42.0.3");
        drop(leases);
        assert_eq!(allocate(&mut open(&dir, "10.42.0.0/24"), "c"), "10.42.0.3");
    }

    #[test]
    fn another_range_gives_new_addresses() {
        let dir = tempfile::tempdir().unwrap();
        allocate(&mut open(&dir, "10.42.0.0/24"), "a");
        let mut leases = open(&dir, "10.50.0.0/24");
        assert_eq!(allocate(&mut leases, "a"), "10.50.0.2");
        assert_eq!(leases.iter().count(), 1);
    }

    #[test]
    fn address_is_adopted_unless_leased_to_another_pod() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = open(&dir, "10.42.0.0/24");
        leases.adopt(&pod("a"), Ipv4Addr::new(10, 42, 0, 9)).unwrap();
        leases.adopt(&pod("a"), Ipv4Addr::new(10, 42, 0, 9)).unwrap();
        assert_eq!(
            leases.adopt(&pod("b"), Ipv4Addr::new(10, 42, 0, 9)).unwrap_err().to_string(),
            "address 10.42.0.9 of pod default/db-b is leased to pod a"
        );
        assert_eq!(allocate(&mut leases, "a"), "10.42.0.9");
    }

    #[test]
    fn the_file_does_not_grow_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = open(&dir, "10.42.0.0/24");
        for round in 0..MAX_STALE_RECORDS {
            allocate(&mut leases, &round.to_string());
            leases.release(&round.to_string());
        }
        let lines = std::fs::read_to_string(dir.path().join(LEASE_FILE)).unwrap().lines().count();
        assert!(lines <= MAX_STALE_RECORDS + 2, "{lines} lines");
    }

    #[test]
    fn failed_compaction_keeps_leases() {
        let dir = tempfile::tempdir().unwrap();
        allocate(&mut open(&dir, "10.42.0.0/24"), "a");
        // Prevent creation of the new file, as a full disk would.
        std::fs::create_dir(dir.path().join("leases.new")).unwrap();
        let mut leases = open(&dir, "10.42.0.0/24");
        assert_eq!(allocate(&mut leases, "b"), "10.42.0.3");
        drop(leases);
        assert_eq!(open(&dir, "10.42.0.0/24").iter().count(), 2);
    }

    #[test]
    fn release_works_on_full_disk() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = open(&dir, "10.42.0.0/30");
        allocate(&mut leases, "a");
        let file =
            std::mem::replace(&mut leases.file, File::options().write(true).open("/dev/full").unwrap());
        leases.release("a");
        leases.file = file;
        assert_eq!(allocate(&mut leases, "b"), "10.42.0.2");
        drop(leases);
        let mut leases = open(&dir, "10.42.0.0/30");
        assert_eq!(leases.iter().map(|lease| lease.pod.uid.as_str()).collect::<Vec<_>>(), ["b"]);
        leases.release("a");
        assert!(leases.allocate(&pod("c")).is_err(), "it is another's by now");
    }

    #[test]
    fn lease_directory_is_locked() {
        let dir = tempfile::tempdir().unwrap();
        let _first = open(&dir, "10.42.0.0/24");
        let second = Leases::open(dir.path(), "10.42.0.0/24".parse().unwrap());
        assert!(matches!(second, Err(LeaseError::Locked { .. })));
    }
}
