//! Reads the facts for [`isolation::plan`](super::isolation::plan).

use apimachinery::meta::ObjectExt;
use registry::rbac::{service_account_groups, service_account_user};
use serde_json::{Value, json};

use super::SYSTEM_NAMESPACE;
use super::isolation::{ENFORCE, Scope, WORKLOADS};
use crate::api::Url;
use crate::error::Error;
use crate::selection;
use crate::session::Session;

/// On `kube-system`: the level of namespaces without a label.
const DEFAULT_LEVEL: &str = "stead.dev/pod-security";

pub(super) async fn read(session: &Session) -> Result<Scope, Error> {
    let namespace = session.api.get(&session.url("namespaces", &session.namespace).await?).await?;
    let is_enforced = match namespace["metadata"]["labels"][ENFORCE].as_str() {
        Some(level) => level != "privileged",
        None => is_enforced_by_default(session).await?,
    };
    let mut workloads = Vec::new();
    for (_, plural) in WORKLOADS {
        workloads.extend(list(session, plural).await?);
    }
    let may_label = session.api.is_allowed(&relabel(session)).await?;
    // Without that permission, the caller can grant nothing that it lacks itself.
    let powerful_accounts = if may_label { powerful_accounts(session).await? } else { Vec::new() };
    Ok(Scope { namespace, is_enforced, may_label, workloads, powerful_accounts })
}

async fn list(session: &Session, plural: &str) -> Result<Vec<Value>, Error> {
    let resource = session.resource(plural).await?;
    let list = session.api.get(&resource.collection(Some(&session.namespace))).await?;
    Ok(selection::items(list, &resource).into_iter().map(|found| found.object).collect())
}

async fn is_enforced_by_default(session: &Session) -> Result<bool, Error> {
    match session.api.get(&session.url("namespaces", SYSTEM_NAMESPACE).await?).await {
        Ok(system) => {
            Ok(system.annotation(DEFAULT_LEVEL).is_some_and(|level| !level.starts_with("privileged")))
        }
        Err(error) if error.is_forbidden() => rejects_host_access(session).await,
        Err(error) => Err(error),
    }
}

/// Finds the level with a dry run, because a namespace's admin cannot read the cluster's default.
async fn rejects_host_access(session: &Session) -> Result<bool, Error> {
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "pod-security-check-"},
        "spec": {"hostPID": true, "containers": [{"name": "check", "image": "none"}]}});
    let url = session.resource("pods").await?.collection(Some(&session.namespace)).with("dryRun", "All");
    let result = session.api.quiet().create(&url, &pod).await;
    Ok(result.is_err_and(|error| error.to_string().contains("violates PodSecurity")))
}

/// Returns the attributes of a request that changes the namespace's labels.
fn relabel(session: &Session) -> Value {
    json!({"verb": "patch", "resource": "namespaces", "namespace": session.namespace, "name": session.namespace})
}

/// A user who runs pods can act as each ServiceAccount of the namespace.
async fn powerful_accounts(session: &Session) -> Result<Vec<String>, Error> {
    let url = Url::new("/apis/authorization.k8s.io/v1/subjectaccessreviews");
    let system_pod = json!({"verb": "create", "resource": "pods", "namespace": SYSTEM_NAMESPACE});
    let mut powerful = Vec::new();
    for account in list(session, "serviceaccounts").await? {
        for attributes in [&relabel(session), &system_pod] {
            let spec = json!({"user": service_account_user(&session.namespace, account.name()),
                "groups": service_account_groups(&session.namespace), "resourceAttributes": attributes});
            let review =
                json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec});
            if session.api.create(&url, &review).await?["status"]["allowed"] == true {
                powerful.push(account.name().to_owned());
                break;
            }
        }
    }
    Ok(powerful)
}
