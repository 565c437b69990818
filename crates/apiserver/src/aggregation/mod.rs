//! Other API servers behind this one: requests for their groups are passed on ([`pass_on`]), and somebody looks after
//! whether they answer ([`check`]). Which there are, APIServices say (`registry::aggregation`); those of custom
//! resources are made here ([`register`]).

mod check;
mod empty;
mod front_proxy;
mod pass_on;
mod register;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use apimachinery::status::Status;
use registry::aggregation::{Server, Servers};
use serde_json::Value;

use crate::api::ApiServer;
use crate::discovery::Others;
use crate::outbound::Identity;

pub(crate) use empty::empty;
pub(crate) use front_proxy::headers_for;
pub(crate) use pass_on::pass_on;

/// What the servers have said of themselves when they were last looked at, by the names of their APIServices.
#[derive(Default)]
pub(crate) struct Told(Mutex<HashMap<String, Arc<Offer>>>);

/// What a server offers in its version of the group.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Offer {
    /// `meta/v1.APIResourceList`.
    pub(crate) resources: Value,
    /// Where its OpenAPI document is, if it has one.
    pub(crate) openapi: Option<String>,
}

impl Told {
    /// What a server offers; nothing, as long as it has not answered.
    pub(crate) fn of(&self, server: &Server) -> Arc<Offer> {
        let told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        told.get(&server.name).cloned().unwrap_or_default()
    }

    fn note(&self, server: &Server, offer: Offer) {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        told.insert(server.name.clone(), Arc::new(offer));
    }

    /// Forgets those that are no more.
    fn keep(&self, servers: &Servers) {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        told.retain(|name, _| servers.all().any(|server| server.name == *name));
    }
}

impl ApiServer {
    /// The other servers, as of now.
    pub(crate) async fn servers(&self) -> Result<Arc<Servers>, Status> {
        self.outbound().servers.current(self.store()).await
    }

    /// The same with what they offer.
    pub(crate) async fn others(&self) -> Result<Others<'_>, Status> {
        Ok(Others { servers: self.servers().await?, told: &self.outbound().told })
    }

    /// Who answers for a path, if that is another server.
    pub(crate) async fn server_for(&self, path: &str) -> Result<Option<Arc<Server>>, Status> {
        let servers = self.servers().await?;
        if servers.is_empty() {
            return Ok(None);
        }
        let path = path.trim_start_matches('/');
        let mut words = path.strip_prefix("openapi/v3/").unwrap_or(path).split('/');
        let (Some("apis"), Some(group), Some(version)) = (words.next(), words.next(), words.next()) else {
            return Ok(None);
        };
        Ok(servers.serving(group, version).cloned())
    }

    /// By what other servers know this one.
    fn front_proxy(&self) -> Option<Arc<Identity>> {
        self.outbound().front_proxy.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
