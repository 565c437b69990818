//! The instance to check: its settings and role, as the next start would resolve them.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::{Result, bail};
use cluster::advertise::{advertise_ip, default_ip};
use cluster::settings::{EffectiveSettings, Settings};
use cluster::state::{self, etcd_version};
use cluster::{dual_stack, lost_keys};
use datadir::{Instance, data_disk};
use kube::config::Kubeconfig;
use network::Protocol;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use stead_console::format_error;

use crate::facts::{NEEDS_ROOT, Observed, Role};
use crate::gather::with_timeout;
use crate::{Check, Validator};

#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) instance: Instance,
    pub(crate) role: Role,
    /// Only the flags and defaults, if the other sources are unusable.
    pub(crate) settings: Settings,
    pub(crate) start_errors: Observed<Vec<String>>,
    /// Missing if the settings are unknown.
    pub(crate) network: Observed<network::Config>,
    /// False if the cluster will assign the pod CIDR when the node joins.
    pub(crate) is_pod_cidr_known: bool,
    /// The pod CIDR of the last start.
    pub(crate) saved_pod_cidr: Option<network::Ipv4Cidr>,
    /// `None` until the node has joined a cluster.
    pub(crate) is_dual_stack: Option<bool>,
    pub(crate) has_etcd_ports: bool,
    pub(crate) pid: Option<i32>,
    pub(crate) node_name: Option<String>,
    /// Set if an API should respond: stead runs, or the cluster has other servers.
    pub(crate) kubeconfig: Option<Observed<Kubeconfig>>,
    /// The known servers, as `host:port`.
    pub(crate) servers: Vec<String>,
}

impl Target {
    pub(crate) async fn resolve(check: &Check, dir: &Path, validator: Validator) -> Self {
        let unread = Self {
            instance: Instance { dir: dir.to_owned(), id: String::new() },
            role: check.role.unwrap_or(Role::Single),
            settings: check.settings.clone(),
            start_errors: Err(format!("reading {} timed out", dir.display())),
            network: Err("needs the settings".to_owned()),
            is_pod_cidr_known: false,
            saved_pod_cidr: None,
            is_dual_stack: None,
            has_etcd_ports: false,
            pid: None,
            node_name: None,
            kubeconfig: None,
            servers: Vec::new(),
        };
        let (target, role) = (unread.clone(), check.role);
        with_timeout(move || target.read(role, validator)).await.unwrap_or(unread)
    }

    fn read(mut self, role: Option<Role>, validator: Validator) -> Self {
        let instance = Instance::at(&self.instance.dir);
        let current = match instance.role() {
            datadir::Role::Server => Role::Server,
            datadir::Role::Worker | datadir::Role::Witness => Role::Worker,
            datadir::Role::New | datadir::Role::Standalone | datadir::Role::Survivor => Role::Single,
        };
        self.role = role.unwrap_or(current);
        self.pid = instance.lock_holder();
        self.node_name = instance.node_name().ok().flatten();
        self.servers = instance.servers().unwrap_or_default();
        // A parser's error could quote a key.
        let unreadable = |_| format!("cannot read {}", instance.kubeconfig().display());
        self.kubeconfig = (self.pid.is_some() || current != Role::Single)
            .then(|| Kubeconfig::read_from(instance.kubeconfig()).map_err(unreadable));
        self.instance = instance;
        let is_denied = |error: &std::io::Error| {
            error.kind() == ErrorKind::PermissionDenied && !nix::unistd::geteuid().is_root()
        };
        let result = match std::fs::read_dir(self.instance.dir.join("pki")) {
            Err(error) if is_denied(&error) => Err(error.into()),
            _ => self.read_settings(validator),
        };
        self.start_errors = match result {
            Ok(errors) => Ok(errors.iter().map(format_error).collect()),
            Err(error) if error.downcast_ref().is_some_and(is_denied) => {
                (self.network, self.kubeconfig) = (Err(NEEDS_ROOT.to_owned()), None);
                Err(NEEDS_ROOT.to_owned())
            }
            Err(error) => Ok(vec![format_error(&error)]),
        };
        self
    }

