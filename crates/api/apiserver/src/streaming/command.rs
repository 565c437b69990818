//! Connects a client to an exec or attach session.

use std::future::Future;

use apimachinery::status::Status;
use tokio_util::sync::CancellationToken;
use tunnel::node_streams::{ExecSession, StreamOptions};

use super::outcome;
use super::upgrade::Upgrade;
use super::{spdy_command, websocket};
use crate::endpoints::respond::ApiResponse;

/// Accepts the upgrade, then starts the session and streams its I/O.
pub(crate) fn command(
    upgrade: Upgrade,
    streams: StreamOptions,
    session: impl Future<Output = Result<ExecSession, Status>> + Send + 'static,
    shutdown: CancellationToken,
) -> ApiResponse {
    let session = async { session.await.unwrap_or_else(outcome::failed_session) };
    let (is_spdy, protocol) = (upgrade.is_spdy(), upgrade.protocol());
    upgrade.accept(shutdown, async move |io| {
        if is_spdy {
            spdy_command::serve(io, protocol, streams, session).await;
        } else {
            websocket::serve(io, protocol, streams, session).await;
        }
    })
}
