//! `/stead/watch`: multiplexes several lists and watches into one stream.

use futures::future::join_all;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::json;

use super::lines::{self, Lines, send};
use super::query;
use super::response::{Content, status_error, status_of};
use crate::api::{Api, Url};
use crate::follow::{WatchUpdate, follow_with_retry};

/// The maximum number of collections per stream.
const MAX_LISTS: usize = 64;

/// Handles `/stead/watch?path=P&path=P…`.
pub(super) fn handle(api: &Api, request: Request<Incoming>) -> Response<Content> {
    let paths = query::values(&request, "path");
    if paths.is_empty() || paths.len() > MAX_LISTS {
        let message = format!("name 1 to {MAX_LISTS} lists, each as path=/apis/…");
        return status_error(StatusCode::BAD_REQUEST, &message);
    }
    if let Some(invalid) = paths.iter().find(|path| !path.starts_with("/api/") && !path.starts_with("/apis/"))
    {
        return status_error(
            StatusCode::BAD_REQUEST,
            &format!("path {invalid:?} is not an API collection: it must start with /api/ or /apis/"),
        );
    }
    let api = api.quiet();
    lines::respond(request, async move |lines| {
        join_all(paths.iter().map(|path| follow(&api, path, &lines))).await;
    })
}

/// Streams one collection until the client disconnects or an error is permanent.
async fn follow(api: &Api, path: &str, lines: &Lines) {
    follow_with_retry(api, &Url::new(path), async |update| {
        let line = match update {
            Ok(WatchUpdate::List(list)) => json!({"path": path, "list": list}),
            Ok(WatchUpdate::Change(change, object)) => {
                json!({"path": path, "type": change, "object": object})
            }
            Err(error) => json!({"path": path, "error": status_of(&error)}),
        };
        send(lines, &line).await
    })
    .await;
}
