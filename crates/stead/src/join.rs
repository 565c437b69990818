//! `stead join`: adds this host to a cluster as a node, and optionally as a server.

use std::path::Path;

use anyhow::{Result, bail};
use cluster::join::JoinConfig;

use crate::up::{self, Up};

/// Flags of `stead join`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Join {
    /// Server address, as printed by `stead node token` (required on the first start)
    #[arg(value_name = "URL", requires = "token")]
    server: Option<String>,
    /// Join token, as printed by `stead node token`
    #[arg(long, value_name = "TOKEN", requires = "server")]
    token: Option<String>,
    /// Also run the control plane on this node, for high availability
    #[arg(long, requires = "server")]
    control_plane: bool,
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
    }
    let instance = datadir::Instance::find(data_dir);
    let is_server = instance.as_ref().is_ok_and(|instance| instance.is_ha_server());
    if config.is_none() && !is_server && !instance.is_ok_and(|instance| instance.has_joined()) {
        bail!(
            "this machine has not joined yet: run `stead node token` on the server, then run the printed \
             command here"
        );
    }
    let mut up = join.up.clone();
    match (&config, up.server_only_flag()) {
        (Some(config), None) if join.control_plane => up.listen_towards(config.host())?,
        (_, Some("listen")) if join.control_plane || is_server => {}
        (_, Some(flag)) => bail!("--{flag} applies only to the server: omit it here"),
        _ => {}
    }
    up::run(&up, config.as_ref(), data_dir)
}
