//! The argument of `stead restore`, and the copies of what it names.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use apimachinery::names::{dns1123_label, dns1123_subdomain};
use jiff::Timestamp;
use plan_core::operator::{KNOWN_KINDS, ResourceRef};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{World, group};
use storage_plan::restore::choice::{self, Members, Request, Subject};
use storage_plan::restore::parse_selection;

use crate::data::{Env, volume};
use crate::session::Session;

/// The time for which a command that has its copy waits to name better ones.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(15);

/// The kinds from which [`find_any`] tells what an argument means.
pub(crate) const KINDS: [&str; 5] =
    ["CustomResourceDefinition", "Deployment", "PersistentVolumeClaim", "Pod", "StatefulSet"];

/// Validates the argument that names a workload.
pub(crate) fn parse_workload(text: &str) -> Result<String, String> {
    let name = WorkloadRef::parse(text).map_or(text, WorkloadRef::name);
    let is_valid = dns1123_subdomain(name).is_ok() || registry::names_custom_resource(text);
    let formats = "write NAME, sts/NAME or deploy/NAME, or KIND/NAME for a custom resource";
    is_valid.then(|| text.to_owned()).ok_or_else(|| formats.to_owned())
}

/// Validates the argument that names a workload, a PVC or a namespace.
pub(super) fn parse(text: &str) -> Result<String, String> {
    let checked = match namespace(text) {
        Some(name) => dns1123_label(name),
        None if registry::names_custom_resource(text) => Ok(()),
        None => dns1123_subdomain(parse_selection(text).map_or(text, |(_, name)| name)),
    };
    checked.map(|()| text.to_owned()).map_err(|_| {
        "write NAME, sts/NAME, deploy/NAME, pvc/NAME or ns/NAME, or KIND/NAME for a custom resource"
            .to_owned()
    })
}

/// Returns the name in an argument such as `ns/shop`.
pub(super) fn namespace(text: &str) -> Option<&str> {
    let (kind, name) = text.split_once('/')?;
    matches!(kind.to_lowercase().as_str(), "ns" | "namespace" | "namespaces").then_some(name)
}

/// Returns the existing StatefulSet or Deployment that the argument names.
pub(crate) fn find_workload<'w>(
    world: &'w World,
    namespace: &str,
    text: &str,
) -> Result<Option<Workload<'w>>> {
    let meanings = match WorkloadRef::parse(text) {
        Some(only) => vec![only],
        None => vec![WorkloadRef::StatefulSet(text), WorkloadRef::Deployment(text)],
    };
    let found = Vec::from_iter(meanings.into_iter().filter_map(|one| Workload::find(world, namespace, one)));
    if found.len() > 1 {
        bail!("two workloads are named {text}: write sts/{text} or deploy/{text}");
    }
    Ok(found.first().copied())
}

/// Returns the argument of the workload of any kind that a text names. A StatefulSet or a Deployment comes first, and a
/// custom resource needs PVCs.
pub(crate) fn find_any(world: &World, namespace: &str, text: &str) -> Result<Option<String>> {
    if let Some(workload) = find_workload(world, namespace, text)? {
        return Ok(Some(workload.reference().argument()));
    }
    let groups = group::groups(world, namespace);
    let resources = groups.iter().flat_map(group::Group::custom_resources);
    let mut found: BTreeSet<String> =
        resources.filter(|resource| resource.is_named_by(text)).map(ResourceRef::argument).collect();
    if found.len() > 1 {
        bail!("several workloads are named {text}: write {}", Vec::from_iter(found).join(" or "));
    }
    Ok(found.pop_first())
}

/// Returns the entries of `spec.only` that the argument can mean. A deleted workload can be of several kinds.
pub(super) async fn meanings(session: &Session, world: &World, text: &str) -> Result<Vec<String>> {
    if let Some(found) = find_any(world, &session.namespace, text)? {
        return Ok(vec![found]);
    }
    match (WorkloadRef::parse(text), parse_selection(text)) {
        (Some(workload), _) => return Ok(vec![workload.argument()]),
        (None, Some((_, claim))) => return Ok(vec![format!("pvc/{claim}")]),
        (None, None) if text.contains('/') => return Ok(vec![text.to_owned()]),
        (None, None) => {}
    }
    let mut meanings = vec![format!("sts/{text}"), format!("deploy/{text}")];
    for known in KNOWN_KINDS.iter().filter(|known| known.has_parts()) {
        // Each meaning costs a search of the backups, so only installed operators count.
        if session.resource(&format!("{}.{}", known.kind, known.group)).await.is_ok() {
            meanings.push(ResourceRef { group: known.group, kind: known.kind, name: text }.argument());
        }
    }
    Ok(meanings)
}

/// Returns the group of an existing workload, or one PVC, with its copies.
pub(crate) async fn subject(session: &Session, text: &str) -> Result<Subject> {
    let world = session.world(&choice::KINDS).await?;
    let namespace = &session.namespace;
    let members =
        meanings(session, &world, text).await?.iter().find_map(|one| Members::find(&world, namespace, one));
    let members = members.with_context(|| format!("{text} does not exist in namespace {namespace}"))?;
    list_copies(session, &world, &members).await
}

pub(crate) async fn list_copies(session: &Session, world: &World, members: &Members) -> Result<Subject> {
    let mut lists = BTreeMap::new();
    loop {
        let claims = members.unlisted_claims(&lists);
        if claims.is_empty() {
            return Ok(Subject::new(world, members, lists));
        }
        for claim in claims {
            let list = serde_json::from_value(volume::copies::fetch(session, &claim).await?)?;
            lists.insert(claim, list);
        }
    }
}

/// Names the copies of a PVC that may be better than the volume `name` from `time`, which a command returns.
pub async fn warn_of_better(env: &Env<'_>, (namespace, claim): (&str, &str), name: &str, time: Timestamp) {
    let find = async { of_claim(&env.connect().await?.in_namespace(namespace), claim).await };
    let warnings = match find.await {
        Ok(subject) => choice::warn_of_better(
            &subject,
            &Request { from: &[name.to_owned()], ..Request::default() },
            time,
        ),
        Err(error) => vec![format!("cannot check whether pvc/{claim} has a newer copy: {error}")],
    };
    warnings.iter().for_each(|warning| writeln!(env.err, "warning: {warning}"));
}

/// Returns the group of a PVC with its copies. It gives up early, because the command that asks may be urgent.
pub(crate) async fn of_claim(session: &Session, claim: &str) -> Result<Subject> {
    let find = async {
        let world = session.world(&choice::KINDS).await?;
        let workload = Workload::of_claim(&world, &session.namespace, claim).next();
        let argument =
            workload.map_or_else(|| format!("pvc/{claim}"), |workload| workload.reference().argument());
        let members = Members::find(&world, &session.namespace, &argument).context("it has no group")?;
        list_copies(session, &world, &members).await
    };
    tokio::time::timeout(ADVICE_TIMEOUT, find).await?
}
