//! The admin's kubeconfig of a server, `DIR/kubeconfig`.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use apiserver::pki::Pki;
use datadir::{Instance, files};
use informers::Clients;
use parking_lot::{Mutex, MutexGuard};

use crate::join::{self, Membership};

const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps the file in step with the server's certificates and address.
pub struct AdminKubeconfig {
    /// The server's certificates.
    pub pki: Arc<Pki>,
    /// The file's path.
    pub file: PathBuf,
    /// The URL of this server's own listener.
    pub url: String,
    state: Mutex<FileState>,
}

#[derive(Default)]
struct FileState {
    floating: Option<SocketAddr>,
    written: String,
}

impl AdminKubeconfig {
    /// Describes the kubeconfig of the server that local clients reach at `address`. Writes nothing yet.
    pub fn new(instance: &Instance, pki: &Arc<Pki>, address: SocketAddr) -> Arc<Self> {
        let pki = Arc::clone(pki);
        let file = instance.kubeconfig();
        let url = format!("https://{address}");
        Arc::new(Self { pki, file, url, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, FileState> {
        self.state.lock()
    }

    /// Writes the file if it is missing or outdated. Otherwise the user's edits are kept.
    pub fn write(&self) -> Result<()> {
        let mut state = self.state();
        let url = state.floating.map_or_else(|| self.url.clone(), |address| format!("https://{address}"));
        let text = self.pki.kubeconfig(&url, "stead");
        if text != state.written || !self.file.exists() {
            files::replace(&self.file, &text, 0o600)?;
            state.written = text;
        }
        Ok(())
    }

    /// Writes the file with the API's floating address, or with the server's own.
    pub(crate) fn set_floating(&self, address: Option<SocketAddr>) -> Result<()> {
        self.state().floating = address;
        self.write()
    }

    /// Renews the certificates that are due, and updates the file.
    pub fn renew_if_needed(&self) -> Result<()> {
        self.pki.renew_if_needed()?;
        self.write()
    }

    /// Periodically renews the certificates of a server and its node, since the clock may have been changed.
    pub async fn renew(&self, membership: &Membership) -> Infallible {
        loop {
            tokio::time::sleep(RENEWAL_CHECK_INTERVAL).await;
            let renewed = self.renew_if_needed().and_then(|()| membership.reissue_if_expired(&self.pki));
            renewed.unwrap_or_else(|error| tracing::warn!("cannot renew the certificates: {error:#}"));
        }
    }

    /// Returns clients that use the node's certificate for the node, and impersonate the other components.
    pub async fn clients(&self, membership: &Membership) -> Result<Clients> {
        let admin = join::reloading_client(&self.file, &membership.servers).await?;
        let node = format!("system:node:{}", membership.node);
        let client = membership.client.clone();
        Ok(Clients::new(
            move |user| if user == node { client.clone() } else { join::impersonate(&admin, user) },
        ))
    }
}
