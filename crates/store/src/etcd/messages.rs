//! The requests and responses of etcd's API (`rpc.proto`) that the store needs, identical in 3.4, 3.5 and 3.6. All
//! revisions here are etcd's.

use std::sync::Arc;

use bytes::Bytes;

use super::wire::{Fields, Message};

pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(super) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(super) const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub(super) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(super) const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";
pub(super) const STATUS: &str = "/etcdserverpb.Maintenance/Status";
pub(super) const MEMBER_ADD: &str = "/etcdserverpb.Cluster/MemberAdd";
pub(super) const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";
pub(super) const MEMBER_PROMOTE: &str = "/etcdserverpb.Cluster/MemberPromote";
pub(super) const MEMBER_REMOVE: &str = "/etcdserverpb.Cluster/MemberRemove";
pub(super) const MEMBER_UPDATE: &str = "/etcdserverpb.Cluster/MemberUpdate";
pub(super) const DEFRAGMENT: &str = "/etcdserverpb.Maintenance/Defragment";

const GET: i64 = 0;
const DEACTIVATE: i64 = 2;
const NO_SPACE: i64 = 1;
const VERSION: i64 = 0;
const MOD: i64 = 2;
const VALUE: i64 = 3;
const GREATER: i64 = 1;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KeyValue {
    pub(super) key: Arc<str>,
    pub(super) value: Bytes,
    /// The revision of the last write (`mod_revision`).
    pub(super) revision: i64,
}

impl KeyValue {
    /// Decodes a key-value pair. Copies the value, so that it does not keep the whole response in memory.
    fn read(message: Bytes) -> Self {
        let mut decoded = Self { key: "".into(), value: Bytes::new(), revision: 0 };
        for (field, value) in Fields(message) {
            match field {
                1 => decoded.key = String::from_utf8_lossy(&value.bytes()).into(),
                3 => decoded.revision = value.number(),
                5 => decoded.value = Bytes::copy_from_slice(&value.bytes()),
                _ => {}
            }
        }
        decoded
    }
}

/// A request for the keys from `from` up to `end`, or for one key if `end` is empty.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Range<'a> {
    pub(super) from: &'a str,
    pub(super) end: &'a str,
    /// The maximum number of keys; 0 for no limit.
    pub(super) limit: i64,
    /// The revision to read at; 0 for the latest.
    pub(super) revision: i64,
}

impl Range<'_> {
    pub(super) fn message(self) -> Message {
        let keys = Message::default().bytes(1, self.from.as_bytes()).bytes(2, self.end.as_bytes());
        keys.number(3, self.limit).number(4, self.revision)
    }
}

/// The response to a [`Range`].
#[derive(Debug, Default)]
pub(super) struct RangeResponse {
    /// etcd's current revision.
    pub(super) revision: i64,
    pub(super) items: Vec<KeyValue>,
    pub(super) more: bool,
}

impl RangeResponse {
    pub(super) fn read(message: Bytes) -> Self {
        let mut decoded = Self::default();
        for (field, value) in Fields(message) {
            match field {
                1 => decoded.revision = header_revision(value.bytes()),
                2 => decoded.items.push(KeyValue::read(value.bytes())),
                3 => decoded.more = value.number() != 0,
                _ => {}
            }
        }
        decoded
    }
}

/// Returns the revision in a response header.
fn header_revision(header: Bytes) -> i64 {
    Fields(header).find(|(field, _)| *field == 3).map_or(0, |(_, value)| value.number())
}

/// A transaction. If its conditions hold, its writes are applied atomically. Otherwise its reads are run.
#[derive(Clone, Debug, Default)]
pub(super) struct Txn(Message);

impl Txn {
    /// Requires that `key` was last written at `revision`, or is absent if that is 0.
    pub(super) fn expect(self, key: &str, revision: i64) -> Self {
        let compare = Message::default().number(2, MOD).bytes(3, key.as_bytes()).number(6, revision);
        Self(self.0.message(1, &compare))
    }

    /// Requires that the key exists with this value.
    pub(super) fn expect_value(self, key: &str, value: &[u8]) -> Self {
        let compare = Message::default().number(2, VALUE).bytes(3, key.as_bytes()).bytes(7, value);
        Self(self.0.message(1, &compare))
    }

    /// Requires that the key exists.
    pub(super) fn expect_exists(self, key: &str) -> Self {
        let compare = Message::default().number(1, GREATER).number(2, VERSION).bytes(3, key.as_bytes());
        Self(self.0.message(1, &compare))
    }

