//! The source or destination of a move: a cluster and a namespace.

use std::collections::BTreeSet;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use cluster_move::hazards::Side;
use cluster_move::state::{ANNOTATION, State, replicas};
use serde_json::{Value, json};
use storage_plan::manifests::accounts;
use storage_plan::manifests::ownership::list_managers;

use super::ownership::FIELD_MANAGER;
use crate::api::{PatchType, Url};
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::selection;
use crate::session::Session;

/// The field manager of the marks on PVCs, which are returned to no other manager.
const PROGRESS_MANAGER: &str = "stead-move-progress";

/// The number of attempts for a patch that conflicts.
const MAX_CONFLICT_RETRIES: usize = 10;

/// How long to wait for the finalizers of deleted PVCs. A pod that mounts one can hold it indefinitely.
const CLAIM_DELETION_TIMEOUT: Duration = Duration::from_secs(15);

/// A precondition for patching a StatefulSet, because two commands may work on one move.
#[derive(Clone, Copy, Debug)]
pub(super) enum Precondition<'e> {
    /// The command with this ID owns the move.
    OwnedBy(&'e str),
    /// The move state, and whether the StatefulSet runs, match this earlier copy.
    Unchanged(&'e Value),
    /// No precondition.
    Any,
}

/// Returns the error for a command that another one has superseded.
pub(super) fn superseded_error() -> Error {
    Error::plain("another command has taken over this move")
}

/// The source or destination of a StatefulSet.
pub(super) struct Site {
    /// The cluster and the namespace.
    pub(super) session: Session,
    /// The cluster's identity: the uid of `kube-system`, which cannot be deleted.
    pub(super) cluster: String,
    /// The set's name.
    pub(super) set: String,
}

impl Site {
    pub(super) async fn new(session: Session, set: &str) -> Result<Self, Error> {
        let cluster = match session.api.get(&Url::new("/api/v1/namespaces/kube-system")).await {
            // The user may lack permission to read that namespace.
            Err(error) if error.is_forbidden() => session.api.server().to_owned(),
            system => system?.uid().to_owned(),
        };
        Ok(Self { session, cluster, set: set.to_owned() })
    }

    /// Returns whether the API server is stead.
    pub(super) async fn is_stead(&self) -> Result<bool, Error> {
        let version = self.session.api.get(&Url::new("/version")).await?;
        Ok(version["gitVersion"].as_str().unwrap_or_default().contains("+stead"))
    }

    /// Describes the site for messages: `namespace shop at https://…`.
    pub(super) fn describe(&self) -> String {
        format!("namespace {} at {}", self.session.namespace, self.session.api.server())
    }

    /// Returns the site's stable identifier.
    pub(super) fn id(&self) -> String {
        format!("{}/{}", self.cluster, self.session.namespace)
    }

    /// Returns the URL of a collection, or of one object in it.
    pub(super) async fn url(&self, kind: &str, name: Option<&str>) -> Result<Url, Error> {
        let resource = self.session.resource(kind).await?;
        let namespace = &self.session.namespace;
        Ok(name.map_or_else(|| resource.collection(Some(namespace)), |name| resource.url(namespace, name)))
    }

    /// All objects of a kind in the namespace, or in the cluster if the kind has none.
    pub(super) async fn list(&self, kind: &str) -> Result<Vec<Value>, Error> {
        let resource = self.session.resource(kind).await?;
        let list = self.session.api.get(&resource.collection(Some(&self.session.namespace))).await?;
        Ok(selection::items(list, &resource).into_iter().map(|found| found.object).collect())
    }

    /// The set, if there is one.
    pub(super) async fn find_set(&self) -> Result<Option<Value>, Error> {
        let mut set = self.session.api.find(&self.url("sts", Some(&self.set)).await?).await?;
        if let Some(set) = &mut set {
            set["apiVersion"] = "apps/v1".into();
            set["kind"] = "StatefulSet".into();
        }
        Ok(set)
    }

    /// Reads the objects on which the hazards of a move depend.
    pub(super) async fn inspect(&self) -> Result<Side, Error> {
        Ok(Side {
            place: self.describe(),
            id: self.id(),
            set: self.find_set().await?,
            claims: self.list("pvc").await?,
            pods: self.list("pods").await?,
            managers: list_managers(|path| self.get_if_readable(path)).await?,
        })
    }

    /// Sends a merge patch for the labels or annotations in which a move records its progress.
    pub(super) async fn patch_metadata(&self, kind: &str, name: &str, metadata: Value) -> Result<(), Error> {
        let url = self.url(kind, Some(name)).await?.with("fieldManager", PROGRESS_MANAGER);
        self.session.api.quiet().patch(&url, PatchType::Merge, &json!({"metadata": metadata})).await.map(drop)
    }

    /// Creates an object unless it already exists.
    pub(super) async fn create(&self, object: &Value) -> Result<(), Error> {
        let resource = self.session.resource_of(object).await?;
        let url = resource.collection(Some(&self.session.namespace)).with("fieldManager", FIELD_MANAGER);
        match self.session.api.quiet().create(&url, object).await {
            Err(error) if error.is_already_exists() => Ok(()),
            made => made.map(drop).map_err(|error| {
                error.with_operation("creating", &format!("{}/{}", resource.type_name(), object.name()))
            }),
        }
    }

    /// Adds the settings of `account` that the existing ServiceAccount lacks.
    pub(super) async fn merge_account(&self, account: &Value) -> Result<(), Error> {
        let url = self.url("serviceaccounts", Some(account.name())).await?;
        let Some(merged) = accounts::merge(&self.session.api.get(&url).await?, account) else {
            return Ok(());
        };
        let url = url.with("fieldManager", FIELD_MANAGER);
        self.session.api.quiet().patch(&url, PatchType::Merge, &merged).await.map(drop)
    }

    /// Patches the StatefulSet if the precondition holds.
    pub(super) async fn patch_set(&self, expected: Precondition<'_>, patch: &Value) -> Result<(), Error> {
        let url = self.url("sts", Some(&self.set)).await?;
        for _ in 0..MAX_CONFLICT_RETRIES {
            let set = self.session.api.get(&url).await?;
            let is_expected = match expected {
                Precondition::OwnedBy(run) => State::from_set(&set).is_some_and(|state| state.run_id == run),
                Precondition::Unchanged(event) => {
                    let move_state =
                        |set: &Value| (State::from_set(set), set.uid().to_owned(), replicas(set) > 0);
                    move_state(&set) == move_state(event)
                }
                Precondition::Any => true,
            };
            if !is_expected {
                return Err(superseded_error());
            }
            let mut patch = patch.clone();
            patch["metadata"]["resourceVersion"] = set.resource_version().into();
            let url = url.clone().with("fieldManager", FIELD_MANAGER);
            match self.session.api.quiet().patch(&url, PatchType::Merge, &patch).await {
                Err(error) if error.is_conflict() => {}
                patched => return patched.map(drop),
            }
        }
        Err(Error::plain(format!("updates of statefulset/{} keep conflicting: try again later", self.set)))
    }

    /// Waits until the controller has observed the latest generation. Until then it may still recreate pods.
    async fn wait_until_observed(&self) -> Result<(), Error> {
        self.wait_for_set(is_observed).await
    }

    /// Waits until one of the set's pods is gone.
    pub(super) async fn wait_for_pod_deletion(&self, pod: &str) -> Result<(), Error> {
        self.wait_until_observed().await?;
        let url = self.url("pods", None).await?.with("fieldSelector", format!("metadata.name={pod}"));
        self.wait_until_none(url, |_| true).await
    }

    /// Waits until the set's pods are gone.
    pub(super) async fn wait_until_stopped(&self, set: &Value) -> Result<(), Error> {
        self.wait_until_observed().await?;
        let uid = set.uid().to_owned();
        self.wait_until_none(self.url("pods", None).await?, |pod| pod.controller_uid() == uid).await
    }

    /// Deletes all copier pods, including those of interrupted commands, and waits until they are removed.
    pub(super) async fn remove_copiers(&self) -> Result<(), Error> {
        self.wait_until_none(self.remove_all("pods").await?, |_| true).await
    }

    /// Deletes only this command's copier pods.
    pub(super) async fn remove_own_copiers(&self, run: &str) -> Result<(), Error> {
        let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "gracePeriodSeconds": 1});
        let pods = self.list("pods").await?;
        for pod in pods.iter().filter(|pod| pod.label(ANNOTATION).is_some() && pod.name().ends_with(run)) {
            self.session.api.delete(&self.url("pods", Some(pod.name())).await?, &options).await?;
        }
        Ok(())
    }

    /// Deletes all objects of a kind that were created for this StatefulSet's moves. Returns the URL that lists them.
    pub(super) async fn remove_all(&self, kind: &str) -> Result<Url, Error> {
        let url = self.url(kind, None).await?.with("labelSelector", format!("{ANNOTATION}={}", self.set));
        let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "gracePeriodSeconds": 1});
        self.session.api.delete(&url, &options).await?;
        Ok(url)
    }

    /// Deletes the temporary snapshots of this StatefulSet's moves, and their PVCs. Returns whether the cluster
    /// supports snapshots.
    pub(super) async fn remove_snapshots(&self) -> Result<bool, Error> {
        self.remove_all("pvc").await?;
        match self.remove_all("groupsnapshots.stead.dev").await {
            Err(error) if !error.is_not_found() && !error.is_forbidden() => return Err(error),
            _ => {}
        }
        match self.remove_all("volumesnapshots").await {
            Err(error) if error.is_not_found() => Ok(false),
            done => done.map(|_| true),
        }
    }

    /// Waits for the deleted PVCs to disappear. Returns false if some still exist after the timeout.
    pub(super) async fn wait_for_claim_deletion(&self, names: &[&str]) -> Result<bool, Error> {
        let gone = self.wait_until_none(self.url("pvc", None).await?, |claim| names.contains(&claim.name()));
        match tokio::time::timeout(CLAIM_DELETION_TIMEOUT, gone).await {
            // A move does not otherwise need permission to watch PVCs.
            Ok(Err(error)) if error.is_forbidden() => Ok(true),
            Ok(result) => result.map(|()| true),
            Err(_) => Ok(false),
        }
    }

    /// Waits until all objects at `url` that match `predicate` are deleted.
    async fn wait_until_none(&self, url: Url, predicate: impl Fn(&Value) -> bool) -> Result<(), Error> {
        let mut remaining = BTreeSet::new();
        follow(&self.session.api, &url, false, |event| {
            match event {
                WatchUpdateRef::List(list) => {
                    let items = list["items"].as_array().into_iter().flatten().filter(|item| predicate(item));
                    remaining = items.map(|item| item.uid().to_owned()).collect();
                }
                WatchUpdateRef::Change("DELETED", item) => _ = remaining.remove(item.uid()),
                WatchUpdateRef::Change(_, item) if predicate(item) => {
                    _ = remaining.insert(item.uid().to_owned());
                }
                WatchUpdateRef::Change(..) => {}
            }
            Ok(remaining.is_empty().then_some(()))
        })
        .await
    }

    /// Creates the namespace, and waits until pods can be created in it.
    pub(super) async fn create_namespace(&self) -> Result<(), Error> {
        let object =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.session.namespace}});
        match self.session.api.create(&Url::new("/api/v1/namespaces"), &object).await {
            Err(error) if !error.is_already_exists() => return Err(error),
            _ => {}
        }
        let url = self.url("serviceaccounts", None).await?.with("fieldSelector", "metadata.name=default");
        let found = follow(&self.session.api, &url, false, |event| {
            Ok(match event {
                WatchUpdateRef::List(list) => (!list["items"][0].is_null()).then_some(()),
                WatchUpdateRef::Change(change, _) => (change != "DELETED").then_some(()),
            })
        });
        // Without permission to check, proceed anyway.
        found.await.or_else(|error| if error.is_forbidden() { Ok(()) } else { Err(error) })
    }

    /// Waits until all replicas of the set are ready.
    pub(super) async fn wait_until_ready(&self) -> Result<(), Error> {
        let ready = |set: &Value| set["status"]["readyReplicas"].as_i64().unwrap_or(0);
        self.wait_for_set(|set| is_observed(set) && ready(set) >= replicas(set)).await
    }

    async fn wait_for_set(&self, condition: impl Fn(&Value) -> bool) -> Result<(), Error> {
        self.wait_for("statefulset", &self.set, condition).await.map(drop)
    }

    /// Returns an object once it meets the condition.
    pub(super) async fn wait_for(
        &self,
        kind: &str,
        name: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> Result<Value, Error> {
        let url = self.url(kind, None).await?.with("fieldSelector", format!("metadata.name={name}"));
        let deleted_error = || Error::plain(format!("{kind}/{name} was deleted in {}", self.describe()));
        let if_met = |object: &Value| Ok(condition(object).then(|| object.clone()));
        follow(&self.session.api, &url, false, |event| match event {
            WatchUpdateRef::List(list) if list["items"][0].is_null() => Err(deleted_error()),
            WatchUpdateRef::List(list) => if_met(&list["items"][0]),
            WatchUpdateRef::Change("DELETED", _) => Err(deleted_error()),
            WatchUpdateRef::Change(_, object) => if_met(object),
        })
        .await
    }
}

/// Returns whether the controller has observed the StatefulSet's current generation.
fn is_observed(set: &Value) -> bool {
    set["status"]["observedGeneration"].as_i64() >= set["metadata"]["generation"].as_i64()
}
