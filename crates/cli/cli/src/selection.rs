//! Parses the arguments that select objects: `pods`, `pod web-0 web-1`, `pod/web-0 sts/web`, `pods,pvc -l app=web`, `-f
//! FILE`.

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use crate::api::Url;
use crate::error::Error;
use crate::manifests::Files;
use crate::resource::{self, Resource};
use crate::session::Session;

/// The category that expands to several kinds.
const ALL_CATEGORY: &str = "all";
/// The types that a name alone can have.
const WORKLOAD_TYPES: [&str; 3] = ["sts", "deploy", "ds"];

/// Flags that narrow down the objects of a kind.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Filters {
    /// Only objects with these labels: app=web,tier!=cache
    #[arg(short = 'l', long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    pub(crate) selector: String,
    /// Only objects with these fields: status.phase=Running
    #[arg(long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    pub(crate) field_selector: String,
    /// In all namespaces
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,
}

/// A query for objects of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObjectQuery {
    /// The kind.
    pub(crate) resource: Resource,
    /// The namespace; empty for cluster-scoped kinds.
    pub(crate) namespace: String,
    /// The object's name; `None` selects all that match the filters.
    pub(crate) name: Option<String>,
}

impl ObjectQuery {
    /// Creates a query for one named object.
    pub(crate) fn named(resource: Resource, namespace: &str, name: &str) -> Self {
        let namespace = if resource.namespaced { namespace.to_owned() } else { String::new() };
        Self { resource, namespace, name: Some(name.to_owned()) }
    }

    /// Returns the URL for a get or list.
    pub(crate) fn url(&self, filters: &Filters) -> Url {
        match &self.name {
            Some(name) => self.resource.url(&self.namespace, name),
            None => {
                let namespace = (!filters.all_namespaces).then_some(self.namespace.as_str());
                self.resource
                    .collection(namespace)
                    .with("labelSelector", &filters.selector)
                    .with("fieldSelector", &filters.field_selector)
            }
        }
    }

    /// Returns the URL for a watch, with a field selector if one object is named.
    pub(crate) fn watch_url(&self, filters: &Filters) -> Url {
        match &self.name {
            Some(name) => {
                let url = self.resource.collection(Some(&self.namespace));
                url.with("fieldSelector", format!("metadata.name={name}"))
            }
            None => self.url(filters),
        }
    }
}

/// An object with its kind.
#[derive(Clone, Debug)]
pub(crate) struct FetchedObject {
    /// The kind.
    pub(crate) resource: Resource,
    /// The object.
    pub(crate) object: Value,
}

impl FetchedObject {
    /// `statefulset.apps/web`.
    pub(crate) fn type_and_name(&self) -> String {
        format!("{}/{}", self.resource.type_name(), self.object.name())
    }

    /// Returns the object's URL.
    pub(crate) fn url(&self) -> Url {
        self.resource.url(self.object.namespace(), self.object.name())
    }
}

/// The objects that arguments or files select.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    /// The objects.
    pub(crate) queries: Vec<ObjectQuery>,
    /// Whether the output must include kinds.
    pub(crate) many_kinds: bool,
}

/// Like [`select_with_type`], but a single word that is no type can be the name of a workload.
///
/// # Errors
///
/// Also fails if several workloads have that name.
pub(crate) async fn select(session: &Session, args: &[String], files: &Files) -> Result<Selection, Error> {
    match (select_with_type(session, args, files).await, args) {
        (Err(error @ Error::Plain(_)), [word]) if !files.is_given() => {
            let query = find_workload(session, word).await?.ok_or(error)?;
            Ok(Selection { queries: vec![query], many_kinds: false })
        }
        (result, _) => result,
    }
}

/// Returns the only workload with this name.
///
/// # Errors
///
/// Fails if there are several.
pub(crate) async fn find_workload(session: &Session, name: &str) -> Result<Option<ObjectQuery>, Error> {
    if apimachinery::names::dns1123_subdomain(name).is_err() {
        return Ok(None);
    }
    let mut found = Vec::new();
    for kind in WORKLOAD_TYPES {
        let query = ObjectQuery::named(session.resource(kind).await?, &session.namespace, name);
        if session.api.quiet().get(&query.url(&Filters::default())).await.is_ok() {
            found.push((format!("{kind}/{name}"), query));
        }
    }
    if found.len() > 1 {
        let arguments = Vec::from_iter(found.into_iter().map(|(argument, _)| argument)).join(" or ");
        return Err(Error::plain(format!("several workloads are named {name}: write {arguments}")));
    }
    Ok(found.pop().map(|(_, query)| query))
}

