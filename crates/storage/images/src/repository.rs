//! A repository at a registry or at a mirror: its manifests and blobs (the OCI's distribution specification).

use std::time::Duration;

use apimachinery::size::format_bytes;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderValue, RANGE};
use reqwest::{Client, Method, Response, StatusCode, Url};

use crate::Reference;
use crate::authorizer::Authorizer;
use crate::certs;
use crate::challenge::Challenge;
use crate::credentials::Auth;
use crate::digest::Digest;
use crate::download::BlobStream;
use crate::fault::Fault;
use crate::manifest::{ACCEPTED, MAX_DOCUMENT};
use crate::redirect::RedirectTargets;
use crate::registry::Endpoint;
use crate::resolver::Resolver;
use crate::response::{challenges_in, classify, transport_fault};
use crate::retry;

/// The connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for each read.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A repository at an endpoint.
pub(crate) struct Repository {
    client: Client,
    /// `https://HOST/v2/`.
    root: Url,
    /// The repository's path below `root`.
    name: String,
    auth: Auth,
    authorizer: Authorizer,
    redirect_targets: RedirectTargets,
    retry_budget: Duration,
}

impl Repository {
    /// Creates a client without sending a request.
    pub(crate) fn new(endpoint: &Endpoint, name: &Reference) -> Result<Self, Fault> {
        let tls = certs::load(endpoint.certs.as_deref(), &endpoint.authority)
            .and_then(certs::Certificates::into_client_config)
            .map_err(|cause| Fault::Certificate(Box::new(Fault::Unreachable(cause))))?;
        let select_proxy = |url: &Url| Some(outbound::for_url(url.as_str()).ok()??.url_with_credentials());
        let client = Client::builder()
            .proxy(reqwest::Proxy::custom(select_proxy))
            .dns_resolver(Resolver)
            // See `location`.
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .user_agent(concat!("stead/", env!("CARGO_PKG_VERSION")))
            .tls_backend_preconfigured(tls);
        let scheme = if endpoint.plain_http { "http" } else { "https" };
        let root = format!("{scheme}://{}/v2/", endpoint.server());
        outbound::for_url(&root).map_err(|error| Fault::Proxy(format!("proxy settings: {error}")))?;
        let name = format!("{}{}", endpoint.prefix, name.repository());
        Ok(Self {
            client: client.build().map_err(|error| transport_fault(&error))?,
            root: root.parse().map_err(|error| Fault::Unreachable(format!("{root}: {error}")))?,
            authorizer: Authorizer::new(endpoint.auth.clone(), &name, endpoint.retry_budget),
            redirect_targets: RedirectTargets::new(&name, endpoint.retry_budget),
            name,
            auth: endpoint.auth.clone(),
            retry_budget: endpoint.retry_budget,
        })
    }

    /// Returns whether a pull waits while this endpoint is busy. It does not for a mirror, which has a fallback.
    pub(crate) fn is_worth_waiting_for(&self) -> bool {
        !self.retry_budget.is_zero()
    }

    /// Fetches the manifest or index of a digest or tag.
    pub(crate) async fn manifest(&self, tag: Option<&str>, digest: Option<&str>) -> Result<Bytes, Fault> {
        let wanted = digest.or(tag).unwrap_or("latest");
        let response = self.get(&format!("manifests/{wanted}"), &ACCEPTED.join(", "), 0).await?;
        let announced = content_digest(&response);
        let bytes = read_body(response, "manifest").await?;
        check("manifest", digest.or(announced.as_deref()), &bytes)?;
        Ok(bytes.into())
    }

    /// Returns the digest that [`Self::manifest`] would fetch, if the registry reveals it. Docker Hub does not count
    /// this request as a pull.
    ///
    /// # Errors
    ///
    /// Fails only if a GET would fail in the same way. Other errors need its body.
    pub(crate) async fn manifest_digest(&self, name: &Reference) -> Result<Option<String>, Fault> {
        let path = format!("manifests/{}", name.digest().or(name.tag()).unwrap_or("latest"));
        match self.send(Method::HEAD, &path, &ACCEPTED.join(", "), 0).await {
            Ok(response) => Ok(content_digest(&response)),
            Err(fault @ (Fault::Unreachable(_) | Fault::Proxy(_) | Fault::Certificate(_))) => Err(fault),
            Err(_) => Ok(None),
        }
    }

    /// A small blob, whole.
    pub(crate) async fn document(&self, digest: &str) -> Result<Vec<u8>, Fault> {
        let response = self.get(&format!("blobs/{digest}"), "*/*", 0).await?;
        let bytes = read_body(response, "configuration").await?;
        check("configuration", Some(digest), &bytes)?;
        Ok(bytes)
    }

