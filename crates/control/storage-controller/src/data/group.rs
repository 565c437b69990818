//! Captures the volumes of a consistency group at one point in time. All nodes finish a step before the next begins.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use restic_repo::remote::{CapturedTree, Session};
use restic_repo::{Content, Error, Source, Writer};
use serde::Deserialize;
use storage_plan::backup::exclusion;
use storage_plan::backup::stored::{REPLACED_ANNOTATION, Replaced, Root, StoredVolume};
use storage_plan::copies::Version;
use storage_plan::passes::{self, Pass};
use tunnel::freeze::{FreezeError, FreezeErrorKind};
use volumes::VolumeSpec;

use super::{data_name, start_session};
use crate::layout::{SPEC_FILE, VOLUMES_PATH};
use crate::{Context, blocking, freeze};

const QUICK_PASS: Duration = Duration::from_millis(300);
const MAX_FREEZES: usize = 3;

/// A volume to capture.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) node: String,
    /// The name of its directory in the backup.
    pub(crate) name: String,
    pub(crate) source: Source,
    /// The namespace and name of the PVC whose pods are frozen.
    pub(crate) claim: Option<(String, String)>,
    /// The record to store if the node has none. It has a time if the source is a snapshot, which needs no freeze.
    pub(crate) spec: VolumeSpec,
    /// The entry for the catalog, which the capture completes. It has the paths to exclude.
    pub(crate) entry: StoredVolume,
    /// The copy that this one must continue, after the ID of its backup.
    pub(crate) previous: Option<(String, StoredVolume)>,
}

/// The reason why a volume is missing from a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CaptureError {
    #[error("{0}")]
    Node(String),
    #[error("its path is not a {0}, which its volumeMode requires")]
    VolumeMode(&'static str),
    #[error(
        "{sign}, unlike in backup {backup}: mount the disk on node {node}, or accept the change with `stead annotate \
         {object} {REPLACED_ANNOTATION}={backup} --overwrite`"
    )]
    Replaced { sign: Replaced, backup: String, node: String, object: String },
}

impl Member {
    fn path(&self) -> PathBuf {
        Path::new(VOLUMES_PATH).join(&self.name)
    }

    fn exclusion(&self, tree: &CapturedTree) -> exclusion::Outcome {
        match &tree.excluded {
            _ if self.entry.excluded_paths.is_empty() => Ok(Vec::new()),
            Some(outcome) => outcome.clone(),
            None => Err(format!("node {} runs an earlier release", self.node)),
        }
    }

    /// Returns the catalog's entry, if the tree is the volume's data.
    fn check(
        &self,
        tree: &CapturedTree,
        spec: &VolumeSpec,
        time: Timestamp,
    ) -> Result<StoredVolume, CaptureError> {
        if tree.is_dir() == spec.is_device() {
            return Err(CaptureError::VolumeMode(if spec.is_device() {
                "block device"
            } else {
                "directory"
            }));
        }
        let entry = StoredVolume {
            version: Version { time, ..spec.version() },
            size: tree.size(),
            is_blank: tree.is_blank() && !matches!(self.source, Source::Volume(_)),
            root: tree.spec.as_ref().and_then(|root| Root::deserialize(root).ok()),
            excluded_paths: self
                .exclusion(tree)
                .map(|_| self.entry.excluded_paths.clone())
                .unwrap_or_default(),
            ..self.entry.clone()
        };
        if let Some((backup, previous)) = &self.previous
            && let Err(sign) = entry.check_continues(previous)
        {
            let object = match &self.claim {
                Some((namespace, claim)) => format!("pvc/{claim} -n {namespace}"),
                None => format!("pv/{}", self.name),
            };
            return Err(CaptureError::Replaced {
                sign,
                backup: backup.clone(),
                node: self.node.clone(),
                object,
            });
        }
        Ok(entry)
    }

