//! Introduces the two nodes to each other, and follows the data that they exchange.

use std::net::SocketAddr;

use super::{Node, Phase, Progress, STALL_TIMEOUT, Session, disconnected, outcome, wait};
use crate::Error;
use crate::protocol::{Frame, Introduction, Message, Outcome};

/// The path of a session's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// The nodes are connected to each other.
    Direct,
    /// The leader relays, for this reason.
    Relayed(String),
}

impl Session {
    /// Connects the nodes directly, if either reaches the other's kubelet port at `address_of`. Otherwise the leader
    /// continues to relay, and the call can be repeated later.
    ///
    /// # Errors
    ///
    /// Fails if a node is unavailable.
    pub async fn connect(&mut self, address_of: impl Fn(&str) -> Option<SocketAddr>) -> Result<Route, Error> {
        let phase = std::mem::replace(&mut self.phase, Phase::Broken);
        if phase == Phase::Broken {
            return Err(Error::aborted());
        }
        let mut client = &mut self.source;
        let mut server = &mut self.target;
        let mut reasons = Vec::new();
        while !self.is_direct && reasons.len() < 2 {
            let route = match address_of(&server.name) {
                Some(address) => introduce(client, server, address).await?,
                None => Route::Relayed(format!("node {} has no kubelet port", server.name)),
            };
            match route {
                Route::Direct => self.is_direct = true,
                Route::Relayed(reason) => reasons.push(reason),
            }
            std::mem::swap(&mut client, &mut server);
        }
        self.phase = phase;
        Ok(if self.is_direct { Route::Direct } else { Route::Relayed(reasons.join(", and ")) })
    }
}

async fn introduce(client: &mut Node, server: &mut Node, address: SocketAddr) -> Result<Route, Error> {
    let mut response = step(client, Introduction::Identify).await?;
    if let Frame::Message(Message::Identity(identity)) = response {
        response = step(server, Introduction::Listen(identity)).await?;
    }
    if let Frame::Message(Message::Identity(identity)) = response {
        response = step(client, Introduction::Dial(address, identity)).await?;
    }
    if let Frame::Message(Message::NotConnected(reason)) = response {
        return Ok(Route::Relayed(format!(
            "node {} cannot connect to {address} ({reason:.200})",
            client.name
        )));
    }
    outcome(response)?;
    outcome(step(server, Introduction::Accept).await?).map(|_| Route::Direct)
}

async fn step(node: &mut Node, request: Introduction) -> Result<Frame, Error> {
    node.send(Message::Introduce(request)).await?;
    node.receive().await
}

/// Waits until both nodes are done. Returns the sender's outcome and the size of the records.
pub(super) async fn follow(
    from: &mut Node,
    to: &mut Node,
    progress: &Progress,
) -> Result<(Outcome, u64), Error> {
    let Node { name, reader, .. } = to;
    let mut sending = std::pin::pin!(from.response(progress));
    // The receiver is silent for as long as the sender works.
    let mut receiving = std::pin::pin!(Frame::read(reader));
    let (sent, received) = tokio::select! {
        biased;
        sent = &mut sending => (sent?, outcome(wait(name, STALL_TIMEOUT, receiving).await?)?),
        early = &mut receiving => {
            let received = outcome(early.map_err(|error| disconnected(name, &error))?)?;
            (sending.await?, received)
        }
    };
    Ok((sent, received.received_bytes))
}
