//! Kind-independent object handling between the request handlers and the store.

pub(crate) mod attributes;
pub(crate) mod codec;
pub(crate) mod custom;
mod expire;
mod flow_schemas;
pub(crate) mod object_cache;
pub(crate) mod ownership;
mod readable;
mod renewal;
pub(crate) mod rest;
pub(crate) mod selection;
pub(crate) mod shallow;
pub(crate) mod storage;
pub(crate) mod system_objects;
