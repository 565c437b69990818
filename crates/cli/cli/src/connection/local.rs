//! Selects the data directory for commands that work on one, such as `volume`, `image`, `backup` and `down`.
//!
//! **With a kubeconfig, they never use the directory of another cluster.**

use std::fs;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, bail};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use kube::config::Kubeconfig;
use stead_console::advice::{DEFAULT_DATA_DIR, data_dir_flag};

use super::{Connection, Source, read};
use crate::error::Error;

/// Returns whether two PEM certificates are of the same CA, which may have been renewed.
type SameCa = fn(&str, &str) -> bool;

/// The data directory that a command works on.
#[derive(Debug)]
pub struct LocalTarget {
    /// The data directory. It may not exist.
    pub data_dir: PathBuf,
}

/// The parts of a kubeconfig's context that identify a cluster.
struct SelectedContext {
    server: String,
    ca: String,
}

impl Connection {
    /// Returns `--data-dir`; else the kubeconfig's own directory or the default one, if it belongs to the kubeconfig's
    /// cluster; else, without a kubeconfig, the default one.
    ///
    /// # Errors When the kubeconfig is unusable or selects another cluster. The message explains where to run the
    /// command.
    pub fn local_target(&self, same_ca: SameCa) -> Result<LocalTarget> {
        let target = |data_dir| LocalTarget { data_dir };
        self.reject_conflict()?;
        let files = self.kubeconfig_files();
        if self.data_dir.is_some() || files.is_empty() {
            self.reject_foreign_context(same_ca)?;
            return Ok(target(self.data_dir()));
        }
        let default = PathBuf::from(DEFAULT_DATA_DIR);
        // KUBECONFIG may be exported before the first start, and a damaged file must not prevent `stead down`.
        if let [file] = &files[..]
            && file.ends_with("kubeconfig")
            && Kubeconfig::read_from(file).ok().is_none_or(|config| config.clusters.is_empty())
            && let Some(dir) = file.parent().filter(|dir| *dir == default || is_data_dir(dir))
        {
            return Ok(target(dir.to_owned()));
        }
        let instead = if self.kubeconfig.is_some() { " instead of --kubeconfig" } else { "" };
        let selected = self.selected().map_err(|error| {
            let reason = error.to_string();
            anyhow!(
                "{}: name the data directory with --data-dir{instead}",
                reason.trim_start_matches("error: ")
            )
        })?;
        let matches = |dir: &PathBuf| is_data_dir(dir) && selected.is_cluster_of(dir, same_ca);
        // A file may be a link, as ~/.kube/config often is.
        let parents = files.iter().filter_map(|file| Some(file.canonicalize().ok()?.parent()?.to_owned()));
        if let Some(dir) = parents.chain([default]).find(matches) {
            return Ok(target(dir));
        }
        let fix = match locked_dirs().into_iter().find(matches) {
            Some(dir) => format!("run it again with{}", data_dir_flag(&dir)),
            None => "run it as root on a machine of that cluster, with --data-dir".to_owned(),
        };
        bail!(
            "this command needs the data directory of the kubeconfig's stead ({}): {fix}{instead}",
            selected.server
        )
    }

    /// Returns the data directory in which to start stead. `KUBECONFIG` does not affect it.
    ///
    /// # Errors
    ///
    /// Fails if a flag selects another cluster.
    pub fn data_dir_to_start(&self, same_ca: SameCa) -> Result<PathBuf> {
        let local = Self { data_dir: Some(self.data_dir()), ..self.clone() };
        if local.reject_conflict().is_err() {
            bail!(
                "this command starts stead on this machine: select it with --data-dir, and omit --kubeconfig"
            );
        }
        Ok(local.local_target(same_ca)?.data_dir)
    }

    /// Fails unless `--context` is absent, or is a context of the data directory's own cluster.
    fn reject_foreign_context(&self, same_ca: SameCa) -> Result<()> {
        let Some(context) = &self.context else { return Ok(()) };
        let dir = self.data_dir();
        let config = Kubeconfig::read_from(dir.join("kubeconfig")).unwrap_or_default();
        if !SelectedContext::new(&config, context)
            .is_some_and(|selected| selected.is_cluster_of(&dir, same_ca))
        {
            bail!(
                "--context {context} is not the stead in {}, on which this command would act: omit the flag, or run \
                 the command on a machine of that cluster",
                dir.display()
            );
        }
        Ok(())
    }

