//! Lists and changes etcd's members: <https://etcd.io/docs/v3.5/op-guide/runtime-configuration/>.
//!
//! A new member starts as a learner, which receives all data but does not affect the quorum. It is promoted to a voter
//! once it has caught up.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::client::Client;
use super::grpc::RpcError;
use super::messages::{
    MEMBER_ADD, MEMBER_LIST, MEMBER_PROMOTE, MEMBER_REMOVE, MEMBER_UPDATE, RANGE, Range, STATUS,
};
use super::wire::{Fields, Message};
use super::{Endpoint, EtcdOptions, OpenEtcdError, prepare};

/// The timeout for a member's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// A member of an etcd cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The ID that etcd assigned.
    pub id: u64,
    /// The member's name, empty until its first start.
    pub name: String,
    /// The peer URLs.
    pub peer_urls: Vec<String>,
    /// The client URLs.
    pub client_urls: Vec<String>,
    /// Whether the member is a learner, which has no vote and rejects most requests.
    pub is_learner: bool,
}

impl Member {
    fn decode(message: Bytes) -> Self {
        let mut member = Self::default();
        for (field, value) in Fields(message) {
            match field {
                1 => member.id = value.number().cast_unsigned(),
                2 => member.name = String::from_utf8_lossy(&value.bytes()).into(),
                3 => member.peer_urls.push(String::from_utf8_lossy(&value.bytes()).into()),
                4 => member.client_urls.push(String::from_utf8_lossy(&value.bytes()).into()),
                5 => member.is_learner = value.number() != 0,
                _ => {}
            }
        }
        member
    }
}

/// The error of a membership request.
#[derive(Debug, thiserror::Error)]
#[error("membership request to etcd at {endpoints} failed: {reason}")]
pub struct MembersError {
    endpoints: String,
    reason: String,
}

/// A client for etcd's membership API.
pub struct Members(Arc<Client>);

impl Members {
    /// Creates the client without connecting.
    ///
    /// # Errors
    ///
    /// Fails if a TLS file is unusable.
    pub fn new(options: &EtcdOptions) -> Result<Self, OpenEtcdError> {
        Ok(Self(prepare(options)?.0))
    }

    /// Lists the members, as of the call or later.
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable.
    pub async fn list(&self) -> Result<Vec<Member>, MembersError> {
        // A member lists its local view (always, before 3.5). A preceding linearizable read ensures that it is current.
        let barrier = Range { from: "/", ..Range::default() }.message();
        let response = self.0.call_sequence(&[(RANGE, &barrier), (MEMBER_LIST, &Message::default())]).await;
        let response = response.map_err(|failure| self.error(&failure))?;
        let members = Fields(response.message).filter(|(field, _)| *field == 2);
        Ok(members.map(|(_, member)| Member::decode(member.bytes())).collect())
    }

    /// Returns whether the member at `endpoint` responds, has a leader and reports no alarm. Learners support this too.
    pub async fn is_healthy(&self, endpoint: &Endpoint) -> bool {
        let status = self.0.call_member(endpoint, STATUS, &Message::default(), STATUS_TIMEOUT).await;
        // Field 8 is `StatusResponse.errors`.
        status.is_ok_and(|status| Fields(status).all(|(field, _)| field != 8))
    }

    /// Adds a learner with this peer URL. It must be started afterwards.
    ///
    /// # Errors
    ///
    /// Fails if etcd rejects the change, for example for a second learner.
    pub async fn add_learner(&self, peer: &str) -> Result<(), MembersError> {
        self.change(MEMBER_ADD, &Message::default().bytes(1, peer.as_bytes()).number(2, 1)).await
    }

    /// Promotes a learner to a voter.
    ///
    /// # Errors
    ///
    /// Fails if the learner has not caught up yet.
    pub async fn promote(&self, id: u64) -> Result<(), MembersError> {
        self.change(MEMBER_PROMOTE, &Message::default().number(1, id.cast_signed())).await
    }

    /// Removes a member. Its process exits, and its data becomes unusable.
    ///
    /// # Errors
    ///
    /// Fails if too few running members would remain.
    pub async fn remove(&self, id: u64) -> Result<(), MembersError> {
        self.change(MEMBER_REMOVE, &Message::default().number(1, id.cast_signed())).await
    }

    /// Updates a member's peer URL.
    ///
    /// # Errors
    ///
    /// Fails if etcd rejects the change.
    pub async fn update_peer_url(&self, id: u64, peer: &str) -> Result<(), MembersError> {
        let id = Message::default().number(1, id.cast_signed());
        self.change(MEMBER_UPDATE, &id.bytes(2, peer.as_bytes())).await
    }

    async fn change(&self, method: &str, message: &Message) -> Result<(), MembersError> {
        self.0.call(method, message).await.map(drop).map_err(|failure| self.error(&failure))
    }

    fn error(&self, failure: &RpcError) -> MembersError {
        MembersError { endpoints: self.0.describe_endpoints(), reason: failure.to_string() }
    }
}
