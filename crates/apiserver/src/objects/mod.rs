//! Objects between a request and the store, whatever their kind.

pub(crate) mod attributes;
pub(crate) mod codec;
pub(crate) mod custom;
mod expire;
mod flow_schemas;
pub(crate) mod life;
pub(crate) mod own_objects;
pub(crate) mod ownership;
mod readable;
pub(crate) mod recent;
mod renewal;
pub(crate) mod selection;
pub(crate) mod skim;
pub(crate) mod storage;
