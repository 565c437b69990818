//! Admission: the steps of a write that depend on other objects. These are kind-specific assignment of addresses and
//! classes (`Strategy::admit`, `Strategy::apply_references`), upstream's admission plugins (`registry::admission`), and
//! resource quotas.

mod annotations;
mod branches;
mod data_warnings;
mod databases;
mod node_restriction;
mod plugins;
mod pod_security;
mod policies;
mod quota;
mod subresources;
mod webhooks;

use std::sync::Arc;

use apimachinery::inject::{Clock, Random};
use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use jiff::Timestamp;
use registry::admission::PodSecurityDefaults;
use registry::admission::webhooks::Webhooks;
use registry::nodes::{Operation, Write};
use registry::policies::Policies;
use registry::{Allocations, Catalogue, ClusterView, Kind, rbac, tokens};
use serde_json::{Value, json};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::authn::{ISSUER, TokenKey};
use crate::authz::Authorizer;
use crate::endpoints::route::{self, Target};
use crate::objects::identifiers;
use crate::objects::index_cache::Cache;
use crate::objects::ownership::Author;
use crate::objects::reader::Reader;
use crate::objects::storage::Storage;
use crate::outbound::Outbound;

pub(crate) use webhooks::Stage;

/// Metadata that the server assigns to a new object. Upstream does so after mutating admission.
const SERVER_ASSIGNED_FIELDS: [&str; 3] = ["uid", "creationTimestamp", "generation"];

/// Restores the metadata that mutating admission cannot change. It may name a new object, but not rename a stored one.
fn restore_metadata(mutated: &mut Value, original: &Value, is_create: bool) {
    let immutable =
        SERVER_ASSIGNED_FIELDS.into_iter().chain(["namespace", "resourceVersion", "managedFields"]);
    for field in immutable.chain((!is_create).then_some("name")) {
        match original["metadata"].get(field) {
            Some(value) => mutated.meta_mut().insert(field.to_owned(), value.clone()),
            None => mutated.meta_mut().remove(field),
        };
    }
}

/// Runs the admission steps of a write.
pub(crate) struct AdmissionChain {
    pub(crate) reader: Arc<Reader>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) outbound: Arc<Outbound>,
    pub(crate) token_key: Arc<TokenKey>,
    pub(crate) service_cidr: String,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) state: AdmissionState,
}

/// Admission state shared by all writes.
#[derive(Default)]
pub(crate) struct AdmissionState {
    write_lock: Arc<Mutex<()>>,
    quota_tracker: quota::QuotaTracker,
    /// The allocated IP addresses and node ports.
    allocations: Cache<Allocations>,
    pod_security: Cache<PodSecurityDefaults>,
    policies: Cache<Policies>,
    webhooks: Cache<Webhooks>,
}

/// A guard that keeps a write's admission decisions valid until it is dropped.
pub(crate) struct AdmissionGuard {
    /// Blocks other writes of kinds whose admission reads other objects.
    lock: Option<OwnedMutexGuard<()>>,
    /// Reserves the quota that the write consumes.
    #[expect(dead_code, reason = "held only for its Drop implementation")]
    quota_reservation: Option<quota::ReservationGuard>,
}

/// Builds the admission attributes for a write to an object or subresource.
pub(crate) fn admission_attributes<'a>(
    target: &'a Target,
    new: &'a Value,
    old: Option<&'a Value>,
) -> Write<'a> {
    Write {
        operation: if old.is_some() { Operation::Update } else { Operation::Create },
        kind: target.kind,
        subresource: target.subresource.map(route::path_segment).unwrap_or_default(),
        namespace: &target.namespace,
        name: &target.name,
        new,
        old: old.unwrap_or(&Value::Null),
    }
}

