//! Buckets of S3, and how they are spoken with: over slow lines too, and as all servers of that protocol understand it.

mod proxied;

use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, HeaderValue, ObjectStore, RetryConfig};

/// A request that fails is tried so often, with growing pauses: some seconds in all.
const MAX_RETRIES: usize = 6;
/// Also after one that has taken long.
const RETRY_TIMEOUT: Duration = Duration::from_hours(24);
/// So long an answer, or the next part of it, may take.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// What is sent may take so much longer for each KiB: several packs share a line.
const PER_KIB_TIMEOUT: Duration = Duration::from_millis(500);

/// The bucket of this name.
pub(crate) fn open(builder: AmazonS3Builder, name: &str) -> object_store::Result<impl ObjectStore> {
    let retry =
        RetryConfig { max_retries: MAX_RETRIES, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() };
    let builder = builder.with_bucket_name(name).with_retry(retry).with_http_connector(Connector);
    // Google's servers know no other way, and nothing here removes many files.
    builder.with_disable_bulk_delete(true).build()
}

#[derive(Debug)]
struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // A limit for a whole request would be one for the line.
        let no_timeout = options.clone().with_timeout_disabled();
        let uploads = proxied::client(no_timeout.clone())?;
        let downloads = proxied::client(no_timeout.with_read_timeout(READ_TIMEOUT))?;
        Ok(HttpClient::new(Client { uploads, downloads }))
    }
}

#[derive(Debug)]
struct Client {
    /// While this sends, nothing is to be read: it has no limit for that.
    uploads: HttpClient,
    downloads: HttpClient,
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() != "PUT" {
            return self.downloads.execute(request).await;
        }
        let (mut body, mut checksum) = (request.body().clone(), Md5::new());
        while let Some(frame) = body.frame().await {
            frame?.data_ref().into_iter().for_each(|bytes| checksum.update(bytes));
        }
        // Buckets with Object Lock want a checksum. This is the one that all servers know: Backblaze's refuse others.
        let checksum = HeaderValue::try_from(BASE64.encode(checksum.finalize()));
        let checksum = checksum.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        request.headers_mut().insert("content-md5", checksum);
        let limit = upload_timeout(request.body().content_length());
        let result = tokio::time::timeout(limit, self.uploads.execute(request)).await;
        result.unwrap_or_else(|elapsed| Err(HttpError::new(HttpErrorKind::Timeout, elapsed)))
    }
}

/// How long a request may take that sends so many bytes.
fn upload_timeout(length: usize) -> Duration {
    READ_TIMEOUT + PER_KIB_TIMEOUT * u32::try_from(length >> 10).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
