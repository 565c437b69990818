//! Two nodes, `a` with the source and `b`, and an independent comparison of trees.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::fs::{lgetxattr, llistxattr};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, copy, duplex, split};
use tunnel::node_streams::NodeStreams;
use tunnel::service::{NodeServices, ServiceStream};
use volumes::{Backing, FsType, VolumeSpec, Volumes};

use crate::{Error, Session, replica, serve};

pub(super) const NAME: &str = "pvc-1";
pub(super) const MIB: u64 = 1 << 20;

pub(super) fn directory() -> VolumeSpec {
    VolumeSpec { name: NAME.into(), capacity_bytes: 16 * MIB, ..VolumeSpec::default() }
}

pub(super) fn image(fs_type: Option<FsType>) -> VolumeSpec {
    VolumeSpec { backing: Backing::Image, fs_type, ..directory() }
}

pub(super) struct Nodes {
    pub(super) dir: TempDir,
    pub(super) a: Volumes,
    pub(super) b: Volumes,
    pub(super) source: PathBuf,
    /// The replica's spec.
    pub(super) spec: VolumeSpec,
    /// The next stream to `b` breaks after this many bytes.
    pub(super) cut_after: Mutex<Option<u64>>,
    /// The next stream, in place of a node's.
    pub(super) fake: Mutex<Option<ServiceStream>>,
}

impl Nodes {
    pub(super) fn new() -> Self {
        Self::with(&directory(), directory())
    }

    pub(super) fn with(source: &VolumeSpec, spec: VolumeSpec) -> Self {
        // The threads that this one starts share its mount namespace, which disappears with them.
        unshare(CloneFlags::CLONE_NEWNS).expect("tests need root");
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let [a, b] = ["a", "b"].map(|node| Volumes::open(&dir.path().join(node)).unwrap());
        let source = a.provision(source).unwrap();
        Self { dir, a, b, source, spec, cut_after: Mutex::default(), fake: Mutex::default() }
    }

    /// Mounts a new file system, and returns an empty directory in it.
    pub(super) fn disk(&self, fs_type: FsType, capacity_bytes: u64) -> PathBuf {
        let disks = Volumes::open(&self.dir.path().join("disks")).unwrap();
        disks.provision(&VolumeSpec { capacity_bytes, ..image(Some(fs_type)) }).unwrap()
    }

    pub(super) async fn try_session(&self) -> Result<Session, Error> {
        Session::open(self, "a", "b", &self.spec).await
    }

    pub(super) async fn session(&self) -> Session {
        self.try_session().await.unwrap()
    }

    /// Returns a session that has committed the instant 1.
    pub(super) async fn synced(&self) -> Session {
        let mut session = self.session().await;
        sync(&mut session, 1).await.unwrap();
        session
    }

    /// Writes incompressible bytes to a file of the source.
    pub(super) fn write(&self, name: &str, offset: u64, length: u64) {
        write(&self.source.join(name), offset, length, rand::random()).unwrap();
    }

    pub(super) fn copy(&self) -> PathBuf {
        self.b.replica(NAME).unwrap().unwrap().data_path().unwrap()
    }

    /// Returns the replica's committed and prepared instants.
    pub(super) fn instants(&self) -> (Option<i64>, Option<i64>) {
        let state = replica::state(&self.b, NAME).unwrap().unwrap();
        (state.captured_at, state.prepared_at)
    }

    /// Activates the replica and describes its data.
    pub(super) fn activate(&self) -> Tree {
        replica::activate(&self.b, NAME).unwrap();
        describe(&self.b.data_path(NAME).unwrap())
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        let _ = replica::discard(&self.b, NAME);
        let _ = self.a.close_all();
        let _ = volumes::unmount_below(self.dir.path());
    }
}

impl NodeServices for Nodes {
    fn open<'a>(&'a self, node: &'a str, _: &'a str) -> BoxFuture<'a, io::Result<ServiceStream>> {
        Box::pin(async move {
            if let Some(stream) = self.fake.lock().unwrap().take() {
                return Ok(stream);
            }
            let (near, far) = duplex(64 << 10);
            let serving = serve(if node == "a" { &self.a } else { &self.b }.clone(), Box::pin(far));
            std::thread::spawn(|| futures::executor::block_on(serving));
            let Some(limit) = self.cut_after.lock().unwrap().take_if(|_| node == "b") else {
                return Ok(Box::pin(near) as ServiceStream);
            };
            let (leader, link) = duplex(64 << 10);
            tokio::spawn(async move {
                let (requests, mut to_leader) = split(link);
                let (mut responses, mut to_node) = split(near);
                let mut requests = requests.take(limit);
                tokio::select! {
                    _ = copy(&mut requests, &mut to_node) => {}
                    _ = copy(&mut responses, &mut to_leader) => {}
                }
            });
            Ok(Box::pin(leader) as ServiceStream)
        })
    }

    fn streams(&self, _: &str) -> io::Result<Arc<dyn NodeStreams>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn is_local(&self, node: &str) -> bool {
        node == "a"
    }
}

/// Captures and commits an instant. Returns the number of bytes sent.
pub(super) async fn sync(session: &mut Session, instant: i64) -> Result<u64, Error> {
    session.capture().await?;
    let pass = session.prepare(instant).await?;
    session.commit().await.map(|()| pass.sent_bytes)
}

pub(super) fn write(path: &Path, offset: u64, length: u64, seed: u64) -> io::Result<()> {
    let mut data = vec![0_u8; length.min(MIB) as usize];
    StdRng::seed_from_u64(seed).fill(&mut data[..]);
    let file = File::options().write(true).create(true).truncate(false).open(path)?;
    file.write_all_at(&data.repeat(length.div_ceil(MIB) as usize)[..length as usize], offset)
}

/// All properties of each path that a copy must preserve.
pub(super) type Tree = BTreeMap<PathBuf, String>;

pub(super) fn describe(root: &Path) -> Tree {
    let mut tree = Tree::new();
    let mut first_names = HashMap::new();
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let stat = path.symlink_metadata().unwrap();
        let name = path.strip_prefix(root).unwrap().to_owned();
        if stat.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            pending.sort();
        }
        let content = stat.is_file().then(|| blocks::hash::fingerprint(0, &fs::read(&path).unwrap()));
        let first_name = first_names.entry(stat.ino()).or_insert_with(|| name.clone());
        let numbers = (stat.mode(), stat.uid(), stat.gid(), stat.rdev(), stat.mtime(), stat.mtime_nsec());
        tree.insert(
            name,
            format!("{:?}", (numbers, content, path.read_link().ok(), first_name, xattrs(&path))),
        );
    }
    tree
}

fn xattrs(path: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut names = [0_u8; 1024];
    let mut value = [0_u8; 1024];
    let length = llistxattr(path, &mut names[..]).unwrap();
    let names = names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let read = |name: &[u8]| {
        let length = lgetxattr(path, name, &mut value[..]).unwrap();
        (name.to_vec(), value[..length].to_vec())
    };
    // XFS lists each ACL a second time.
    names.filter(|name| !name.starts_with(b"trusted.SGI_")).map(read).collect()
}
