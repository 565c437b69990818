//! The five ways to copy a volume.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use move_agent::wire::{DATA, END, ERROR, FrameDecoder};
use restic_repo::remote::{self, Connection, Fill, ImportedImages, NodeStorage, Source};
use restic_repo::{Error, Repository, RepositoryLocation};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};
use volumes::{SnapshotSource, VolumeSpec, Writers};

use crate::tests::harness::{NAME, Nodes, directory, sync};

type Copied = Result<PathBuf, Box<dyn std::error::Error>>;
/// Copies the source while it is live, calls the function for the last writes, and completes the copy.
pub(super) type Use = fn(&Nodes, &dyn Fn()) -> Copied;

pub(super) const USES: [(&str, Use); 5] = [
    ("snapshot", snapshot),
    ("clone", clone),
    ("backup", backup),
    ("volume move", volume_move),
    ("stead move", stead_move),
];

struct LastWrites<'a>(&'a dyn Fn());

impl Writers for LastWrites<'_> {
    fn exist(&self) -> bool {
        true
    }

    fn freeze(&self) -> Result<(), String> {
        self.0();
        Ok(())
    }

    fn thaw(&self) -> Result<(), String> {
        Ok(())
    }
}

fn snapshot(nodes: &Nodes, write: &dyn Fn()) -> Copied {
    let snapshot = Some(SnapshotSource { volume: NAME.into(), taken_at: 0 });
    nodes.a.copy(
        &VolumeSpec { name: "snapshot".into(), snapshot, ..directory() },
        NAME,
        &LastWrites(write),
    )?;
    Ok(nodes.a.copy(&VolumeSpec { name: "copy".into(), ..directory() }, "snapshot", &volumes::NoWriters)?)
}

fn clone(nodes: &Nodes, write: &dyn Fn()) -> Copied {
    Ok(nodes.a.copy(&VolumeSpec { name: "copy".into(), ..nodes.spec.clone() }, NAME, &LastWrites(write))?)
}

fn runtime() -> io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(1).enable_all().build()
}

fn volume_move(nodes: &Nodes, write: &dyn Fn()) -> Copied {
    runtime()?.block_on(async {
        let mut session = nodes.try_session().await?;
        session.precopy().await?;
        sync(&mut session, 1).await?;
        write();
        sync(&mut session, 2).await?;
        Ok(nodes.copy())
    })
}

fn stead_move(nodes: &Nodes, write: &dyn Fn()) -> Copied {
    let to = nodes.b.provision(&nodes.spec)?;
    let run = |job, root: &Path, input: Vec<u8>| -> io::Result<Vec<u8>> {
        let mut frames = Vec::new();
        let mut data = Vec::new();
        move_agent::execute_job(job, root, &input[..], &mut frames)?;
        FrameDecoder::default().feed(&frames, |kind, payload| {
            match kind {
                DATA => data.extend_from_slice(payload),
                ERROR => return Err(io::Error::other(String::from_utf8_lossy(payload))),
                END if job == "apply" => assert!(move_agent::Outcome::from_bytes(payload).metadata_matches),
                _ => {}
            }
            Ok(())
        })?;
        Ok(data)
    };
    let pass = || run("apply", &to, run("diff", &nodes.source, run("index", &to, Vec::new())?)?);
    pass()?;
    write();
    pass()?;
    Ok(to)
}

fn backup(nodes: &Nodes, write: &dyn Fn()) -> Copied {
    let runtime = runtime()?;
    let dir = nodes.dir.path().join("disk/repository");
    let data = Path::new("/data");
    let location = RepositoryLocation::prepare(&dir.to_string_lossy(), runtime.handle())?;
    let repository = Repository::create(&location, "secret")?;
    let to = nodes.b.provision(&nodes.spec)?;
    let connect = || {
        let ends: [_; 2] = tokio::io::duplex(256 << 10).into();
        let [leader, node] = ends.map(|end| Connection::new(end, runtime.handle(), &Default::default()));
        let storage = Storage { from: nodes.source.clone(), to: to.clone() };
        std::thread::spawn(move || remote::serve(&node, &storage));
        leader
    };
    let writer = Arc::new(repository.begin(&[], Default::default())?);
    let sources = [(Source::Path(nodes.source.clone()), data.to_owned())];
    let mut session = remote::Session::start(Arc::clone(&writer), connect(), false, &sources)?;
    session.copy_live()?;
    write();
    session.copy_frozen(false)?;
    session.finish()?.remove(0)?.add_to(&writer, data)?;
    let contents = repository.contents(&writer.commit("a", "", Vec::new())?)?;
    Ok(contents.restore_on_node(&connect(), data, Value::Null, None, &Default::default())?)
}

struct Storage {
    from: PathBuf,
    to: PathBuf,
}

impl NodeStorage for Storage {
    fn list_volumes(&self) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    fn list_images(&self) -> Result<ImportedImages, Error> {
        Ok(ImportedImages::default())
    }

    fn locate(&self, _: &Source) -> Result<(PathBuf, Option<Value>), Error> {
        Ok((self.from.clone(), None))
    }

    fn flush(&self, _: &Source) -> Result<(), Error> {
        Ok(())
    }

    fn staging_dir(&self) -> Result<(PathBuf, u64), Error> {
        Ok((self.from.join(".."), 0))
    }

    fn throttle(&self) {}

    fn create_volume(&self, _: Value, fill: Fill<'_>) -> Result<PathBuf, Error> {
        fill(&self.to, 0).map(|()| self.to.clone())
    }
}
