//! Opens the volume or the copy that a request reads, and checks that a copy belongs to the user's PVC.

use std::path::Path;

use apimachinery::meta::ObjectExt;
use node_rpc::files::node::{Action, CopyKind, Extent, Selection};
use node_rpc::files::{Entry, Failure, Message, Outcome, Request, Totals};
use plan_core::objects::{name, uid};
use plan_core::storage::matching::volume_of;
use restic_repo::{Contents, Repository};
use serde_json::Value;
use storage_plan::backup::{SYSTEM_NAMESPACE, excluded_paths, resolve_repository};
use storage_plan::copies::Role;
use storage_plan::file_access::{OnNode, find_snapshot, for_reading};
use tokio::sync::mpsc;

use super::relay::Reader;
use super::{Session, failure};
use crate::copies;
use crate::layout::{OBJECTS_PATH, StoredVolume, VOLUMES_PATH, volumes_of};

/// The number of messages that are read ahead of their receiver.
const READ_AHEAD: usize = 64;

/// The same message for a copy that is missing and for one of another owner.
fn no_such_copy() -> Failure {
    failure("there is no such copy of it: see `stead volume copies`")
}

/// Identifies the copies that a user may read. An earlier namespace with the same name may have had another owner.
struct Owner {
    is_admin: bool,
    /// The PV that the PVC has now.
    volume: Option<String>,
    namespace_uid: Option<String>,
    /// In Unix milliseconds.
    namespace_created: Option<i64>,
}

impl Session<'_> {
    pub(super) async fn open_reader(&self, extent: Extent) -> Result<Reader, Failure> {
        let Request { namespace, claim, .. } = self.request;
        let Some(copy) = &self.request.copy else {
            let volume = for_reading(&self.cx.informers.world(), namespace, claim).map_err(failure)?;
            let Some(volume) = volume else { return self.empty_volume() };
            return self.read_node(volume, CopyKind::Live, extent).await;
        };
        match copy.split('/').collect::<Vec<_>>()[..] {
            ["volumesnapshot", snapshot] => {
                let found =
                    find_snapshot(&self.cx.informers.world(), namespace, claim, snapshot).map_err(failure)?;
                self.read_node(found, CopyKind::Stored, extent).await
            }
            ["node", node, name] => {
                let place = self.find_on_node(node, name).await?;
                self.read_node(OnNode { node: node.to_owned(), name: name.to_owned() }, place, extent).await
            }
            ["backuprepository", repository, id] if !id.is_empty() => {
                self.read_backup(repository, id, extent).await
            }
            _ => {
                Err(failure("a copy must be volumesnapshot/NAME, node/NODE/NAME or backuprepository/NAME/ID"))
            }
        }
    }

    async fn read_node(&self, data: OnNode, place: CopyKind, extent: Extent) -> Result<Reader, Failure> {
        Ok(Reader::Node(self.open_node(data, Action::Read(place, extent)).await?))
    }

    /// Returns the tree of a PVC that has no volume yet.
    fn empty_volume(&self) -> Result<Reader, Failure> {
        if !self.request.path.is_empty() {
            return Err(Failure::path_missing(self.request.path.as_bytes()));
        }
        let root = Entry { mode: 0o777, modified: (self.cx.now().as_second(), 0), ..Entry::default() };
        let outcome = Outcome {
            warnings: vec![format!("pvc/{} has no volume yet", self.request.claim)],
            ..Outcome::default()
        };
        let messages = [Message::Start(Totals::default()), Message::Entry(root), Message::Done(Ok(outcome))];
        let (sender, receiver) = mpsc::channel(messages.len());
        messages.into_iter().try_for_each(|message| sender.try_send(message).map_err(failure))?;
        Ok(Reader::Channel(receiver))
    }

    fn owner(&self) -> Owner {
        let world = self.cx.informers.world();
        let claim = world.claims.get(&self.request.namespace, &self.request.claim);
        let namespace =
            world.namespaces.get("", &self.request.namespace).map(|namespace| &namespace.metadata);
        Owner {
            is_admin: self.is_admin,
            volume: claim
                .and_then(|claim| volume_of(&world, claim))
                .map(|volume| name(&volume.metadata).to_owned()),
            namespace_uid: namespace.map(|metadata| uid(metadata).to_owned()),
            namespace_created: namespace
                .and_then(|metadata| Some(metadata.creation_timestamp.as_ref()?.0.as_millisecond())),
        }
    }

    async fn find_on_node(&self, node: &str, wanted: &str) -> Result<CopyKind, Failure> {
        let Request { namespace, claim, .. } = self.request;
        let mut stored = copies::on_node(self.cx, node, namespace, claim).await?;
        stored.retain(|copy| copy.name == wanted);
        let owner = self.owner();
        // A standby copy changes during its syncs, and the volume itself is read without naming a copy.
        let is_bound = owner.volume.as_deref() == Some(wanted);
        let found =
            stored.iter().find(|copy| copy.role == Role::Trash || (copy.role != Role::Standby && !is_bound));
        let Some(found) = found else {
            let is_standby = stored.iter().any(|copy| copy.role == Role::Standby);
            return Err(if is_standby {
                failure("the files of a standby copy cannot be read: name another copy")
            } else {
                no_such_copy()
            });
        };
        let is_own = owner.is_admin || owner.volume.as_ref() == Some(&found.volume);
        if found.role == Role::Trash {
            if is_own {
                return Ok(CopyKind::Trash { not_before: None });
            }
            let created =
                owner.namespace_created.filter(|created| found.version.time.as_millisecond() >= *created);
            return Ok(CopyKind::Trash { not_before: Some(created.ok_or_else(no_such_copy)?) });
        }
        let world = self.cx.informers.world();
        // Another PVC has adopted it, whose own checks apply.
        let is_adopted = world
            .claims
            .iter()
            .filter_map(|claim| volume_of(&world, claim))
            .any(|volume| name(&volume.metadata) == wanted);
        let is_own_snapshot = || {
            let mut snapshots = world.snapshots.in_namespace(namespace);
            snapshots.any(|snapshot| {
                find_snapshot(&world, namespace, claim, name(&snapshot.metadata))
                    .is_ok_and(|place| place.name == wanted)
            })
        };
        if !is_adopted && (is_own || is_own_snapshot()) { Ok(CopyKind::Stored) } else { Err(no_such_copy()) }
    }

    async fn read_backup(&self, reference: &str, id: &str, extent: Extent) -> Result<Reader, Failure> {
        let is_shared =
            resolve_repository(&self.cx.informers.world(), &self.request.namespace, reference).is_ok();
        let scope = if self.is_admin && !is_shared { SYSTEM_NAMESPACE } else { &self.request.namespace };
        let repository = self.cx.open_repository(scope, reference).await?;
        let backup = BackupReader {
            request: self.request.clone(),
            id: id.to_owned(),
            owner: self.owner(),
            extent,
            companions: self.companions(),
        };
        let (sender, receiver) = mpsc::channel(READ_AHEAD);
        tokio::task::spawn_blocking(move || {
            let mut sink =
                |message| sender.blocking_send(message).map_err(|_| std::io::ErrorKind::BrokenPipe.into());
            let result = backup.send(&repository, &mut sink);
            // The receiver may be gone.
            let _ = sink(Message::Done(result));
        });
        Ok(Reader::Channel(receiver))
    }
}

