//! Version 2 of restic's REST protocol (`doc/REST_backend.rst`), as rest-server and `rclone serve restic` serve it.

use std::ops::Range;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, RANGE};
use http::request::Builder;
use http::{HeaderValue, Method, Response};
use object_store::client::HttpRequestBody;
use object_store::{ClientOptions, PutPayload, Result};
use reqwest::Url;
use serde::Deserialize;

use crate::backend::{Backend, list_config};
use crate::fault::{Fault, not_found, optional};
use crate::format::id::Id;
use crate::settings::{CA_BUNDLE, REST_PASSWORD, REST_USERNAME, Settings};
use crate::storage::Kind;
use crate::transport::{Transport, ranged_body};

const VERSION_2: &str = "application/vnd.x.restic.rest.v2";

#[derive(Debug)]
pub(crate) struct Rest {
    /// The repository's URL, without a final slash.
    base: String,
    authorization: Option<HeaderValue>,
    transport: Transport,
}

#[derive(Deserialize)]
struct Entry {
    name: String,
    size: u64,
}

impl Rest {
    pub(crate) fn new(url: &Url, settings: &Settings) -> Self {
        let authorization = settings.get(REST_USERNAME).and_then(|user| {
            let pair = format!("{user}:{}", settings.get(REST_PASSWORD).map_or("", String::as_str));
            let mut value = HeaderValue::try_from(format!("Basic {}", BASE64.encode(pair))).ok()?;
            value.set_sensitive(true);
            Some(value)
        });
        let transport = Transport::new(ClientOptions::new(), settings.get(CA_BUNDLE).cloned());
        Self { base: url.as_str().trim_end_matches('/').to_owned(), authorization, transport }
    }

    fn request(&self, method: Method, path: &str) -> Builder {
        let request =
            Builder::new().method(method).uri(format!("{}/{path}", self.base)).header(ACCEPT, VERSION_2);
        match &self.authorization {
            Some(value) => request.header(AUTHORIZATION, value),
            None => request,
        }
    }

    async fn send(&self, request: Builder, body: HttpRequestBody) -> Result<Response<Bytes>> {
        let request = request.body(body).map_err(|error| Fault::Permanent(error.to_string()))?;
        let is_write = request.method() == Method::POST;
        let response = self.transport.send(request).await?;
        let status = response.status();
        let advice = match status.as_u16() {
            200..300 => return Ok(response),
            404 if !is_write => return Err(not_found()),
            401 => {
                ": check RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD; with --private-repos, the path must start \
                    with the user's name"
            }
            300..=400 | 404 | 405 => ": check the URL's scheme, port and path",
            413 => ": raise the server's quota, or the request size limit of its reverse proxy",
            507 => ": free space on the server, or raise its quota",
            _ => "",
        };
        Err(Fault::from_status(status, format!("the server responded with {status}{advice}")).into())
    }

    async fn post(&self, path: &str, content: PutPayload) -> Result<()> {
        let request = self.request(Method::POST, path).header(CONTENT_TYPE, "application/octet-stream");
        self.send(request.header(CONTENT_LENGTH, content.content_length()), content.into()).await.map(drop)
    }
}

/// Returns a file's path, which has no subdirectory for a pack.
fn path(kind: Kind, id: Id) -> String {
    if kind == Kind::Config { kind.root().to_string() } else { format!("{}/{id}", kind.root()) }
}

#[async_trait]
impl Backend for Rest {
    async fn create(&self) -> Result<()> {
        self.post("?create=true", PutPayload::new()).await
    }

    async fn list(&self, kind: Kind) -> Result<Vec<(Id, u64)>> {
        if kind == Kind::Config {
            return list_config(self).await;
        }
        let request = self.request(Method::GET, &format!("{}/", kind.root()));
        let Some(response) = optional(self.send(request, HttpRequestBody::empty()).await)? else {
            return Ok(Vec::new());
        };
        let entries: Option<Vec<Entry>> = serde_json::from_slice(response.body()).map_err(|_| {
            Fault::Permanent(
                "the server does not implement version 2 of restic's REST protocol: check the URL".to_owned(),
            )
        })?;
        Ok(entries
            .into_iter()
            .flatten()
            .filter_map(|entry| Some((entry.name.parse().ok()?, entry.size)))
            .collect())
    }

    async fn read(&self, kind: Kind, id: Id, range: Option<Range<u64>>) -> Result<Bytes> {
        let request = self.request(Method::GET, &path(kind, id));
        let Some(range) = range else {
            return Ok(self.send(request, HttpRequestBody::empty()).await?.into_body());
        };
        let request = request.header(RANGE, format!("bytes={}-{}", range.start, range.end.saturating_sub(1)));
        Ok(ranged_body(&self.send(request, HttpRequestBody::empty()).await?, &range)?)
    }

    async fn write(&self, kind: Kind, id: Id, content: PutPayload) -> Result<()> {
        let Err(error) = self.post(&path(kind, id), content.clone()).await else { return Ok(()) };
        // The server never overwrites a file, so it refuses the retry of a write whose response was lost.
        let is_stored = matches!(Fault::find(&error), Some(Fault::Denied(_)))
            && optional(self.read(kind, id, None).await)? == Some(content.into());
        if is_stored { Ok(()) } else { Err(error) }
    }

    async fn remove(&self, kind: Kind, id: Id) -> Result<()> {
        self.send(self.request(Method::DELETE, &path(kind, id)), HttpRequestBody::empty()).await.map(drop)
    }

    async fn remove_partial_packs(&self) -> Result<()> {
        Ok(())
    }
}
