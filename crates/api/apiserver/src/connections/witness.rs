//! A server's record of when self-fencing nodes last contacted it (`planner::fencing`). It needs no store or leader.
//!
//! A node records a contact with `POST /contacts/NODE`, and the leader reads the last one with `GET`.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::ready;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use registry::nodes::node_identity;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::authn::Client;
use crate::pki::Pki;
use crate::user::UserInfo;

/// The lifetime of a connection, which carries one request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A fencing witness.
pub struct Witness {
    pki: Arc<Pki>,
    contacts: Contacts,
}

struct Contacts {
    server: String,
    /// Counts as a contact of every node, because the contacts with an earlier process are unknown.
    started: Instant,
    by_node: Mutex<HashMap<String, Instant>>,
}

impl Witness {
    /// The byte that a client sends before its TLS handshake to reach the witness instead of the API. No TLS record
    /// starts with it.
    pub const PREAMBLE: u8 = b'W';

    /// Creates the witness of the server `name`.
    pub fn new(name: &str, pki: Arc<Pki>) -> Self {
        Self {
            pki,
            contacts: Contacts {
                server: name.to_owned(),
                started: Instant::now(),
                by_node: Mutex::default(),
            },
        }
    }

    /// Serves a connection that starts with [`Self::PREAMBLE`].
    pub async fn serve(&self, mut stream: TcpStream) {
        let serving = async {
            stream.read_u8().await.ok()?;
            let certificates = self.pki.certificates();
            let tls = TlsAcceptor::from(Arc::clone(&certificates.server)).accept(stream).await.ok()?;
            let (chain, now) = (tls.get_ref().1.peer_certificates()?, Timestamp::now());
            let client = Client::from_chain(chain, &*certificates.client_verifier, now);
            if client.is_rejected(now) {
                return None;
            }
            let service = hyper::service::service_fn(|request: Request<Incoming>| {
                ready(Ok::<_, Infallible>(self.contacts.respond(
                    &client.user,
                    request.method(),
                    request.uri().path(),
                )))
            });
            http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(tls), service).await.ok()
        };
        let _ = tokio::time::timeout(TIMEOUT, serving).await;
    }
}

impl Contacts {
    fn respond(&self, user: &UserInfo, method: &Method, path: &str) -> Response<String> {
        let node = path.strip_prefix("/contacts/").unwrap_or_default();
        let mut by_node = self.by_node.lock().unwrap_or_else(PoisonError::into_inner);
        if method == Method::POST && node_identity(user.subject()) == Some(node) {
            by_node.insert(node.to_owned(), Instant::now());
        } else if method != Method::GET || !user.is_master() {
            let mut response = Response::default();
            *response.status_mut() = StatusCode::FORBIDDEN;
            return response;
        }
        let silence = by_node.get(node).unwrap_or(&self.started).elapsed();
        Response::new(json!({"witness": self.server, "silenceMillis": silence.as_millis()}).to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_records_only_its_own_contact() {
        let contacts =
            Contacts { server: "a".to_owned(), started: Instant::now(), by_node: Mutex::default() };
        let status =
            |user, method, path| contacts.respond(&UserInfo::component(user), &method, path).status();
        assert_eq!(status("system:node:b", Method::POST, "/contacts/b"), 200);
        assert_eq!(status("system:node:b", Method::POST, "/contacts/c"), 403);
        assert_eq!(status("system:node:b", Method::GET, "/contacts/c"), 403);
        assert_eq!(status("c", Method::POST, "/contacts/c"), 403);
        assert_eq!(contacts.by_node.lock().unwrap().keys().collect::<Vec<_>>(), ["b"]);
    }
}
