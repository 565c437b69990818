//! Creates the objects of operations, and follows them to their end.

use std::ops::ControlFlow;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use apimachinery::meta::ObjectExt;
use http::Method;
use informers::collection_path;
use plan_core::World;
use serde_json::{Value, json};
use stead_console::ProgressLine;
use storage_plan::backup::{API_VERSION, SYSTEM_NAMESPACE};

use crate::api::Url;
use crate::connection::is_client_only;
use crate::error::Error;
use crate::follow::{self, WatchUpdateRef};
use crate::session::Session;

/// The time for which the API may be unreachable, as during a restart or a leader change.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// The duration of one watch, which bounds the time to notice a dead server.
const WATCH_TIMEOUT: Duration = Duration::from_secs(20);

/// The namespace of an operation's object, and whether the operation covers the cluster.
pub(crate) struct Scope {
    pub(crate) namespace: String,
    pub(crate) all_namespaces: bool,
}

impl Session {
    /// Checks that the server has stead's kinds, and returns a session that does not print its warnings.
    pub(crate) async fn for_operations(&self) -> Result<Self> {
        let mut session = self.clone();
        session.api = self.api.quiet();
        match session.api.find(&Url::new(format!("/apis/{API_VERSION}"))).await {
            Ok(Some(_)) => Ok(session),
            Ok(None) => bail!(
                "the server does not serve {API_VERSION}: restart all servers with this release of stead"
            ),
            Err(Error::NotRunning { cause, .. } | Error::Unreachable(cause)) if !is_client_only() => {
                let start = self.api.start_command();
                bail!("stead is not running or cannot be reached ({cause}): start it with `{start}`")
            }
            Err(error) => Err(describe(error)),
        }
    }

    /// Returns the namespace of `-n`; else the cluster, if the user may back it up; else the context's namespace.
    pub(crate) async fn scope(&self) -> Result<Scope> {
        self.scope_or_all(false).await
    }

    /// Like [`Self::scope`], but `--all-namespaces` takes precedence.
    pub(crate) async fn scope_or_all(&self, all: bool) -> Result<Scope> {
        let all_namespaces = all || !self.namespace_is_explicit && self.may_back_up(SYSTEM_NAMESPACE).await?;
        let namespace = if all_namespaces { SYSTEM_NAMESPACE } else { &self.namespace };
        Ok(Scope { namespace: namespace.to_owned(), all_namespaces })
    }

    pub(crate) async fn may_back_up(&self, namespace: &str) -> Result<bool> {
        let attributes = json!({"group": registry::STEAD_GROUP, "resource": "backups", "verb": "create", "namespace": namespace});
        let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": attributes}});
        Ok(self.create(review).await?["status"]["allowed"] == true)
    }

    /// Sends a request, and reports a rejection with the server's message.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value> {
        self.api.request(method, &Url::new(path), body).await.map_err(describe)
    }

    /// Reads an object or a collection. Returns `None` if it does not exist.
    pub(crate) async fn find(&self, path: &str) -> Result<Option<Value>> {
        self.api.find(&Url::new(path)).await.map_err(describe)
    }

    /// Lists a built-in kind in a namespace, or in all if it is empty. Returns `None` if that is forbidden.
    pub(crate) async fn list(&self, kind: &str, namespace: &str) -> Result<Option<Vec<Value>>> {
        let path = collection_path(API_VERSION, kind, namespace).context("unknown kind")?;
        match self.api.get(&Url::new(path)).await {
            Ok(mut list) => Ok(Some(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())),
            Err(error) if error.is_forbidden() => Ok(None),
            Err(error) => Err(describe(error)),
        }
    }

    /// Lists these kinds in the session's namespace, or in all if it is empty. Those that are forbidden or not served
    /// are hidden.
    pub(crate) async fn world(&self, kinds: &[&str]) -> Result<World> {
        let mut world = World::default();
        for kind in World::KINDS {
            if !kinds.contains(&kind.1) {
                continue;
            }
            let scope = if world.is_cluster_scoped(kind.1) { "" } else { &self.namespace };
            let path = collection_path(kind.0, kind.1, scope).context("unknown kind")?;
            match self.api.quiet().get(&Url::new(path)).await {
                Err(error) if error.is_forbidden() || error.is_not_found() => world.hide(*kind),
                response => {
                    for object in response.map_err(describe)?["items"].as_array().into_iter().flatten() {
                        world.apply(*kind, object.clone())?;
                    }
                }
            }
        }
        Ok(world)
    }

    /// Creates an object. An older server must not drop a field that it does not know, and run another operation.
    pub(crate) async fn create(&self, object: Value) -> Result<Value> {
        self.api.create(&Url::new(collection_of(&object)?), &object).await.map_err(describe)
    }

    pub(crate) async fn delete(&self, object: &Value) -> Result<()> {
        self.send(Method::DELETE, &path_of(object)?, &Value::Null).await.map(drop)
    }

    /// Calls `check` with each version of an object until it breaks. Otherwise it returns a progress line, which may be
    /// empty.
    pub(crate) async fn follow<T>(
        &self,
        object: &Value,
        mut check: impl FnMut(&Value) -> ControlFlow<T, String>,
    ) -> Result<T> {
        let name =
            format!("{}/{}", object["kind"].as_str().unwrap_or_default().to_lowercase(), object.name());
        let url = Url::new(collection_of(object)?)
            .with("fieldSelector", format!("metadata.name={}", object.name()));
        let line = ProgressLine::new(&self.err);
        let mut last_contact = Instant::now();
        loop {
            let watch = follow::follow(&self.api, &url, false, |update| {
                last_contact = Instant::now();
                let current = match update {
                    WatchUpdateRef::List(list) => list["items"].get(0),
                    WatchUpdateRef::Change("DELETED", _) => None,
                    WatchUpdateRef::Change(_, current) => Some(current),
                };
                Ok(match current.filter(|current| current.uid() == object.uid()).map(&mut check) {
                    None => Some(Err(anyhow!("{name} was deleted before it finished"))),
                    Some(ControlFlow::Break(result)) => Some(Ok(result)),
                    Some(ControlFlow::Continue(text)) => {
                        line.show(&text);
                        None
                    }
                })
            });
            let error = match tokio::time::timeout(WATCH_TIMEOUT, watch).await {
                Ok(Ok(result)) => return result,
                Ok(Err(error)) => describe(error),
                Err(elapsed) => elapsed.into(),
            };
            if last_contact.elapsed() > RECONNECT_TIMEOUT {
                bail!("cannot follow {name} any longer ({error}); it continues in the cluster");
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }
}

/// Removes kubectl's prefixes from an error.
pub(super) fn describe(error: Error) -> anyhow::Error {
    match error {
        Error::Server(status) => anyhow!("{}", status.message),
        other => anyhow!("{}", other.to_string().trim_start_matches("error: ")),
    }
}

pub(crate) fn collection_of(object: &Value) -> Result<String> {
    let text = |field: &str| object[field].as_str().unwrap_or_default();
    collection_path(text("apiVersion"), text("kind"), object.namespace()).context("unknown kind")
}

pub(crate) fn path_of(object: &Value) -> Result<String> {
    Ok(format!("{}/{}", collection_of(object)?, object.name()))
}
