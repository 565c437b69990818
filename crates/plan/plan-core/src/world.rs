//! The planners' cache of the cluster's objects.
//!
//! A world is plain data. Informers update it from watches ([`World::apply`], [`World::remove`], [`World::replace`])
//! and from write responses ([`World::observe`]), so a planner never acts on state older than its own last write. Tests
//! build worlds by hand.

pub mod affinity_terms;
pub mod cached_pod_fields;
pub mod claim_users;
pub mod heartbeats;
mod index;
mod list;
mod partial;
pub mod placements;
pub mod pod_index;
pub mod quotas;
pub mod services;
pub mod snapshot_index;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use codec::{Codec, Json};
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Endpoints, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod,
    ReplicationController, ResourceQuota, Secret, Service, ServiceAccount,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{IPAddress, Ingress, IngressClass, NetworkPolicy, ServiceCIDR};
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{ClusterResourceScope, Metadata, NamespaceResourceScope, Resource};
use serde_json::Value;
use stead_api::alert::{Alert, AlertReceiver, AlertSilence};
use stead_api::backup::{Backup, BackupRepository, BackupSchedule};
use stead_api::branch::Branch;
use stead_api::group::{GroupSnapshot, SnapshotSchedule};
use stead_api::maintenance::BackupMaintenance;
use stead_api::restore::Restore;
use stead_api::standby::StandbyCopy;
use stead_api::volume_move::VolumeMove;

use self::cached_pod_fields::CachedPodFields;
use self::claim_users::ClaimUsers;
use self::heartbeats::Heartbeats;
use self::placements::Placements;
use self::quotas::QuotaTrackers;
use self::services::{ServicesByLabel, SlicesByService};
use self::snapshot_index::SnapshotIndex;
use crate::autoscaling::AutoscalerStates;
use crate::definitions::CustomResourceDefinition;
use crate::identity::{Key, KindName, ObjectRef, object_ref};
use crate::snapshots::types::{VolumeSnapshot, VolumeSnapshotClass, VolumeSnapshotContent};
use index::{Slot, revision};
pub use list::List;
pub use partial::{Partial, strip_group};
use partial::{PartialTable, PartialTables};
use table::AnyTable;
pub use table::{Aggregate, CachedFields, HasMetadata, Table};

