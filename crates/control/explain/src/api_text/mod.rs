//! Classifies and splits the free text of events, conditions and container statuses.
//!
//! Nodes and admission plugins report only text through the API. It may come from an older release of stead, or from
//! Kubernetes, so when a message is reworded, add the new phrase here and keep the old one.

pub(crate) mod container;
pub(crate) mod network;
pub(crate) mod pull;
pub(crate) mod write;
