//! The HTTP client of S3 and REST repositories, configured for slow links, proxies and private CAs.

use std::collections::HashMap;
use std::error::Error;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_RANGE;
use http::{Method, Response, StatusCode};
use jiff::SignedDuration;
use object_store::client::{HttpError, HttpRequest, HttpService};
use object_store::{ClientConfigKey, ClientOptions};
use outbound::Proxy;
use parking_lot::Mutex;
use reqwest::redirect::{Action, Attempt, Policy};
use reqwest::{Client, NoProxy};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::fault::Fault;

/// The timeout for a response or its next chunk. A total timeout would impose a minimum bandwidth.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The additional upload time allowed per KiB, since several packs share the bandwidth.
const PER_KIB_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct Transport {
    options: ClientOptions,
    ca_bundle: Option<String>,
    /// The clients by proxy, and by whether they are for downloads.
    clients: Mutex<HashMap<(Option<Proxy>, bool), Client>>,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

impl Transport {
    pub(crate) fn new(options: ClientOptions, ca_bundle: Option<String>) -> Self {
        Self { options, ca_bundle, clients: Mutex::default() }
    }

    /// Sends a request and reads the whole response, whatever its status.
    pub(crate) async fn send(&self, request: HttpRequest) -> Result<Response<Bytes>, Fault> {
        let url = request.uri().clone();
        let is_download = request.method() == Method::GET;
        let host = url.host().unwrap_or_default();
        // `AWS_PROXY_URL` takes precedence over the general variables.
        let proxy = match self.options.get_config_value(&ClientConfigKey::ProxyUrl) {
            Some(_) => None,
            None => {
                outbound::for_url(&url.to_string()).map_err(|error| Fault::Permanent(error.to_string()))?
            }
        };
        let client = self.client(proxy.as_ref(), is_download);
        let client = client.map_err(|error| Fault::Permanent(outbound::root_cause(&*error)))?;
        let limit = if is_download { Duration::MAX } else { upload_timeout(request.body().content_length()) };
        let exchange = async {
            let (head, body) = client.call(request).await?.into_parts();
            Ok::<_, HttpError>(Response::from_parts(head, body.bytes().await?))
        };
        let describe = |cause: &str| match &proxy {
            Some(proxy) => proxy.failure(host, cause),
            None => format!("the connection to {host} failed: {cause}"),
        };
        match tokio::time::timeout(limit, exchange).await {
            Ok(Ok(response)) if response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED => Err(
                Fault::Permanent(describe(&format!("it responded with HTTP status {}", response.status()))),
            ),
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(tls_failure(&error, host).map_or_else(
                || Fault::Unreachable(describe(&outbound::root_cause(&error))),
                Fault::Permanent,
            )),
            Err(_) => Err(Fault::Unreachable(describe("the request timed out"))),
        }
    }

    fn client(
        &self,
        proxy: Option<&Proxy>,
        is_download: bool,
    ) -> Result<Client, Box<dyn Error + Send + Sync>> {
        let mut clients = self.clients.lock();
        let key = (proxy.cloned(), is_download);
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }
        let option = |key| self.options.get_config_value(&key);
        let agent = concat!("stead/", env!("CARGO_PKG_VERSION"));
        let agent = option(ClientConfigKey::UserAgent).unwrap_or_else(|| agent.to_owned());
        let mut builder = Client::builder().user_agent(agent).http1_only().no_proxy();
        builder = match is_download {
            true => builder.read_timeout(READ_TIMEOUT).redirect(Policy::custom(check_redirect)),
            // Nothing arrives during an upload, and a redirect can turn it into a GET that succeeds.
            false => builder.redirect(Policy::none()),
        };
        if let Some(timeout) = option(ClientConfigKey::ConnectTimeout) {
            builder = builder.connect_timeout(timeout.parse::<SignedDuration>()?.unsigned_abs());
        }
        if let Some(url) = proxy.map(Proxy::url_with_credentials).or(option(ClientConfigKey::ProxyUrl)) {
            let excluded =
                option(ClientConfigKey::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
            builder = builder.proxy(reqwest::Proxy::all(url)?.no_proxy(excluded));
        }
        let proxy_ca = option(ClientConfigKey::ProxyCaCertificate).unwrap_or_default();
        let is_true = |value: String| matches!(&*value.to_lowercase(), "1" | "true" | "on" | "yes" | "y");
        if option(ClientConfigKey::AllowInvalidCertificates).is_some_and(is_true) {
            builder = builder.tls_danger_accept_invalid_certs(true);
        } else if let Some(pem) = &self.ca_bundle {
            builder = builder.tls_backend_preconfigured(tls_config(&format!("{pem}\n{proxy_ca}"))?);
        } else {
            builder = builder.tls_certs_merge(reqwest::Certificate::from_pem_bundle(proxy_ca.as_bytes())?);
        }
        Ok(clients.entry(key).or_insert(builder.build()?).clone())
    }
}

/// Refuses a redirect within another server. reqwest removes the credentials only from a request that changes the
/// server, and would send them with the next one.
fn check_redirect(attempt: Attempt<'_>) -> Action {
    let target = attempt.url().origin();
    if let [first, .., last] = attempt.previous()
        && last.origin() == target
        && first.origin() != target
    {
        return attempt.error("it redirects to another server, which redirects again");
    }
    Policy::default().redirect(attempt)
}

/// Trusts only the certificates in `pem`, as botocore and restic do.
fn tls_config(pem: &str) -> Result<rustls::ClientConfig, Box<dyn Error + Send + Sync>> {
    let certificates: Vec<_> =
        CertificateDer::pem_slice_iter(pem.as_bytes()).filter_map(Result::ok).collect();
    if certificates.is_empty() {
        return Err("the CA bundle contains no certificate: set it to the content of a PEM file".into());
    }
    Ok(tls::CaBundle::new(certificates).with_common_names().into_client_builder()?.with_no_client_auth())
}

/// Describes a TLS error that a retry cannot fix.
fn tls_failure(error: &(dyn Error + 'static), host: &str) -> Option<String> {
    use rustls::{CertificateError, InvalidMessage};
    match outbound::tls_error(error) {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature | CertificateError::Other(_),
        )) => Some(format!(
            "the certificate of {host} is not signed by a trusted CA: specify its CA with --ca-file, or in \
             spec.caBundle of the BackupRepository"
        )),
        Some(rustls::Error::InvalidCertificate(cause)) => {
            Some(format!("the certificate of {host} is invalid: {cause}"))
        }
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            Some(format!("{host} does not use TLS on this port: write http:// before its name"))
        }
        _ => None,
    }
}