/// Decodes an object for the cache.
fn read<K>(object: Json<'_>) -> Result<Arc<K>, serde_json::Error>
where
    K: Metadata<Ty = ObjectMeta> + Codec + Clone,
{
    let mut object = K::read(object)?;
    // No planner reads managedFields, which take up half of an object.
    object.metadata_mut().managed_fields = None;
    // Cloning drops the spare capacity that vectors gained during decoding.
    Ok(Arc::new(object.clone()))
}

/// A change to one cached object.
#[derive(Clone, Debug)]
pub struct Change {
    /// The previous version; `None` if the object was not cached.
    pub old: Option<Object>,
    /// The new version; `None` if the object was deleted.
    pub new: Option<Object>,
}

/// The scope of a kind.
trait ObjectScope {
    const IS_NAMESPACED: bool;
}

impl ObjectScope for ClusterResourceScope {
    const IS_NAMESPACED: bool = false;
}

impl ObjectScope for NamespaceResourceScope {
    const IS_NAMESPACED: bool = true;
}

macro_rules! world {
    ($($table:ident: $type:ident $(=> $($kept:ty),+)?;)*) => {
        /// An object of any kind that planners know.
        #[derive(Clone, Debug)]
        pub enum Object {
            $(#[doc = concat!("A ", stringify!($type), ".")] $type(Arc<$type>),)*
            /// An object of any other kind; only its metadata is cached.
            Partial(Arc<Partial>),
        }

        $(impl HasMetadata for $type {
            fn meta(&self) -> &ObjectMeta {
                &self.metadata
            }
        }

        impl From<Arc<$type>> for Object {
            fn from(object: Arc<$type>) -> Self {
                Self::$type(object)
            }
        })*

        impl Object {
            /// Decodes an object of the given kind.
            ///
            /// # Errors
            ///
            /// Fails if the JSON does not match the kind.
            pub fn read<'a>(
                kind: KindName,
                object: impl Into<Json<'a>>,
            ) -> Result<Self, serde_json::Error> {
                let object = object.into();
                $(if kind == ($type::API_VERSION, $type::KIND) {
                    return read(object).map(Self::$type);
                })*
                Partial::read(kind, object).map(Self::Partial)
            }

            /// Returns the reference by which plans identify the object.
            pub fn reference(&self) -> ObjectRef {
                match self {
                    $(Self::$type(object) => object_ref(&**object),)*
                    Self::Partial(object) => object.reference(),
                }
            }

            /// Returns the object's metadata.
            pub fn metadata(&self) -> &ObjectMeta {
                match self {
                    $(Self::$type(object) => &object.metadata,)*
                    Self::Partial(object) => &object.metadata,
                }
            }

            /// `apiVersion` and `kind`.
            pub fn kind(&self) -> KindName {
                match self {
                    $(Self::$type(_) => ($type::API_VERSION, $type::KIND),)*
                    Self::Partial(object) => object.kind,
                }
            }
        }

        /// The objects of a cluster. A clone is cheap, because it shares the tables.
        #[derive(Clone, Debug, Default)]
        pub struct World {
            $(#[doc = concat!("Each ", stringify!($type), ".")]
            pub $table: Table<$type $($(, $kept)+)?>,)*
            /// The time of each node's last heartbeat. Empty unless the informers record heartbeats.
            pub heartbeats: Heartbeats,
            /// The state of each autoscaler, updated by the plan executor.
            pub autoscaling: AutoscalerStates,
            /// Quota usage. Recomputed on demand unless the informers maintain it ([`World::track_quota_usage`]).
            pub accounts: QuotaTrackers,
            /// The admission webhook configurations, loaded only for `stead why`.
            pub webhooks: Webhooks,
            /// The leader's answers about backups, loaded only by a client that lacks the objects to derive them.
            pub reported_coverage: crate::backup_coverage::ReportedCoverage,
            others: PartialTables,
            hidden: BTreeSet<&'static str>,
        }

        impl World {
            /// The kinds that planners act on. Their objects are cached in full.
            pub const KINDS: &'static [KindName] = &[$(($type::API_VERSION, $type::KIND),)*];

            /// Whether objects of this kind (`Node`) have no namespace, as far as that is known.
            pub fn is_cluster_scoped(&self, kind: &str) -> bool {
                $(if kind == $type::KIND {
                    return !<$type as Resource>::Scope::IS_NAMESPACED;
                })*
                self.others.get(kind).is_some_and(|other| !other.is_namespaced)
            }

            /// The table of the kind with this name (`Pod`).
            fn table(&self, kind: &str) -> Option<&dyn AnyTable> {
                $(if kind == $type::KIND {
                    return Some(&self.$table);
                })*
                self.others.get(kind).map(|other| &other.objects as _)
            }

            /// The table of exactly this kind.
            fn table_of(&self, kind: KindName) -> Option<&dyn AnyTable> {
                $(if kind == ($type::API_VERSION, $type::KIND) {
                    return Some(&self.$table);
                })*
                self.others.get(kind.1).map(|other| &other.objects as _)
            }

            fn table_of_mut(&mut self, kind: KindName) -> Option<&mut dyn AnyTable> {
                $(if kind == ($type::API_VERSION, $type::KIND) {
                    return Some(&mut self.$table);
                })*
                self.others.get_mut(kind.1).map(|other| &mut other.objects as _)
            }

            /// Every table, kind by kind.
            fn tables(&self) -> impl Iterator<Item = &dyn AnyTable> {
                let tables: [&dyn AnyTable; Self::KINDS.len()] = [$(&self.$table),*];
                tables.into_iter().chain(self.others.values().map(|other| &other.objects as _))
            }

            /// Inserts an object, replacing any cached version.
            fn put(&mut self, object: Object) -> Option<Change> {
                let new = Some(object.clone());
                let old = match object {
                    $(Object::$type(object) => self.$table.put(object).map(Object::$type),)*
                    Object::Partial(object) => {
                        self.others.get_mut(object.kind.1)?.objects.put(object).map(Object::Partial)
                    }
                };
                Some(Change { old, new })
            }
        }
    };
}

/// Returns the objects in these slots of a table.
fn objects<'t>(
    table: &'t dyn AnyTable,
    slots: impl Iterator<Item = Slot> + 't,
) -> impl Iterator<Item = Object> + 't {
    slots.filter_map(|slot| table.object(slot))
}

