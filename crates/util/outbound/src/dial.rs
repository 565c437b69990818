//! Opens a TCP connection, directly or through a proxy.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures::future::{Either, select};
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{Request, Uri};
use hyper_util::client::legacy::connect::proxy::SocksV5;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tower::{BoxError, ServiceExt, service_fn};

use crate::{KeepAlive, Proxy, for_url, root_cause, system_ca_bundle};

/// How long a direct connection is tried alone, before the proxy is tried too.
const HEAD_START: Duration = Duration::from_millis(1500);
/// The timeout for opening a tunnel.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(20);
/// The tunnel timeout when the proxy is only a fallback; callers then have other servers to try.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// Sets options on the TCP socket to the server or to the proxy.
type SocketOptions = fn(&TcpStream) -> io::Result<()>;

/// A connection to a server.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// How to reach a server.
#[derive(Clone, Debug)]
pub enum Route {
    /// Without a proxy.
    Direct,
    /// Only through this proxy.
    Through(Proxy),
    /// Directly if possible, else through this proxy.
    Fallback(Proxy),
}

impl Route {
    /// Returns the route to a server of this machine's own cluster. A proxy that is set for image pulls must not cut
    /// a node off, so it is only a fallback, and an invalid one is ignored.
    pub fn within_cluster(url: &str) -> Self {
        for_url(url).ok().flatten().map_or(Self::Direct, Self::Fallback)
    }

    /// Connects to `address`, which is `HOST:PORT`.
    ///
    /// # Errors
    /// When no connection is made. The message names any proxy that was tried; the kind is the direct attempt's.
    pub async fn connect(&self, address: &str, options: SocketOptions) -> io::Result<Box<dyn Stream>> {
        let mut direct =
            Box::pin(async { Ok::<Box<dyn Stream>, io::Error>(Box::new(tcp(address, options).await?)) });
        let proxy = match self {
            Self::Direct => return direct.await,
            Self::Through(proxy) => return through(proxy, address, options, TUNNEL_TIMEOUT).await,
            Self::Fallback(proxy) => proxy,
        };
        let proxied = Box::pin(through(proxy, address, options, FALLBACK_TIMEOUT));
        let both = |direct: io::Error, proxied: io::Error| {
            io::Error::new(direct.kind(), format!("{direct}, and {proxied}"))
        };
        let first = match timeout(HEAD_START, &mut direct).await {
            Ok(outcome) => Either::Left((outcome, proxied)),
            Err(_) => select(direct, proxied).await,
        };
        match first {
            Either::Left((Ok(stream), _)) | Either::Right((Ok(stream), _)) => Ok(stream),
            Either::Left((Err(direct), proxied)) => proxied.await.map_err(|proxied| both(direct, proxied)),
            Either::Right((Err(proxied), direct)) => {
                let outcome =
                    timeout(FALLBACK_TIMEOUT, direct).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
                outcome.map_err(|direct| both(direct, proxied))
            }
        }
    }
}

async fn tcp(address: &str, options: SocketOptions) -> io::Result<KeepAlive> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    options(&stream)?;
    Ok(KeepAlive::new(stream))
}

async fn through(
    proxy: &Proxy,
    address: &str,
    options: SocketOptions,
    limit: Duration,
) -> io::Result<Box<dyn Stream>> {
    let cause = match timeout(limit, tunnel(proxy, address, options)).await {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) => root_cause(&*error),
        Err(_) => format!("timed out after {} s", limit.as_secs()),
    };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    Err(io::Error::other(proxy.failure(host, &cause)))
}

async fn tunnel(proxy: &Proxy, address: &str, options: SocketOptions) -> Result<Box<dyn Stream>, BoxError> {
    let stream = tcp(&format!("{}:{}", proxy.host, proxy.port), options).await?;
    match proxy.scheme {
        "socks5" => socks5(proxy, address, stream).await,
        "https" => {
            let config = system_ca_bundle().into_client_builder()?.with_no_client_auth();
            let name = ServerName::try_from(proxy.host.trim_matches(['[', ']']).to_owned())?;
            let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
            http_connect(proxy, address, stream).await
        }
        _ => http_connect(proxy, address, stream).await,
    }
}