    /// Returns whether the user may be another than that of the data directory's own kubeconfig.
    pub fn has_other_credentials(&self, dir: &Path) -> bool {
        let own = dir.join("kubeconfig").canonicalize().ok();
        let is_other = |file: &PathBuf| file.canonicalize().ok() != own;
        self.impersonate.is_some()
            || self.context.is_some()
            || self.data_dir.is_none() && self.kubeconfig_files().iter().any(is_other)
    }

    fn kubeconfig_files(&self) -> Vec<PathBuf> {
        if let Some(file) = &self.kubeconfig {
            return vec![file.clone()];
        }
        let list = std::env::var_os("KUBECONFIG").unwrap_or_default();
        std::env::split_paths(&list).filter(|file| !file.as_os_str().is_empty()).collect()
    }

    fn selected(&self) -> Result<SelectedContext, Error> {
        let config = match self.source()? {
            Source::DataDir(_) => return Err(Error::plain("none of the files in KUBECONFIG exists")),
            Source::File(path) => read(&path, Error::plain)?,
            Source::Environment(config) => *config,
        };
        let context = self.context.as_deref().or(config.current_context.as_deref()).unwrap_or_default();
        SelectedContext::new(&config, context)
            .ok_or_else(|| Error::plain(format!("the kubeconfig has no server for context {context:?}")))
    }
}

impl SelectedContext {
    fn new(config: &Kubeconfig, context: &str) -> Option<Self> {
        let context = config.contexts.iter().find(|named| named.name == context)?.context.as_ref()?;
        let cluster = config.clusters.iter().find(|named| named.name == context.cluster)?.cluster.as_ref()?;
        let inline =
            cluster.certificate_authority_data.as_ref().and_then(|ca| BASE64_STANDARD.decode(ca).ok());
        let ca =
            inline.or_else(|| fs::read(cluster.certificate_authority.as_ref()?).ok()).unwrap_or_default();
        let ca = String::from_utf8(ca).unwrap_or_default();
        Some(Self { server: cluster.server.clone()?, ca })
    }

    /// The CA alone is not enough: a cluster that was restored from a backup has the CA of the original.
    fn is_cluster_of(&self, dir: &Path, same_ca: SameCa) -> bool {
        let config = Kubeconfig::read_from(dir.join("kubeconfig")).unwrap_or_default();
        // Users may have added contexts to this file, or renamed ours.
        let only =
            || Self::new(&config, &config.contexts.first().filter(|_| config.clusters.len() == 1)?.name);
        let Some(local) =
            Self::new(&config, "stead").or_else(only).filter(|local| same_ca(&local.ca, &self.ca))
        else {
            return false;
        };
        let servers = fs::read_to_string(dir.join("servers")).unwrap_or_default();
        servers.lines().chain([local.address()]).any(|server| is_same_server(server, self.address()))
    }

    fn address(&self) -> &str {
        self.server.trim_start_matches("https://").trim_end_matches('/')
    }
}

/// Compares a data directory's `HOST:PORT` with a kubeconfig's.
/// A server that listens on all addresses records loopback.
fn is_same_server(recorded: &str, requested: &str) -> bool {
    let resolve = |address: &str| address.to_socket_addrs().into_iter().flatten().collect::<Vec<_>>();
    let is_local_ip = |ip: IpAddr| !ip.is_loopback() && UdpSocket::bind((ip, 0)).is_ok();
    recorded == requested
        || resolve(recorded).iter().any(|local| {
            let mut same_port = resolve(requested).into_iter().filter(|other| other.port() == local.port());
            same_port
                .any(|other| other.ip() == local.ip() || local.ip().is_loopback() && is_local_ip(other.ip()))
        })
}

fn is_data_dir(dir: &Path) -> bool {
    dir.join("images").is_dir() && dir.join("pki").is_dir()
}

/// Returns the directories whose file `lock` is open in a process that holds a `flock`, as each daemon does.
fn locked_dirs() -> Vec<PathBuf> {
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    let holders =
        locks.lines().filter(|line| line.contains("FLOCK")).filter_map(|line| line.split_whitespace().nth(4));
    let descriptors = holders.filter_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok()).flatten();
    let files = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    files.filter(|file| file.ends_with("lock")).filter_map(|file| file.parent().map(Path::to_owned)).collect()
}