impl World {
    /// The object of this kind (`Pod`), if it is known.
    pub fn find(&self, kind: &str, namespace: &str, name: &str) -> Option<Object> {
        let table = self.table(kind)?;
        table.object(table.index().find(&Key::new(namespace, name))?)
    }

    /// The object of this kind (`Pod`) with this uid, in whatever namespace.
    pub fn find_uid(&self, kind: &str, uid: &str) -> Option<Object> {
        let table = self.table(kind)?;
        let mut objects = table.index().iter().filter_map(|slot| table.object(slot));
        objects.find(|object| object.metadata().uid.as_deref() == Some(uid))
    }

    /// Every object of a namespace, or every cluster-scoped one when it is empty: kind by kind.
    pub fn objects_in(&self, namespace: &str) -> Vec<Object> {
        self.tables().flat_map(|table| objects(table, table.index().in_namespace(namespace))).collect()
    }

    /// The objects that name this one as an owner. Cluster-scoped owners can have them anywhere.
    pub fn owned_by(&self, owner: &ObjectMeta) -> Vec<Object> {
        self.tables()
            .flat_map(|table| objects(table, table.index().owned_by(owner).map(|owned| owned.slot)))
            .collect()
    }

    /// Every object, kind by kind.
    pub fn objects(&self) -> Vec<Object> {
        self.tables().flat_map(|table| objects(table, table.index().iter())).collect()
    }

    /// Returns the objects of one kind.
    pub fn objects_of_kind(&self, kind: KindName) -> Vec<Object> {
        self.table_of(kind).into_iter().flat_map(|table| objects(table, table.index().iter())).collect()
    }

    /// Returns the objects of this kind (`Pod`), in one namespace or in all.
    pub fn list(&self, kind: &str, namespace: Option<&str>) -> Vec<Object> {
        let Some(table) = self.table(kind) else { return Vec::new() };
        match namespace {
            Some(namespace) => objects(table, table.index().in_namespace(namespace)).collect(),
            None => objects(table, table.index().iter()).collect(),
        }
    }

    /// Returns every object that is not [settled](Object::is_settled), kind by kind.
    pub fn unsettled_objects(&self) -> Vec<Object> {
        self.tables().flat_map(AnyTable::unsettled_objects).collect()
    }

    /// Like [`World::unsettled_objects`], for one kind.
    pub fn unsettled_of_kind(&self, kind: KindName) -> Vec<Object> {
        self.table_of(kind).map(AnyTable::unsettled_objects).unwrap_or_default()
    }

    /// Returns whether a watch event for this revision is already cached, so that decoding can be skipped.
    pub fn skip_known_event(&mut self, kind: KindName, key: &Key, revision: u64) -> bool {
        self.table_of_mut(kind).is_some_and(|table| table.index_mut().skip_known_event(key, revision))
    }

    /// Returns whether decoding a write response can be skipped, because the watch has reached this revision or it is
    /// already cached.
    pub fn has_observed(&self, kind: KindName, key: &Key, revision: u64) -> bool {
        let index = self.table_of(kind).map(AnyTable::index);
        index.is_none_or(|index| index.has_seen(revision) || index.contains_revision(key, revision))
    }