/// RFC 9110, section 9.3.6.
async fn http_connect(
    proxy: &Proxy,
    address: &str,
    stream: impl Stream + 'static,
) -> Result<Box<dyn Stream>, BoxError> {
    let mut request = Request::connect(address).header(HOST, address);
    if let Some((user, password)) = &proxy.credentials {
        let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
        request = request.header(PROXY_AUTHORIZATION, format!("Basic {encoded}"));
    }
    let request = request.body(String::new())?;
    let handshake = hyper::client::conn::http1::Builder::new()
        .title_case_headers(true)
        .handshake(TokioIo::new(stream))
        .await;
    let (mut sender, connection) = handshake?;
    // The task ends with the upgrade, or when `sender` is dropped.
    tokio::spawn(connection.with_upgrades());
    let response = sender.send_request(request).await?;
    if !response.status().is_success() {
        return Err(format!("it responded with HTTP status {}", response.status()).into());
    }
    Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
}

async fn socks5(proxy: &Proxy, address: &str, stream: KeepAlive) -> Result<Box<dyn Stream>, BoxError> {
    let mut stream = Some(TokioIo::new(stream));
    let connected = service_fn(move |_: Uri| {
        std::future::ready(stream.take().ok_or(io::Error::from(io::ErrorKind::NotConnected)))
    });
    let mut socks = SocksV5::new(Uri::default(), connected);
    if let Some((user, password)) = proxy.credentials.clone() {
        socks = socks.with_auth(user, password);
    }
    let target: Uri = format!("https://{address}").parse()?;
    Ok(Box::new(socks.oneshot(target).await?.into_inner()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Starts a proxy that expects each request and sends its response.
    async fn scripted(scheme: &str, script: &'static [(&[u8], &[u8])]) -> Route {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://me:pw@{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            for (request, response) in script {
                let mut received = vec![0; request.len()];
                stream.read_exact(&mut received).await.unwrap();
                assert_eq!(received, *request);
                stream.write_all(response).await.unwrap();
            }
        });
        Route::Through(Proxy::parse(&url, "HTTPS_PROXY").unwrap())
    }

    #[tokio::test]
    async fn tunnels_authenticate_and_leave_name_resolution_to_the_proxy() {
        const CONNECT: &[u8] =
            b"CONNECT a.test:80 HTTP/1.1\r\nHost: a.test:80\r\nProxy-Authorization: Basic bWU6cHc=\r\n\r\n";
        let http = scripted("http", &[(CONNECT, b"HTTP/1.0 200 OK\r\n\r\n"), (b"?", b"!")]);
        let socks = scripted(
            "socks5",
            &[
                (b"\x05\x01\x02", b"\x05\x02"),
                (b"\x01\x02me\x02pw", b"\x01\0"),
                (b"\x05\x01\0\x03\x06a.test\0\x50", b"\x05\0\0\x01\0\0\0\0\0\0"),
                (b"?", b"!"),
            ],
        );
        for route in [http.await, socks.await] {
            let mut stream = route.connect("a.test:80", |_| Ok(())).await.unwrap();
            stream.write_all(b"?").await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), b'!');
        }
    }

    #[tokio::test]
    async fn failed_fallback_reports_both_attempts() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = closed.local_addr().unwrap().to_string();
        let route = Route::Fallback(Proxy::parse(&address, "HTTPS_PROXY").unwrap());
        let error = route.connect(&address, |_| Ok(())).await.err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        assert!(
            error.to_string().contains(&format!("and cannot connect through proxy http://{address}")),
            "{error}"
        );
    }
}