impl AdmissionChain {
    /// Runs kind-specific admission that reads other objects. The returned guard blocks other such writes, so the state
    /// that was read stays valid.
    pub(crate) async fn admit(
        &self,
        kind: &Kind,
        new: &mut Value,
        old: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<AdmissionGuard>, Status> {
        let (reads, allocates) = (kind.strategy.admission_reads(), kind.semantics.allocates_addresses);
        let defines = kind.semantics.defines_kinds;
        if reads.is_empty() && !allocates && !defines {
            return Ok(None);
        }
        let guard = Arc::clone(&self.state.write_lock).lock_owned().await;
        let allocations = if allocates {
            self.state.allocations.current(self.reader.store()).await?
        } else {
            Arc::default()
        };
        let catalogue = if defines { self.reader.catalogue().await? } else { Arc::default() };
        let mut view = AdmissionView {
            chain: self,
            lists: Vec::new(),
            allocations,
            catalogue,
            pod_security: PodSecurityDefaults::default(),
        };
        for plural in reads {
            let Some(kind) = registry::KINDS.iter().find(|k| k.plural == *plural) else { continue };
            view.lists.push((plural, self.reader.list_objects(&registry::storage_prefix(kind)).await?));
        }
        kind.strategy.admit(new, old, &view)?;
        warnings.extend(kind.strategy.admission_warnings(new, &view));
        Ok(Some(AdmissionGuard { lock: Some(guard), quota_reservation: None }))
    }

    /// Lets the kind's strategy fill in a new object from the objects it references.
    pub(crate) async fn default_from_references(
        &self,
        target: &Target,
        object: &mut Value,
    ) -> Result<(), Status> {
        let requested = target.kind.strategy.referenced_objects(object);
        if requested.is_empty() {
            return Ok(());
        }
        let mut view = AdmissionView::empty(self);
        for (plural, name) in requested {
            let Some(kind) = registry::KINDS.iter().find(|kind| kind.plural == plural) else { continue };
            let stored = match name {
                None => self.reader.list_objects(&registry::storage_prefix(kind)).await?,
                Some(name) => {
                    let (namespace, name) = name.split_once('/').unwrap_or((&target.namespace, &name));
                    let key = registry::key(kind, namespace, name);
                    let (stored, _) = self
                        .reader
                        .store()
                        .get(&key)
                        .await
                        .map_err(|error| Status::internal(error.to_string()))?;
                    let stored =
                        stored.map(|stored| self.reader.object_cache().read(&stored.into())).transpose()?;
                    stored.into_iter().collect()
                }
            };
            view.lists.push((plural, stored));
        }
        target.kind.strategy.apply_references(object, &view, &identifiers::random_suffix(&self.random))
    }

    /// Rejects RBAC writes that grant permissions the user does not have.
    pub(crate) async fn reject_escalation(
        &self,
        kind: &Kind,
        author: &Author,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        match author.user() {
            Some(user) if kind.group == rbac::GROUP => {
                rbac::escalation::check(&*self.authorizer.policy().await?, user.subject(), kind, new, old)
            }
            _ => Ok(()),
        }
    }

    /// Returns the Namespace object for admission checks, or null if there is none.
    async fn namespace(&self, name: &str) -> Result<Arc<Value>, Status> {
        if name.is_empty() {
            return Ok(Arc::default());
        }
        Ok(self.reader.find(&registry::key(&registry::NAMESPACE, "", name)).await?.unwrap_or_default())
    }

    /// Rejects new objects in a namespace that does not exist (404) or is terminating (403) (upstream: the
    /// NamespaceLifecycle admission plugin).
    pub(crate) async fn check_namespace_active(&self, target: &Target) -> Result<(), Status> {
        let (kind, namespace) = (&registry::NAMESPACE, &target.namespace);
        let namespace_target =
            Target { kind, namespace: String::new(), name: namespace.clone(), subresource: None };
        let object = self.reader.object_cache().read(&self.storage.read(&namespace_target).await?)?;
        if !object.is_terminating() {
            return Ok(());
        }
        let message =
            format!("unable to create new content in namespace {namespace} because it is being terminated");
        let mut status = Status::forbidden(&target.kind.resource(), &target.name, &message);
        status.details["causes"] = json!([{"reason": "NamespaceTerminating",
            "message": format!("namespace {namespace} is being terminated"), "field": "metadata.namespace"}]);
        Err(status)
    }
}

struct AdmissionView<'a> {
    chain: &'a AdmissionChain,
    lists: Vec<(&'static str, Vec<Arc<Value>>)>,
    allocations: Arc<Allocations>,
    catalogue: Arc<Catalogue>,
    pod_security: PodSecurityDefaults,
}

impl<'a> AdmissionView<'a> {
    /// Creates an empty view.
    fn empty(chain: &'a AdmissionChain) -> Self {
        AdmissionView {
            chain,
            lists: Vec::new(),
            allocations: Arc::default(),
            catalogue: Arc::default(),
            pod_security: PodSecurityDefaults::default(),
        }
    }
}

impl ClusterView for AdmissionView<'_> {
    fn list(&self, plural: &str) -> Vec<&Value> {
        let requested = self.lists.iter().filter(|(p, _)| *p == plural);
        requested.flat_map(|(_, items)| items).map(AsRef::as_ref).collect()
    }

    fn allocations(&self) -> &Allocations {
        &self.allocations
    }

    fn catalogue(&self) -> &Catalogue {
        &self.catalogue
    }

    fn pod_security_defaults(&self) -> PodSecurityDefaults {
        self.pod_security
    }

    fn now(&self) -> Timestamp {
        self.chain.clock.now()
    }

    fn service_cidr(&self) -> &str {
        &self.chain.service_cidr
    }

    fn token(&self, account: &Value, secret: &Value) -> Result<String, Status> {
        let (id, now) = (identifiers::new_id(&self.chain.random), self.chain.clock.now());
        let claims = tokens::legacy_claims(account, secret, id, ISSUER, now);
        self.chain.token_key.sign(&claims).map_err(Status::internal)
    }
}
