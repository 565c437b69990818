//! Reads the copies of one volume from the nodes, and executes [`next_repair`] on them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use node_rpc::{receive, send};
use plan_core::EventType;
use plan_core::identity::object_ref;
use plan_core::storage::inventory::bound_claim;
use serde::de::DeserializeOwned;
use storage_plan::placement::check::{self, CheckedSteps};
use storage_plan::placement::protocol::{Command, Request};
use storage_plan::placement::{
    Copies, DATA_MISSING, DiskStep, LocalCopy, Obstacle, Placement, Repair, Transition, commit_interrupted,
    next_repair, point_at, point_at_lost, preserve_replica,
};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;
use tunnel::service::ServiceStream;
use volumes::VolumeSpec;

use crate::{Context, Error, ErrorContext, Result, decisions};

/// The time for a node to report its copies.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The time for a command, which may apply a journal or remove a large replica.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The number of repairs per node after which the nodes' responses are taken to be false.
const MAX_REPAIRS_PER_NODE: usize = 8;

/// Exclusive access to the copies of one volume on some nodes.
pub(super) struct Session<'a> {
    cx: &'a Context,
    pub(super) volume: String,
    /// The copies on the nodes that responded.
    pub(super) copies: Copies,
    /// The error of each node that responded, but cannot read its copy. Such a node has no entry in `copies`.
    unreadable: BTreeMap<String, String>,
    /// The stream to each node, or the reason why there is none.
    streams: BTreeMap<String, Result<ServiceStream>>,
    _exclusive: OwnedMutexGuard<()>,
}

impl<'a> Session<'a> {
    pub(super) async fn open(cx: &'a Context, volume: &str, nodes: &BTreeSet<String>) -> Self {
        let _exclusive = cx.moves.placements.get(volume.to_owned()).lock_owned().await;
        let opened =
            join_all(nodes.iter().map(|node| timeout(READ_TIMEOUT, open_node(cx, volume, node)))).await;
        let mut copies = Copies::new();
        let mut unreadable = BTreeMap::new();
        let mut streams = BTreeMap::new();
        for (node, opened) in nodes.iter().zip(opened) {
            let stream =
                match opened.unwrap_or_else(|_| Err(Error::Other("the request timed out".to_owned()))) {
                    Ok((Ok(copy), stream)) => {
                        copies.insert(node.clone(), copy);
                        Ok(stream)
                    }
                    Ok((Err(error), _)) => {
                        unreadable.insert(node.clone(), error.clone());
                        Err(Error::Other(error))
                    }
                    Err(error) => Err(error),
                };
            streams.insert(node.clone(), stream);
        }
        Self { cx, volume: volume.to_owned(), copies, unreadable, streams, _exclusive }
    }

    /// Describes the first record that a node cannot read, with its file.
    pub(super) fn unreadable_record(&self) -> Option<String> {
        let errors = self.unreadable.iter().map(|(node, error)| format!("node {node}: {error}"));
        let damaged = self.copies.iter().filter_map(|(node, copy)| {
            let file = copy.history.damaged_record.as_ref()?;
            Some(format!("node {node} keeps a standby copy whose record {file} is damaged"))
        });
        errors.chain(damaged).next()
    }

    /// Fails unless the node has responded.
    pub(super) fn require(&mut self, node: &str) -> Result<&mut ServiceStream> {
        let stream = self.streams.get_mut(node).context(format!("node {node} is not connected"))?;
        stream.as_mut().map_err(|error| Error::Other(format!("node {node}: {error}")))
    }

    async fn call<T: DeserializeOwned>(&mut self, node: &str, command: Command) -> Result<T> {
        let stream = self.require(node)?;
        let exchange = async {
            send(stream, &command).await?;
            timeout(COMMAND_TIMEOUT, response(stream)).await?
        };
        exchange.await.context(format!("node {node}"))
    }

    /// Sends a command whose response is the node's copy. After an error, the session must not be used again.
    async fn run(&mut self, node: &str, command: Command) -> Result<()> {
        let copy = self.call(node, command).await?;
        self.copies.insert(node.to_owned(), copy);
        Ok(())
    }

    /// Keeps pods on `node` from mounting the volume until the session ends, and waits until none uses it.
    pub(super) async fn lock(&mut self, node: &str) -> Result<()> {
        self.run(node, Command::Lock).await
    }

    /// Reads a node's copy again, after a transfer has changed its replica.
    pub(super) async fn refresh(&mut self, node: &str) -> Result<()> {
        self.run(node, Command::Execute(CheckedSteps::default())).await
    }

    /// Executes repairs until none is left or possible. Returns the reason why the volume has no writable copy.
    pub(super) async fn repair(&mut self) -> Result<Option<Obstacle>> {
        for _ in 0..MAX_REPAIRS_PER_NODE * (self.copies.len() + 1) {
            let repair = next_repair(&self.cx.informers.world(), &self.volume, &self.copies);
            match repair {
                None => return Ok(None),
                Some(Repair::Wait(obstacle)) => return Ok(Some(obstacle)),
                Some(Repair::Disk(node, steps)) => self.execute(&node, steps).await?,
                Some(Repair::Write(action)) => {
                    tracing::info!(
                        volume = self.volume,
                        ?action,
                        "recording the nodes' replicas of a volume"
                    );
                    self.cx.moves.executor.execute_action(&action).await?;
                }
                Some(Repair::Locate(transition)) => self.locate(&transition).await?,
                Some(Repair::PointAt(owner)) => self.point_at(&owner).await?,
            }
        }
        Err(Error::Other(format!("the nodes' records of volume {} do not converge", self.volume)))
    }