    fn add_to(
        &self,
        writer: &Writer,
        tree: CapturedTree,
        time: Timestamp,
    ) -> Result<Result<StoredVolume, CaptureError>, Error> {
        let record = tree.spec.as_ref().and_then(|spec| VolumeSpec::deserialize(spec).ok());
        let mut spec = VolumeSpec { name: self.name.clone(), ..record.unwrap_or_else(|| self.spec.clone()) };
        // The API decides who owns the data, not the node.
        if let Some(claim) = self.claim.clone() {
            (spec.namespace, spec.claim) = claim;
        }
        let time = self.spec.time.unwrap_or(time);
        spec.time = Some(time);
        let entry = self.check(&tree, &spec, time);
        if entry.is_ok() {
            tree.add_to(writer, &self.path().join(data_name(spec.is_device())))?;
            let record = format!("{:#}", serde_json::json!(spec));
            writer.add(&self.path().join(SPEC_FILE), Content::Bytes(record.into()))?;
        }
        Ok(entry)
    }
}

/// The outcome of a pass with frozen pods.
enum FrozenPass {
    Staged,
    /// A node needs another live pass first.
    Postponed,
    /// The pods were not frozen throughout.
    NotFrozen(FreezeError),
}

/// The outcome of [`capture_group`].
pub(crate) struct GroupResult {
    /// For each member, its copy or the reason why there is none.
    pub(crate) volumes: Vec<Result<StoredVolume, CaptureError>>,
    /// The outcome of excluding the paths of each member that was read, by its name.
    pub(crate) exclusions: BTreeMap<String, exclusion::Outcome>,
    /// The longest time for which the pods were frozen.
    pub(crate) frozen: Duration,
    /// A node that could not be reached or failed as a whole, so that another attempt may succeed.
    pub(crate) lost_node: Option<String>,
}

/// Adds the volumes to a backup. Fails only if the repository does or the backup is cancelled.
pub(crate) async fn capture_group(
    cx: &Arc<Context>,
    writer: &Arc<Writer>,
    members: Vec<Member>,
) -> Result<GroupResult, Error> {
    let mut sources = BTreeMap::<String, (Vec<_>, Vec<_>)>::new();
    for member in &members {
        let (sources, excluded_paths) = sources.entry(member.node.clone()).or_default();
        sources.push((member.source.clone(), member.path()));
        excluded_paths.push(member.entry.excluded_paths.clone());
    }
    let mut group = Group::default();
    for (node, (sources, excluded_paths)) in sources {
        let session = start_session(cx, writer, &node, sources, excluded_paths).await;
        group.record(node, session)?;
    }
    group.stage(cx, &members).await?;
    let mut trees = group.step(|session| session.finish().map(Vec::into_iter)).await?;
    let writer = Arc::clone(writer);
    blocking(move || {
        let mut exclusions = BTreeMap::new();
        let volumes =
            members.iter().map(|member| match trees.get_mut(&member.node).and_then(Iterator::next) {
                Some(Ok(tree)) => {
                    exclusions.insert(member.name.clone(), member.exclusion(&tree));
                    member.add_to(&writer, tree, group.frozen_at)
                }
                Some(Err(reason)) => Ok(Err(CaptureError::Node(reason))),
                None => {
                    Ok(Err(CaptureError::Node(group.failures.get(&member.node).cloned().unwrap_or_default())))
                }
            });
        Ok(GroupResult {
            volumes: volumes.collect::<Result<_, _>>()?,
            exclusions,
            frozen: group.frozen,
            lost_node: group.lost_node,
        })
    })
    .await
}

/// The nodes of a group. Each has either a session or a failure.
#[derive(Default)]
struct Group {
    sessions: BTreeMap<String, Session>,
    failures: BTreeMap<String, String>,
    frozen: Duration,
    /// An instant during the last freeze.
    frozen_at: Timestamp,
    lost_node: Option<String>,
}

impl Group {
    fn record(&mut self, node: String, session: Result<Session, Error>) -> Result<(), Error> {
        match session {
            Err(Error::Node(reason)) => self.fail(&node, reason),
            session => drop(self.sessions.insert(node, session?)),
        }
        Ok(())
    }

