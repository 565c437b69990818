//! POST of `/token`: a token for a service account, as `authentication.k8s.io/v1.TokenRequest`.

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use apimachinery::time;
use http::StatusCode;
use registry::nodes::Operation;
use registry::tokens::{self, TokenParams};
use registry::{Kind, Scope};
use serde_json::{Value, json};

use crate::api::ApiServer;
use crate::authn::ISSUER;
use crate::endpoints::content;
use crate::endpoints::options::WriteOptions;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::objects::codec;
use crate::objects::identifiers;

pub(crate) async fn token(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let options = WriteOptions::from_request(request)?;
    let mut warnings = Vec::new();
    let mut token_request = content::decode(
        request,
        "authentication.k8s.io/v1",
        "TokenRequest",
        options.field_validation,
        &mut warnings,
    )?;
    api.admission()
        .restrict_node_write(&request.user, target, Operation::Create, &token_request, &Value::Null)
        .await?;
    api.admission()
        .admit_subresource_create(request, target, &mut token_request, options.dry_run, &mut warnings)
        .await?;
    let account = codec::decode(&api.storage().read(&Target { subresource: None, ..target.clone() }).await?)?;
    if !token_request.uid().is_empty() && token_request.uid() != account.uid() {
        let reason = format!(
            "the UID in the token request ({}) does not match the UID of the service account ({})",
            token_request.uid(),
            account.uid()
        );
        return Err(Status::conflict(&target.kind.resource(), &target.name, &reason));
    }
    tokens::set_defaults(&mut token_request, &target.namespace, &target.name, ISSUER);
    tokens::check(&token_request, &target.namespace, &target.name)?;
    let bound = match tokens::bind_target(&token_request)? {
        None => None,
        Some(bound) => Some(read(api, bound.kind, &target.namespace, bound.name).await?),
    };
    if let Some(object) = &bound {
        tokens::check_bound(&token_request, &target.name, object)?;
    }
    let node = match &bound {
        Some(object) => find_node(api, &object["spec"]["nodeName"]).await?,
        None => None,
    };
    let (claims, expiration) = tokens::claims(&TokenParams {
        request: &token_request,
        account: &account,
        bound_object: bound.as_ref(),
        node: node.as_ref(),
        id: identifiers::new_id(api.random()),
        issuer: ISSUER,
        now: api.clock().now(),
    });
    let signed = api.token_key().sign(&claims).map_err(Status::internal)?;
    token_request["status"] =
        json!({"token": signed, "expirationTimestamp": time::format_seconds(expiration)});
    Ok(respond::with_warnings(respond::json_value(StatusCode::CREATED, &token_request), &warnings))
}

async fn read(api: &ApiServer, kind: &'static Kind, namespace: &str, name: String) -> Result<Value, Status> {
    let namespace = if kind.scope == Scope::Namespaced { namespace.to_owned() } else { String::new() };
    codec::decode(&api.storage().read(&Target { kind, namespace, name, subresource: None }).await?)
}

/// The node of this name, if there is one.
pub(super) async fn find_node(api: &ApiServer, name: &Value) -> Result<Option<Value>, Status> {
    let name = name.as_str().unwrap_or_default();
    if name.is_empty() {
        return Ok(None);
    }
    match read(api, &registry::NODE, "", name.to_owned()).await {
        Err(status) if status.reason == "NotFound" => Ok(None),
        found => found.map(Some),
    }
}
