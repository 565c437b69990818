//! Creates and deletes the Secrets of a server's further users, with the caller's own permissions.
//!
//! In another namespace, stead's controller only fills a Secret that requests the login. So a caller can put a login
//! only where it can create a Secret itself.

use apimachinery::meta::ObjectExt;
use planner::application_secret::{RECIPIENTS_ANNOTATION, Recipients};
use serde_json::{Value, json};
use templates::{Account, Manifest, Request, SOURCE_ANNOTATION};

use crate::api::{PatchType, Url};
use crate::apply::with_last_applied;
use crate::error::Error;
use crate::session::Session;
use crate::verbs::apply::CLIENT_SIDE_MANAGER;

/// The label of the Secrets that the controller has created in the server's namespace.
const DATABASE_LABEL: &str = "stead.dev/database";

/// Fails if the user's Secret cannot be created in the server's namespace, or in one that the command names.
pub(super) async fn check(session: &Session, request: &Request<'_>, account: &Account) -> Result<(), Error> {
    check_name(session, request, account, request.namespace).await?;
    for namespace in account.namespaces.iter().filter(|namespace| is_requested(request, namespace)) {
        let invalid = |reason: &str| Error::plain(format!("invalid --for-namespace {namespace:?}: {reason}"));
        let attributes = json!({"verb": "create", "resource": "secrets", "namespace": namespace});
        if !session.api.is_allowed(&attributes).await? {
            return Err(invalid("you may not create Secrets there; ask its administrator for the role edit"));
        }
        if check_name(session, request, account, namespace).await? {
            continue;
        }
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": account.secret}});
        match session.api.create(&collection(session, namespace).await?.with("dryRun", "All"), &secret).await
        {
            Err(error) if error.is_not_found() => return Err(invalid("it does not exist; create it first")),
            result => _ = result?,
        }
    }
    Ok(())
}

fn is_requested(request: &Request<'_>, namespace: &str) -> bool {
    matches!(&request.options.account_change,
        Some(templates::AccountChange::Add(new)) if new.namespaces.iter().any(|named| named == namespace))
}

/// Returns whether the user's Secret exists in a namespace. Fails if another Secret has its name.
async fn check_name(
    session: &Session,
    request: &Request<'_>,
    account: &Account,
    namespace: &str,
) -> Result<bool, Error> {
    let url = session.resource("secrets").await?.url(namespace, &account.secret);
    match session.api.find(&url).await? {
        Some(secret) if !is_own(request, &secret) => Err(Error::plain(format!(
            "secret/{} in the namespace {namespace} belongs to another application: choose another name with --user",
            account.secret
        ))),
        found => Ok(found.is_some()),
    }
}

fn is_own(request: &Request<'_>, secret: &Value) -> bool {
    if secret.namespace() == request.namespace {
        return secret.label(DATABASE_LABEL) == Some(request.name);
    }
    let source = secret.annotation(SOURCE_ANNOTATION).and_then(|source| source.split_once('/'));
    source == Some((request.namespace, request.name))
}

async fn collection(session: &Session, namespace: &str) -> Result<Url, Error> {
    Ok(session.resource("secrets").await?.collection(Some(namespace)))
}

/// Creates the manifest's missing Secrets in other namespaces, and deletes those of the users that the command removes.
pub(super) async fn update(
    session: &Session,
    request: &Request<'_>,
    manifest: &Manifest,
) -> Result<(), Error> {
    for secret in &manifest.secrets_elsewhere {
        let namespace = secret.namespace();
        let url = collection(session, namespace).await?.with("fieldManager", CLIENT_SIDE_MANAGER);
        match session.api.create(&url, &with_last_applied(secret)).await {
            Ok(_) => {
                session.println(format!("secret/{} created in the namespace {namespace}", secret.name()))?;
            }
            Err(Error::Server(status)) if status.code == 409 => {}
            // An earlier command has named the namespace. It may be gone, or closed to this caller.
            Err(error)
                if !is_requested(request, namespace) && (error.is_forbidden() || error.is_not_found()) => {}
            Err(error) => return Err(error),
        }
    }
    let Some(change) = &request.options.account_change else { return Ok(()) };
    for account in manifest.accounts.iter().filter(|one| change.affects(one)) {
        trust_current_namespaces(session, request, account).await?;
    }
    // Names that differ in a dash or an underscore have one Secret, which another user may have taken over.
    let is_unused = |name: &str| manifest.accounts.iter().all(|one| one.is_removed || one.secret != name);
    for account in manifest.accounts.iter().filter(|one| change.affects(one) && is_unused(&one.secret)) {
        for namespace in account.namespaces.iter().map(String::as_str).chain([request.namespace]) {
            delete(session, request, namespace, &account.secret).await?;
        }
    }
    Ok(())
}

/// Has the controller record the uids of the namespaces that the command names, which may have been recreated.
async fn trust_current_namespaces(
    session: &Session,
    request: &Request<'_>,
    account: &Account,
) -> Result<(), Error> {
    let named = account.namespaces.iter().filter(|namespace| is_requested(request, namespace));
    let entries = Vec::from_iter(named.map(|namespace| format!("{namespace}/{}", account.secret)));
    let url = session.url("secrets", &templates::secret_name(request.name)).await?;
    loop {
        let credentials = session.api.get(&url).await?;
        let text = credentials.annotation(RECIPIENTS_ANNOTATION).unwrap_or_default();
        let mut recipients: Recipients = serde_json::from_str(text).unwrap_or_default();
        if recipients.extract_if(.., |entry, _| entries.contains(entry)).count() == 0 {
            return Ok(());
        }
        let patch = json!({"metadata": {
            "resourceVersion": credentials["metadata"]["resourceVersion"],
            "annotations": {RECIPIENTS_ANNOTATION: json!(recipients).to_string()},
        }});
        match session.api.patch(&url, PatchType::Merge, &patch).await {
            Err(Error::Server(status)) if status.code == 409 => {}
            result => return result.map(drop),
        }
    }
}

/// Deletes a user's Secret. One that the caller cannot reach stays, with a password that no longer works.
pub(super) async fn delete(
    session: &Session,
    request: &Request<'_>,
    namespace: &str,
    name: &str,
) -> Result<(), Error> {
    let url = session.resource("secrets").await?.url(namespace, name);
    let deletion = async {
        let secret = session.api.get(&url).await?;
        if !is_own(request, &secret) {
            return Ok(());
        }
        let options =
            json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": secret.uid()}});
        session.api.delete(&url, &options).await?;
        session.println(format!("secret/{name} deleted in the namespace {namespace}"))
    };
    match deletion.await {
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) if error.is_forbidden() => session.eprintln(format!(
            "Warning: you may not delete secret/{name} in the namespace {namespace}; its password stops working anyway"
        )),
        result => result,
    }
}