struct BackupReader {
    request: Request,
    id: String,
    owner: Owner,
    extent: Extent,
    companions: Vec<String>,
}

impl BackupReader {
    fn send(
        &self,
        repository: &Repository,
        sink: node_rpc::files::node::Sink<'_>,
    ) -> Result<Outcome, Failure> {
        let _lock = repository.lock_for_reading()?;
        let backup = repository.find(Some(&self.id))?;
        let mut volumes = volumes_of(repository, &backup)?;
        volumes.retain(|stored| {
            stored.namespace == self.request.namespace && stored.claim == self.request.claim
        });
        let StoredVolume { volume, excluded_paths: mut excluded, .. } =
            volumes.pop().ok_or_else(no_such_copy)?;
        let contents = repository.contents(&backup)?;
        if !self.owner.is_admin && !self.has_same_namespace(&contents)? {
            return Err(no_such_copy());
        }
        let dir = Path::new(VOLUMES_PATH).join(volume);
        if !contents.list_dir(&dir)?.iter().any(|name| name == "data") {
            return Err(failure(storage_plan::file_access::Refusal::Block));
        }
        let selection = Selection {
            path: self.request.path.as_bytes(),
            extent: self.extent,
            companions: &self.companions,
        };
        if excluded_paths::contains(&excluded, selection.path) {
            let missing = Failure::path_missing(selection.path);
            return Err(Failure { message: format!("{missing}, because the backup excludes it"), ..missing });
        }
        let mut outcome = contents.send_files(&dir.join("data"), selection, sink)?;
        excluded.retain(|path| excluded_paths::is_within(path.as_bytes(), selection.path));
        if !excluded.is_empty() {
            outcome.warnings.push(format!(
                "backup {} excludes {}",
                backup.id,
                excluded_paths::list(&excluded)
            ));
        }
        Ok(outcome)
    }

    /// Compares uids as a restore does. The names of static PVs are reused, so they prove nothing.
    fn has_same_namespace(&self, contents: &Contents) -> Result<bool, Failure> {
        let lines = contents.read(OBJECTS_PATH.as_ref())?;
        let mut objects =
            serde_json::Deserializer::from_slice(&lines).into_iter::<Value>().map_while(Result::ok);
        let saved = objects.find(|object| {
            object["apiVersion"] == "v1"
                && object["kind"] == "Namespace"
                && object.name() == self.request.namespace
        });
        Ok(saved.is_some_and(|saved| self.owner.namespace_uid.as_deref() == Some(saved.uid())))
    }
}
