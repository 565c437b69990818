//! The `timeout` query parameter (upstream: `filters.WithRequestDeadline`).

use std::time::Duration;

use apimachinery::duration;
use apimachinery::status::Status;
use http::Method;
use registry::Subresource::{Attach, Exec, Log, PortForward, Proxy};

use crate::endpoints::request::Request;
use crate::endpoints::route::Route;

/// Returns the client's time limit. Long-running requests and durations that are not positive have none.
///
/// # Errors
/// 400 if the parameter is not a duration.
pub(crate) fn from_request(route: &Route, request: &Request) -> Result<Option<Duration>, Status> {
    let Some(text) = request.query.get("timeout").filter(|_| !is_long_running(route, request)) else {
        return Ok(None);
    };
    let timeout = duration::parse(text).ok_or_else(|| {
        Status::bad_request(format!(
            "invalid timeout specified in the request URL - time: invalid duration {text:?}"
        ))
    })?;
    Ok(timeout.is_positive().then(|| timeout.unsigned_abs()))
}

fn is_long_running(route: &Route, request: &Request) -> bool {
    match route {
        Route::Resource(target) if target.name.is_empty() => {
            request.method == Method::GET && request.query.flag("watch")
        }
        Route::Resource(target) => {
            matches!(target.subresource, Some(Attach | Exec | Log | PortForward | Proxy))
        }
        // An aggregated server applies the parameter itself.
        other => matches!(other, Route::Tunnel | Route::Images | Route::Server(_)),
    }
}

/// Runs a handler, and cancels it with a 504 at the time limit.
pub(crate) async fn enforce<T>(
    limit: Option<Duration>,
    handler: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let Some(limit) = limit else { return handler.await };
    tokio::time::timeout(limit, handler).await.unwrap_or_else(|_| {
        Err(Status::new(504, "Timeout", "Timeout: request did not complete within the allotted timeout"))
    })
}
