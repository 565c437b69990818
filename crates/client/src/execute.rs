//! Carries out the actions of a plan through the API.

use std::borrow::Cow;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use http::Method;
use kube::Client;
use planner::explain::blocked_deletion_event;
use planner::garbage_collector::{FOREGROUND, ORPHAN};
use planner::plan::CREATED_NAME;
use planner::scheduler::{SCHEDULED, assign, scheduled_message};
use planner::{Action, EventType, ObjectRef, Plan, RejectedWrite};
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

/// Writes of one plan that are under way at the same time. The store commits what waits for it together, so a plan
/// of many takes as many commits fewer.
const MAX_CONCURRENT_WRITES: usize = 32;

/// Why an action was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum ExecuteError {
    /// The API refused, or could not be reached.
    #[error("{verb} {object}: {}", error_message(source))]
    Api {
        /// The verb.
        verb: &'static str,
        /// The object.
        object: String,
        /// What came back.
        source: kube::Error,
    },
    /// What the plan took for gone is there.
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
    /// Whether the world has moved on since the plan was made: plan again, nothing is wrong.
    pub fn is_stale(&self) -> bool {
        match self {
            Self::Api { source: kube::Error::Api(status), .. } => matches!(status.code, 404 | 409),
            Self::StillThere(_) => true,
            _ => false,
        }
    }

    /// What the API said, without what was asked of it: events say that themselves.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Api { source, .. } => error_message(source),
            other => other.to_string(),
        }
    }

    /// What the API had against a write, where planning again will not help by itself.
    pub fn refusal(&self) -> Option<RejectedWrite> {
        match self {
            Self::Api { verb, source: source @ kube::Error::Api(_), .. } if !self.is_stale() => {
                Some(RejectedWrite { verb, message: error_message(source) })
            }
            _ => None,
        }
    }

    /// Whether the object is not there (any more).
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Api { source: kube::Error::Api(status), .. } if status.code == 404)
    }
}

/// What came back in plain words.
fn error_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        other => other.to_string(),
    }
}

/// Carries out plans: the hands of every planner.
#[derive(Clone)]
pub struct Executor {
    client: Client,
    pub(crate) informers: Arc<Informers>,
    recorder: Recorder,
    /// Tells of pods that get their node as they are made; `None` where that is not ours to choose.
    scheduler: Option<Recorder>,
}

impl Executor {
    /// An executor that writes through `client` and lets `informers` know what came of it at once.
    pub fn new(client: Client, informers: Arc<Informers>, recorder: Recorder) -> Self {
        Self { client, informers, recorder, scheduler: None }
    }

    /// From now on a pod that can go to a node at once is made with it, and `scheduler` tells of that. For where the
    /// scheduler plans on the same informers' world.
    #[must_use]
    pub fn with_scheduler(self, scheduler: Option<Recorder>) -> Self {
        Self { scheduler, ..self }
    }

    /// Carries out a whole plan in order. Writes that need not wait for each other ([`can_run_concurrently`]) are under
    /// way
    /// at the same time.
    ///
    /// # Errors
    /// The first failure. It stops what comes after it, unless the plan's actions are independent.
    pub async fn execute(&self, plan: &Plan) -> Result<(), ExecuteError> {
        let mut first = Ok(());
        // Events follow the write they speak of: what became of it decides how they are told.
        let steps: Vec<&[Action]> =
            plan.actions.chunk_by(|_, next| matches!(next, Action::RecordEvent { .. })).collect();
        for wave in steps.chunk_by(|one, next| can_run_concurrently(plan, &one[0], &next[0])) {
            // Where a failure stops the rest, one goes ahead to see (upstream: `slowStartBatch`).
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

    /// Carries out steps together; answers the first failure. Unless they are `independent`, none is begun after it.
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

    /// One write, and the events that speak of it.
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
        match planner::plan::failure_event(event, &error.reason()) {
            Some(event) if !error.is_stale() => Box::pin(self.execute_action(&event)).await,
            _ => Ok(()),
        }
    }

    /// Carries out one action.
    ///
    /// # Errors
    /// When the API refuses it.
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
                // The answer is no pod: what became of it is read, so that nobody plans on the room twice.
                let refreshed = self.refresh(pod).await;
                bound.and(refreshed.map(drop))
            }
            Action::RecordEvent { subject, event_type, reason, message, .. } => {
                self.recorder.record(subject, *event_type, reason, message);
                Ok(())
            }
        }
    }

    /// Whether the API, left to itself, would let the dependents of an object stay. Nobody here means that, unless the
    /// object's own finalizer says so.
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

    /// Makes an object; answers with the name that it has got.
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

    /// Asks the API itself whether anything is left in a namespace: what came in at the last moment may not have been
    /// heard of, and must not outlive it.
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
            self.expect_none(&target, version, kind, &target.name).await?;
        }
        Ok(())
    }

    /// Asks the API itself whether there is an object of this kind, in one namespace or at all.
    async fn expect_none(
        &self,
        subject: &ObjectRef,
        version: &str,
        kind: &str,
        namespace: &str,
    ) -> Result<(), ExecuteError> {
        let path = self.collection(version, kind, namespace).map(|path| path + "?limit=1");
        let list = match self.request("look into", subject, Method::GET, path, &Value::Null).await {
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

    /// Reads an object, and lets the informers know of it; answers with its uid, `None` when there is none of this
    /// name.
    ///
    /// # Errors
    /// When the API refuses, or cannot be reached.
    pub async fn refresh(&self, target: &ObjectRef) -> Result<Option<String>, ExecuteError> {
        let path = self.path(target, Part::Object);
        match self.request("look for", target, Method::GET, path, &Value::Null).await {
            Ok(object) => {
                self.informers.observe(&object);
                Ok(Some(Head::parse(&object).uid().to_owned()))
            }
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Applies a JSON merge patch to an object's status. The patch carries `metadata.uid`, so that it never
    /// lands on a successor of the same name.
    ///
    /// # Errors
    /// When the API refuses it.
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

/// Whether two actions that stand next to each other may be under way at the same time: objects of one kind that are
/// made, and, where the plan says that nothing in it depends on anything else, pods that are bound. Deletions keep
/// their order: it is what an ordered set promises.
fn can_run_concurrently(plan: &Plan, one: &Action, next: &Action) -> bool {
    match (one, next) {
        (Action::Create(one), Action::Create(next)) => one["kind"] == next["kind"],
        (Action::Bind { .. }, Action::Bind { .. }) => plan.independent,
        _ => false,
    }
}

/// Objects that nobody reads in full.
#[derive(Deserialize)]
struct List<'a> {
    #[serde(borrow, default)]
    items: Vec<&'a RawValue>,
}

fn unknown_kind(target: &ObjectRef) -> ExecuteError {
    ExecuteError::UnknownKind { api_version: target.api_version.clone(), kind: target.kind.clone() }
}

fn delete_options(target: &ObjectRef, resource_version: Option<&str>, grace_period: Option<i64>) -> Value {
    // No word on dependents: they go afterwards, unless a finalizer of the object says otherwise.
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
