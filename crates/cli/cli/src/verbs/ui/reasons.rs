//! `/stead/why`: streams the output of `stead why -o json` whenever it changes.

use http::{Request, Response};
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;
use serde_json::json;

use super::lines::{self, send};
use super::response::{Content, status_of};
use crate::session::Session;
use crate::verbs::why::follow_reasons;

/// Handles `/stead/why?namespace=NS`. Without a namespace, it covers all namespaces.
pub(super) fn handle(session: &Session, request: Request<Incoming>) -> Response<Content> {
    let query = request.uri().query().unwrap_or_default();
    let namespace = query.split('&').find_map(|pair| pair.strip_prefix("namespace=")).unwrap_or_default();
    let namespace = percent_decode_str(namespace).decode_utf8_lossy().into_owned();
    let session = session.with_namespace(None, session.out.clone(), session.err.clone());
    lines::respond(request, async move |lines| {
        let namespace = Some(namespace.as_str()).filter(|namespace| !namespace.is_empty());
        follow_reasons(&session, namespace, async |update| match update {
            Ok(reasons) => send(&lines, &reasons).await,
            Err(error) => send(&lines, &json!({"error": status_of(&error)})).await,
        })
        .await;
    })
}
