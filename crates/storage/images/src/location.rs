//! Follows HTTP redirects.
//!
//! reqwest's own policy compares each URL only with the previous one. It therefore sends the `Authorization` header to
//! another host if that host redirects to itself.

use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION};
use reqwest::{Method, RequestBuilder, Response, Url};

use crate::fault::Fault;
use crate::response::transport_fault;

/// The maximum number of redirects per request, as in Go's client.
const MAX_REDIRECTS: usize = 10;

/// Sends a request and follows its redirects. From the first one to another origin, it has no `Authorization` header.
pub(crate) async fn follow(request: RequestBuilder) -> Result<Response, Fault> {
    let (client, request) = request.build_split();
    let mut request = request.map_err(|error| transport_fault(&error))?;
    for _ in 0..=MAX_REDIRECTS {
        let copy = request.try_clone().expect("no request has a streamed body");
        let response = client.execute(copy).await.map_err(|error| transport_fault(&error))?;
        let Some(target) = target(&response) else { return Ok(response) };
        if target.origin() != request.url().origin() {
            request.headers_mut().remove(AUTHORIZATION);
        }
        // RFC 9110, 15.4: only 307 and 308 repeat a POST.
        if request.method() == Method::POST && !matches!(response.status().as_u16(), 307 | 308) {
            *request.method_mut() = Method::GET;
            *request.body_mut() = None;
            request.headers_mut().remove(CONTENT_TYPE);
        }
        *request.url_mut() = target;
    }
    Err(Fault::Refused(format!("it redirects more than {MAX_REDIRECTS} times")))
}

fn target(response: &Response) -> Option<Url> {
    if !matches!(response.status().as_u16(), 301..=303 | 307 | 308) {
        return None;
    }
    let location = str::from_utf8(response.headers().get(LOCATION)?.as_bytes()).ok()?;
    response.url().join(location).ok()
}