    /// Applies an ADDED or MODIFIED watch event. Returns `None` if a newer version is cached.
    ///
    /// # Errors
    ///
    /// Fails if the JSON does not match the kind.
    pub fn apply(&mut self, kind: KindName, object: Value) -> Result<Option<Change>, serde_json::Error> {
        Object::read(kind, object).map(|object| self.apply_object(object))
    }

    /// Like [`World::apply`], for a decoded object.
    pub fn apply_object(&mut self, object: Object) -> Option<Change> {
        let key = Key::from_meta(object.metadata());
        let revision = revision(object.metadata());
        let index = self.table_of_mut(object.kind())?.index_mut();
        index.advance_revision(revision);
        if index.contains_revision(&key, revision) { None } else { self.put(object) }
    }

    /// Applies a DELETED watch event. Returns `None` if the object is not cached, or a newer one has replaced it.
    pub fn remove(&mut self, kind: KindName, key: &Key, revision: u64) -> Option<Change> {
        let table = self.table_of_mut(kind)?;
        table.index_mut().advance_revision(revision);
        table.take_object(key, revision).map(|old| Change { old: Some(old), new: None })
    }

    /// Applies the response to a write, unless the watch has already reached its revision.
    ///
    /// # Errors
    ///
    /// Fails if the JSON does not match the kind.
    pub fn observe(&mut self, kind: KindName, object: Value) -> Result<Option<Change>, serde_json::Error> {
        Object::read(kind, object).map(|object| self.observe_object(object))
    }

    /// Like [`World::observe`], for a decoded object.
    pub fn observe_object(&mut self, object: Object) -> Option<Change> {
        let key = Key::from_meta(object.metadata());
        let revision = revision(object.metadata());
        if self.has_observed(object.kind(), &key, revision) { None } else { self.put(object) }
    }

    /// Starts caching metadata of a kind that no planner acts on, for the garbage collector. Owners of unregistered
    /// kinds are assumed to exist.
    pub fn register_kind(&mut self, (api_version, kind): KindName, is_namespaced: bool) {
        if !Self::KINDS.contains(&(api_version, kind)) {
            let definition = self.definitions.iter().find(|definition| definition.qualified_kind() == kind);
            let plural = definition.map(|definition| definition.spec.names.plural.clone());
            let new = || PartialTable { api_version, is_namespaced, plural, objects: Table::default() };
            self.others.entry(kind).or_insert_with(new);
        }
    }

    /// Marks a kind that the client has no permission to list. Its objects are not cached, but may exist.
    pub fn hide(&mut self, (_, kind): KindName) {
        self.hidden.insert(kind);
    }

    /// Returns whether the client has no permission to list this kind (`Node`).
    pub fn is_hidden(&self, kind: &str) -> bool {
        self.hidden.contains(kind)
    }

    /// Whether the namespace has an object of this kind (`LimitRange`), on which no planner acts.
    pub(crate) fn has_partial(&self, kind: &str, namespace: &str) -> bool {
        self.others.get(kind).is_some_and(|other| other.objects.in_namespace(namespace).next().is_some())
    }

    /// Drops all objects of a kind whose CRD was deleted.
    pub fn unregister_kind(&mut self, kind: KindName) -> Vec<Change> {
        let removed = self.others.remove(kind.1).map(|other| other.objects).unwrap_or_default();
        removed.iter().map(|old| Change { old: Some(Arc::clone(old).into()), new: None }).collect()
    }

    /// Returns the name under which the object's kind is cached ([`KindName`]).
    pub fn kind_of(&self, object: &ObjectRef) -> String {
        let group = object.api_version.split('/').next().unwrap_or_default();
        let custom = format!("{}.{group}", object.kind);
        if self.others.contains_key(custom.as_str()) { custom } else { object.kind.clone() }
    }

    /// Returns the objects of a metadata-only kind.
    pub fn partial_objects(&self, kind: &str) -> Vec<Object> {
        let other = self.others.get(kind).into_iter();
        other.flat_map(|other| other.objects.iter()).cloned().map(Object::from).collect()
    }

