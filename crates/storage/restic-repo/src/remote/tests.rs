//! Runs both sides of the protocol on real files.

mod base;
mod changes;
mod excluded;
mod guards;
mod holes;
mod patch;
mod resume;
mod tracked;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fs_tree::Root;
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{Backup, Error, Progress, Repository, RepositoryLocation, Transfer, Writer};

/// A node whose volumes are the entries of a directory.
struct DirectoryNode {
    dir: PathBuf,
    headroom: u64,
    tracker: Arc<dyn Tracker>,
    resumes: bool,
    builder: Option<Arc<patch::MemoryBuilder>>,
}

impl NodeStorage for DirectoryNode {
    fn list_volumes(&self) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    fn list_images(&self) -> Result<ImportedImages, Error> {
        Ok(ImportedImages::default())
    }

    fn locate(&self, source: &Source) -> Result<(PathBuf, Option<Value>), Error> {
        let Source::Path(path) = source else { panic!("{source:?}") };
        Ok((path.clone(), None))
    }

    fn flush(&self, _: &Source) -> Result<(), Error> {
        Ok(())
    }

    fn staging_dir(&self) -> Result<(PathBuf, u64), Error> {
        Ok((self.dir.clone(), self.headroom))
    }

    fn throttle(&self) {}

    fn exclusion(&self) -> Exclude {
        excluded::unless_marked
    }

    fn tracker(&self, _: &Source, _: &Path) -> Arc<dyn Tracker> {
        Arc::clone(&self.tracker)
    }

    fn resume_volume(&self, spec: Value, _: &str, fill: Resume<'_>) -> Result<PathBuf, Error> {
        if !self.resumes {
            return self.create_volume(spec, &|to, headroom| fill(to, headroom, None));
        }
        let path = self.dir.join("resumed");
        fill(&path, 0, Some(&self.dir.join("progress"))).map(|()| path)
    }

    fn build_volume(&self, _: Patch, _: u64, build: Build<'_>) -> Result<bool, Error> {
        self.builder.as_deref().map_or(Ok(false), |builder| build(builder).map(|()| true))
    }

    fn create_volume(&self, _: Value, fill: Fill<'_>) -> Result<PathBuf, Error> {
        let path = tempfile::tempdir_in(&self.dir).unwrap().keep();
        fill(&path, self.headroom).map(|()| path)
    }
}

/// A repository and one volume, in a file system of their own.
struct Fixture {
    repository: Repository,
    headroom: u64,
    tracker: Arc<dyn Tracker>,
    resumes: bool,
    dir: PathBuf,
    runtime: Runtime,
    _temporary: TempDir,
}

fn shell(dir: &Path, script: &str) {
    let output = std::process::Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

fn noise(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    std::io::Read::read_exact(&mut File::open("/dev/urandom").unwrap(), &mut bytes).unwrap();
    bytes
}

impl Fixture {
    fn new(file_system: &str) -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let mount = match file_system {
            "tmpfs" => "mount -t tmpfs tmpfs mount".to_owned(),
            other => format!("truncate -s 1G image; mkfs.{other} -q image; mount -o loop image mount"),
        };
        shell(temporary.path(), &format!("mkdir mount; {mount}; mkdir mount/volume"));
        let dir = temporary.path().join("mount");
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let location =
            RepositoryLocation::prepare(dir.join("repository").to_str().unwrap(), runtime.handle());
        let repository = Repository::create(&location.unwrap(), "secret").unwrap().with_local_dir(&dir);
        Self {
            repository,
            headroom: 0,
            tracker: Arc::new(FullScan),
            resumes: false,
            dir,
            runtime,
            _temporary: temporary,
        }
    }

    fn tracked(mut self) -> Self {
        self.tracker = Arc::new(write_tracking::Tracking::default()).tracker(&self.path("")).unwrap();
        self
    }

    fn node(&self) -> DirectoryNode {
        let dir = self.dir.clone();
        let tracker = Arc::clone(&self.tracker);
        DirectoryNode { dir, tracker, headroom: self.headroom, resumes: self.resumes, builder: None }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join("volume").join(name)
    }

    fn create(&self, name: &str, bytes: &[u8]) -> File {
        fs::write(self.path(name), bytes).unwrap();
        File::options().read(true).write(true).open(self.path(name)).unwrap()
    }

    fn connection_pair(&self) -> [Connection; 2] {
        let ends: [_; 2] = tokio::io::duplex(256 << 10).into();
        ends.map(|end| Connection::new(end, self.runtime.handle(), &CancellationToken::new()))
    }

    fn connect(&self) -> Connection {
        let [leader, node] = self.connection_pair();
        let storage = self.node();
        std::thread::spawn(move || serve(&node, &storage));
        leader
    }

    fn begin_with(&self, connection: Connection, transfer: Transfer) -> Run {
        let parents: Vec<_> = self.repository.list().unwrap().into_iter().rev().collect();
        let writer = Arc::new(self.repository.begin(&parents, transfer).unwrap());
        let sources = [(Source::Path(self.path("")), "/data".into())];
        Run { session: Session::start(Arc::clone(&writer), connection, false, &sources).unwrap(), writer }
    }

    /// Starts a backup and runs its first live pass.
    fn begin(&self) -> Run {
        let mut run = self.begin_with(self.connect(), Transfer::default());
        run.session.copy_live().unwrap();
        run
    }

    fn back_up(&self) -> (Backup, u64) {
        self.begin().freeze().commit()
    }

    fn restore(&self, backup: &Backup) -> Result<PathBuf, Error> {
        let contents = self.repository.contents(backup)?;
        let progress = Progress::default();
        let path =
            contents.restore_on_node(&self.connect(), "/data".as_ref(), Value::Null, None, &progress)?;
        assert_eq!(progress.done(), progress.total());
        Ok(path)
    }

    /// Compares a restored backup with a directory, including the metadata.
    fn assert_restores(&self, backup: &Backup, expected: &str) {
        fs::rename(self.restore(backup).unwrap(), self.dir.join("restored")).unwrap();
        let list = |dir: &str| format!("find {dir} -printf '%P %M %n %U %T@ %l\\n' | sort");
        let wanted = list(expected);
        let actual = list("restored");
        shell(&self.dir, &format!("{wanted} > list; {actual} | diff list -"));
        shell(&self.dir, &format!("diff -rq --no-dereference {expected} restored; rm -r restored"));
    }

    fn check_with_restic(&self) {
        shell(&self.dir, "RESTIC_PASSWORD=secret restic --no-cache --repo repository check --read-data");
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(&self.dir, rustix::mount::UnmountFlags::DETACH);
    }
}

/// A backup in progress.
struct Run {
    session: Session,
    writer: Arc<Writer>,
}

impl Run {
    fn freeze(mut self) -> Self {
        assert!(self.session.copy_frozen(true).unwrap());
        self
    }

    /// Returns the backup and the number of bytes that were chunked for it.
    fn commit(mut self) -> (Backup, u64) {
        self.session.finish().unwrap().remove(0).unwrap().add_to(&self.writer, "/data".as_ref()).unwrap();
        let progress = &self.writer.transfer().progress;
        assert_eq!(progress.done(), progress.total());
        (self.writer.commit("node", "", Vec::new()).unwrap(), progress.done())
    }
}
