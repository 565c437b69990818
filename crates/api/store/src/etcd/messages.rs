//! Builds etcd's requests and converts its responses. All revisions here are etcd's.

use std::sync::Arc;

use bytes::Bytes;

use super::proto::{self, AlarmRequest, Compare, RequestOp};

const GET: i32 = 0;
const DEACTIVATE: i32 = 2;
const NO_SPACE: i32 = 1;
const VERSION: i32 = 0;
const MOD: i32 = 2;
const VALUE: i32 = 3;
const DELETE: i32 = 1;
const GREATER: i32 = 1;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KeyValue {
    pub(super) key: Arc<str>,
    pub(super) value: Bytes,
    /// The revision of the last write (`mod_revision`).
    pub(super) revision: i64,
}

impl From<proto::KeyValue> for KeyValue {
    fn from(pair: proto::KeyValue) -> Self {
        Self {
            key: String::from_utf8_lossy(&pair.key).into(),
            value: pair.value.into(),
            revision: pair.mod_revision,
        }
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
    pub(super) fn message(self) -> proto::RangeRequest {
        let Self { from, end, limit, revision } = self;
        proto::RangeRequest { key: from.into(), range_end: end.into(), limit, revision }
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

impl From<proto::RangeResponse> for RangeResponse {
    fn from(response: proto::RangeResponse) -> Self {
        let items = response.kvs.into_iter().map(KeyValue::from).collect();
        Self { revision: response.header.unwrap_or_default().revision, items, more: response.more }
    }
}

/// A transaction. If its conditions hold, its writes are applied atomically. Otherwise its reads are run.
#[derive(Clone, Debug, Default)]
pub(super) struct Txn(proto::TxnRequest);

impl Txn {
    /// Requires that `key` was last written at `revision`, or is absent if that is 0.
    pub(super) fn expect(mut self, key: &str, revision: i64) -> Self {
        self.0.compare.push(Compare {
            target: MOD,
            key: key.into(),
            mod_revision: revision,
            ..Compare::default()
        });
        self
    }

    /// Requires that the key exists with this value.
    pub(super) fn expect_value(mut self, key: &str, value: &[u8]) -> Self {
        self.0.compare.push(Compare {
            target: VALUE,
            key: key.into(),
            value: value.into(),
            ..Compare::default()
        });
        self
    }

    /// Requires that the key exists.
    pub(super) fn expect_exists(mut self, key: &str) -> Self {
        self.0.compare.push(Compare {
            result: GREATER,
            target: VERSION,
            key: key.into(),
            ..Compare::default()
        });
        self
    }

    /// Requires that there are no keys from `from` up to `end`.
    pub(super) fn expect_none(mut self, from: &str, end: &str) -> Self {
        self.0.compare.push(Compare {
            target: VERSION,
            key: from.into(),
            range_end: end.into(),
            ..Compare::default()
        });
        self
    }

    pub(super) fn put(mut self, key: &str, value: &[u8]) -> Self {
        let put = Some(proto::PutRequest { key: key.into(), value: Bytes::copy_from_slice(value) });
        self.0.success.push(RequestOp { put, ..RequestOp::default() });
        self
    }

    /// Deletes the keys from `from` up to `end`, or one key if `end` is empty.
    pub(super) fn delete(mut self, from: &str, end: &str) -> Self {
        let delete_range = Some(proto::DeleteRangeRequest { key: from.into(), range_end: end.into() });
        self.0.success.push(RequestOp { delete_range, ..RequestOp::default() });
        self
    }

    pub(super) fn or_read(mut self, key: &str) -> Self {
        let range = Some(Range { from: key, ..Range::default() }.message());
        self.0.failure.push(RequestOp { range, ..RequestOp::default() });
        self
    }

    pub(super) fn message(self) -> proto::TxnRequest {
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

impl From<proto::TxnResponse> for TxnResponse {
    fn from(response: proto::TxnResponse) -> Self {
        let read =
            response.responses.into_iter().filter_map(|op| op.range).map(RangeResponse::from).collect();
        Self { revision: response.header.unwrap_or_default().revision, succeeded: response.succeeded, read }
    }
}

/// Builds a request to watch the keys from `from` up to `end`, starting at `revision`.
pub(super) fn watch(from: &str, end: &str, revision: i64) -> proto::WatchRequest {
    let create =
        proto::WatchCreateRequest { key: from.into(), range_end: end.into(), start_revision: revision };
    proto::WatchRequest { create: Some(create) }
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

impl From<proto::WatchResponse> for WatchResponse {
    fn from(response: proto::WatchResponse) -> Self {
        let change = |event: proto::Event| Change {
            is_deletion: event.kind == DELETE,
            current: event.kv.unwrap_or_default().into(),
        };
        Self {
            changes: response.events.into_iter().map(change).collect(),
            cancel_reason: response.canceled.then_some(response.cancel_reason),
            is_compacted: response.compact_revision != 0,
        }
    }
}

/// Builds a request to compact the history before `revision`.
pub(super) fn compact(revision: i64) -> proto::CompactionRequest {
    proto::CompactionRequest { revision, physical: true }
}

/// Builds a request to list NOSPACE alarms.
pub(super) fn alarms() -> AlarmRequest {
    AlarmRequest { action: GET, member_id: 0, alarm: NO_SPACE }
}

/// Builds a request to clear a member's NOSPACE alarm.
pub(super) fn disarm(member_id: u64) -> AlarmRequest {
    AlarmRequest { action: DEACTIVATE, member_id, alarm: NO_SPACE }
}
