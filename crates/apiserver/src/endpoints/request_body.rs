//! How the body of a request arrives: whole and in time, or not at all.

use std::pin::pin;
use std::time::Duration;

use apimachinery::status::Status;
use bytes::Bytes;
use http::HeaderMap;
use http::header::EXPECT;
use http_body_util::{BodyExt, LengthLimitError, Limited};

use crate::api::MAX_BODY_BYTES;
use crate::endpoints::respond::{self, ApiResponse};

/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// How much is read of a body that nobody wants, and for how long at the most.
const MAX_DISCARD_BYTES: usize = 256 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Refuses a request whose body nobody wants. What little there is of it is read all the same: with the rest of a
/// request in it, the connection would have to be closed, and the client's next request on it would fail (Go's server
/// does the same).
pub(crate) async fn discard_and_reject<B>(status: &Status, headers: &HeaderMap, body: B) -> ApiResponse
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    // Who asks first whether to send it at all, need not.
    if !body.is_end_stream() && !headers.contains_key(EXPECT) {
        let discard = Limited::new(body, MAX_DISCARD_BYTES).collect();
        // Whatever comes of it, the answer is the same.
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
        Err(_) => Err(Status::new(408, "Timeout", "the body of the request did not arrive in time")),
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            // Who still sends may not hear an answer. So a little too much is read to its end.
            let discard = Limited::new(body, MAX_BODY_BYTES).collect();
            let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
            Err(Status::too_large(MAX_BODY_BYTES))
        }
        Ok(Err(error)) => Err(Status::bad_request(format!("the body of the request broke off: {error}"))),
    }
}