    /// Streams an unverified blob from `offset`. Returns `None` if the offset is at its end.
    pub(crate) async fn blob_from(&self, digest: &str, offset: u64) -> Result<Option<BlobStream>, Fault> {
        let response = self.get(&format!("blobs/{digest}"), "*/*", offset).await?;
        let skip = match response.status() {
            StatusCode::RANGE_NOT_SATISFIABLE => return Ok(None),
            StatusCode::PARTIAL_CONTENT => 0,
            _ => offset,
        };
        Ok(Some(BlobStream { skip, stream: body_chunks(response) }))
    }

    async fn get(&self, path: &str, accept: &str, offset: u64) -> Result<Response, Fault> {
        self.send(Method::GET, path, accept, offset).await
    }

    /// Sends a request, and authenticates if the registry challenges it.
    async fn send(&self, method: Method, path: &str, accept: &str, offset: u64) -> Result<Response, Fault> {
        let url = format!("{}{}/{path}", self.root, self.name);
        let url: Url = url.parse().map_err(|error| Fault::Unreachable(format!("{url}: {error}")))?;
        let request = |url: Url, authorization: Option<&HeaderValue>| {
            let mut request = self.client.request(method.clone(), url).header(ACCEPT, accept);
            if let Some(authorization) = authorization {
                request = request.header(AUTHORIZATION, authorization);
            }
            if offset > 0 {
                request = request.header(RANGE, format!("bytes={offset}-"));
            }
            request
        };
        let mut is_answered = false;
        loop {
            let header = self.authorizer.header().await;
            let mut response =
                retry::send(|| request(url.clone(), header.as_ref()), self.retry_budget, "it").await?;
            if !self.is_from_registry(&response) {
                response = self.redirect_targets.authenticate(&self.client, response, request).await?;
            }
            let status = response.status();
            if status.is_success() || (offset > 0 && status == StatusCode::RANGE_NOT_SATISFIABLE) {
                return Ok(response);
            }
            let is_own = self.is_from_registry(&response);
            if !is_own && matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
                // Credentials are never sent to a redirect target.
                let host = response.url().authority().to_owned();
                return Err(Fault::Refused(format!(
                    "{host}, to which it redirects, returned HTTP status {status}"
                )));
            }
            let challenges = if is_answered || !is_own {
                Vec::new()
            } else {
                self.challenges(&response, header.is_some()).await?
            };
            if challenges.is_empty() {
                return Err(classify(response, &self.auth).await);
            }
            self.authorizer.respond_to(&self.client, &challenges, header.as_ref()).await?;
            is_answered = true;
        }
    }

    /// Returns the registry's challenges, if missing authentication may be the cause of the error.
    async fn challenges(&self, response: &Response, is_authenticated: bool) -> Result<Vec<Challenge>, Fault> {
        let own = challenges_in(response);
        let is_challenged = response.status() == StatusCode::UNAUTHORIZED;
        if is_challenged && !own.is_empty() {
            return Ok(own);
        }
        // Some registries hide private repositories from anonymous clients, and challenge only at `/v2/`.
        let is_hidden = matches!(response.status(), StatusCode::FORBIDDEN | StatusCode::NOT_FOUND);
        if !is_challenged && (!is_hidden || is_authenticated || self.auth == Auth::Anonymous) {
            return Ok(Vec::new());
        }
        let front = retry::send(|| self.client.get(self.root.clone()), self.retry_budget, "it").await?;
        Ok(if self.is_from_registry(&front) { challenges_in(&front) } else { Vec::new() })
    }

    /// Returns whether the response came from the registry, not from a redirect target.
    fn is_from_registry(&self, response: &Response) -> bool {
        let host = |url: &Url| (url.host_str().map(str::to_owned), url.port_or_known_default());
        host(response.url()) == host(&self.root)
    }
}

fn content_digest(response: &Response) -> Option<String> {
    let digest = response.headers().get("docker-content-digest")?.to_str().ok()?;
    digest.starts_with("sha256:").then(|| digest.to_owned())
}

fn body_chunks(response: Response) -> BoxStream<'static, Result<Bytes, Fault>> {
    response.bytes_stream().map(|chunk| chunk.map_err(|error| transport_fault(&error))).boxed()
}

/// A document that fits into memory.
pub(crate) async fn read_body(response: Response, what: &str) -> Result<Vec<u8>, Fault> {
    let mut bytes = Vec::new();
    let mut chunks = body_chunks(response);
    while let Some(chunk) = chunks.next().await {
        bytes.extend_from_slice(&chunk?);
        if bytes.len() as u64 > MAX_DOCUMENT {
            return Err(Fault::Bad(format!("its {what} has more than {}", format_bytes(MAX_DOCUMENT))));
        }
    }
    Ok(bytes)
}

fn check(what: &str, expected: Option<&str>, bytes: &[u8]) -> Result<(), Fault> {
    let actual = Digest::compute(bytes);
    match expected {
        Some(expected) if expected != actual.as_str() => {
            Err(Fault::Bad(format!("the digest of its {what} {expected} is wrong: it is {actual}")))
        }
        _ => Ok(()),
    }
}
