//! Executes the actions of a plan through the API.

use std::borrow::Cow;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use http::Method;
use kube::Client;
use plan_core::objects::{FOREGROUND, ORPHAN};
use plan_core::plan::CREATED_NAME;
use plan_core::scheduling::reservation::assign;
use plan_core::scheduling::{SCHEDULED, scheduled_message};
use plan_core::webhooks::blocked_deletion_event;
use plan_core::{Action, EventType, ObjectRef, Plan, RejectedWrite};
use registry::{GC_KINDS, GarbageCollectionPolicy};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::head::Head;
use crate::informers::Informers;
use crate::paths::{Part, collection_in, object_in};
use crate::recorder::Recorder;
use crate::request::send_for;
use crate::reservation::Reservation;

/// The maximum number of concurrent writes of one plan. The store commits concurrent writes as a group.
const MAX_CONCURRENT_WRITES: usize = 32;

/// The reason why an action failed.
#[derive(Debug, thiserror::Error)]
pub enum ExecuteError {
    /// The API server rejected the request or was unreachable.
    #[error("{verb} {object}: {}", error_message(source))]
    Api {
        /// The verb.
        verb: &'static str,
        /// The object.
        object: String,
        /// The client error.
        source: kube::Error,
    },
    /// An object that the plan assumed to be deleted still exists.
    #[error("{0} still exists")]
    StillThere(String),
    /// The plan names a kind that is not in the table.
    #[error("no kind {kind} of {api_version} is served")]
    UnknownKind {
        /// `apps/v1`.
        api_version: String,
        /// `StatefulSet`.
        kind: String,
    },
}

impl ExecuteError {
    /// Returns whether the plan was based on stale state, and only needs to be recomputed.
    pub fn is_stale(&self) -> bool {
        match self {
            Self::Api { source: kube::Error::Api(status), .. } => matches!(status.code, 404 | 409),
            Self::StillThere(_) => true,
            _ => false,
        }
    }

    /// Returns the server's message without the request, which events describe themselves.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Api { source, .. } => error_message(source),
            other => other.to_string(),
        }
    }

    /// Returns the server's rejection, if replanning alone will not resolve it.
    pub fn refusal(&self) -> Option<RejectedWrite> {
        match self {
            Self::Api { verb, source: source @ kube::Error::Api(_), .. } if !self.is_stale() => {
                Some(RejectedWrite { verb, message: error_message(source) })
            }
            _ => None,
        }
    }

    /// Returns whether the object was not found.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Api { source: kube::Error::Api(status), .. } if status.code == 404)
    }
}

/// Returns the message of a client error.
fn error_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        other => other.to_string(),
    }
}

/// Executes plans through the API.
#[derive(Clone)]
pub struct Executor {
    client: Client,
    pub(crate) informers: Arc<Informers>,
    recorder: Recorder,
    /// Records `Scheduled` events for pods that are scheduled on creation; `None` disables that shortcut.
    scheduler: Option<Recorder>,
}

impl Executor {
    /// Creates an executor that writes through `client` and applies the responses to `informers`.
    pub fn new(client: Client, informers: Arc<Informers>, recorder: Recorder) -> Self {
        Self { client, informers, recorder, scheduler: None }
    }

    /// Enables scheduling pods on creation, with events from `scheduler`. The scheduler must use the same informers.
    #[must_use]
    pub fn with_scheduler(self, scheduler: Option<Recorder>) -> Self {
        Self { scheduler, ..self }
    }

    /// Executes a plan in order. Independent writes ([`can_run_concurrently`]) run concurrently.
    ///
    /// # Errors
    ///
    /// Returns the first failure. It cancels later actions unless the plan marks them as independent.
    pub async fn execute(&self, plan: &Plan) -> Result<(), ExecuteError> {
        let mut first = Ok(());
        // Group each write with its events, which depend on its outcome.
        let steps: Vec<&[Action]> =
            plan.actions.chunk_by(|_, next| matches!(next, Action::RecordEvent { .. })).collect();
        for wave in steps.chunk_by(|one, next| can_run_concurrently(plan, &one[0], &next[0])) {
            // If a failure cancels the rest, try one write first (upstream: `slowStartBatch`).
            let (ahead, rest) = wave.split_at(usize::from(!plan.independent));
            for steps in [ahead, rest] {
                first = first.and(self.steps(steps, plan.independent).await);
                if first.is_err() && !plan.independent {
                    return first;
                }
            }
        }
        first
    }

