//! The Kubernetes API over a store: HTTPS, authentication, one handler file per verb, generic over
//! `registry::KINDS`.
//!
//! It is not a controller and acts on nothing: it refuses, completes, stores and tells. What is particular
//! about a kind stands in its `registry::Strategy`. **Its one rule: every write of every object, stead's own
//! too, goes through these handlers.**
//!
//! [`ApiServer::service`] is the API without a socket, for a `kube::Client` in the same process;
//! [`ApiServer::serve`] puts it on a TLS listener.

mod admission;
mod aggregation;
mod api;
mod authn;
mod authz;
mod blocking;
mod connections;
mod container;
mod discovery;
mod endpoints;
mod handlers;
mod joining;
pub mod metrics;
mod nodes;
mod objects;
mod openapi;
mod outbound;
pub mod pki;
mod proxy;
mod service;
mod spdy;
mod streaming;
mod user;

pub use api::{ApiServer, Config};
pub use authn::{CERTIFICATE_EXPIRED, KeyError, TokenKey};
pub use connections::bind::{BindError, bind};
pub use connections::incoming::Incoming;
pub use endpoints::body::Body;
pub use joining::servers::{Admission, Server};
pub use service::ApiService;
pub use tunnel::node_streams;
pub use user::UserInfo;

/// An object as the store keeps it, under `registry::key`: for who fills a store that nobody serves yet from a backup.
/// It stays in its version: its webhook does not run yet, which would have to convert it.
pub fn encode_for_storage(kind: &registry::Kind, object: &serde_json::Value) -> bytes::Bytes {
    let api_version = object["apiVersion"].as_str().map_or_else(|| kind.api_version(), str::to_owned);
    objects::codec::encode_in_version(&api_version, kind, object)
}
