//! Sends each S3 request through the proxy that the environment selects for its URL.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use async_trait::async_trait;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions};
use proxy::Proxy;

/// Returns a client with these options. `AWS_PROXY_URL` takes precedence over the general variables.
pub(super) fn client(options: ClientOptions) -> object_store::Result<HttpClient> {
    if options.get_config_value(&ClientConfigKey::ProxyUrl).is_some() {
        return ReqwestConnector::default().connect(&options);
    }
    Ok(HttpClient::new(Clients { options, by_proxy: Mutex::default() }))
}

#[derive(Debug)]
struct Clients {
    options: ClientOptions,
    /// At most three: direct, `HTTP_PROXY` and `HTTPS_PROXY`.
    by_proxy: Mutex<HashMap<Option<Proxy>, HttpClient>>,
}

impl Clients {
    fn get(&self, proxy: Option<Proxy>) -> object_store::Result<HttpClient> {
        let mut clients = self.by_proxy.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(&proxy) {
            return Ok(client.clone());
        }
        let options = match &proxy {
            Some(proxy) => self.options.clone().with_proxy_url(proxy.url_with_credentials()),
            // reqwest applies its own rules to the environment unless a proxy is set: set one that excludes every host.
            None => self
                .options
                .clone()
                .with_proxy_url("http://localhost:0")
                .with_proxy_excludes("*,0.0.0.0/0,::/0"),
        };
        let client = ReqwestConnector::default().connect(&options)?;
        clients.insert(proxy, client.clone());
        Ok(client)
    }
}

#[async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let url = request.uri().clone();
        let proxy = proxy::for_url(&url.to_string())
            .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let client =
            self.get(proxy.clone()).map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let outcome = client.execute(request).await;
        let Some(proxy) = proxy else { return outcome };
        let (kind, cause) = match outcome {
            Ok(response) if response.status() != 407 => return Ok(response),
            Ok(response) => {
                (HttpErrorKind::Unknown, format!("it responded with HTTP status {}", response.status()))
            }
            Err(error) => (error.kind(), proxy::root_cause(&error)),
        };
        Err(HttpError::new(
            kind,
            std::io::Error::other(proxy.failure(url.host().unwrap_or_default(), &cause)),
        ))
    }
}
