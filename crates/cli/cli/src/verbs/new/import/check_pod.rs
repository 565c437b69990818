//! The temporary pod in which the program checks a source, before the database exists.

use std::time::Duration;

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};
use templates::Request;

use super::record;
use crate::error::Error;
use crate::manifests::ResolvedObject;
use crate::remote;
use crate::selection::FetchedObject;
use crate::session::Session;
use crate::verbs::delete::wait_until_deleted;
use crate::verbs::rollout::pulls;

/// The time after which the pod of a killed command stops. It also limits the pull of the image.
const LIFETIME: Duration = Duration::from_secs(3600);

/// Starts a pod with the image and the scripts of the StatefulSet `set`, and returns it when it runs.
pub(super) async fn start(
    session: &Session,
    request: &Request<'_>,
    set: &Value,
    objects: &[ResolvedObject],
) -> Result<Value, Error> {
    remove(session, request).await?;
    let name = format!("{}-scripts", request.name);
    let scripts = objects.iter().find(|one| one.resource.kind == "ConfigMap" && one.name == name);
    let scripts = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": record::metadata(request),
        "data": scripts.map(|scripts| &scripts.object["data"]),
    });
    session
        .api
        .create(&session.resource("configmaps").await?.collection(Some(request.namespace)), &scripts)
        .await?;
    let pods = session.resource("pods").await?.collection(Some(request.namespace));
    let pod = session.api.create(&pods, &manifest(request, &set["spec"]["template"]["spec"])).await?;
    session.println(format!("Checking the source from pod/{}...", pod.name()))?;
    let started = remote::wait_for_pod(session, &pod, LIFETIME, |pod| pod["status"]["phase"] != "Pending");
    let selector = format!("app.kubernetes.io/instance={},app.kubernetes.io/component=import", request.name);
    pulls::report_during(session, request.namespace, &selector, started).await
}

fn manifest(request: &Request<'_>, spec: &Value) -> Value {
    let server = &spec["containers"][0];
    let env = server["env"].as_array().into_iter().flatten().filter(|variable| variable["value"].is_string());
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": record::metadata(request), "spec": {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "securityContext": spec["securityContext"],
        "containers": [{
            "name": "check",
            "image": server["image"],
            "command": ["sh", "-c", format!("trap exit TERM; sleep {} & wait", LIFETIME.as_secs())],
            "env": Vec::from_iter(env),
            "securityContext": server["securityContext"],
            "resources": server["resources"],
            "volumeMounts": [{"name": "scripts", "mountPath": "/scripts"}],
        }],
        "volumes": [{"name": "scripts", "configMap": {"name": record::object_name(request.name)}}],
    }})
}

/// Deletes the pod and its ConfigMap, if they exist.
pub(super) async fn remove(session: &Session, request: &Request<'_>) -> Result<(), Error> {
    for kind in ["pods", "configmaps"] {
        let resource = session.resource(kind).await?;
        let url = resource.url(request.namespace, &record::object_name(request.name));
        let object = session.api.find(&url).await?;
        let Some(object) = object.filter(|object| record::is_own(object, request.name)) else { continue };
        match session.api.delete(&url, &json!({"preconditions": {"uid": object.uid()}})).await {
            Err(error) if !error.is_not_found() => return Err(error),
            _ => wait_until_deleted(session, &FetchedObject { resource, object }).await?,
        }
    }
    Ok(())
}