    /// Executes steps concurrently and returns the first failure. Unless they are `independent`, no step starts after
    /// it.
    async fn steps(&self, steps: &[&[Action]], independent: bool) -> Result<(), ExecuteError> {
        let (mut outcome, mut waiting, mut under_way) = (Ok(()), steps.iter(), FuturesOrdered::new());
        loop {
            while under_way.len() < MAX_CONCURRENT_WRITES && (independent || outcome.is_ok()) {
                let Some(step) = waiting.next() else { break };
                under_way.push_back(self.step(step));
            }
            match under_way.next().await {
                Some(done) => outcome = outcome.and(done),
                None => return outcome,
            }
        }
    }

    /// Executes one write and records its events.
    async fn step(&self, step: &[Action]) -> Result<(), ExecuteError> {
        let Some((write, events)) = step.split_first() else { return Ok(()) };
        let mut created = String::new();
        let outcome = match write {
            Action::Create(object) => self.create(object).await.map(|name| created = name),
            _ => self.execute_action(write).await,
        };
        if let (Err(error), []) = (&outcome, events) {
            let event = blocked_deletion_event(&self.informers.world(), write, &error.reason());
            if let Some(Action::RecordEvent { subject, event_type, reason, message, .. }) = event {
                self.recorder.record(&subject, event_type, &reason, &message);
            }
        }
        for event in events {
            match (&outcome, event) {
                (Err(error), _) => self.record_failure(event, error).await?,
                (Ok(()), Action::RecordEvent { subject, event_type, reason, message, .. }) => {
                    let message = message.replace(CREATED_NAME, &created);
                    self.recorder.record(subject, *event_type, reason, &message);
                }
                (Ok(()), _) => {}
            }
        }
        outcome
    }

    async fn record_failure(&self, event: &Action, error: &ExecuteError) -> Result<(), ExecuteError> {
        match plan_core::plan::failure_event(event, &error.reason()) {
            Some(event) if !error.is_stale() => Box::pin(self.execute_action(&event)).await,
            _ => Ok(()),
        }
    }

    /// Executes one action.
    ///
    /// # Errors
    ///
    /// Fails if the API server rejects the request.
    pub async fn execute_action(&self, action: &Action) -> Result<(), ExecuteError> {
        match action {
            Action::Create(object) => self.create(object).await.map(drop),
            Action::Replace(object) => self.put(object, Part::Object).await,
            Action::ReplaceStatus(object) => self.put(object, Part::Status).await,
            Action::Patch { target, patch } => {
                let path = self.path(target, Part::Object);
                self.send("patch", target, Method::PATCH, path, patch).await
            }
            Action::PatchStatus { target, patch } => {
                let path = self.path(target, Part::Status);
                self.send("patch", target, Method::PATCH, path, patch).await
            }
            Action::Finalize(namespace) => {
                self.expect_empty(namespace).await?;
                self.put(namespace, Part::Finalize).await
            }
            Action::ExpectGone(target) => self.expect_gone(target).await,
            Action::Scale { target, replicas } => self.scale(target, *replicas).await,
            Action::FetchMetrics { subject, target } => {
                self.measure(subject, target).await;
                Ok(())
            }
            Action::SaveAutoscalerState { subject, state } => {
                self.informers.set_autoscaler_state(subject, state.as_ref());
                Ok(())
            }
            Action::Delete { target, resource_version, grace_period } => {
                let mut options = delete_options(target, resource_version.as_deref(), *grace_period);
                if self.would_orphan(target) {
                    options["propagationPolicy"] = "Background".into();
                }
                let path = self.path(target, Part::Object);
                self.send("delete", target, Method::DELETE, path, &options).await
            }
            Action::Bind { pod, node } => {
                let binding = json!({
                    "apiVersion": "v1", "kind": "Binding",
                    "metadata": {"name": pod.name, "namespace": pod.namespace, "uid": pod.uid},
                    "target": {"apiVersion": "v1", "kind": "Node", "name": node},
                });
                let path = self.path(pod, Part::Binding);
                let bound = self.send("bind", pod, Method::POST, path, &binding).await;
                // The response is not a pod, so fetch the pod; otherwise its node's capacity could be allocated twice.
                let refreshed = self.refresh(pod).await;
                bound.and(refreshed.map(drop))
            }
            Action::RecordEvent { subject, event_type, reason, message, .. } => {
                self.recorder.record(subject, *event_type, reason, message);
                Ok(())
            }
        }
    }

