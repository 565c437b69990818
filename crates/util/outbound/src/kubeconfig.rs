//! API clients that use a proxy. kube's own support matches `NO_PROXY` against the proxy instead of the server.

use std::sync::Arc;

use http::{HeaderName, HeaderValue, Uri};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::{Body, ConfigExt, RustlsTlsError};
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use tower::{BoxError, ServiceBuilder, ServiceExt, service_fn};

use crate::environment::port;
use crate::url::KUBECONFIG;
use crate::{InvalidProxy, KeepAlive, Proxy, Route, Stream, for_url};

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
    impersonate(&mut config).map_err(kube::Error::HttpError)?;
    let authorization = config.auth_layer()?;
    // kube would run a credential plugin again to look for a certificate, and the user would sign in twice.
    config.auth_info.exec.take_if(|_| authorization.is_some());
    let connector = service_fn(move |url| connect(route.clone(), url));
    let mut connector = TimeoutConnector::new(with_tls(&config, connector)?);
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);
    connector.set_write_timeout(config.write_timeout);
    connector.set_reset_reader_on_write(config.reset_reader_on_write);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(authorization)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(legacy::Client::builder(TokioExecutor::new()).build::<_, Body>(connector));
    Ok(Client::new(service, config.default_namespace))
}

/// Adds the headers of the impersonated user and groups. kube would refuse names that are not ASCII.
fn impersonate(config: &mut Config) -> http::Result<()> {
    let user = config.auth_info.impersonate.take().map(|user| ("impersonate-user", user));
    let groups = config.auth_info.impersonate_groups.take().into_iter().flatten();
    for (header, name) in user.into_iter().chain(groups.map(|group| ("impersonate-group", group))) {
        config.headers.push((HeaderName::from_static(header), HeaderValue::from_bytes(name.as_bytes())?));
    }
    Ok(())
}

/// Like kube's connector, but `certificate-authority` may be the server's own certificate, as for kubectl.
fn with_tls<C>(config: &Config, connector: C) -> kube::Result<HttpsConnector<C>> {
    let mut client = config.rustls_client_config()?;
    // In a pod, kube's verifier reloads `root_cert_file` after a rotation.
    if let (Some(roots), None, false) =
        (&config.root_cert, &config.root_cert_file, config.accept_invalid_certs)
    {
        let bundle = tls::CaBundle::new(roots.iter().cloned().map(Into::into).collect());
        tls::set_policy(&mut client, Arc::new(bundle));
    }
    let mut builder = HttpsConnectorBuilder::new().with_tls_config(client).https_or_http();
    if let Some(name) = config.tls_server_name.clone() {
        let name =
            name.try_into().map_err(RustlsTlsError::InvalidServerName).map_err(kube::Error::RustlsTls)?;
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    Ok(builder.enable_http1().wrap_connector(connector))
}

async fn connect(route: Route, url: Uri) -> Result<TokioIo<Box<dyn Stream>>, BoxError> {
    let stream: Box<dyn Stream> = if matches!(route, Route::Direct) {
        // It tries a host's IPv6 and IPv4 addresses in parallel.
        let mut direct = HttpConnector::new();
        direct.enforce_http(false);
        Box::new(KeepAlive::new(direct.oneshot(url).await?.into_inner()))
    } else {
        let address = format!("{}:{}", url.host().unwrap_or_default(), port(&url));
        route.connect(&address, |_| Ok(())).await?
    };
    Ok(TokioIo::new(stream))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn certificate_authority_may_be_the_servers_own_certificate() {
        let _ = tls::provider().install_default();
        let mut params = CertificateParams::new(["api.test".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let [own, other] = [&key, &KeyPair::generate().unwrap()].map(|key| params.self_signed(key).unwrap());
        let server = rustls::ServerConfig::builder_with_provider(tls::ring_provider().into())
            .with_safe_default_protocol_versions()
            .expect("ring supports them")
            .with_no_client_auth();
        let server =
            server.with_single_cert(vec![own.der().clone()], key.serialize_der().try_into().unwrap());
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(server.unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (ca, name, is_trusted) in
            [(&own, "api.test", true), (&own, "b.test", false), (&other, "api.test", false)]
        {
            let mut config =
                Config::new(format!("https://{}", listener.local_addr().unwrap()).parse().unwrap());
            (config.root_cert, config.tls_server_name) =
                (Some(vec![ca.der().to_vec()]), Some(name.to_owned()));
            let client = kube_client(config, Route::Direct).unwrap();
            let handshake = async { acceptor.accept(listener.accept().await.unwrap().0).await.is_ok() };
            assert_eq!(tokio::join!(handshake, client.apiserver_version()).0, is_trusted, "{name}");
        }
    }
}
