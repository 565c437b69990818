//! API clients for each of stead's components.

use std::sync::Arc;

use kube::Client;

/// A factory of clients by user name. In-process, each component has its own user, so that RBAC applies and errors name
/// it. Against a remote server, all components use the kubeconfig's identity. Cheap to clone.
#[derive(Clone)]
pub struct Clients(Arc<dyn Fn(&str) -> Client + Send + Sync>);

impl Clients {
    /// Uses `factory` to create each user's client.
    pub fn new(factory: impl Fn(&str) -> Client + Send + Sync + 'static) -> Self {
        Self(Arc::new(factory))
    }

    /// Uses the same client for every user.
    pub fn shared(client: Client) -> Self {
        Self::new(move |_| client.clone())
    }

    /// The client of one user.
    pub fn for_user(&self, user: &str) -> Client {
        (self.0)(user)
    }
}
