//! `new --delete`: deletes the objects of a database, and by default keeps what it needs to return.

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};
use stead_api::change::ChangePlan;
use templates::{Account, Request};

use crate::error::Error;
use crate::resource::Resource;
use crate::selection::{self, FetchedObject};
use crate::session::Session;
use crate::verbs::delete::wait_until_deleted;

/// These are deleted first, because their pods need the other objects for a handover.
const WORKLOADS: [&str; 4] = ["jobs", "deployments", "daemonsets", "statefulsets"];
/// The kinds that earlier options may have generated. The manifest can add others.
const OTHERS: [&str; 7] = [
    "services",
    "networkpolicies",
    "poddisruptionbudgets",
    "rolebindings",
    "roles",
    "serviceaccounts",
    "configmaps",
];

/// `generated` has the objects for the recorded options. The Secret with those options is deleted last, so that the
/// command can be repeated after an interruption.
pub(super) async fn run(
    session: &Session,
    request: &Request<'_>,
    generated: &[Value],
    with_data: bool,
) -> Result<(), Error> {
    let list = async |resource: &Resource| {
        let url =
            resource.collection(Some(request.namespace)).with("labelSelector", super::selector(request));
        Ok::<_, Error>(selection::items(session.api.get(&url).await?, resource))
    };
    let mut resources = Vec::new();
    for word in WORKLOADS.iter().chain(&OTHERS).chain(&["persistentvolumeclaims", "secrets"]) {
        resources.push(session.resource(word).await?);
    }
    for object in generated {
        if resources.iter().all(|known| object["kind"] != *known.kind) {
            resources.extend(session.resource_of(object).await.ok());
        }
    }
    // A missing permission fails before anything is deleted.
    let mut found = Vec::new();
    for resource in &resources {
        found.extend(list(resource).await?);
    }
    let mut plan = ChangePlan::default();
    for claim in found.iter().filter(|one| with_data && one.resource.kind == "PersistentVolumeClaim") {
        plan.add_effect(claim.type_and_name(), "its data is deleted");
    }
    super::gate(&session.out, &plan)?;
    let is_workload =
        |one: &mut FetchedObject| resources[..WORKLOADS.len()].iter().any(|it| it.kind == one.resource.kind);
    delete_all(session, &Vec::from_iter(found.extract_if(.., is_workload)), "Foreground").await?;

    // The pods may have changed these until they stopped.
    found.retain(|one| !matches!(&*one.resource.kind, "PersistentVolumeClaim" | "ConfigMap"));
    for word in ["configmaps", "persistentvolumeclaims"] {
        found.extend(list(&session.resource(word).await?).await?);
    }
    let has_data =
        |one: &FetchedObject| one.resource.kind == "PersistentVolumeClaim" && may_have_data(&one.object);
    let keeps_data = !with_data && found.iter().any(has_data);
    let belongs_to_data = |one: &FetchedObject| match &*one.resource.kind {
        "Secret" => true,
        // Patroni records in its own ConfigMaps which volumes have every commit.
        "ConfigMap" => {
            !generated.iter().any(|own| own["kind"] == "ConfigMap" && own.name() == one.object.name())
        }
        _ => has_data(one),
    };
    let kept = Vec::from_iter(found.extract_if(.., |one| keeps_data && belongs_to_data(one)));
    let secrets = Vec::from_iter(found.extract_if(.., |one| one.resource.kind == "Secret"));
    delete_all(session, &found, "Background").await?;
    for secret in secrets.iter().filter(|one| one.object.name() == templates::secret_name(request.name)) {
        delete_secrets_elsewhere(session, request, &secret.object).await?;
    }
    delete_all(session, &secrets, "Background").await?;
    if !keeps_data {
        return Ok(());
    }
    let command = session.suggest(&format!("new {} {}", request.app, request.name));
    let kept = Vec::from_iter(kept.iter().map(FetchedObject::type_and_name)).join(", ");
    session.println(format!(
        "The data and the passwords are kept in {kept}\nTo bring the database back: {command} --apply\n\
         To delete them too: {command} --delete-data"
    ))
}

/// Deletes the users' Secrets in other namespaces, which the StatefulSet cannot own.
async fn delete_secrets_elsewhere(
    session: &Session,
    request: &Request<'_>,
    credentials: &Value,
) -> Result<(), Error> {
    for account in Account::all(request.name, &templates::secret_values(credentials)?) {
        for namespace in &account.namespaces {
            super::user_secrets::delete(session, request, namespace, &account.secret).await?;
        }
    }
    Ok(())
}

/// A claim that waits for a new, empty volume has no data.
fn may_have_data(claim: &Value) -> bool {
    claim["status"]["phase"] != "Pending"
        || !claim["spec"]["volumeName"].is_null()
        || !claim["spec"]["dataSource"].is_null()
}

async fn delete_all(session: &Session, objects: &[FetchedObject], policy: &str) -> Result<(), Error> {
    for one in objects {
        let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": policy,
            "preconditions": {"uid": one.object.uid()}});
        match session.api.delete(&one.url(), &options).await {
            Err(error) if !error.is_not_found() => return Err(error),
            _ => session.println(format!("{} deleted", one.type_and_name()))?,
        }
    }
    for one in objects {
        wait_until_deleted(session, one).await?;
    }
    Ok(())
}
