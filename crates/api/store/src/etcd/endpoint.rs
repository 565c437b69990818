//! The endpoints of etcd members, and connections to them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use super::grpc::{Connection, Driver};

/// etcd's default client port.
const DEFAULT_PORT: u16 = 2379;
/// The HTTP/2 flow-control window in bytes, large enough that a listing does not stall.
const WINDOW_BYTES: u32 = 8 << 20;
/// The interval between keepalive pings. etcd disconnects clients that ping more often than every 5 s.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(6);
/// The timeout for a ping response.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The address of a member: `https://HOST:PORT`, `http://HOST:PORT`, or `unix://PATH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// A TCP endpoint.
    Tcp {
        /// A hostname or IP address. IPv6 addresses have no brackets.
        host: String,
        /// The port.
        port: u16,
        /// Whether the endpoint uses TLS.
        is_secure: bool,
    },
    /// A socket on this machine.
    Unix(PathBuf),
}

/// The endpoints of an etcd cluster. Updates are visible to all clones.
#[derive(Clone, Debug)]
pub struct Endpoints(Arc<RwLock<Arc<[Endpoint]>>>);

impl From<Vec<Endpoint>> for Endpoints {
    /// `members` must not be empty.
    fn from(members: Vec<Endpoint>) -> Self {
        Self(Arc::new(RwLock::new(members.into())))
    }
}

impl Endpoints {
    /// Replaces the endpoints. `members` must not be empty.
    pub fn set(&self, members: Vec<Endpoint>) {
        *self.0.write().expect("nothing panics under this lock") = members.into();
    }

    /// Returns the current endpoints.
    pub fn current(&self) -> Arc<[Endpoint]> {
        self.0.read().expect("nothing panics under this lock").clone()
    }
}

impl fmt::Display for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<String> = self.current().iter().map(ToString::to_string).collect();
        f.write_str(&members.join(", "))
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(path) = text.strip_prefix("unix://").filter(|path| !path.is_empty()) {
            return Ok(Self::Unix(path.into()));
        }
        let invalid = || format!("{text:?} is not a valid etcd endpoint: write https://HOST:{DEFAULT_PORT}");
        let uri: http::Uri = text.parse().map_err(|_| invalid())?;
        let is_secure = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(invalid()),
        };
        if !matches!(uri.path(), "" | "/") {
            return Err(invalid());
        }
        let host = uri.host().filter(|host| !host.is_empty()).ok_or_else(invalid)?;
        let host = host.trim_matches(['[', ']']).to_owned();
        Ok(Self::Tcp { host, port: uri.port_u16().unwrap_or(DEFAULT_PORT), is_secure })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, port, is_secure } => {
                let (s, host) = (if *is_secure { "s" } else { "" }, Bracketed(host));
                write!(f, "http{s}://{host}:{port}")
            }
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// Formats a host for a URL, with brackets around IPv6 addresses.
struct Bracketed<'a>(&'a str);

impl fmt::Display for Bracketed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.contains(':') { write!(f, "[{}]", self.0) } else { f.write_str(self.0) }
    }
}

/// The PEM files for TLS with etcd, like kube-apiserver's `--etcd-cafile`, `--etcd-certfile` and `--etcd-keyfile`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CA certificate that verifies etcd.
    pub ca: Option<PathBuf>,
    /// The client certificate, if etcd requires one.
    pub certificate: Option<PathBuf>,
    /// The client key.
    pub key: Option<PathBuf>,
}

