//! `why`: fetches the cluster's state and prints the chain of causes that blocks an object.

mod crash_logs;
pub(super) mod fetch;
mod live;
mod outdated;
pub(super) mod snapshots;
pub(super) mod stock;

use explain::status::BranchSummary;
use explain::warnings::{self, ListedWarning};
use explain::{Chain, ExplainedObject, Survey, explain, explained_kinds, render_chains, survey};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use plan_core::World;
use plan_core::servers::Servers;
use registry::GC_KINDS;
use serde_json::{Value, json};
use stead_api::branch::BranchPhase;

use crate::error::Error;
use crate::output::Format;
use crate::resource::Resource;
use crate::selection::{self, Filters, ObjectQuery};
use crate::session::Session;
use fetch::{ClusterState, fetch, hidden};
pub(crate) use live::follow_reasons;
use snapshots::Snapshots;

/// The namespace that holds events about cluster-scoped objects.
pub(crate) const CLUSTER_EVENTS_NAMESPACE: &str = "default";

/// Flags of `why`.
#[derive(Clone, Debug, clap::Args)]
pub struct Why {
    /// NAME, TYPE/NAME or TYPE NAME: db, sts/db, deploy/web, job/import, pod/db-0, pvc/data-db-0, svc/db, node/…; TYPE
    /// alone for all waiting objects of that type; default: all waiting objects
    #[arg(num_args = 0..=2)]
    words: Vec<String>,
    /// In all namespaces, with nodes and volumes
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Output format: json, yaml, jsonpath=…
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<Format>,
}

