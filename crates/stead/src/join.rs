//! `stead join`: adds this host to a cluster as a node, and optionally as a server.
//!
//! [`join_config`] parses the output of `stead node token`. [`ca_discovery`] uses it to verify the server before any
//! secret is sent. [`bootstrap`] obtains the node's certificate, and [`membership`] stores it. The node then starts
//! like any other (`up::worker`), or receives the credentials that make it a server ([`server`]). Requests go to any
//! reachable server ([`connector`]).

mod bootstrap;
mod ca_discovery;
mod certificate;
mod connector;
mod join_config;
mod membership;
mod server;
#[cfg(test)]
mod tests;

use std::path::Path;

use anyhow::{Result, bail};

pub(crate) use self::bootstrap::bootstrap_node;
pub(crate) use self::connector::{
    Servers, enable_keepalive, impersonate, is_retriable, local_first_client, reloading_client,
};
pub(crate) use self::join_config::JoinConfig;
pub(crate) use self::membership::Membership;
pub(crate) use self::server::{ServerJoinRequest, ServerJoinResponse, become_server, enrol};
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
    let invitation = match (&join.server, &join.token) {
        (Some(server), Some(token)) => Some(JoinConfig::parse(server, token)?),
        _ => None,
    };
    let invitation = invitation.map(|invitation| JoinConfig { as_server: join.control_plane, ..invitation });
    let instance = crate::instance::Instance::find(data_dir);
    let is_server = instance.as_ref().is_ok_and(|instance| instance.is_ha_server());
    if invitation.is_none() && !is_server && !instance.is_ok_and(|instance| instance.has_joined()) {
        bail!(
            "this machine has not joined yet: run `stead node token` on the server, then run the printed \
             command here"
        );
    }
    let mut up = join.up.clone();
    match (&invitation, up.server_only_flag()) {
        (Some(invitation), None) if join.control_plane => up.listen_towards(invitation.host())?,
        (_, Some("listen")) if join.control_plane || is_server => {}
        (_, Some(flag)) => bail!("--{flag} applies only to the server: omit it here"),
        _ => {}
    }
    up::run(&up, invitation.as_ref(), data_dir)
}
