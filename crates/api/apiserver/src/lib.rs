//! The Kubernetes API server on top of a store: HTTPS, authentication and one handler file per verb, generic over
//! `registry::KINDS`.
//!
//! This crate is not a controller: it only validates, defaults, stores and serves objects. Kind-specific behaviour
//! lives in each kind's `registry::Strategy`. **Its one rule: every write of every object, including stead's own, goes
//! through these handlers.**
//!
//! [`ApiServer::service`] exposes the API without a socket, for a `kube::Client` in the same process;
//! [`ApiServer::serve`] serves it on a TLS listener.
//!
//! Routing is hand-written because CRDs add and remove routes at run time.
//!
//! # Design choices
//!
//! - Requests are queued fairly by user and connection before their body is read (`endpoints::fairness`).
//!   In-process clients bypass the queue. A watch has no buffer, only a position in the store's history.
//! - The authorizer catches up with the store before each decision, so a binding applies to the next request.
//! - OpenAPI documents are generated on request and cached for five minutes.

mod admission;
mod aggregation;
mod api;
pub mod audit;
mod authn;
mod authz;
mod blocking;
mod connections;
mod container;
mod discovery;
mod dispatch;
mod endpoints;
mod handlers;
pub mod history;
mod joining;
pub mod kubelet;
mod maintenance;
pub mod metrics;
mod nodes;
mod objects;
mod openapi;
mod outbound;
pub mod pki;
mod proxy;
mod service;
pub mod settings;
mod spdy;
mod streaming;
mod user;
pub mod volume_files;
mod writer;

pub use api::ha_state::Admission;
pub use api::{ApiServer, Config};
pub use authn::{AuthenticationConfig, CERTIFICATE_EXPIRED, KeyError, TokenKey};
pub use connections::bind::{BindError, bind};
pub use connections::forwarded;
pub use connections::incoming::Incoming;
pub use connections::unavailable::respond_unavailable;
pub use connections::witness::Witness;
pub use endpoints::body::Body;
pub use joining::members::NODE_REMOVED;
pub use joining::servers::Server;
pub use joining::serving::KUBELET_CERTIFICATE_LIFETIME;
pub use service::ApiService;
pub use tunnel::node_streams;
pub use user::UserInfo;

/// Encodes an object for storage under `registry::key`, for restoring a backup into a store that is not served yet. The
/// object keeps its API version, because its conversion webhook is not running yet.
pub fn encode_for_storage(kind: &registry::Kind, object: &serde_json::Value) -> bytes::Bytes {
    let api_version = object["apiVersion"].as_str().map_or_else(|| kind.api_version(), str::to_owned);
    objects::codec::encode_in_version(&api_version, kind, object)
}
