//! Who makes up an etcd, and how that is changed: <https://etcd.io/docs/v3.5/op-guide/runtime-configuration/>.
//!
//! Who is new learns first: it gets all data, and its loss stops nothing. Whoever has learnt is made a voter.

use std::sync::Arc;

use bytes::Bytes;

use super::client::Client;
use super::grpc::RpcError;
use super::messages::{MEMBER_ADD, MEMBER_LIST, MEMBER_PROMOTE, MEMBER_REMOVE, MEMBER_UPDATE, RANGE, Range};
use super::wire::{Fields, Message};
use super::{EtcdOptions, OpenEtcdError, prepare};

/// One of those who have the data of an etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Given by etcd when it was added.
    pub id: u64,
    /// Empty until it has started for the first time.
    pub name: String,
    /// Where other members reach it: URLs.
    pub peer_urls: Vec<String>,
    /// Where clients do.
    pub client_urls: Vec<String>,
    /// It has no vote, and refuses most questions.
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

/// Why the members stay as they are.
#[derive(Debug, thiserror::Error)]
#[error("etcd at {endpoints} does not change its members: {reason}")]
pub struct MembersError {
    endpoints: String,
    reason: String,
}

/// The members of an etcd, to be looked at and changed.
pub struct Members(Arc<Client>);

impl Members {
    /// Asks nobody yet.
    ///
    /// # Errors
    /// When a file for TLS cannot be used.
    pub fn new(options: &EtcdOptions) -> Result<Self, OpenEtcdError> {
        Ok(Self(prepare(options)?.0))
    }

    /// All members, as of now or later.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn list(&self) -> Result<Vec<Member>, MembersError> {
        // A member tells what it knows itself (before 3.5 in any case). Once it has answered this, it knows the newest.
        let barrier = Range { from: "/", ..Range::default() }.message();
        let response = self.0.call_sequence(&[(RANGE, &barrier), (MEMBER_LIST, &Message::default())]).await;
        let response = response.map_err(|failure| self.error(&failure))?;
        let members = Fields(response.message).filter(|(field, _)| *field == 2);
        Ok(members.map(|(_, member)| Member::decode(member.bytes())).collect())
    }

    /// Adds a member that is reached there, as a learner. It has to be started then.
    ///
    /// # Errors
    /// When etcd refuses, such as a second learner at once.
    pub async fn add_learner(&self, peer: &str) -> Result<(), MembersError> {
        self.change(MEMBER_ADD, &Message::default().bytes(1, peer.as_bytes()).number(2, 1)).await
    }

    /// Gives a learner its vote.
    ///
    /// # Errors
    /// When etcd refuses, since it has not all data yet.
    pub async fn promote(&self, id: u64) -> Result<(), MembersError> {
        self.change(MEMBER_PROMOTE, &Message::default().number(1, id.cast_signed())).await
    }

    /// Removes a member. Its process ends, and its data is worth nothing any more.
    ///
    /// # Errors
    /// When etcd refuses, since too few would be left of those who run.
    pub async fn remove(&self, id: u64) -> Result<(), MembersError> {
        self.change(MEMBER_REMOVE, &Message::default().number(1, id.cast_signed())).await
    }

    /// Says where a member is reached now.
    ///
    /// # Errors
    /// When etcd refuses.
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