impl TlsFiles {
    /// Builds the TLS client configuration.
    ///
    /// # Errors
    ///
    /// Fails with the path of a missing or invalid file.
    pub(super) fn load(&self) -> Result<Arc<ClientConfig>, String> {
        let Some(ca) = &self.ca else {
            return Err("specify the file with etcd's CA certificate".to_owned());
        };
        let mut roots = tls::CaBundle::new(Vec::new());
        for certificate in certificates(ca)? {
            roots.add(certificate).map_err(|error| format!("{}: {error}", ca.display()))?;
        }
        let config = roots.into_client_builder().map_err(|error| error.to_string())?;
        let mut config = match (&self.certificate, &self.key) {
            (None, None) => config.with_no_client_auth(),
            (Some(certificate), Some(key)) => {
                let private_key = PrivateKeyDer::from_pem_file(key)
                    .map_err(|error| format!("{} holds no key: {error}", key.display()))?;
                let identity = config.with_client_auth_cert(certificates(certificate)?, private_key);
                identity.map_err(|error| {
                    format!("{} and {} do not belong together: {error}", certificate.display(), key.display())
                })?
            }
            _ => return Err("a client certificate requires its key: specify both files".to_owned()),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }
}

/// TLS settings that are read again for each connection, so that renewed files need no restart.
#[derive(Clone)]
pub(super) struct Tls {
    files: TlsFiles,
    initial: Arc<ClientConfig>,
}

impl Tls {
    pub(super) fn load(files: &TlsFiles) -> Result<Self, String> {
        Ok(Self { initial: files.load()?, files: files.clone() })
    }

    /// Falls back to the initial settings while the files are being replaced.
    fn current(&self) -> Arc<ClientConfig> {
        self.files.load().unwrap_or_else(|_| Arc::clone(&self.initial))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let no_certificate = |detail: String| format!("{} holds no certificate{detail}", path.display());
    let parsed = CertificateDer::pem_file_iter(path).map_err(|error| no_certificate(format!(": {error}")))?;
    let parsed: Vec<_> =
        parsed.collect::<Result<_, _>>().map_err(|error| no_certificate(format!(": {error}")))?;
    if parsed.is_empty() { Err(no_certificate(String::new())) } else { Ok(parsed) }
}

impl Endpoint {
    /// Opens a new connection.
    pub(super) async fn connect(&self, tls: Option<&Tls>) -> Result<Connection, String> {
        match self {
            Self::Unix(path) => {
                let stream = UnixStream::connect(path).await.map_err(|error| error.to_string())?;
                handshake(stream, "http://localhost").await
            }
            Self::Tcp { host, port, is_secure } => {
                let stream =
                    TcpStream::connect((host.as_str(), *port)).await.map_err(|error| error.to_string())?;
                // Requests are small and latency-sensitive.
                stream.set_nodelay(true).map_err(|error| error.to_string())?;
                let origin = self.to_string();
                let Some(tls) = tls.filter(|_| *is_secure) else { return handshake(stream, &origin).await };
                let name = ServerName::try_from(host.clone()).map_err(|error| error.to_string())?;
                let stream = TlsConnector::from(tls.current()).connect(name, stream).await;
                handshake(stream.map_err(|error| error.to_string())?, &origin).await
            }
        }
    }
}

async fn handshake<S>(stream: S, origin: &str) -> Result<Connection, String>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (sender, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(|error| error.to_string())?;
    // If the connection fails, pending calls receive the error.
    let driver = Driver(tokio::spawn(async move { drop(connection.await) }));
    Ok(Connection::new(sender, origin.parse::<http::Uri>().map_err(|error| error.to_string())?, driver))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_parsed_in_etcd_format() {
        for text in ["https://10.0.0.1:2379", "http://[::1]:4001", "unix:///run/etcd.sock"] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), text);
        }
        let without_port: Endpoint = "https://etcd-1.example/".parse().unwrap();
        assert_eq!(without_port.to_string(), "https://etcd-1.example:2379");
        for text in ["10.0.0.1:2379", "https://", "ftp://a:1", "https://a:1/v3", "unix://", ""] {
            let message = text.parse::<Endpoint>().unwrap_err();
            assert!(message.ends_with("write https://HOST:2379"), "{message}");
        }
    }

    #[test]
    fn invalid_certificate_error_includes_path() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ca.crt");
        let load = |certificate: Option<PathBuf>| {
            let files = TlsFiles { ca: Some(file.clone()), certificate, key: None };
            files.load().unwrap_err()
        };
        assert!(load(None).starts_with(&format!("{} holds no certificate: ", file.display())));
        std::fs::write(&file, "nothing\n").unwrap();
        assert_eq!(load(None), format!("{} holds no certificate", file.display()));
        assert!(TlsFiles::default().load().unwrap_err().contains("etcd's CA certificate"));
    }
}