    /// Sets the replica on `target` aside if a sync would overwrite writes that the volume lacks.
    pub(super) async fn preserve_replica(&mut self, target: &str) -> Result<()> {
        let steps = {
            let world = self.cx.informers.world();
            let volume = world.volumes.get("", &self.volume).context("the PV was deleted")?;
            preserve_replica(&world, volume, &self.copies, target)
        };
        let name = self.volume.clone();
        match steps {
            Some(steps) if steps.is_empty() => Ok(()),
            Some(steps) => self.execute(target, steps).await,
            None if self.copies[target].has_volume => Err(volume_sync::Error::LiveVolume { name }.into()),
            None => Err(volume_sync::Error::SourceUnavailable(format!(
                "volume {name} cannot be read: {DATA_MISSING}"
            ))
            .into()),
        }
    }

    /// Executes steps if the checker accepts them, and has a survey report it if they set a copy aside.
    pub(super) async fn execute(&mut self, node: &str, steps: Vec<DiskStep>) -> Result<()> {
        let sets_aside = steps.iter().any(|step| matches!(step, DiskStep::SetAside(_)));
        let checked =
            CheckedSteps::new(&self.cx.informers.world(), &self.volume, &self.copies, node, steps.clone());
        let checked = checked.map_err(|refusal| Error::Other(refusal.to_string()))?;
        let reported = self.copies.clone();
        self.run(node, Command::Execute(checked)).await?;
        decisions::disk_steps(&self.volume, node, &steps, &reported);
        if sets_aside {
            self.cx.moves.survey_needed.notify_one();
        }
        Ok(())
    }

    /// Records a warning on the volume's PVC.
    pub(super) fn warn(&self, reason: &str, message: &str) {
        let world = self.cx.informers.world();
        match bound_claim(&world, &self.volume)
            .and_then(|(namespace, claim)| world.claims.get(&namespace, &claim))
        {
            Some(claim) => self.cx.event(&object_ref(&**claim), EventType::Warning, reason, message),
            None => tracing::warn!(volume = self.volume, reason, "{message}"),
        }
    }

    async fn locate(&mut self, transition: &Transition) -> Result<()> {
        let write = {
            let world = self.cx.informers.world();
            let volume = world.volumes.get("", &self.volume).context("the PV was deleted")?;
            check::write(&world, volume, &self.copies, transition)
        };
        let write = write.map_err(|refusal| Error::Other(refusal.to_string()))?;
        self.cx.moves.executor.execute_action(&write).await?;
        decisions::transition(&self.volume, transition, &self.copies);
        Ok(())
    }

    async fn point_at(&mut self, owner: &Placement) -> Result<()> {
        let (volume, node) = {
            let world = self.cx.informers.world();
            let found =
                world.volumes.get("", &self.volume).cloned().zip(world.nodes.get("", &owner.node).cloned());
            found.context("the PV or its new node was deleted")?
        };
        let action = if self.copies.contains_key(&owner.node) {
            let capacity_bytes = VolumeSpec::from_volume(&volume).capacity_bytes;
            let copy = self.call(&owner.node, Command::Describe { capacity_bytes }).await?;
            point_at(&volume, (&node, &copy), owner.generation, self.cx.now())
        } else {
            point_at_lost(&volume, &node, owner.generation, self.cx.now())
        };
        self.cx.moves.executor.execute_action(&action).await?;
        decisions::new_owner(&self.volume, owner, &self.copies);
        Ok(())
    }
}

/// Brings the replicas of a pod's volumes on `node` to one instant, if their last sync was interrupted between commits.
pub(super) async fn complete_commits(sessions: &mut [Session<'_>], node: &str) -> Result<()> {
    sessions.iter_mut().try_for_each(|session| session.require(node).map(drop))?;
    let replicas: Vec<_> = sessions.iter().map(|session| (&*session.volume, &session.copies[node])).collect();
    let behind: Vec<String> = commit_interrupted(&replicas).into_iter().map(str::to_owned).collect();
    for session in sessions {
        if behind.contains(&session.volume) {
            session.execute(node, vec![DiskStep::CommitReplica]).await?;
        }
    }
    Ok(())
}

/// Starts a session on a node. Returns its copy, or the reason why it cannot read that.
async fn open_node(
    cx: &Context,
    volume: &str,
    node: &str,
) -> Result<(Result<LocalCopy, String>, ServiceStream)> {
    let mut stream = request(cx, node, &Request::Open(volume.to_owned())).await?;
    Ok((receive(&mut stream).await.context("the connection was lost")?, stream))
}

/// Sends a request.
pub(super) async fn request(cx: &Context, node: &str, request: &Request) -> Result<ServiceStream> {
    let mut stream = cx.nodes.open(node, node_rpc::services::VOLUME_PLACEMENT).await?;
    send(&mut stream, request).await?;
    Ok(stream)
}

pub(super) async fn response<T: DeserializeOwned>(stream: &mut ServiceStream) -> Result<T> {
    receive::<Result<T, String>>(stream).await.context("the connection was lost")?.map_err(Error::Other)
}
