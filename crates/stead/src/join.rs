//! `stead join`: this machine runs pods for a stead elsewhere, and may become a server besides.
//!
//! [`join_config`] is what `stead node token` prints. With that, [`ca_discovery`] finds out whether the server is the
//! right one, before anything secret is said; [`bootstrap`] gets the node its certificate; [`membership`] keeps it.
//! From then on the machine starts as any other does (`up::worker`), or is given by the others what makes it a server
//! ([`server`]). It asks whichever server answers ([`connector`]).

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
    /// The server's address, as `stead node token` prints it; the first start needs it
    #[arg(value_name = "URL", requires = "token")]
    server: Option<String>,
    /// What `stead node token` prints
    #[arg(long, value_name = "TOKEN", requires = "server")]
    token: Option<String>,
    /// Have the API here, too: any of the servers can then be lost
    #[arg(long, requires = "server")]
    control_plane: bool,
    #[command(flatten)]
    up: Up,
}

/// Joins, or starts a machine again that has joined before.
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
            "this machine has not joined yet: run the line here that `stead node token` prints where the server is"
        );
    }
    let mut up = join.up.clone();
    match (&invitation, up.server_only_flag()) {
        (Some(invitation), None) if join.control_plane => up.listen_towards(invitation.host())?,
        (_, Some("listen")) if join.control_plane || is_server => {}
        (_, Some(flag)) => bail!("--{flag} is for the machine with the API: leave it out here"),
        _ => {}
    }
    up::run(&up, invitation.as_ref(), data_dir)
}