impl Why {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        match self.words.as_slice() {
            [] => self.explain_all(session, None).await,
            [word] if !word.contains('/') => {
                match session.resource(word).await.and_then(require_explained_kind) {
                    Ok(resource) => self.explain_all(session, Some(&resource)).await,
                    Err(error) => {
                        self.explain(session, &find_by_name(session, word).await.ok_or(error)?).await
                    }
                }
            }
            _ if self.all_namespaces => {
                Err(Error::plain("an object is in one namespace: leave its name or --all-namespaces out"))
            }
            words => self.explain(session, &one_object(session, words).await?).await,
        }
    }

    /// Explains one object.
    async fn explain(&self, session: &Session, query: &ObjectQuery) -> Result<(), Error> {
        let kind = (&*query.resource.api_version(), &*query.resource.kind);
        let is_custom = registry::by_gvk(kind.0, kind.1).is_none();
        if !is_custom && !GC_KINDS.iter().any(|known| known.name == kind) {
            return Err(unsupported_kind(&query.resource));
        }
        let kind = if is_custom { format!("{}.{}", kind.1, query.resource.group) } else { kind.1.to_owned() };
        let found = session.api.get(&query.url(&Filters::default())).await;
        let (object, missing) = match found {
            Ok(object) => (object, None),
            Err(error) if error.is_not_found() => (Value::Null, Some(error)),
            Err(error) => return Err(error),
        };
        let namespace = namespace_of(query, &object, session);
        let snapshots = Snapshots::for_kind(&kind);
        let ClusterState { world, events } =
            fetch(session, Some(namespace), !query.resource.namespaced, &object, snapshots).await?;
        let name = query.name.as_deref().unwrap_or_default();
        let mut chain = explain(&world, &events, &object, &kind, namespace, name, Timestamp::now());
        chain.map_commands(&|fix| session.flags.add_to(fix));
        warn_about_hidden(session, &world)?;
        // A missing object has an explanation if a controller is about to create it, or skips it.
        match missing {
            Some(missing) if chain.causes.iter().all(|cause| cause.because.is_empty()) => Err(missing),
            _ => self.print(session, query, namespace, &world, &chain).await,
        }
    }

    async fn print(
        &self,
        session: &Session,
        query: &ObjectQuery,
        namespace: &str,
        world: &World,
        chain: &Chain,
    ) -> Result<(), Error> {
        let namespace = query.resource.namespaced.then_some(namespace);
        let mut text = chain.to_string();
        let mut data = json!({"kind": query.resource.kind, "namespace": namespace, "name": query.name, "causes": chain.causes});
        if query.resource.kind == "StatefulSet" {
            outdated::report(session, world, query.name.as_deref(), &mut text, &mut data);
        }
        if namespace.is_some() && !world.claims.is_empty() {
            let object = (&*query.resource.kind, query.name.as_deref().unwrap_or_default());
            super::risks::add_to_why(session, namespace, object, &mut text, &mut data).await?;
        }
        self.print_as(session, &text, &data)
    }

    fn print_as(&self, session: &Session, text: &str, data: &Value) -> Result<(), Error> {
        match &self.output {
            None | Some(Format::Wide) => session.print_report(text),
            Some(Format::Name) => {
                Err(Error::plain("why has no names to print: use -o json, yaml or jsonpath=…"))
            }
            Some(Format::Data(format)) => session.print(format.print(data)?),
        }
    }

    /// Explains all waiting objects, optionally of one kind.
    async fn explain_all(&self, session: &Session, resource: Option<&Resource>) -> Result<(), Error> {
        let is_namespaced = resource.is_none_or(|resource| resource.namespaced);
        let namespace = (is_namespaced && !self.all_namespaces).then_some(session.namespace.as_str());
        let kind = resource.map(|resource| resource.kind.as_str());
        let snapshots = kind.map_or(Snapshots::Unfinished, Snapshots::for_kind);
        let ClusterState { world, events } =
            fetch(session, namespace, namespace.is_none(), &Value::Null, snapshots).await?;
        let found = survey_waiting(session, &world, &events, kind, namespace);
        let resource_name = resource.map_or("objects", |resource| &resource.plural);
        let mut warnings = warnings::list(&world, &events, &found, namespace, Timestamp::now());
        warnings
            .retain(|warning| kind.is_none_or(|kind| kind == warning.subject.kind && !warning.is_explained));
        let waiting =
            format_survey(&found, resource_name, namespace, self.all_namespaces, !warnings.is_empty());
        for warning in &mut warnings {
            warning.chain.map_commands(&|fix| session.flags.add_to(fix));
            warning.is_explained |= warning.chain.command().is_some_and(|command| waiting.contains(command));
        }
        let mut text: String = warnings.iter().map(|warning| format_warning(warning, namespace)).collect();
        let mut data = as_data(&world, &found);
        if !warnings.is_empty() {
            data["warnings"] = json!(warnings);
            text.push('\n');
        }
        text += &waiting;
        for (namespace, last) in &found.backups {
            let prefix = if self.all_namespaces { format!("namespace {namespace}: ") } else { String::new() };
            text += &format!("{prefix}{}\n", last.text);
        }
        let mut branches = BranchSummary::all(&world, namespace, Timestamp::now());
        branches
            .retain(|branch| kind.is_none_or(|kind| kind == "Branch") && branch.phase == BranchPhase::Ready);
        if !branches.is_empty() {
            text.extend(
                branches.iter().map(|branch| format!("branch/{} {}\n", branch.name, branch.description)),
            );
            data["branches"] = json!(branches);
        }
        if !found.crashes.is_empty() {
            let mut crashes = Chain { causes: found.crashes };
            crashes.map_commands(&|fix| session.flags.add_to(fix));
            text += &crashes.to_string();
            data["recentCrashes"] = json!(crashes.causes);
        }
        stock::report(session, &world, kind, &mut text, &mut data);
        if kind.is_none_or(|kind| kind == "StatefulSet") {
            outdated::report(session, &world, None, &mut text, &mut data);
        }
        if !world.claims.is_empty() {
            super::risks::add_to_why(
                session,
                namespace,
                (kind.unwrap_or_default(), ""),
                &mut text,
                &mut data,
            )
            .await?;
        }
        warn_about_hidden(session, &world)?;
        self.print_as(session, &text, &data)
    }
}

/// Finds an object with this name. A workload takes precedence over its Service.
async fn find_by_name(session: &Session, name: &str) -> Option<ObjectQuery> {
    for kind in ["sts", "deploy", "ds", "cronjob", "job", "pod", "pvc", "svc", "ingress", "node"] {
        let query = one_object(session, &[format!("{kind}/{name}")]).await.ok()?;
        if session.api.quiet().get(&query.url(&Filters::default())).await.is_ok() {
            return Some(query);
        }
    }
    None
}

/// Returns the survey as JSON, with the unreadable resources and the health of the servers.
fn as_data(world: &World, found: &Survey) -> Value {
    let mut data = json!({"items": found.waiting});
    let hidden = hidden(world);
    if !hidden.is_empty() {
        data["hidden"] = json!(hidden);
    }
    if let Some(servers) = Servers::from_nodes(world.nodes.iter().map(|node| &**node)) {
        data["servers"] = json!(servers);
        data["servers"]["message"] = servers.summary().into();
    }
    data
}

fn warn_about_hidden(session: &Session, world: &World) -> Result<(), Error> {
    match hidden(world).as_slice() {
        [] => Ok(()),
        hidden => session.eprintln(format!(
            "Note: you may not list {}, so the explanation may be incomplete",
            hidden.join(", ")
        )),
    }
}