    fn fail(&mut self, node: &str, reason: String) {
        self.sessions.remove(node);
        self.lost_node = Some(node.to_owned());
        self.failures.insert(node.to_owned(), reason);
    }

    /// Runs a step on all nodes at once, and returns the results of those that completed it.
    async fn step<T: Send + 'static>(
        &mut self,
        step: impl Fn(&mut Session) -> Result<T, Error> + Copy + Send + 'static,
    ) -> Result<BTreeMap<String, T>, Error> {
        let mut running = Vec::new();
        for (node, mut session) in std::mem::take(&mut self.sessions) {
            running.push(blocking(move || (node, step(&mut session), session)));
        }
        let mut results = BTreeMap::new();
        for (node, result, session) in join_all(running).await {
            let result = result.map(|value| results.insert(node.clone(), value));
            self.record(node, result.map(|_| session))?;
        }
        Ok(results)
    }

    /// On return, every remaining session has staged the same freeze.
    async fn stage(&mut self, cx: &Arc<Context>, members: &[Member]) -> Result<(), Error> {
        let mut reason = String::new();
        for attempt in 1..=MAX_FREEZES {
            self.copy_live().await?;
            match self.copy_frozen(cx, members, attempt < MAX_FREEZES).await? {
                FrozenPass::Staged => return Ok(()),
                FrozenPass::Postponed => reason = "a node did not stage its changes".to_owned(),
                FrozenPass::NotFrozen(error) => {
                    reason = error.to_string();
                    if error.kind == FreezeErrorKind::Unreachable {
                        self.fail(&error.node, error.message);
                    } else if !error.is_transient() {
                        break;
                    }
                }
            }
        }
        self.failures
            .extend(std::mem::take(&mut self.sessions).into_keys().map(|node| (node, reason.clone())));
        Ok(())
    }

    /// Runs live passes until the changes are few or stop shrinking.
    async fn copy_live(&mut self) -> Result<(), Error> {
        let first = self.live_pass().await?;
        // The first pass is throttled and waits for the repository, so many more changes may follow it.
        let mut passes = Vec::from_iter((first.duration <= QUICK_PASS).then_some(first));
        while passes::BACKUP.needs_another(&passes) {
            passes.push(self.live_pass().await?);
        }
        Ok(())
    }

    async fn live_pass(&mut self) -> Result<Pass, Error> {
        let started = tokio::time::Instant::now();
        let bytes = self.step(Session::copy_live).await?.into_values().max().unwrap_or(0);
        Ok(Pass { bytes, duration: started.elapsed() })
    }

    /// Freezes the pods while the nodes stage their changes.
    async fn copy_frozen(
        &mut self,
        cx: &Arc<Context>,
        members: &[Member],
        may_postpone: bool,
    ) -> Result<FrozenPass, Error> {
        let mut namespace = "";
        let mut claims = Vec::new();
        for member in members {
            if let Some(claim) = &member.claim
                && member.spec.time.is_none()
                && self.sessions.contains_key(&member.node)
            {
                namespace = &claim.0;
                claims.push((member.node.clone(), claim.1.clone()));
            }
        }
        let frozen = match freeze::freeze(cx, namespace, &claims).await {
            Ok(frozen) => frozen,
            Err(error) => return Ok(FrozenPass::NotFrozen(error)),
        };
        self.frozen_at = cx.now();
        let staged = self.step(move |session| session.copy_frozen(may_postpone)).await?;
        match frozen.thaw().await {
            Err(error) => return Ok(FrozenPass::NotFrozen(error)),
            Ok(duration) if !claims.is_empty() => self.frozen = self.frozen.max(duration),
            Ok(_) => {}
        }
        let is_staged = staged.into_values().all(|is_staged| is_staged);
        Ok(if is_staged { FrozenPass::Staged } else { FrozenPass::Postponed })
    }
}
