//! `proxy`: serves the API on a local port, with the user's credentials (`k8s.io/kubectl/pkg/proxy`).

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use http::header::HOST;
use http::uri::PathAndQuery;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube::client::Body;
use percent_encoding::percent_decode_str;
use regex::RegexSet;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Semaphore;

use crate::error::Error;
use crate::gateway::{error_response, forward_request, without_port};
use crate::session::Session;

/// The maximum number of concurrent connections; further ones wait in the backlog.
const MAX_CONNECTIONS: usize = 1024;
/// The maximum request body size. Requests that are proxied to pods can be larger than API objects.
const MAX_BODY: usize = 1 << 30;

/// Flags of `proxy`.
#[derive(Clone, Debug, clap::Args)]
pub struct Proxy {
    /// Address to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    address: IpAddr,
    /// The port; 0 chooses a free one
    #[arg(short = 'p', long, value_name = "PORT", default_value_t = 8001)]
    port: u16,
    /// Listen on this Unix socket instead
    #[arg(short = 'u', long, value_name = "PATH")]
    unix_socket: Option<PathBuf>,
    /// Path prefix of the API
    #[arg(long, value_name = "PATH", default_value = "/")]
    api_prefix: String,
    /// Accepted Host headers, as regular expressions
    #[arg(
        long,
        value_name = "REGEX,…",
        value_delimiter = ',',
        default_value = r"^localhost$,^127\.0\.0\.1$,^\[::1\]$"
    )]
    accept_hosts: Vec<String>,
    /// Accepted paths, as regular expressions
    #[arg(long, value_name = "REGEX,…", value_delimiter = ',', default_value = "^.*")]
    accept_paths: Vec<String>,
    /// Rejected paths, as regular expressions
    #[arg(
        long,
        value_name = "REGEX,…",
        value_delimiter = ',',
        default_value = "^/api/.*/pods/.*/exec,^/api/.*/pods/.*/attach"
    )]
    reject_paths: Vec<String>,
    /// Rejected methods, as regular expressions
    #[arg(long, value_name = "REGEX,…", value_delimiter = ',', default_value = "^$")]
    reject_methods: Vec<String>,
    /// Accept all requests: anyone who can reach the port gets your permissions
    #[arg(long)]
    disable_filter: bool,
}

/// The hosts, paths and methods that the proxy accepts.
struct Filter {
    accept_hosts: RegexSet,
    accept_paths: RegexSet,
    reject_paths: RegexSet,
    reject_methods: RegexSet,
}

impl Filter {
    fn accepts(&self, method: &str, path: &str, host: &str) -> bool {
        let path = &normalize_path(path);
        !self.reject_paths.is_match(path)
            && !self.reject_methods.is_match(method)
            && self.accept_paths.is_match(path)
            && self.accept_hosts.is_match(host)
    }
}

/// Normalizes a path as the server does, so that other encodings cannot bypass the filter.
fn normalize_path(path: &str) -> String {
    let path = percent_decode_str(path).decode_utf8_lossy();
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let end = if path.ends_with('/') && !parts.is_empty() { "/" } else { "" };
    format!("/{}{end}", parts.join("/"))
}

/// The state shared by all connections.
struct Server {
    client: kube::Client,
    filter: Option<Filter>,
    /// The API prefix, without a trailing slash.
    prefix: String,
}

impl Proxy {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        if self.disable_filter && self.unix_socket.is_none() {
            session.eprintln(
                "Request filter disabled, your proxy is vulnerable to XSRF attacks, please be cautious",
            )?;
        }
        let server = Arc::new(Server {
            client: session.api.client().clone(),
            filter: if self.disable_filter { None } else { Some(self.filter()?) },
            prefix: self.api_prefix.trim_end_matches('/').to_owned(),
        });
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        if let Some(path) = &self.unix_socket {
            let listener =
                UnixListener::bind(path).map_err(|error| cannot_listen(&path.display(), &error))?;
            session.println(format!("Starting to serve on {}", path.display()))?;
            loop {
                let permit = Arc::clone(&permits).acquire_owned().await;
                let (connection, _) = listener.accept().await?;
                tokio::spawn(serve(Arc::clone(&server), connection, permit));
            }
        }
        let address = SocketAddr::new(self.address, self.port);
        let listener = TcpListener::bind(address).await.map_err(|error| cannot_listen(&address, &error))?;
        session.println(format!("Starting to serve on {}", listener.local_addr()?))?;
        loop {
            let permit = Arc::clone(&permits).acquire_owned().await;
            let (connection, _) = listener.accept().await?;
            tokio::spawn(serve(Arc::clone(&server), outbound::KeepAlive::new(connection), permit));
        }
    }

    fn filter(&self) -> Result<Filter, Error> {
        let set = |flag: &str, words: &[String]| {
            RegexSet::new(words).map_err(|error| Error::plain(format!("--{flag}: {error}")))
        };
        Ok(Filter {
            accept_hosts: set("accept-hosts", &self.accept_hosts)?,
            accept_paths: set("accept-paths", &self.accept_paths)?,
            reject_paths: set("reject-paths", &self.reject_paths)?,
            reject_methods: set("reject-methods", &self.reject_methods)?,
        })
    }
}

fn cannot_listen(address: &dyn std::fmt::Display, error: &std::io::Error) -> Error {
    Error::plain(format!("cannot listen on {address}: {error}; choose another with --port or --unix-socket"))
}

/// Serves one connection, holding `permit` until it closes.
async fn serve<P>(
    server: Arc<Server>,
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    permit: P,
) {
    let service = service_fn(|request| {
        let server = Arc::clone(&server);
        async move { Ok::<_, Infallible>(server.handle(request).await) }
    });
    let serving =
        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(connection), service);
    // A client that disconnects is not an error.
    let _ = serving.with_upgrades().await;
    drop(permit);
}

impl Server {
    async fn handle(&self, request: Request<Incoming>) -> Response<Body> {
        let (method, path) = (request.method().as_str(), request.uri().path());
        let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let Some(relative) = path.strip_prefix(&*self.prefix).filter(|relative| relative.starts_with('/'))
        else {
            return error_response(StatusCode::NOT_FOUND, "404 page not found");
        };
        if self.filter.as_ref().is_some_and(|filter| !filter.accepts(method, relative, without_port(host))) {
            return error_response(StatusCode::FORBIDDEN, "Forbidden");
        }
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        match PathAndQuery::try_from(format!("{relative}{query}")) {
            Ok(path) => forward_request(&self.client, request, path.into(), MAX_BODY).await,
            Err(error) => error_response(StatusCode::BAD_REQUEST, &error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestArgs {
        #[command(flatten)]
        proxy: Proxy,
    }

    #[test]
    fn default_filter_rejects_other_hosts_and_exec() {
        let filter = TestArgs::parse_from(["proxy"]).proxy.filter().expect("a filter");
        let check = |path: &str, host: &str, expect: bool| {
            assert_eq!(filter.accepts("GET", path, without_port(host)), expect, "{host} {path}");
        };
        check("/api/v1/pods", "localhost:8001", true);
        check("/api/v1/pods", "127.0.0.1", true);
        check("/api/v1/pods", "[::1]:8001", true);
        check("/api/v1/pods", "example.com", false);
        check("/api/v1/namespaces/a/pods/p/exec", "localhost", false);
        check("/api/v1/namespaces/a/pods/p/log", "localhost", true);
        for hidden in [
            "/api/v1/namespaces/a/pods/p/%65xec",
            "//api/v1/namespaces/a//pods/p/exec",
            "/%61pi/v1/pods/p/attach",
        ] {
            check(hidden, "localhost", false);
        }
    }
}
