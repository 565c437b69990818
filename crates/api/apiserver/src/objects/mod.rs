//! Kind-independent object handling between the request handlers and the store.

pub(crate) mod attributes;
pub(crate) mod codec;
pub(crate) mod finished_snapshots;
pub(crate) mod identifiers;
pub(crate) mod index_cache;
pub(crate) mod object_cache;
pub(crate) mod ownership;
pub(crate) mod reader;
pub(crate) mod rest;
pub(crate) mod scale;
pub(crate) mod selection;
pub(crate) mod shallow;
pub(crate) mod storage;
mod stored_labels;
