//! Compares a generated manifest with the cluster, and applies it.

use apimachinery::meta::ObjectExt;
use serde_json::Value;
use stead_api::change::Hazard;
use templates::{Catalog, Existing, Manifest, Request};

use crate::api::PatchType;
use crate::apply::with_last_applied;
use crate::error::Error;
use crate::manifests::ResolvedObject;
use crate::resource::Resource;
use crate::session::Session;
use crate::verbs::apply::{Apply, CLIENT_SIDE_MANAGER};

/// Returns the database with the requested name, if its Secret exists.
pub(super) async fn find_existing(
    session: &Session,
    request: &Request<'_>,
) -> Result<Option<Existing>, Error> {
    let secret = session.url("secrets", &templates::secret_name(request.name)).await?;
    let secret = session.api.find(&secret).await.map_err(|error| {
        if error.is_forbidden() && request.namespace == templates::ADDON_NAMESPACE {
            return Error::plain(format!("only an administrator can install {} in {}\n{error}", request.app, request.namespace));
        }
        Error::plain(format!(
            "cannot check for existing passwords; if the database is new, --offline prints its manifest\n{error}"
        ))
    })?;
    let secret = if secret.is_some() { secret } else { find_kept(session, request).await? };
    let Some(secret) = secret else { return Ok(None) };
    let set = session.api.find(&session.url("statefulsets", request.name).await?).await?;
    Ok(Some(Existing::read(&secret, set.as_ref())?))
}

/// Returns the copy of the Secret that stays with the PVCs, while one of them exists.
async fn find_kept(session: &Session, request: &Request<'_>) -> Result<Option<Value>, Error> {
    let name = apimachinery::names::kept_name(&templates::secret_name(request.name));
    let Some(kept) = session.api.find(&session.url("secrets", &name).await?).await? else { return Ok(None) };
    for owner in kept.owner_references() {
        let claim =
            session.api.find(&session.url("pvc", owner["name"].as_str().unwrap_or_default()).await?).await?;
        if claim.is_some_and(|claim| owner["uid"] == claim.uid() && !claim.is_terminating()) {
            return Ok(Some(kept.clone()));
        }
    }
    Ok(None)
}

/// Fails if the manifest would overwrite another application's object, or use existing data with new passwords.
pub(super) async fn check_conflicts(
    session: &Session,
    request: &Request<'_>,
    manifest: &Manifest,
    is_new: bool,
) -> Result<(), Error> {
    for object in &manifest.objects {
        let field = |name: &str| object[name].as_str().unwrap_or_default();
        let Some(resource) = registry::by_gvk(field("apiVersion"), field("kind")).map(Resource::from) else {
            continue;
        };
        let current = match session.api.find(&resource.url(request.namespace, object.name())).await {
            // The role `edit` cannot read Roles, but can print a manifest for an admin to apply.
            Err(error) if error.is_forbidden() => None,
            current => current?,
        };
        if current.is_some_and(|current| !templates::belongs_to(&current, request.app, request.name)) {
            return Err(Error::plain(format!(
                "{}/{} belongs to another application: choose a name other than {:?}",
                resource.type_name(),
                object.name(),
                request.name
            )));
        }
        if is_new && resource.kind == "StatefulSet" {
            for claim in object["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten() {
                check_no_claims(session, request, &format!("{}-{}-", claim.name(), object.name())).await?;
            }
        }
    }
    Ok(())
}

/// Fails if the name of a PVC is `prefix` and an ordinal.
async fn check_no_claims(session: &Session, request: &Request<'_>, prefix: &str) -> Result<(), Error> {
    let claims = session.api.get(&session.resource("pvc").await?.collection(Some(request.namespace))).await?;
    let mut names = claims["items"].as_array().into_iter().flatten().map(ObjectExt::name);
    match names.find(|name| name.strip_prefix(prefix).is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())) {
        Some(name) => Err(Error::plain(format!(
            "pvc/{name} exists without secret/{}, and new passwords would not match its data: restore the Secret from \
             your manifest or a backup, choose another name, or delete the old PVCs",
            templates::secret_name(request.name)
        ))),
        None => Ok(()),
    }
}