    /// Requires that there are no keys from `from` up to `end`.
    pub(super) fn expect_none(self, from: &str, end: &str) -> Self {
        let compare = Message::default().number(2, VERSION).bytes(3, from.as_bytes());
        Self(self.0.message(1, &compare.bytes(64, end.as_bytes())))
    }

    pub(super) fn put(self, key: &str, value: &[u8]) -> Self {
        let put = Message::default().bytes(1, key.as_bytes()).bytes(2, value);
        Self(self.0.message(2, &Message::default().message(2, &put)))
    }

    /// Deletes the keys from `from` up to `end`, or one key if `end` is empty.
    pub(super) fn delete(self, from: &str, end: &str) -> Self {
        let delete = Message::default().bytes(1, from.as_bytes()).bytes(2, end.as_bytes());
        Self(self.0.message(2, &Message::default().message(3, &delete)))
    }

    pub(super) fn or_read(self, key: &str) -> Self {
        let range = Range { from: key, ..Range::default() };
        Self(self.0.message(3, &Message::default().message(1, &range.message())))
    }

    pub(super) fn message(self) -> Message {
        self.0
    }
}

/// The response to a [`Txn`].
#[derive(Debug, Default)]
pub(super) struct TxnResponse {
    /// The revision of the write, or else etcd's current revision.
    pub(super) revision: i64,
    pub(super) succeeded: bool,
    /// The results of the reads, if a condition failed.
    pub(super) read: Vec<RangeResponse>,
}

impl TxnResponse {
    pub(super) fn read(message: Bytes) -> Self {
        let mut decoded = Self::default();
        for (field, value) in Fields(message) {
            match field {
                1 => decoded.revision = header_revision(value.bytes()),
                2 => decoded.succeeded = value.number() != 0,
                3 => {
                    let ranges = Fields(value.bytes()).filter(|(field, _)| *field == 1);
                    decoded.read.extend(ranges.map(|(_, range)| RangeResponse::read(range.bytes())));
                }
                _ => {}
            }
        }
        decoded
    }
}

/// Builds a request to watch the keys from `from` up to `end`, starting at `revision`.
pub(super) fn watch(from: &str, end: &str, revision: i64) -> Message {
    let keys = Message::default().bytes(1, from.as_bytes()).bytes(2, end.as_bytes());
    Message::default().message(1, &keys.number(3, revision))
}

/// A change of one key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) is_deletion: bool,
    pub(super) current: KeyValue,
}

/// A response on a watch stream.
#[derive(Debug, Default)]
pub(super) struct WatchResponse {
    pub(super) changes: Vec<Change>,
    /// The reason, if the watch was cancelled.
    pub(super) cancel_reason: Option<String>,
    /// Whether the watch was cancelled because its revision has been compacted.
    pub(super) is_compacted: bool,
}

impl WatchResponse {
    pub(super) fn read(message: Bytes) -> Self {
        let (mut decoded, mut is_canceled, mut reason) = (Self::default(), false, String::new());
        for (field, value) in Fields(message) {
            match field {
                4 => is_canceled = value.number() != 0,
                5 => decoded.is_compacted = value.number() != 0,
                6 => reason = String::from_utf8_lossy(&value.bytes()).into(),
                11 => decoded.changes.push(decode_change(value.bytes())),
                _ => {}
            }
        }
        decoded.cancel_reason = is_canceled.then_some(reason);
        decoded
    }
}

fn decode_change(message: Bytes) -> Change {
    let (mut is_deletion, mut current) = (false, Bytes::new());
    for (field, value) in Fields(message) {
        match field {
            1 => is_deletion = value.number() != 0,
            2 => current = value.bytes(),
            _ => {}
        }
    }
    Change { is_deletion, current: KeyValue::read(current) }
}

/// Builds a request to compact the history before `revision`.
pub(super) fn compact(revision: i64) -> Message {
    Message::default().number(1, revision).number(2, 1)
}

/// Builds a request to list NOSPACE alarms.
pub(super) fn alarms() -> Message {
    Message::default().number(1, GET).number(3, NO_SPACE)
}

/// Returns the IDs of the members in an alarm response.
pub(super) fn alarmed_members(response: Bytes) -> Vec<i64> {
    let alarms = Fields(response).filter(|(field, _)| *field == 2);
    let member = |alarm: Bytes| Fields(alarm).find(|(field, _)| *field == 1).map_or(0, |(_, id)| id.number());
    alarms.map(|(_, alarm)| member(alarm.bytes())).collect()
}

/// Builds a request to clear a member's NOSPACE alarm.
pub(super) fn disarm(member: i64) -> Message {
    Message::default().number(1, DEACTIVATE).number(2, member).number(3, NO_SPACE)
}
