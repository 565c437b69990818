//! `stead join`: adds this host to a cluster as a node, and optionally as a server or the witness.

use std::path::Path;

use anyhow::{Result, bail};
use cluster::join::JoinConfig;
use cluster::state::recovery::takeover;

use crate::up::{self, Up};

/// Flags of `stead join`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Join {
    /// Server address, as printed by `stead node token` (required on the first start)
    #[arg(value_name = "URL", requires = "token", conflicts_with = "restart")]
    server: Option<String>,
    /// Join token, as printed by `stead node token`
    #[arg(long, value_name = "TOKEN", requires = "server")]
    token: Option<String>,
    /// Also run the control plane on this node, for high availability
    #[arg(long, requires = "server")]
    control_plane: bool,
    /// Only vote in etcd and in fencing, so that two servers fail over automatically; run no pods or API here
    #[arg(long, requires = "server", conflicts_with = "control_plane")]
    witness: bool,
    #[command(flatten)]
    up: Up,
}

/// Joins a cluster, or restarts a node that has already joined.
pub(crate) fn run(join: &Join, data_dir: &Path) -> Result<()> {
    let mut config = match (&join.server, &join.token) {
        (Some(server), Some(token)) => Some(JoinConfig::parse(server, token)?),
        _ => None,
    };
    if let Some(config) = &mut config {
        config.as_server = join.control_plane;
        config.as_witness = join.witness;
    }
    let instance = datadir::Instance::find(data_dir);
    // A service manager may restart the server with its original command line.
    if (config.is_none() || join.control_plane) && instance.as_ref().is_ok_and(takeover::has_taken_over) {
        eprintln!("this server has taken over from the others, so it starts without joining them");
        return up::run(&join.up, None, data_dir);
    }
    let is_server = instance.as_ref().is_ok_and(|instance| instance.is_ha_server());
    if config.is_none() && !is_server && !instance.as_ref().is_ok_and(|instance| instance.has_joined()) {
        bail!(
            "this machine has not joined yet: run `stead node token` on the server, then run the printed \
             command here"
        );
    }
    let mut up = join.up.clone();
    let is_witness = instance.as_ref().is_ok_and(|instance| instance.is_witness());
    if (join.witness && is_server) || (join.control_plane && is_witness) {
        let role = if is_server { "a server" } else { "the witness" };
        bail!(
            "this machine is {role}: to change its role, first remove it with `stead node remove` on a server"
        );
    }
    let listens = join.control_plane || is_server || join.witness || is_witness;
    let is_allowed = |flag: &str| (flag == "listen" && listens) || (flag == "service-cidr" && is_server);
    if let Some(flag) = up.server_only_flags().find(|flag| !is_allowed(flag)) {
        bail!("--{flag} applies only to the server: omit it here");
    }
    if let Some(config) = &config {
        if (join.control_plane || join.witness) && !up.server_only_flags().any(|flag| flag == "listen") {
            up.listen_towards(
                config.host(),
                if join.witness { cluster::witness::PORT } else { up::API_PORT },
            )?;
        }
        if let Ok(instance) = &instance {
            prepare_rejoin(instance, config)?;
        }
    }
    up::run(&up, config.as_ref(), data_dir)
}

/// Switches a joined node to the given server, and stops a daemon that still tries the previous addresses or CA.
fn prepare_rejoin(instance: &datadir::Instance, config: &JoinConfig) -> Result<()> {
    if instance.lock_holder().is_none() {
        cluster::addresses::remove_rules(instance)?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if !runtime.block_on(cluster::join::needs_new_credentials(instance, config))?
        && !runtime.block_on(cluster::join::is_rejoin(instance, config))
    {
        return Ok(());
    }
    if let Some(pid) = crate::stop::terminate(instance)? {
        eprintln!("stopped the running stead (process {pid}) to rejoin; its pods keep running");
    }
    cluster::join::switch_server(instance, config)
}
