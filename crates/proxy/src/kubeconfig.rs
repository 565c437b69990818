//! API clients that use a proxy. kube's own support matches `NO_PROXY` against the proxy instead of the server.

use http::Uri;
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::{Body, ConfigExt};
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use tower::{BoxError, ServiceBuilder, service_fn};

use crate::environment::port;
use crate::url::KUBECONFIG;
use crate::{InvalidProxy, Proxy, Route, for_url};

/// Like [`Config::from_custom_kubeconfig`], but takes `proxy_url` only from the kubeconfig.
///
/// # Errors
/// When the kubeconfig is incomplete or invalid.
pub async fn load_kubeconfig(
    mut kubeconfig: Kubeconfig,
    options: &KubeConfigOptions,
) -> Result<Config, KubeconfigError> {
    // kube parses HTTPS_PROXY, and may fail, unless the cluster has a value.
    const UNSET: &str = "*";
    for cluster in kubeconfig.clusters.iter_mut().filter_map(|named| named.cluster.as_mut()) {
        cluster.proxy_url = cluster.proxy_url.take().filter(|url| !url.is_empty()).or(Some(UNSET.to_owned()));
    }
    let mut config = Config::from_custom_kubeconfig(kubeconfig, options).await?;
    config.proxy_url.take_if(|url| url.path() == UNSET);
    Ok(config)
}

impl Route {
    /// Returns the route that kubectl takes: the kubeconfig's `proxy-url`, else the proxy of the environment.
    ///
    /// # Errors
    /// When that setting is not a proxy URL.
    pub fn for_config(config: &Config) -> Result<Self, InvalidProxy> {
        let proxy = match &config.proxy_url {
            Some(url) => Some(Proxy::parse(&url.to_string(), KUBECONFIG)?),
            None => for_url(&config.cluster_url.to_string())?,
        };
        Ok(proxy.map_or(Self::Direct, Self::Through))
    }
}

/// Builds a client that connects by `route` and does not retry requests.
///
/// # Errors
/// When the certificates or credentials cannot be used.
pub fn kube_client(mut config: Config, route: Route) -> kube::Result<Client> {
    (config.proxy_url, config.default_retry) = (None, false);
    if matches!(route, Route::Direct) {
        return Client::try_from(config);
    }
    let connector = service_fn(move |url: Uri| {
        let (route, address) = (route.clone(), format!("{}:{}", url.host().unwrap_or_default(), port(&url)));
        async move { route.connect(&address, |_| Ok(())).await.map(TokioIo::new) }
    });
    let mut connector = TimeoutConnector::new(config.rustls_https_connector_with_connector(connector)?);
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);
    connector.set_write_timeout(config.write_timeout);
    connector.set_reset_reader_on_write(config.reset_reader_on_write);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(legacy::Client::builder(TokioExecutor::new()).build::<_, Body>(connector));
    Ok(Client::new(service, config.default_namespace))
}
