//! The objects that the server creates and maintains: system namespaces, default roles and the `kubernetes` Service.

use std::net::Ipv4Addr;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use apimachinery::time;
use futures::future::try_join_all;
use registry::bootstrap::{default_service_cidr, ipv4_range, ipv6_range};
use serde_json::Value;

use crate::api::ApiServer;
use crate::discovery;
use crate::endpoints::route::Target;
use crate::objects::codec::{self, Stored};
use crate::objects::ownership::Author;
use crate::objects::rest::UpdateScope;
use crate::objects::storage::error_status;
use crate::user::UserInfo;
use crate::writer::Update;

impl ApiServer {
    /// Creates any missing system objects (namespaces, the `kubernetes` Service, default roles) and updates the roles.
    /// A new store also gets the default classes.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn bootstrap(&self) -> Result<(), Status> {
        self.storage().repair_unreadable().await;
        let ranges = self.effective_service_cidr().await?;
        let (namespaces, others): (Vec<_>, Vec<_>) = registry::bootstrap_objects(&ranges)
            .into_iter()
            .chain(discovery::builtin_api_services())
            .partition(|object| object["kind"] == "Namespace");
        // The first namespace is never deleted, so it marks an initialized store. Create the classes before it, so that
        // an interrupted start is retried.
        if let Some(first) = namespaces.first()
            && self.read_optional(&target_for_object(first)?).await?.is_none()
        {
            try_join_all(
                registry::bootstrap::default_classes().map(|class| self.ensure_bootstrap_object(class)),
            )
            .await?;
        }
        for object in namespaces {
            self.ensure_bootstrap_object(object).await?;
        }
        // Write concurrently, so that the objects share one disk sync.
        try_join_all(others.into_iter().map(|object| self.ensure_bootstrap_object(object))).await.map(drop)
    }

    /// Returns the configured Service ranges. A stored IPv6 range takes precedence, because another server may have
    /// added it, and Services and nodes use it.
    async fn effective_service_cidr(&self) -> Result<String, Status> {
        let configured = default_service_cidr(self.service_cidr());
        let stored = self.read_optional(&target_for_object(&configured)?).await?;
        let stored = stored.map(|stored| codec::decode(&stored)).transpose()?.unwrap_or_default();
        let Some(kept) = ipv6_range(&stored) else { return Ok(self.service_cidr().to_owned()) };
        if let Some(ignored) = ipv6_range(&configured).filter(|range| *range != kept) {
            tracing::warn!(
                "ignoring {ignored} in --service-cidr: the cluster's IPv6 Service range is {kept}"
            );
        }
        Ok(format!("{},{kept}", ipv4_range(self.service_cidr())))
    }

    /// Recreates missing system namespaces, since not all of them are protected from deletion.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn ensure_system_namespaces(&self) -> Result<(), Status> {
        for object in registry::bootstrap::namespaces() {
            self.ensure_bootstrap_object(object).await?;
        }
        Ok(())
    }

    /// Creates a bootstrap object or adds its missing parts. Its status is written only if the stored one has no
    /// conditions.
    async fn ensure_bootstrap_object(&self, object: Value) -> Result<(), Status> {
        let expected = object.clone();
        let change = |old: &Value| {
            registry::bootstrap::reconcile_object(&expected, old).unwrap_or_else(|| old.clone())
        };
        self.upsert_system_object(object, change).await?;
        if expected["status"].is_null() {
            return Ok(());
        }
        let target = target_for_object(&expected)?;
        let Some(stored) = self.read_optional(&target).await? else { return Ok(()) };
        if codec::decode(&stored)?["status"]["conditions"].is_array() {
            return Ok(());
        }
        let now = time::format_seconds(self.clock().now());
        let change = |old: &Value, _: &mut Vec<String>| {
            let mut new = old.clone();
            new["status"] = expected["status"].clone();
            for condition in new["status"]["conditions"].as_array_mut().into_iter().flatten() {
                condition["lastTransitionTime"] = now.as_str().into();
            }
            Ok(new)
        };
        let author = &system_author();
        let warnings = &mut Vec::new();
        self.writer()
            .update(
                Update { target: &target, scope: UpdateScope::Status, dry_run: false, author, warnings },
                change,
            )
            .await
            .map(drop)
    }

    /// Publishes the cluster CA bundle (PEM) in `kube-system`. The namespace controller copies it for pods, and other
    /// servers use it to authenticate the same clients. Call after [`ApiServer::bootstrap`].
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn publish_ca(&self, pem: &str) -> Result<(), Status> {
        for object in [registry::bootstrap::root_ca(pem), registry::bootstrap::client_ca(pem)] {
            self.publish_config_map(object).await?;
        }
        Ok(())
    }

    /// Creates a ConfigMap or merges its data into the existing one, preserving other keys.
    pub(crate) async fn publish_config_map(&self, object: Value) -> Result<(), Status> {
        let data = object["data"].clone();
        let change = |old: &Value| {
            let mut new = old.clone();
            for (name, value) in data.as_object().into_iter().flatten() {
                new["data"][name] = value.clone();
            }
            new
        };
        self.upsert_system_object(object, change).await
    }

    /// Sets this server's listen port on the `kubernetes` Service. Call after [`ApiServer::bootstrap`].
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn publish_port(&self, port: u16) -> Result<(), Status> {
        let change = |old: &Value| {
            let mut new = old.clone();
            registry::bootstrap::set_api_port(&mut new, port);
            new
        };
        self.upsert_system_object(registry::bootstrap::api_service(self.service_cidr(), port), change).await
    }

    /// Sets the endpoints of the `kubernetes` Service to the addresses at which pods reach the servers. Call after
    /// [`ApiServer::bootstrap`].
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn publish_endpoints(&self, addresses: &[Ipv4Addr], port: u16) -> Result<(), Status> {
        self.reconcile_endpoints(registry::bootstrap::api_endpoints(addresses, port)).await
    }

    /// Creates the well-known DNS Service with `address` as its endpoint. Call after [`ApiServer::bootstrap`].
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn publish_dns(&self, address: Ipv4Addr) -> Result<(), Status> {
        self.upsert_system_object(registry::bootstrap::dns_service(), Value::clone).await?;
        self.reconcile_endpoints(registry::bootstrap::dns_endpoints(address)).await
    }

    async fn reconcile_endpoints(&self, objects: [Value; 2]) -> Result<(), Status> {
        for object in objects {
            let expected = object.clone();
            let change = |old: &Value| {
                let mut new = expected.clone();
                new["metadata"] = old["metadata"].clone();
                new
            };
            self.upsert_system_object(object, change).await?;
        }
        Ok(())
    }

    /// Creates a system object or applies `change` to the existing one. Writes nothing if it is up to date.
    pub(crate) async fn upsert_system_object(
        &self,
        object: Value,
        change: impl Fn(&Value) -> Value + Send + Sync,
    ) -> Result<(), Status> {
        match self.try_upsert_system_object(object.clone(), &change).await {
            // Another request has created it since the read.
            Err(status) if status.reason == "AlreadyExists" => {
                self.try_upsert_system_object(object, &change).await
            }
            result => result,
        }
    }

    async fn try_upsert_system_object(
        &self,
        object: Value,
        change: &(dyn Fn(&Value) -> Value + Send + Sync),
    ) -> Result<(), Status> {
        let target = target_for_object(&object)?;
        let author = &system_author();
        let warnings = &mut Vec::new();
        if let Some(stored) = self.read_optional(&target).await? {
            let old = codec::decode(&stored)?;
            if registry::bootstrap::can_update_in_place(&old, &object) {
                if change(&old) == old {
                    return Ok(());
                }
                let update =
                    Update { target: &target, scope: UpdateScope::Main, dry_run: false, author, warnings };
                return self
                    .writer()
                    .update(update, |old, _: &mut Vec<String>| Ok(change(old)))
                    .await
                    .map(drop);
            }
            self.storage()
                .remove(&target, stored.revision)
                .await
                .map_err(|error| error_status(&target, error))?;
        }
        self.writer().create_object(&target, object, false, author, warnings).await.map(drop)
    }

    /// Reads an object, or returns `None` if it does not exist.
    async fn read_optional(&self, target: &Target) -> Result<Option<Stored>, Status> {
        match self.storage().read(target).await {
            Err(status) if status.reason == "NotFound" => Ok(None),
            read => read.map(Some),
        }
    }
}

/// Returns an author with upstream's `kube-apiserver` field manager, so that apply conflicts name the owner.
pub(super) fn system_author() -> Author {
    let user = Arc::new(UserInfo::internal("system:apiserver"));
    Author::Client { manager: "kube-apiserver".to_owned(), user }
}

/// Returns the target that addresses an object of a built-in kind.
pub(super) fn target_for_object(object: &Value) -> Result<Target, Status> {
    let string_field = |field: &str| object[field].as_str().unwrap_or_default();
    let kind = registry::by_gvk(string_field("apiVersion"), string_field("kind"))
        .ok_or_else(|| Status::internal(format!("no kind for the object {object}")))?;
    let namespace = object.namespace().to_owned();
    let name = object.name().to_owned();
    Ok(Target { kind, namespace, name, subresource: None })
}
