//! `/stead/why`: streams the output of `stead why` and `stead status` whenever it changes.

use http::{Request, Response};
use hyper::body::Incoming;
use serde_json::json;
use stead_console::Out;

use super::lines::{self, send};
use super::query;
use super::response::{Content, status_of};
use crate::session::Session;
use crate::verbs::why::follow_reasons;

/// Handles `/stead/why?namespace=NS`. Without a namespace, it covers all namespaces.
pub(super) fn handle(session: &Session, request: Request<Incoming>) -> Response<Content> {
    let namespace = query::values(&request, "namespace").pop().unwrap_or_default();
    // The stream reports an outage itself, so the warnings of its requests would only fill the terminal.
    let session = session.with_namespace(None, Out::null(), Out::null());
    lines::respond(request, async move |lines| {
        let namespace = Some(namespace.as_str()).filter(|namespace| !namespace.is_empty());
        follow_reasons(&session, namespace, async |update| match update {
            Ok(reasons) => send(&lines, &reasons).await,
            Err(error) => send(&lines, &json!({"error": status_of(&error)})).await,
        })
        .await;
    })
}
