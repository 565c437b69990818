//! Assigns a pod to a node: POST to `/binding`, or of a standalone Binding.

use apimachinery::meta::ObjectExt;
use apimachinery::patch::merge;
use apimachinery::status::Status;
use http::StatusCode;
use registry::Subresource;
use serde_json::{Value, json};

use super::token;
use crate::api::ApiServer;
use crate::endpoints::content;
use crate::endpoints::options::WriteOptions;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::objects::ownership::Author;
use crate::objects::rest::{self, UpdateScope};
use crate::writer::Update;

/// Binds the pod named in the path or, for a standalone Binding, in its metadata.
pub(crate) async fn binding(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let options = WriteOptions::from_request(request)?;
    let mut warnings = Vec::new();
    let mut binding = content::decode(request, "v1", "Binding", options.field_validation, &mut warnings)?;
    let mut pod_target = target.clone();
    if target.subresource.is_none() {
        let mut bindable_kinds =
            registry::KINDS.iter().filter(|kind| kind.has_subresource(Subresource::Binding));
        pod_target.kind = bindable_kinds.next().ok_or_else(Status::no_such_path)?;
        pod_target.subresource = Some(Subresource::Binding);
        binding.name().clone_into(&mut pod_target.name);
    }
    let target = &pod_target;
    if binding["target"]["name"].as_str().unwrap_or_default().is_empty() {
        return Err(Status::bad_request("target.name: Required value: the name of a node"));
    }
    if binding.name() != target.name {
        return Err(Status::bad_request("name in URL does not match name in Binding object"));
    }
    if let Some(annotations) = binding.meta_map("annotations") {
        // A Binding's annotations are copied to the pod.
        let old = api.reader().object_cache().read(&api.storage().read(target).await?)?;
        let mut new = Value::clone(&old);
        merge::apply(&mut new, &json!({"metadata": {"annotations": annotations}}));
        api.authorizer().authorize_snapshot_commands(&request.user, target, &new, &old).await?;
    }
    api.admission()
        .admit_subresource_create(request, target, &mut binding, options.dry_run, &mut warnings)
        .await?;
    let node = token::find_node(api, &binding["target"]["name"]).await?;
    let resource = target.kind.resource();
    let author = &Author::Server;
    let update = Update {
        target,
        scope: UpdateScope::Unrestricted,
        dry_run: options.dry_run,
        author,
        warnings: &mut warnings,
    };
    let conflict = |reason: String| Status::conflict(&format!("{resource}/binding"), &target.name, &reason);
    let change = |old: &Value, _: &mut Vec<String>| {
        // The Binding may refer to an earlier pod with the same name.
        let versions = [binding.resource_version(), old.resource_version()];
        rest::check_precondition("UID", binding.uid(), old.uid())
            .and_then(|()| rest::check_precondition("ResourceVersion", versions[0], versions[1]))
            .map_err(conflict)?;
        let mut new = old.clone();
        target
            .kind
            .strategy
            .pod_subresources()
            .bind(&mut new, &binding, node.as_ref(), request.clock.now())
            .map_err(conflict)?;
        Ok(new)
    };
    api.writer().update(update, change).await?;
    let success =
        json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    Ok(respond::with_warnings(respond::json_value(StatusCode::CREATED, &success), &warnings))
}
