//! What a machine has to know to share the state: the leader says it, and it is kept there.

use std::fs::DirBuilder;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use store::{Candidate, Endpoint, TlsFiles};

use super::etcd_ca::EtcdCa;
use super::flags::Backend;
use super::member::urls;
use super::record::{EtcdMembership, StoreConfig, StoreRecord};
use super::shared_store::StoreConnection;
use super::{State, managed_etcd};
use crate::files;
use crate::instance::Instance;

/// What a new server has to know of the state. It holds keys.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct StoreJoinInfo {
    state: StoreConfig,
    /// What is in the files that the state's record names.
    files: TlsContents,
    /// Only where the servers run etcd themselves.
    etcd: Option<ManagedEtcdInfo>,
    /// How many servers there are with the new one.
    servers: usize,
}

/// What is in the files that it takes to speak TLS with an etcd.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct TlsContents {
    #[serde(rename = "authority")]
    ca: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct ManagedEtcdInfo {
    #[serde(rename = "authority")]
    ca: EtcdCa,
    /// Where clients reach its members.
    members: Vec<String>,
}

impl State {
    /// Lets one more server share the state, and says what it has to know.
    pub(crate) async fn admit(&self, server: &Candidate) -> Result<StoreJoinInfo> {
        let Some(shared_state) = &self.shared else { bail!("this server uses the state alone") };
        let connection = shared_state.active();
        check_reachable(&connection.config.location.backend, &connection.instance)?;
        let mut others = connection.election.admitted().await?;
        others.retain(|known| known.name != server.name);
        let info = StoreJoinInfo { servers: others.len() + 1, ..StoreJoinInfo::build(&connection, &others)? };
        connection.election.admit(server).await?;
        Ok(info)
    }
}

/// Refuses an etcd that only this machine reaches.
pub(super) fn check_reachable(backend: &Backend, instance: &Instance) -> Result<()> {
    if let Backend::Etcd(endpoints) = backend
        && let Some(local) = endpoints.iter().find(|endpoint| is_local(endpoint))
    {
        bail!(
            "other servers cannot reach etcd at {local}: name it as they see it, with `{}`",
            instance.command("store move https://HOST:2379")
        );
    }
    Ok(())
}

/// Whether only this machine reaches it.
fn is_local(endpoint: &Endpoint) -> bool {
    match endpoint {
        Endpoint::Unix(_) => true,
        Endpoint::Tcp { host, .. } => {
            host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        }
    }
}

impl StoreJoinInfo {
    /// To where the state is; these servers share it.
    pub(super) fn build(connection: &StoreConnection, servers: &[Candidate]) -> Result<Self> {
        let mut state = connection.config.clone();
        let tls = std::mem::take(&mut state.location.tls);
        let etcd = match &connection.local_member {
            Some(_) => {
                let addresses = servers.iter().filter_map(|server| server.address.parse().ok());
                let members = addresses.map(|address: SocketAddr| urls(address.ip())[0].clone()).collect();
                Some(ManagedEtcdInfo { ca: EtcdCa::ensure(&connection.instance)?, members })
            }
            None => None,
        };
        Ok(Self { state, files: TlsContents::read(&tls)?, etcd, servers: servers.len() })
    }

    /// The name of the state.
    pub(super) fn name(&self) -> &str {
        &self.state.name
    }

    /// How many share it.
    pub(super) fn servers(&self) -> usize {
        self.servers
    }

    /// Keeps the files that it comes with. Answers where the state is, and what this server knows of the others.
    pub(super) fn save(&self, instance: &Instance) -> Result<(StoreConfig, EtcdMembership)> {
        let Self { mut state, files, etcd, .. } = self.clone();
        let mut shared = EtcdMembership::default();
        if state.location.backend == Backend::Managed {
            let etcd = etcd.context("the invitation does not say where etcd is")?;
            managed_etcd::check_installed()?;
            etcd.ca.save(instance)?;
            shared.other_endpoints = etcd.members;
        } else {
            state.location.tls = files.save(instance, &state.name)?;
        }
        Ok((state, shared))
    }

    /// What whoever adds this server should know.
    pub(crate) fn advice(&self) -> Option<&'static str> {
        let is_pair = self.etcd.is_some() && self.servers == 2;
        is_pair.then_some("a third server makes the state survive the loss of one")
    }
}

impl TlsContents {
    /// Reads them.
    pub(super) fn read(files: &TlsFiles) -> Result<Self> {
        let read = |path: Option<&PathBuf>| {
            let read = |path: &PathBuf| {
                std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
            };
            path.map(read).transpose()
        };
        Ok(Self {
            ca: read(files.ca.as_ref())?,
            certificate: read(files.certificate.as_ref())?,
            key: read(files.key.as_ref())?,
        })
    }

    /// Writes them to files of this stead, for the state of this name.
    pub(super) fn save(&self, instance: &Instance, name: &str) -> Result<TlsFiles> {
        let dir = tls_dir(instance).join(name);
        let save = |name: &str, text: &Option<String>| -> Result<_> {
            let Some(text) = text else { return Ok(None) };
            let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
            created.with_context(|| format!("cannot make {}", dir.display()))?;
            let path = dir.join(name);
            files::replace(&path, text, 0o600)?;
            Ok(Some(path))
        };
        Ok(TlsFiles {
            ca: save("ca.crt", &self.ca)?,
            certificate: save("client.crt", &self.certificate)?,
            key: save("client.key", &self.key)?,
        })
    }
}

/// Where the files are that come with an invitation.
fn tls_dir(instance: &Instance) -> PathBuf {
    instance.dir.join("pki/store")
}

/// Removes them.
pub(super) fn remove(instance: &Instance) -> Result<()> {
    volumes::tear_down(&tls_dir(instance))?;
    Ok(())
}

/// Removes those of other states than the one of this name.
pub(super) fn remove_stale(instance: &Instance, name: &str) {
    for entry in std::fs::read_dir(tls_dir(instance)).into_iter().flatten().flatten() {
        if entry.file_name() != name {
            let _ = volumes::tear_down(&entry.path());
        }
    }
}

/// Keeps what an invitation says, so that this machine's next start shares the state.
pub(crate) fn accept(instance: &Instance, info: &StoreJoinInfo) -> Result<()> {
    let (state, shared) = info.save(instance)?;
    StoreRecord { state, remnants: Vec::new(), shared: Some(shared) }.write(instance)
}