    /// Returns a no-op change for each object with an owner of this kind. They must be reconciled again, because their
    /// owners could not be checked before the kind was registered.
    pub fn owned_by_kind(&self, (api_version, kind): KindName) -> Vec<Change> {
        let group = |version: &str| version.split('/').next().unwrap_or_default().to_owned();
        let kind = partial::strip_group(kind);
        let owner_group = group(api_version);
        let is_owned = |object: &Object| {
            let owners = object.metadata().owner_references.iter().flatten();
            owners.into_iter().any(|owner| owner.kind == kind && group(&owner.api_version) == owner_group)
        };
        let owned = self.objects().into_iter().filter(is_owned);
        owned.map(|object| Change { old: Some(object.clone()), new: Some(object) }).collect()
    }

    /// Returns the plural name of a custom resource kind.
    pub(crate) fn plural(&self, kind: &str) -> Option<&str> {
        self.others.get(kind)?.plural.as_deref()
    }

    /// All kinds that the world holds.
    pub fn kinds(&self) -> impl Iterator<Item = KindName> {
        let others = self.others.iter().map(|(kind, other)| (other.api_version, *kind));
        Self::KINDS.iter().copied().chain(others)
    }
}

// One line for each kind that a planner acts on.
world! {
    namespaces: Namespace;
    nodes: Node;
    leases: Lease;
    pods: Pod => CachedPodFields, Placements;
    services: Service => (), ServicesByLabel;
    endpoints: Endpoints;
    endpoint_slices: EndpointSlice => (), SlicesByService;
    config_maps: ConfigMap;
    secrets: Secret;
    service_accounts: ServiceAccount;
    claims: PersistentVolumeClaim;
    volumes: PersistentVolume;
    storage_classes: StorageClass;
    csi_drivers: CSIDriver;
    csi_nodes: CSINode;
    csi_storage_capacities: CSIStorageCapacity;
    volume_attachments: VolumeAttachment;
    snapshots: VolumeSnapshot => (), SnapshotIndex;
    snapshot_classes: VolumeSnapshotClass;
    snapshot_contents: VolumeSnapshotContent => (), SnapshotIndex;
    cluster_roles: ClusterRole;
    stateful_sets: StatefulSet => (), ClaimUsers;
    controller_revisions: ControllerRevision;
    deployments: Deployment => (), ClaimUsers;
    replica_sets: ReplicaSet;
    replication_controllers: ReplicationController;
    daemon_sets: DaemonSet;
    cron_jobs: CronJob;
    definitions: CustomResourceDefinition;
    jobs: Job;
    pod_disruption_budgets: PodDisruptionBudget;
    horizontal_pod_autoscalers: HorizontalPodAutoscaler;
    network_policies: NetworkPolicy;
    ingresses: Ingress;
    ingress_classes: IngressClass;
    service_cidrs: ServiceCIDR;
    ip_addresses: IPAddress;
    resource_quotas: ResourceQuota;
    runtime_classes: RuntimeClass;
    group_snapshots: GroupSnapshot => (), SnapshotIndex;
    snapshot_schedules: SnapshotSchedule;
    backup_repositories: BackupRepository;
    backup_schedules: BackupSchedule;
    backups: Backup;
    restores: Restore;
    branches: Branch;
    backup_maintenances: BackupMaintenance;
    volume_moves: VolumeMove;
    standby_copies: StandbyCopy;
    alerts: Alert;
    alert_receivers: AlertReceiver;
    alert_silences: AlertSilence;
}

/// The pods of a cluster.
pub type Pods = Table<Pod, CachedPodFields, Placements>;

/// Serializes a typed object to JSON, with `apiVersion` and `kind`.
pub fn to_value<K: Resource + Codec>(object: &K) -> Value {
    let mut value = object.write().unwrap_or_default();
    value["apiVersion"] = K::API_VERSION.into();
    value["kind"] = K::KIND.into();
    value
}

#[cfg(test)]
mod tests;

/// Maps a webhook's name to the kind and name of its configuration and its index there.
pub type Webhooks = BTreeMap<String, (&'static str, String, usize)>;
