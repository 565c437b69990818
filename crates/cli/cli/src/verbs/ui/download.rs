//! `/stead/download`: sends one file of a PVC or of a copy to the browser.
//!
//! A pod chooses the file's name and content, so it is always an attachment, and never rendered in the UI's origin.

use futures::TryStreamExt;
use http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use percent_encoding::percent_decode_str;
use stead_console::Out;

use super::response::{Content, content};
use crate::api::segment;
use crate::data::files::single::Download;
use crate::error::Error;
use crate::session::Session;

/// Handles `/stead/download?namespace=NS&claim=PVC&path=PATH[&from=COPY]`.
pub(super) async fn handle(session: &Session, query: &str) -> Result<Response<Content>, Error> {
    let parameter = |key: &str| {
        let value = query.split('&').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))?;
        Some(percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned())
    };
    let required =
        |key| parameter(key).ok_or_else(|| Error::plain(format!("the parameter {key} is missing")));
    let namespace = required("namespace")?;
    apimachinery::names::dns1123_subdomain(&namespace).map_err(Error::plain)?;
    let session = session.with_namespace(Some(namespace), Out::null(), Out::null());
    let download = Download::open(&session, &required("claim")?, &required("path")?, parameter("from")).await;
    let download = download.map_err(|error| Error::plain(stead_console::format_error(&error)))?;
    let disposition = format!("attachment; filename*=UTF-8''{}", segment(&download.name));
    let disposition = HeaderValue::try_from(disposition).map_err(|error| Error::plain(error.to_string()))?;
    let size = download.size;
    let mut response = Response::new(content(StreamBody::new(download.into_stream().map_ok(Frame::data))));
    response.headers_mut().extend([
        (CONTENT_DISPOSITION, disposition),
        (CONTENT_TYPE, HeaderValue::from_static("application/octet-stream")),
        // The length lets the browser show progress, and notice a download that is cut off.
        (CONTENT_LENGTH, size.into()),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ]);
    Ok(response)
}
