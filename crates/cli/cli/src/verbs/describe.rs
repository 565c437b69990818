//! `describe`: prints objects in detail, with related objects and events.

use apimachinery::meta::ObjectExt;
use jiff::Timestamp;
use serde_json::Value;

use super::events::{filter_by_object, sort};
use crate::describe::{self, Subject};
use crate::error::Error;
use crate::manifests::Files;
use crate::selection::{self, FetchedObject, Filters, ObjectQuery};
use crate::session::{Failures, Session};

/// The namespace of node Leases.
const LEASE_NAMESPACE: &str = "kube-node-lease";

/// Flags of `describe`.
#[derive(Clone, Debug, clap::Args)]
pub struct Describe {
    /// TYPE, TYPE NAME… or TYPE/NAME…
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    filters: Filters,
    /// Show events too
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_value_t = true, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    show_events: bool,
}

impl Describe {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let selection = selection::select(session, &self.words, &self.files).await?;
        selection.forbid_names_with(&self.filters)?;
        let mut failures = Failures::default();
        let mut first = true;
        for query in &selection.queries {
            let fetched = self.fetch(session, query).await;
            for found in failures.record(session, fetched)?.unwrap_or_default() {
                let subject = fetch_related(session, found, self.show_events).await?;
                let gap = if std::mem::take(&mut first) { "" } else { "\n\n" };
                let description = describe::describe(&subject, self.show_events, Timestamp::now());
                session.print_escaped(format!("{gap}{description}"))?;
            }
        }
        if first && !selection.has_names() {
            session.eprintln(format!("No resources found in {} namespace.", session.namespace))?;
        }
        failures.into_result()
    }

    /// Fetches the objects. A name without an exact match is treated as a prefix.
    async fn fetch(&self, session: &Session, query: &ObjectQuery) -> Result<Vec<FetchedObject>, Error> {
        let missing = match selection::fetch(session, query, &self.filters).await {
            Err(error) if error.is_not_found() => error,
            other => return other,
        };
        let prefix = query.name.clone().unwrap_or_default();
        let all = ObjectQuery { name: None, ..query.clone() };
        let mut found = selection::fetch(session, &all, &self.filters).await?;
        found.retain(|found| found.object.name().starts_with(&prefix));
        if found.is_empty() { Err(missing) } else { Ok(found) }
    }
}

/// Fetches the related objects that a description shows.
async fn fetch_related(session: &Session, found: FetchedObject, show_events: bool) -> Result<Subject, Error> {
    let FetchedObject { resource, object } = found;
    let mut subject = Subject::default();
    let namespace = object.namespace().to_owned();
    let list = async |word: &str, namespace: &str, filters: Filters| -> Result<Vec<Value>, Error> {
        let query = ObjectQuery {
            resource: session.resource(word).await?,
            namespace: namespace.to_owned(),
            name: None,
        };
        let found = selection::fetch(session, &query, &filters).await?;
        Ok(found.into_iter().map(|found| found.object).collect())
    };
    match resource.type_name().as_str() {
        "statefulset.apps" | "daemonset.apps" | "replicaset.apps" | "replicationcontroller" => {
            let mut pods = list("pods", &namespace, Filters::default()).await?;
            pods.retain(|pod| pod.controller_uid() == object.uid());
            subject.pods = pods;
        }
        "deployment.apps" => {
            subject.replica_sets = match list("replicasets.apps", &namespace, Filters::default()).await {
                Err(error) if error.is_forbidden() => Vec::new(),
                listed => listed?,
            };
            subject.replica_sets.retain(|set| set.controller_uid() == object.uid());
        }
        "persistentvolumeclaim" => {
            let mut pods = list("pods", &namespace, Filters::default()).await?;
            pods.retain(|pod| registry::nodes::claims(pod).iter().any(|claim| claim == object.name()));
            subject.pods = pods;
        }
        "service" => {
            let selector = format!("kubernetes.io/service-name={}", object.name());
            let filters = Filters { selector, ..Filters::default() };
            subject.endpoint_slices = list("endpointslices.discovery.k8s.io", &namespace, filters).await?;
        }
        "namespace" => {
            subject.quotas = list("resourcequotas", object.name(), Filters::default()).await?;
            subject.limit_ranges = list("limitranges", object.name(), Filters::default()).await?;
        }
        "node" => {
            let field_selector = format!("spec.nodeName={}", object.name());
            let filters = Filters { field_selector, all_namespaces: true, ..Filters::default() };
            subject.pods = list("pods", "", filters).await?;
            let lease =
                session.resource("leases.coordination.k8s.io").await?.url(LEASE_NAMESPACE, object.name());
            subject.lease = session.api.find(&lease).await?;
        }
        _ => {}
    }
    if show_events {
        subject.events = events(session, &resource.kind, &object).await?;
    }
    subject.object = object;
    Ok(subject)
}

/// The events about an object, the oldest first.
pub(crate) async fn events(session: &Session, kind: &str, object: &Value) -> Result<Vec<Value>, Error> {
    let resource = session.resource("events").await?;
    let namespace = Some(object.namespace()).filter(|namespace| !namespace.is_empty());
    let list =
        session.api.get(&filter_by_object(resource.collection(namespace), kind, object.name())).await?;
    let mut events: Vec<Value> = selection::items(list, &resource).into_iter().map(|f| f.object).collect();
    // Skip events of an earlier object with the same name. Node events use the node's name as the uid.
    events.retain(|event| {
        let uid = event["involvedObject"]["uid"].as_str().unwrap_or_default();
        uid.is_empty() || uid == object.uid() || uid == object.name()
    });
    sort(&mut events);
    Ok(events)
}