/// Parses `TYPE`, `TYPE,TYPE`, `TYPE NAME…` and `TYPE/NAME…`, or selects the objects in files.
///
/// # Errors
///
/// Fails if neither or both of arguments and files are given, or a kind is unknown.
pub(crate) async fn select_with_type(
    session: &Session,
    args: &[String],
    files: &Files,
) -> Result<Selection, Error> {
    if files.is_given() {
        if !args.is_empty() {
            return Err(Error::plain("name objects or files (-f), not both"));
        }
        let placed = files.load(session).await?.into_iter().collect::<Result<Vec<_>, _>>()?;
        let many_kinds = placed.iter().any(|p| p.resource != placed[0].resource);
        let queries =
            placed.into_iter().map(|p| ObjectQuery::named(p.resource, &p.namespace, &p.name)).collect();
        return Ok(Selection { queries, many_kinds });
    }
    if args.iter().any(|arg| arg.contains('/')) {
        return by_type_and_name(session, args).await;
    }
    let Some((types, names)) = args.split_first() else {
        return Err(Error::plain(
            "name the objects: TYPE, TYPE NAME or TYPE/NAME, or -f FILE; api-resources lists the types",
        ));
    };
    by_type(session, types, names).await
}

async fn by_type_and_name(session: &Session, args: &[String]) -> Result<Selection, Error> {
    let mut queries: Vec<ObjectQuery> = Vec::new();
    for arg in args {
        let parts = arg.split_once('/').filter(|(kind, name)| !kind.is_empty() && !name.is_empty());
        let Some((kind, name)) = parts.filter(|(_, name)| !name.contains('/')) else {
            if arg.matches('/').count() == 1 {
                return Err(Error::plain(format!(
                    "arguments in resource/name form must have a single resource and name, and {arg:?} has not"
                )));
            }
            return Err(Error::plain(format!(
                "there is no need to specify a resource type as a separate argument when passing arguments in \
                 TYPE/NAME form: {arg:?} is not of that form"
            )));
        };
        queries.push(ObjectQuery::named(session.resource(kind).await?, &session.namespace, name));
    }
    let many_kinds = queries.iter().any(|query| query.resource != queries[0].resource);
    Ok(Selection { queries, many_kinds })
}

async fn by_type(session: &Session, types: &str, names: &[String]) -> Result<Selection, Error> {
    let mut resources = Vec::new();
    for arg in types.split(',').filter(|arg| !arg.is_empty()) {
        if arg == ALL_CATEGORY {
            let all = resource::discover(&session.api).await?;
            resources.extend(all.into_iter().filter(|r| r.categories.iter().any(|c| c == ALL_CATEGORY)));
        } else {
            resources.push(session.resource(arg).await?);
        }
    }
    let many_kinds = resources.len() > 1;
    let queries = resources.into_iter().flat_map(|resource| {
        let namespace = if resource.namespaced { session.namespace.clone() } else { String::new() };
        let names: Vec<Option<String>> =
            if names.is_empty() { vec![None] } else { names.iter().cloned().map(Some).collect() };
        names.into_iter().map(move |name| ObjectQuery {
            resource: resource.clone(),
            namespace: namespace.clone(),
            name,
        })
    });
    Ok(Selection { queries: queries.collect(), many_kinds })
}

impl Selection {
    /// Rejects a bare kind, so that a command cannot change all objects by mistake.
    ///
    /// # Errors
    ///
    /// Fails if a kind has no names, no selector and no `all`.
    pub(crate) fn require_names(&self, filters: &Filters, all: bool) -> Result<(), Error> {
        let has_selector = all || !filters.selector.is_empty() || !filters.field_selector.is_empty();
        if has_selector || self.queries.iter().all(|query| query.name.is_some()) {
            return Ok(());
        }
        Err(Error::plain(
            "resource(s) were provided, but no name was specified: add names, -l SELECTOR or --all",
        ))
    }

    /// Returns whether any object is selected by name.
    pub(crate) fn has_names(&self) -> bool {
        self.queries.iter().any(|query| query.name.is_some())
    }

    /// Refuses names together with filters.
    ///
    /// # Errors
    /// When both are given.
    pub(crate) fn forbid_names_with(&self, filters: &Filters) -> Result<(), Error> {
        let filtered = !filters.selector.is_empty() || !filters.field_selector.is_empty();
        if self.has_names() && (filtered || filters.all_namespaces) {
            return Err(Error::plain(
                "a resource cannot be retrieved by name together with a selector or across all namespaces: \
                 leave the name or the flag out",
            ));
        }
        Ok(())
    }
}

/// Fetches the objects of one query.
pub(crate) async fn fetch(
    session: &Session,
    query: &ObjectQuery,
    filters: &Filters,
) -> Result<Vec<FetchedObject>, Error> {
    let response = session.api.get(&query.url(filters)).await?;
    Ok(match &query.name {
        Some(_) => vec![FetchedObject { resource: query.resource.clone(), object: response }],
        None => items(response, &query.resource),
    })
}

/// Returns the items of a list, adding the kind that list items omit.
pub(crate) fn items(mut list: Value, resource: &Resource) -> Vec<FetchedObject> {
    let Some(items) = list.get_mut("items").and_then(Value::as_array_mut) else { return Vec::new() };
    let found = std::mem::take(items).into_iter().map(|mut object| {
        object["apiVersion"] = resource.api_version().into();
        object["kind"] = resource.kind.clone().into();
        FetchedObject { resource: resource.clone(), object }
    });
    found.collect()
}