/// Returns the hazard if the servers would not start, because one of the user's Secrets lacks a key. Unless
/// `must_exist` is set, the user may still create a missing Secret.
pub(super) async fn find_missing_key(
    session: &Session,
    catalog: &Catalog,
    request: &Request<'_>,
    manifest: &Manifest,
    must_exist: bool,
) -> Result<Option<Hazard>, Error> {
    for (name, key) in templates::hazards::required_keys(&manifest.objects) {
        let problem = match session.api.find(&session.url("secrets", name).await?).await? {
            Some(secret) if secret["data"][key].as_str().is_none_or(str::is_empty) => {
                format!("lacks the key {key}")
            }
            None if must_exist => "does not exist".to_owned(),
            _ => continue,
        };
        let advice = catalog
            .advice_for_key(request.app, key)
            .unwrap_or_else(|| format!("create it with the key {key}"));
        return Ok(Some(Hazard::new("MissingSecret", format!("secret/{name} {problem}: {advice}"))));
    }
    Ok(None)
}

/// Looks up the resources of a manifest's objects.
pub(super) async fn resolve(
    session: &Session,
    request: &Request<'_>,
    manifest: &Manifest,
) -> Result<Vec<ResolvedObject>, Error> {
    let mut objects = Vec::new();
    for mut object in manifest.objects.iter().cloned() {
        let resource = match session.resource_of(&object).await {
            Err(Error::Plain(_)) if object["apiVersion"] == "cert-manager.io/v1" => {
                return Err(Error::plain(
                    "--tls: cert-manager is not installed: install it, or use --tls stead",
                ));
            }
            resource => resource?,
        };
        let name = object.name().to_owned();
        let source = format!("{}/{name}", resource.type_name());
        if resource.namespaced {
            object.meta_mut().insert("namespace".to_owned(), request.namespace.into());
        }
        objects.push(ResolvedObject {
            resource,
            namespace: request.namespace.to_owned(),
            name,
            object,
            source,
        });
    }
    Ok(objects)
}

pub(super) async fn apply(session: &Session, objects: &[ResolvedObject], is_new: bool) -> Result<(), Error> {
    for object in objects {
        if is_new && object.resource.kind == "Secret" {
            // Unlike a patch, this fails if a concurrent command has stored other passwords.
            let url =
                object.resource.collection(Some(&object.namespace)).with("fieldManager", CLIENT_SIDE_MANAGER);
            session.api.create(&url, &with_last_applied(&object.object)).await?;
            session.println(format!("{} created", object.source))?;
        } else {
            Apply::default().apply_object(session, object).await?;
        }
        if object.object["spec"]["allocateLoadBalancerNodePorts"] == false {
            release_node_ports(session, object).await?;
        }
    }
    Ok(())
}

/// Applies the changes of Services that a template holds back until its new members are ready.
pub(super) async fn settle_services(
    session: &Session,
    catalog: &Catalog,
    request: &Request<'_>,
    applied: &Manifest,
) -> Result<(), Error> {
    let Some(replicas) = request.options.replicas else { return Ok(()) };
    let existing = find_existing(session, request).await?;
    // Another command may have changed the database meanwhile.
    let Some(existing) = existing.filter(|existing| existing.replicas() == Some(replicas)) else {
        return Ok(());
    };
    let recorded = Request { options: templates::Options::default(), ..*request };
    let mut settled = catalog.render(&recorded, Some(&existing), super::new_password)?;
    settled.objects.retain(|object| object["kind"] == "Service" && !applied.objects.contains(object));
    apply(session, &resolve(session, request, &settled).await?, false).await
}

/// Removes the node ports that a Service was given earlier. An apply keeps them, and they would accept every client.
async fn release_node_ports(session: &Session, service: &ResolvedObject) -> Result<(), Error> {
    let url = service.resource.url(&service.namespace, &service.name);
    let mut live = session.api.get(&url).await?;
    let ports = live["spec"]["ports"].as_array_mut().into_iter().flatten();
    let released = ports.filter_map(|port| port.as_object_mut()?.remove("nodePort")).count();
    if released > 0 {
        let patch = serde_json::json!({"spec": {"ports": live["spec"]["ports"]}});
        session.api.patch(&url, PatchType::Merge, &patch).await?;
    }
    Ok(())
}

/// Names the objects of the previous options that the manifest no longer has.
pub(super) async fn report_leftovers(
    session: &Session,
    previous: &[Value],
    manifest: &Manifest,
) -> Result<(), Error> {
    for old in previous.iter().filter(|old| old["kind"] != "Job") {
        if manifest.objects.iter().any(|new| new["kind"] == old["kind"] && new.name() == old.name()) {
            continue;
        }
        let Ok(resource) = session.resource_of(old).await else { continue };
        if session.api.find(&resource.url(&session.namespace, old.name())).await?.is_some() {
            let id = format!("{}/{}", resource.type_name(), old.name());
            let delete = session.suggest(&format!("delete {id}"));
            session.println(format!("{id} is no longer part of the database; to remove it: {delete}"))?;
        }
    }
    Ok(())
}
