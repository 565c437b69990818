//! Reads request bodies within size and time limits.

use std::pin::pin;
use std::time::Duration;

use apimachinery::status::Status;
use bytes::Bytes;
use http::HeaderMap;
use http::header::EXPECT;
use http_body_util::{BodyExt, LengthLimitError, Limited};

use crate::endpoints::respond::{self, ApiResponse};

/// The maximum size of a request body (upstream: `MaxRequestBodyBytes`).
const MAX_BODY_BYTES: usize = 3 << 20;
/// The timeout for receiving a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// The size and time limits for discarding the body of a rejected request.
const MAX_DISCARD_BYTES: usize = 256 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Rejects a request, first discarding a small body as Go's server does. Unread data would force the connection to
/// close and fail the client's next request.
pub(crate) async fn discard_and_reject<B>(status: &Status, headers: &HeaderMap, body: B) -> ApiResponse
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    // A client that sent `Expect` does not need to send the body.
    if !body.is_end_stream() && !headers.contains_key(EXPECT) {
        let discard = Limited::new(body, MAX_DISCARD_BYTES).collect();
        // The response does not depend on whether this succeeds.
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
    }
    respond::error_response(status)
}

/// Reads the body of a request to its end.
pub(crate) async fn collect<B>(body: B) -> Result<Bytes, Status>
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let mut body = pin!(body);
    match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body.as_mut(), MAX_BODY_BYTES).collect()).await {
        Err(_) => Err(Status::new(408, "Timeout", "timed out reading the request body")),
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            // A client that is still sending may miss the response, so drain a moderately oversized body.
            let discard = Limited::new(body, MAX_BODY_BYTES).collect();
            let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
            Err(Status::too_large(MAX_BODY_BYTES))
        }
        Ok(Err(error)) => Err(Status::bad_request(format!("cannot read the request body: {error}"))),
    }
}
