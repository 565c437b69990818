//! The S3 client, configured for slow links and for compatibility with all S3 implementations.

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

/// The maximum number of retries. With backoff, they take a few seconds in total.
const MAX_RETRIES: usize = 6;
/// The retry window, long enough that slow requests are retried too.
const RETRY_TIMEOUT: Duration = Duration::from_hours(24);
/// The timeout for a response or its next chunk.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The additional upload time allowed per KiB, since several packs share the bandwidth.
const PER_KIB_TIMEOUT: Duration = Duration::from_millis(500);

/// Opens the named bucket.
pub(crate) fn open(builder: AmazonS3Builder, name: &str) -> object_store::Result<impl ObjectStore> {
    let retry =
        RetryConfig { max_retries: MAX_RETRIES, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() };
    let builder = builder.with_bucket_name(name).with_retry(retry).with_http_connector(Connector);
    // Google Cloud Storage has no bulk delete.
    builder.with_disable_bulk_delete(true).build()
}

#[derive(Debug)]
struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // A total request timeout would impose a minimum bandwidth.
        let no_timeout = options.clone().with_timeout_disabled();
        let uploads = proxied::client(no_timeout.clone())?;
        let downloads = proxied::client(no_timeout.with_read_timeout(READ_TIMEOUT))?;
        Ok(HttpClient::new(Client { uploads, downloads }))
    }
}

#[derive(Debug)]
struct Client {
    /// The client for uploads. It has no read timeout, because nothing arrives while it is sending.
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
        // Buckets with Object Lock require a checksum. All servers support MD5, and Backblaze rejects the others.
        let checksum = HeaderValue::try_from(BASE64.encode(checksum.finalize()));
        let checksum = checksum.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        request.headers_mut().insert("content-md5", checksum);
        let limit = upload_timeout(request.body().content_length());
        let result = tokio::time::timeout(limit, self.uploads.execute(request)).await;
        result.unwrap_or_else(|elapsed| Err(HttpError::new(HttpErrorKind::Timeout, elapsed)))
    }
}

/// Returns the timeout for uploading `length` bytes.
fn upload_timeout(length: usize) -> Duration {
    READ_TIMEOUT + PER_KIB_TIMEOUT * u32::try_from(length >> 10).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
