//! `POST /apis/stead.dev/v1/namespaces/NAME/volumefiles/PVC`: upgrades the connection for [`node_rpc::files`].
//!
//! The request itself is authorized as `create pods/exec` in the whole namespace, which reaches the same files.

use std::io;

use apimachinery::status::Status;
use http::header::{CONNECTION, HeaderValue, UPGRADE};
use http::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use node_rpc::files::{self, Operation, PROTOCOL};
use registry::rbac::Attributes;

use crate::api::ApiServer;
use crate::endpoints::body::Body;
use crate::endpoints::query::Query;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;

pub(crate) async fn handle(
    api: &ApiServer,
    mut request: Request,
    namespace: String,
    claim: String,
) -> Result<ApiResponse, Status> {
    // Only writes are audited by default.
    if request.method != Method::POST {
        return Err(Status::method_not_allowed());
    }
    let parsed = parse(&request.query, namespace, claim)?;
    let create = |group, resource, namespace| Attributes {
        verb: "create",
        group,
        resource,
        namespace,
        ..Attributes::default()
    };
    let restores = |namespace| create(registry::STEAD_GROUP, "restores", namespace);
    if parsed.copy.is_some() || parsed.operation == Operation::Undo {
        // A Restore requires both.
        api.authorizer().authorize(&request.user, &restores(&parsed.namespace)).await?;
        api.authorizer().authorize(&request.user, &create("", "pods", &parsed.namespace)).await?;
    }
    let is_admin = api.authorizer().decide(&request.user, &restores("kube-system")).await?.allowed;
    let is_supported = request.headers.get(UPGRADE).is_some_and(|offered| offered == PROTOCOL);
    let (true, Some(connection)) = (is_supported, request.upgrade.take()) else {
        return Err(Status::bad_request(format!(
            "files require an upgrade to {PROTOCOL}: use `stead volume cp`"
        )));
    };
    let files = api.volume_files();
    let unavailable = || Status::new(503, "ServiceUnavailable", "the server is still starting: try again");
    let server = files.server.get().cloned().ok_or_else(unavailable)?;
    let permit = files.sessions.try_acquire(&request.user.name).ok_or_else(|| {
        Status::new(
            429,
            "TooManyRequests",
            "too many transfers of files are running: try again when one has ended",
        )
    })?;
    tokio::spawn(api.shutdown_token().clone().run_until_cancelled_owned(async move {
        let _permit = permit;
        let client = TokioIo::new(connection.await.map_err(io::Error::other)?);
        server.serve(parsed, is_admin, Box::pin(client)).await
    }));
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static(PROTOCOL));
    Ok(response)
}

fn parse(query: &Query, namespace: String, claim: String) -> Result<files::Request, Status> {
    let invalid = |key: &str, advice: &str| {
        Status::bad_request(format!(
            "{key}: Invalid value: {:?}: {advice}",
            query.get(key).unwrap_or_default()
        ))
    };
    let operation = Operation::ALL.into_iter().find(|known| Some(known.as_str()) == query.get("operation"));
    let operation = operation
        .ok_or_else(|| invalid("operation", "must be list, download, upload, restore, changes or undo"))?;
    let path = files::normalize(query.get("path").unwrap_or_default())
        .ok_or_else(|| invalid("path", "must be a path within the volume, without '..'"))?;
    let copy = query.get("copy").map(str::to_owned);
    let change = query.get("change").map(str::to_owned);
    let dry_run = query.get("dryRun").is_some();
    let keep_owners = query.get("keepOwners") == Some("true");
    let accepts_queries = query.get("acceptsQueries") == Some("true");
    match operation {
        Operation::Restore if copy.is_none() => Err(invalid("copy", "a restore needs a copy")),
        Operation::Upload | Operation::Changes | Operation::Undo if copy.is_some() => {
            Err(invalid("copy", "a copy can only be read"))
        }
        Operation::Undo if change.is_none() => Err(invalid("change", "an undo needs the ID of a restore")),
        _ if dry_run && operation != Operation::Restore => {
            Err(invalid("dryRun", "only a restore has a dry run"))
        }
        _ => Ok(files::Request {
            namespace,
            claim,
            operation,
            path,
            copy,
            change,
            dry_run,
            keep_owners,
            accepts_queries,
        }),
    }
}