/// Returns the requested bytes of a successful response. A server may ignore the range (RFC 9110, section 14.2), and
/// `rclone serve s3` applies it but responds with 200.
pub(crate) fn ranged_body(response: &Response<Bytes>, range: &Range<u64>) -> Result<Bytes, Fault> {
    let body = response.body();
    let wanted = range.end - range.start;
    let length = body.len() as u64;
    let first = |text: &str| text.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok();
    let stated = response.headers().get(CONTENT_RANGE).and_then(|value| first(value.to_str().ok()?));
    let offset = stated.unwrap_or(if length == wanted { range.start } else { 0 });
    match range.start.checked_sub(offset).filter(|start| start + wanted <= length) {
        Some(start) => Ok(body.slice(start as usize..(start + wanted) as usize)),
        None => Err(Fault::Permanent("the server did not return the requested range of bytes".to_owned())),
    }
}

/// Returns the timeout for uploading `length` bytes.
fn upload_timeout(length: usize) -> Duration {
    READ_TIMEOUT + PER_KIB_TIMEOUT * u32::try_from(length >> 10).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::sync::mpsc;

    use object_store::client::HttpRequestBody;

    use super::*;

    /// Starts a server that redirects `/to/URL` to `URL`. Returns its URL, and the heads of the requests.
    fn redirector() -> (String, mpsc::Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (heads, received) = mpsc::channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
                let status = match head.split(' ').nth(1).and_then(|path| path.strip_prefix("/to/")) {
                    Some(target) => format!("307 Temporary Redirect\r\nLocation: {target}"),
                    None => "200 OK".to_owned(),
                };
                heads.send(head).unwrap();
                write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                    .unwrap();
            }
        });
        (url, received)
    }

    #[tokio::test]
    async fn credentials_do_not_follow_redirects_to_another_server() {
        let _ = tls::provider().install_default();
        let (own, own_requests) = redirector();
        let (other, other_requests) = redirector();
        let transport = Transport::new(ClientOptions::new(), None);
        let get = |url: String| {
            let request = http::Request::get(url).header("Authorization", "Basic secret");
            transport.send(request.body(HttpRequestBody::empty()).unwrap())
        };
        assert!(
            get(format!("{own}/to/{own}/to/{other}/pack"))
                .await
                .is_ok_and(|response| response.status() == 200)
        );
        assert!(get(format!("{own}/to/{other}/to/{other}/pack")).await.is_err());
        let has_secret = |heads: mpsc::Receiver<String>| {
            Vec::from_iter(heads.try_iter().map(|head| head.contains("secret")))
        };
        assert_eq!(has_secret(own_requests), [true; 3]);
        assert_eq!(has_secret(other_requests), [false; 2]);
    }

    #[test]
    fn upload_timeout_allows_slow_links() {
        assert_eq!(upload_timeout(0), READ_TIMEOUT);
        assert!(upload_timeout(16 << 20) > Duration::from_hours(2), "2 KiB a second");
    }
}
