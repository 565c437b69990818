//! An HTTPS client that verifies the server against the cluster's CA, and leaves responses undecoded.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::harness::{Stead, TIMEOUT_SECS};

#[derive(Clone, Copy)]
pub(crate) enum Credentials<'a> {
    None,
    Token(&'a str),
    /// The server's current admin certificate.
    Admin,
    /// A certificate and its key in one PEM text.
    Certificate(&'a str),
}

#[derive(Debug)]
pub(crate) struct Response {
    /// The status line and the headers.
    pub(crate) head: String,
    pub(crate) body: String,
}

pub(crate) struct Scraper {
    address: SocketAddr,
    config: Arc<ClientConfig>,
    authorization: String,
}

/// Returns a server's admin certificate and key.
pub(crate) fn admin_pem(server: &Stead) -> String {
    ["pki/admin.crt", "pki/admin.key"]
        .map(|file| std::fs::read_to_string(server.dir().join(file)).unwrap())
        .concat()
}

impl Scraper {
    /// Creates a client of `address` that trusts only the current CA of `server`.
    pub(crate) fn new(server: &Stead, address: &str, credentials: Credentials<'_>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(server.dir().join("pki/ca.crt")).unwrap()).unwrap();
        let builder = ClientConfig::builder_with_provider(Arc::new(tls::provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let (config, authorization) = match credentials {
            Credentials::None => (builder.with_no_client_auth(), String::new()),
            Credentials::Token(token) => {
                (builder.with_no_client_auth(), format!("Authorization: Bearer {}\r\n", token.trim()))
            }
            Credentials::Admin => {
                return Self::new(server, address, Credentials::Certificate(&admin_pem(server)));
            }
            Credentials::Certificate(pem) => {
                let chain = vec![CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()];
                let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap();
                (builder.with_client_auth_cert(chain, key).unwrap(), String::new())
            }
        };
        Self { address: address.parse().unwrap(), config: Arc::new(config), authorization }
    }

    /// Requests `path` on a new connection. Each line of `headers` ends in CRLF.
    pub(crate) fn get(&self, path: &str, headers: &str) -> io::Result<Response> {
        let socket = TcpStream::connect(self.address)?;
        socket.set_read_timeout(Some(Duration::from_secs(TIMEOUT_SECS)))?;
        let tls = ClientConnection::new(Arc::clone(&self.config), self.address.ip().into()).unwrap();
        let (mut stream, mut bytes) = (StreamOwned::new(tls, socket), Vec::new());
        stream.write_all(format!("GET {path} HTTP/1.0\r\n{}{headers}\r\n", self.authorization).as_bytes())?;
        stream.read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(Response { head: head.to_owned(), body: body.to_owned() })
    }

    /// Returns the status code for `path`.
    pub(crate) fn status(&self, path: &str) -> u16 {
        self.get(path, "").expect("a response").head.split(' ').nth(1).unwrap().parse().unwrap()
    }
}