    /// Returns the errors that prevent a start but not the other checks.
    fn read_settings(&mut self, validator: Validator) -> Result<Vec<anyhow::Error>> {
        let instance = &self.instance;
        let mut effective = EffectiveSettings::resolve(&self.settings.raw, &instance.dir, &[])?;
        if self.role == Role::Server
            && !effective.settings.raw.has("listen")
            && let Some(address) = default_ip()
        {
            // `stead join --control-plane` listens at the address that leads to the server.
            effective.settings.listen.set_ip(address);
        }
        self.settings = effective.settings.clone();
        let (settings, is_worker, is_shared) =
            (&self.settings, self.role == Role::Worker, self.role == Role::Server);
        self.is_pod_cidr_known = self.role == Role::Single || effective.is_pod_cidr_known();
        self.saved_pod_cidr = instance.pod_cidr()?;
        let is_new = instance.role() == datadir::Role::New;
        let has_ipv6 = instance.service_cidr_v6()?.or(settings.service_cidr.v6).is_some();
        self.is_dual_stack = (!is_new || self.role == Role::Single)
            .then(|| has_ipv6 || (is_new && dual_stack::is_default(settings)));
        let tcp = [instance.dns_port(), settings.kubelet_port]
            .into_iter()
            .chain(self.listen().map(|listen| listen.port()));
        let ports = tcp
            .filter(|port| *port != 0)
            .map(|port| (Protocol::Tcp, port))
            .chain([(Protocol::Udp, instance.dns_port())]);
        let mut config =
            instance.network(settings.pod_cidr.v4, effective.is_service_cidr_chosen(), ports.collect())?;
        if self.role == Role::Single {
            config.service_cidr = Some(settings.service_cidr.v4);
        }
        self.network = Ok(config);
        let needs_etcd = !is_worker && state::needs_managed_etcd(instance, &settings.store, is_shared)?;
        self.has_etcd_ports = needs_etcd && is_shared;
        let results = [
            data_disk::check(&instance.dir),
            instance.reject_incomplete(),
            if is_worker { Ok(()) } else { check_audit_log(settings) },
            lost_keys::check(instance, false).map(drop),
            // A running stead may have another PATH.
            if needs_etcd
                && (self.pid.is_none() || !instance.etcd_data().exists() || etcd_version::installed().is_ok())
            {
                etcd_version::check_installed(&instance.etcd_data(), is_shared)
            } else {
                Ok(())
            },
        ];
        Ok(results
            .into_iter()
            .filter_map(Result::err)
            .chain(validator(&effective, instance, is_worker))
            .collect())
    }

    /// Returns the API's address, unless this is a worker.
    pub(crate) fn listen(&self) -> Option<SocketAddr> {
        (self.role != Role::Worker).then_some(self.settings.listen)
    }

    /// Returns the address at which other nodes reach this one, if they can.
    pub(crate) fn node_ip(&self) -> Option<IpAddr> {
        let server = self.servers.iter().find_map(|server| server.parse::<SocketAddr>().ok());
        self.settings.node_ip.or_else(|| match self.listen() {
            Some(listen) => advertise_ip(listen),
            None => server.and_then(network::address_towards).or_else(default_ip),
        })
    }
}

/// Fails if root could not write the file of `--audit-log-path`. Unlike a start, this does not create it.
fn check_audit_log(settings: &Settings) -> Result<()> {
    let paths = settings.raw.values().get("audit-log-path").into_iter().flatten().map(Path::new);
    for path in paths.filter(|path| path.is_absolute()) {
        let nearest = path
            .ancestors()
            .map(|path| access(path, Access::WRITE_OK))
            .find(|result| *result != Err(Errno::NOENT));
        let error = if path.is_dir() { Some(Errno::ISDIR) } else { nearest.and_then(Result::err) };
        if let Some(error) = error.filter(|error| *error != Errno::ACCESS) {
            bail!(
                "cannot write the audit log {}: {error}; choose another file with --audit-log-path",
                path.display()
            );
        }
    }
    Ok(())
}
