//! API clients for each of stead's components.

use std::sync::Arc;

use kube::Client;

use crate::Witnesses;

/// A factory of clients by user name. In-process, each component has its own user, so that RBAC applies and errors name
/// it. Against a remote server, all components use the kubeconfig's identity. Cheap to clone.
#[derive(Clone)]
pub struct Clients {
    factory: Arc<dyn Fn(&str) -> Client + Send + Sync>,
    witnesses: Option<Witnesses>,
}

impl Clients {
    /// Uses `factory` to create each user's client.
    pub fn new(factory: impl Fn(&str) -> Client + Send + Sync + 'static) -> Self {
        Self { factory: Arc::new(factory), witnesses: None }
    }

    /// Uses the same client for every user.
    pub fn shared(client: Client) -> Self {
        Self::new(move |_| client.clone())
    }

    /// The client of one user.
    pub fn for_user(&self, user: &str) -> Client {
        (self.factory)(user)
    }

    /// Adds the client for the servers' fencing witnesses.
    #[must_use]
    pub fn with_witnesses(self, witnesses: Witnesses) -> Self {
        Self { witnesses: Some(witnesses), ..self }
    }

    /// Returns the client for fencing witnesses. A standalone server has none.
    pub fn witnesses(&self) -> Option<Witnesses> {
        self.witnesses.clone()
    }
}