/// Collects the waiting objects of one kind, or of all kinds.
fn survey_waiting(
    session: &Session,
    world: &World,
    events: &[Event],
    kind: Option<&str>,
    namespace: Option<&str>,
) -> Survey {
    let mut found = survey(world, events, kind, namespace, Timestamp::now()).unwrap_or_default();
    for explained in &mut found.waiting {
        explained.chain.map_commands(&|fix| session.flags.add_to(fix));
    }
    // The sort is stable, so root causes stay first within each namespace.
    found.waiting.sort_by(|a, b| a.namespace.cmp(&b.namespace));
    found
}

/// Formats a warning: in full, or as one line if its explanation follows.
fn format_warning(warning: &ListedWarning, namespace: Option<&str>) -> String {
    let severity = warning.severity.as_str();
    let own = warning.subject.namespace.as_str();
    let scope =
        if own.is_empty() || Some(own) == namespace { String::new() } else { format!(" in namespace {own}") };
    match warning.is_explained {
        true => format!("{severity}{scope}: {}\n", warning.summary),
        false => format!("{severity}{scope}: {}", warning.chain),
    }
}

/// Formats the chains, or reports that everything is healthy.
fn format_survey(
    found: &Survey,
    resource_name: &str,
    namespace: Option<&str>,
    with_namespaces: bool,
    has_warnings: bool,
) -> String {
    let scope = namespace.map_or(String::new(), |namespace| format!(" in namespace {namespace}"));
    if has_warnings && found.waiting.is_empty() {
        return format!("no {resource_name} are waiting{scope}\n");
    }
    if found.checked == 0 {
        return format!("there are no {resource_name}{scope}\n");
    }
    if found.waiting.is_empty() {
        let all = match found.checked {
            1 => "the only one is healthy".to_owned(),
            count => format!("all {count} are healthy"),
        };
        return format!("no {resource_name} are waiting{scope}: {all}\n");
    }
    let chains =
        |explained: &[ExplainedObject]| render_chains(explained.iter().map(|explained| &explained.chain));
    if !with_namespaces {
        return chains(&found.waiting);
    }
    let of_one = found.waiting.chunk_by(|a, b| a.namespace == b.namespace);
    of_one.map(|of_one| format!("{}{}", heading(&of_one[0].namespace), chains(of_one))).collect()
}

/// Returns a namespace's heading; empty for cluster-scoped objects.
fn heading(namespace: &str) -> String {
    if namespace.is_empty() { String::new() } else { format!("namespace {namespace}:\n") }
}

fn require_explained_kind(resource: Resource) -> Result<Resource, Error> {
    let is_known = World::KINDS.iter().any(|known| *known == (&*resource.api_version(), &*resource.kind));
    if is_known { Ok(resource) } else { Err(unsupported_kind(&resource)) }
}

fn unsupported_kind(resource: &Resource) -> Error {
    let words: Vec<&str> =
        explained_kinds().into_iter().filter_map(registry::by_name).map(display_name).collect();
    let (last, others) = words.split_last().unwrap_or((&"pod", &[]));
    Error::plain(format!(
        "cannot explain objects of kind {}: use {} or {last}",
        resource.kind,
        others.join(", ")
    ))
}

/// Returns the usual command-line name of a kind.
fn display_name(kind: &registry::Kind) -> &'static str {
    if kind.singular.len() <= "node".len() {
        return kind.singular;
    }
    kind.short_names.first().copied().unwrap_or(kind.singular)
}

/// Resolves `TYPE/NAME` or `TYPE NAME`.
///
/// # Errors
///
/// Fails unless the arguments name exactly one object of a known kind.
pub(crate) async fn one_object(session: &Session, words: &[String]) -> Result<ObjectQuery, Error> {
    let selection = selection::select(session, words, &crate::manifests::Files::default()).await?;
    match <[ObjectQuery; 1]>::try_from(selection.queries) {
        Ok([query]) if query.name.is_some() => Ok(query),
        _ => Err(Error::plain("name one object: TYPE/NAME or TYPE NAME, for instance sts/web")),
    }
}

/// Returns the namespace to fetch: the object's, the Namespace itself, or that of a PV's claim.
fn namespace_of<'a>(query: &'a ObjectQuery, object: &'a Value, session: &'a Session) -> &'a str {
    match query.resource.kind.as_str() {
        "Namespace" => query.name.as_deref().unwrap_or_default(),
        "PersistentVolume" => object["spec"]["claimRef"]["namespace"].as_str().unwrap_or(&session.namespace),
        _ => &session.namespace,
    }
}

/// The objects of a list.
pub(crate) fn items(mut list: Value) -> Vec<Value> {
    list.get_mut("items").and_then(Value::as_array_mut).map(std::mem::take).unwrap_or_default()
}
