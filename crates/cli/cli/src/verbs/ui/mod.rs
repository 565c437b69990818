//! `ui`: serves the web UI and proxies the API with the user's credentials.
//!
//! Any client of this server acts as the user. Requests must therefore come from the UI itself ([`access`]), and
//! responses of the API or of pods are never rendered as pages ([`response`]).

mod access;
mod advice;
mod browser;
mod commands;
mod download;
mod files;
mod lines;
mod logs;
mod query;
mod reasons;
mod response;
mod server;
mod tasks;
mod watches;
mod yaml;

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use stead_api::change::{ChangePlan, Hazard};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{LocalSet, spawn_local};

use crate::api::Url;
use crate::error::Error;
use crate::session::Session;
use server::Server;

/// The default port. It is fixed because browsers store settings per origin.
const DEFAULT_PORT: u16 = 7833;
/// The maximum number of concurrent connections; further ones wait in the backlog.
const MAX_CONNECTIONS: usize = 256;
/// The delay after `accept` fails for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Flags of `ui`.
#[derive(Clone, Debug, clap::Args)]
pub struct Ui {
    /// Address to listen on; default: 127.0.0.1:7833, or a free port if that one is in use
    #[arg(long, value_name = "ADDR:PORT", value_parser = address)]
    listen: Option<SocketAddr>,
    /// Allow an address that other machines reach, although the UI has no TLS
    #[arg(long, requires = "listen")]
    allow_unencrypted: bool,
    /// Only print the URL; do not open a browser
    #[arg(long)]
    no_browser: bool,
}

fn address(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().map_err(|_| "write an IP address and a port, like 127.0.0.1:7833")
}

impl Ui {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        session.check_hazards(&self.plan())?;
        session.restrict_stdout()?;
        // Fail early if the server is unreachable or rejects the credentials.
        session.api.get(&Url::new("/version")).await?;
        let listener = self.bind().await?;
        let address = listener.local_addr()?;
        let server = Rc::new(Server::new(session));
        let page = format!("http://{}/?token={}", browser_address(address), server.authenticator.token());
        session.println(&page)?;
        if !self.no_browser {
            browser::open(&page);
        }
        LocalSet::new().run_until(accept(&listener, &server)).await
    }

    fn plan(&self) -> ChangePlan {
        let exposed = self.listen.filter(|address| !address.ip().is_loopback() && !self.allow_unencrypted);
        let hazard = exposed.map(|address| {
            let message = format!(
                "the UI has no TLS, so a reader of the traffic to {address} would get your permissions: omit \
                 --listen and forward the port with `ssh -L {DEFAULT_PORT}:127.0.0.1:{DEFAULT_PORT}`, or"
            );
            Hazard::new("Unencrypted", message).with_choice(&["--allow-unencrypted"], "trusts that network")
        });
        ChangePlan { hazards: Vec::from_iter(hazard), ..ChangePlan::default() }
    }

    async fn bind(&self) -> Result<TcpListener, Error> {
        let default_address = SocketAddr::from(([127, 0, 0, 1], DEFAULT_PORT));
        if self.listen.is_none()
            && let Ok(listener) = TcpListener::bind(default_address).await
        {
            return Ok(listener);
        }
        let address = self.listen.unwrap_or(SocketAddr::new(default_address.ip(), 0));
        TcpListener::bind(address).await.map_err(|error| {
            Error::plain(format!("cannot listen on {address}: {error}; choose another address with --listen"))
        })
    }
}

/// The address that a browser on this machine reaches.
fn browser_address(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::from([127, 0, 0, 1]),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::from([0, 0, 0, 0, 0, 0, 0, 1]),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

/// Serves connections until the program is ended.
async fn accept(listener: &TcpListener, server: &Rc<Server>) -> Result<(), Error> {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return Ok(()) };
        match listener.accept().await {
            Ok((connection, _)) => drop(spawn_local(serve(Rc::clone(server), connection, permit))),
            Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}

/// Serves one connection, holding its permit until it closes.
async fn serve(server: Rc<Server>, connection: TcpStream, permit: OwnedSemaphorePermit) {
    // Disable Nagle's algorithm, which delays small responses.
    let _ = connection.set_nodelay(true);
    let Ok(local) = connection.local_addr() else { return };
    let connection = outbound::KeepAlive::new(connection);
    let service = service_fn(|request| {
        let server = Rc::clone(&server);
        async move { Ok::<_, Infallible>(server.handle(request, local.ip()).await) }
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    let serving = http.timer(TokioTimer::new()).serve_connection(TokioIo::new(connection), service);
    // A client that disconnects is not an error.
    let _ = serving.with_upgrades().await;
    drop(permit);
}