    /// Returns whether the server's default policy would orphan the object's dependents. Planners want that only if the
    /// object has the orphan finalizer.
    fn would_orphan(&self, target: &ObjectRef) -> bool {
        let kind = registry::by_gvk(&target.api_version, &target.kind);
        let orphans = |kind: &registry::Kind| {
            kind.semantics.garbage_collection == GarbageCollectionPolicy::OrphanDependents
        };
        kind.is_some_and(orphans) && {
            let cached = self.informers.world().find(&target.kind, &target.namespace, &target.name);
            !cached.is_some_and(|cached| {
                let finalizers = cached.metadata().finalizers.iter().flatten();
                finalizers.into_iter().any(|cached| cached == FOREGROUND || cached == ORPHAN)
            })
        }
    }

    /// Creates an object and returns its name.
    async fn create(&self, object: &Value) -> Result<String, ExecuteError> {
        let target = reference(object);
        let path = self.collection(&target.api_version, &target.kind, &target.namespace);
        let scheduler = self.scheduler.as_ref();
        let placed =
            scheduler.and_then(|scheduler| Some((scheduler, Reservation::acquire(object, &self.informers)?)));
        let mut object = Cow::Borrowed(object);
        if let Some((_, room)) = &placed {
            assign(object.to_mut(), &room.node);
        }
        let response = self.request("create", &target, Method::POST, path, &object).await?;
        self.informers.observe(&response);
        let head = Head::parse(&response);
        if let Some((scheduler, room)) = &placed {
            let pod = ObjectRef { name: head.name().to_owned(), uid: head.uid().to_owned(), ..target };
            scheduler.record(&pod, EventType::Normal, SCHEDULED, &scheduled_message(&pod, &room.node));
        }
        Ok(head.name().to_owned())
    }

    async fn expect_gone(&self, target: &ObjectRef) -> Result<(), ExecuteError> {
        if target.name.is_empty() {
            return self.expect_none(target, &target.api_version, &target.kind, &target.namespace).await;
        }
        match self.refresh(target).await? {
            Some(uid) if target.uid.is_empty() || uid == target.uid => {
                Err(ExecuteError::StillThere(format!("{} {}/{}", target.kind, target.namespace, target.name)))
            }
            _ => Ok(()),
        }
    }

    /// Checks with the server that a namespace is empty, because the cache may lack recently created objects.
    async fn expect_empty(&self, namespace: &Value) -> Result<(), ExecuteError> {
        let target = reference(namespace);
        let custom: Vec<(String, String)> = {
            let world = self.informers.world();
            let namespaced = world.definitions.iter().filter(|known| known.spec.scope == "Namespaced");
            namespaced
                .filter_map(|known| Some((known.served_version()?, known.spec.names.kind.clone())))
                .collect()
        };
        let built_in = GC_KINDS.iter().filter(|kind| kind.is_namespaced).map(|kind| kind.name);
        let custom = custom.iter().map(|(version, kind)| (version.as_str(), kind.as_str()));
        for (version, kind) in built_in.chain(custom) {
            match self.expect_none(&target, version, kind, &target.name).await {
                // The CRD has been deleted since the first request, and its objects with it.
                Err(ExecuteError::UnknownKind { .. }) => {}
                result => result?,
            }
        }
        Ok(())
    }

    /// Checks with the server that no object of a kind exists, in one namespace or in all.
    async fn expect_none(
        &self,
        subject: &ObjectRef,
        version: &str,
        kind: &str,
        namespace: &str,
    ) -> Result<(), ExecuteError> {
        let path = self.collection(version, kind, namespace).map(|path| path + "?limit=1");
        let list = match self.request("list the contents of", subject, Method::GET, path, &Value::Null).await
        {
            Err(error) if error.is_not_found() => return Ok(()),
            list => list?,
        };
        let first =
            serde_json::from_str::<List>(list.get()).ok().and_then(|list| list.items.into_iter().next());
        match first {
            Some(first) => {
                let name = Head::parse(first).name().to_owned();
                Err(ExecuteError::StillThere(format!("{kind} {namespace}/{name}")))
            }
            None => Ok(()),
        }
    }

    fn collection(&self, api_version: &str, kind: &str, namespace: &str) -> Option<String> {
        collection_in(&self.informers.world(), api_version, kind, namespace)
    }

    pub(crate) fn path(&self, object: &ObjectRef, part: Part) -> Option<String> {
        object_in(&self.informers.world(), object, part)
    }

    /// Fetches an object into the informers' cache. Returns its uid, or `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the request fails.
    pub async fn refresh(&self, target: &ObjectRef) -> Result<Option<String>, ExecuteError> {
        let path = self.path(target, Part::Object);
        match self.request("get", target, Method::GET, path, &Value::Null).await {
            Ok(object) => {
                self.informers.observe(&object);
                Ok(Some(Head::parse(&object).uid().to_owned()))
            }
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Applies a JSON merge patch to an object's status. The patch carries `metadata.uid`, so that it never applies to
    /// a recreated object with the same name.
    ///
    /// # Errors Fails if the API server rejects the request.
    pub async fn patch_status(&self, target: &ObjectRef, patch: &Value) -> Result<(), ExecuteError> {
        let path = self.path(target, Part::Status);
        self.send("update the status of", target, Method::PATCH, path, patch).await
    }

    async fn put(&self, object: &Value, part: Part) -> Result<(), ExecuteError> {
        let target = reference(object);
        let path = self.path(&target, part);
        self.send("update", &target, Method::PUT, path, object).await
    }

    async fn send(
        &self,
        verb: &'static str,
        target: &ObjectRef,
        method: Method,
        path: Option<String>,
        body: &Value,
    ) -> Result<(), ExecuteError> {
        let response = self.request(verb, target, method, path, body).await?;
        self.informers.observe(&response);
        Ok(())
    }

    pub(crate) async fn request(
        &self,
        verb: &'static str,
        target: &ObjectRef,
        method: Method,
        path: Option<String>,
        body: &Value,
    ) -> Result<Box<RawValue>, ExecuteError> {
        let path = path.ok_or_else(|| unknown_kind(target))?;
        let failed = |source| ExecuteError::Api {
            verb,
            object: format!("{} {}/{}", target.kind, target.namespace, target.name),
            source,
        };
        send_for(&self.client, method, &path, body).await.map_err(failed)
    }
}

/// Returns whether two adjacent actions may run concurrently.
fn can_run_concurrently(plan: &Plan, one: &Action, next: &Action) -> bool {
    match (one, next) {
        (Action::Create(one), Action::Create(next)) => one["kind"] == next["kind"],
        (Action::Bind { .. }, Action::Bind { .. }) => plan.independent,
        (Action::Delete { target: one, .. }, Action::Delete { target: next, .. }) => {
            plan.concurrent_deletions && one.kind == next.kind
        }
        _ => false,
    }
}

/// A list whose items are not decoded.
#[derive(Deserialize)]
struct List<'a> {
    #[serde(borrow, default)]
    items: Vec<&'a RawValue>,
}

fn unknown_kind(target: &ObjectRef) -> ExecuteError {
    ExecuteError::UnknownKind { api_version: target.api_version.clone(), kind: target.kind.clone() }
}

fn delete_options(target: &ObjectRef, resource_version: Option<&str>, grace_period: Option<i64>) -> Value {
    // Without a propagation policy, dependents are deleted in the background unless a finalizer requests otherwise.
    let mut options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {}});
    if !target.uid.is_empty() {
        options["preconditions"]["uid"] = target.uid.as_str().into();
    }
    if let Some(version) = resource_version {
        options["preconditions"]["resourceVersion"] = version.into();
    }
    if let Some(seconds) = grace_period {
        options["gracePeriodSeconds"] = seconds.into();
    }
    options
}

fn reference(object: &Value) -> ObjectRef {
    ObjectRef {
        api_version: object["apiVersion"].as_str().unwrap_or_default().to_owned(),
        kind: object["kind"].as_str().unwrap_or_default().to_owned(),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
    }
}
