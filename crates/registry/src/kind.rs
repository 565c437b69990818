//! What the table of kinds is made of.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use apimachinery::field::FieldError;
use apimachinery::names;
use apimachinery::status::Status;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::custom::{Catalogue, CustomVersion};
use crate::kinds::Allocations;
use crate::print;
use crate::semantics::Semantics;
use crate::subresource_strategies::{FinalizeStrategy, NoSubresources, PodSubresourceStrategy};

/// Whether objects of a kind live inside namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// One name space for the whole cluster.
    Cluster,
    /// Named within a namespace.
    Namespaced,
}

/// The parts of an object that have a path of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subresource {
    /// `/status`: reads the object, writes only its status.
    Status,
    /// `/scale` as `autoscaling/v1.Scale`.
    Scale,
    /// `/log` of a pod.
    Log,
    /// `/exec` in a pod.
    Exec,
    /// `/attach` to a container of a pod.
    Attach,
    /// `/portforward` of a pod.
    PortForward,
    /// `/ephemeralcontainers` of a pod: writes only `spec.ephemeralContainers`.
    EphemeralContainers,
    /// `/resize` of a pod: writes only the `resources` of its containers.
    Resize,
    /// `/proxy` to what a pod or service serves, and whatever stands below it.
    Proxy,
    /// `/binding` of a pod to a node.
    Binding,
    /// `/eviction` of a pod.
    Eviction,
    /// `/approval` of a certificate request: writes `status.conditions` and the metadata.
    Approval,
    /// `/finalize` of a namespace: writes only `spec.finalizers`.
    Finalize,
    /// `/token` of a service account, as `authentication.k8s.io/v1.TokenRequest`.
    Token,
}

/// One column of `kubectl get`, as `meta/v1.TableColumnDefinition`.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    /// The heading, in upstream's case: `Name`, `Ready`.
    pub name: &'static str,
    /// `string`, `integer`, `date`, …
    pub column_type: &'static str,
    /// `name` for the Name column, else empty.
    pub format: &'static str,
    /// 0 is always shown, 1 only with `-o wide`.
    pub priority: i32,
    /// What the column tells.
    pub description: &'static str,
}

impl Column {
    /// As `meta/v1.TableColumnDefinition`.
    pub fn definition(&self) -> Value {
        json!({"name": self.name, "type": self.column_type, "format": self.format, "description": self.description,
            "priority": self.priority})
    }
}

/// A kind of object: one line of [`crate::KINDS`].
pub struct Kind {
    /// The API group; empty for core.
    pub group: &'static str,
    /// The version served and stored.
    pub version: &'static str,
    /// `StatefulSet`.
    pub kind: &'static str,
    /// `statefulsets`: the word in paths and storage keys.
    pub plural: &'static str,
    /// `statefulset`.
    pub singular: &'static str,
    /// `sts`.
    pub short_names: &'static [&'static str],
    /// `all`.
    pub categories: &'static [&'static str],
    /// Whether names live within a namespace.
    pub scope: Scope,
    /// The parts with a path of their own.
    pub subresources: &'static [Subresource],
    /// Objects that the machine can tell again after a crash (leases, events): their writes are flushed
    /// late. See the durability invariant in ARCHITECTURE.md.
    pub ephemeral: bool,
    /// Whether the machine can tell the status of these objects again after a crash (pods, nodes, Jobs): writes of the
    /// status are flushed late, and so is what stead's own parts delete of them.
    pub deferred_status_sync: bool,
    /// Whether `metadata.generation` is kept: 1 on create, raised when anything but metadata and status
    /// changes.
    pub has_generation: bool,
    /// Where it is unlike most kinds in what the API's verbs do.
    pub semantics: Semantics,
    /// The rules of the kind.
    pub strategy: &'static dyn Strategy,
}

/// A kind with these names (`Secret`, `secrets`, `secret`) of which nothing else is special.
pub(crate) const fn kind(
    group: &'static str,
    version: &'static str,
    names: [&'static str; 3],
    scope: Scope,
    strategy: &'static dyn Strategy,
) -> Kind {
    let [kind, plural, singular] = names;
    Kind {
        group,
        version,
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &[],
        scope,
        subresources: &[],
        ephemeral: false,
        deferred_status_sync: false,
        has_generation: false,
        semantics: Semantics::DEFAULT,
        strategy,
    }
}

impl Kind {
    /// `v1` or `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.to_owned()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// `PodList`: the kind of what a list answers.
    pub fn list_kind(&self) -> String {
        self.strategy.custom().map_or_else(|| format!("{}List", self.kind), |custom| custom.list_kind.clone())
    }

    /// The columns of `kubectl get`, as `meta/v1.TableColumnDefinition`.
    pub fn columns(&self) -> Vec<Value> {
        let built_in = || self.strategy.columns().iter().map(Column::definition).collect();
        self.strategy.custom().map_or_else(built_in, |custom| custom.columns())
    }

    /// `pods` or `statefulsets.apps`: how refusals name the resource.
    pub fn resource(&self) -> String {
        if self.group.is_empty() { self.plural.to_owned() } else { format!("{}.{}", self.plural, self.group) }
    }

    /// `Pod` or `StatefulSet.apps`: how 422 answers name the kind.
    pub fn group_kind(&self) -> String {
        if self.group.is_empty() { self.kind.to_owned() } else { format!("{}.{}", self.kind, self.group) }
    }

    /// Whether the kind has the subresource.
    pub fn has_subresource(&self, subresource: Subresource) -> bool {
        self.subresources.contains(&subresource)
    }
}

/// The other objects that an admission decision may look at; the handlers load what
/// [`Strategy::admission_reads`] names.
pub trait ClusterView {
    /// All objects of a kind, by plural, in all namespaces; empty for a kind that was not asked for.
    fn list(&self, plural: &str) -> Vec<&Value>;
    /// The addresses and node ports that are taken; none for a kind that does not
    /// [allocate](Semantics::allocates) any.
    fn allocations(&self) -> &Allocations {
        static NONE: LazyLock<Allocations> = LazyLock::new(Allocations::default);
        &NONE
    }
    /// The kinds that there are, for a kind that [defines](Semantics::defines_kinds) others.
    fn catalogue(&self) -> &Catalogue {
        static BUILT_IN: LazyLock<Catalogue> = LazyLock::new(Catalogue::default);
        &BUILT_IN
    }
    /// The time of day.
    fn now(&self) -> Timestamp {
        Timestamp::UNIX_EPOCH
    }
    /// The range that cluster IPs come from, for instance `10.43.0.0/16`.
    fn service_cidr(&self) -> &str;
    /// A token of a ServiceAccount that is good for as long as the Secret that holds it is there.
    ///
    /// # Errors
    /// When nobody here can sign one.
    fn token(&self, _account: &Value, _secret: &Value) -> Result<String, Status> {
        Err(Status::internal("there is no key to sign tokens with"))
    }
}

/// What `/scale` tells about an object, as `autoscaling/v1.Scale` carries it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scale {
    /// `spec.replicas`: how many are wanted.
    pub spec_replicas: i64,
    /// `status.replicas`: how many are there.
    pub status_replicas: i64,
    /// `status.selector`: the pods, as a label selector in query form.
    pub selector: String,
}

/// The rules of one kind. The API's handlers call them in this order: `set_defaults` on every incoming
/// object, then `prepare_for_create` or `prepare_for_update`, then `admit`, then the validation.
///
/// What needs no look at an object is in [`Semantics`]. What all kinds share is not here but in the handlers:
/// names, namespaces, uid, creationTimestamp, resourceVersion, generation (raised when `spec` changes), deletion, and
/// the JSON shape (unknown fields, wrong types), which the schema facts check.
pub trait Strategy: Sync {
    /// Fills in defaults as upstream's `SetDefaults_*` does. Must be idempotent.
    fn set_defaults(&self, _object: &mut Value) {}

    /// Removes what a client may not set on create. By default `status` is dropped when the kind has a
    /// status subresource; the handlers do that.
    fn prepare_for_create(&self, _object: &mut Value) {}

    /// Carries over what an update may not change (other than metadata and status, which the handlers
    /// keep). For instance allocated addresses of a Service.
    fn prepare_for_update(&self, _new: &mut Value, _old: &Value) {}

    /// Writes down in a new object who makes it, as `authentication.k8s.io/v1.UserInfo` says it.
    fn set_requester(&self, _object: &mut Value, _user: &Value) {}

    /// What is wrong with the object as a new one, besides what would be wrong with it at any time.
    fn validate_create(&self, _object: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// What is wrong with the object, all of it at once.
    fn validate(&self, _object: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// What is wrong with changing `old` to `new`: immutable fields. `validate(new)` runs as well.
    fn validate_update(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Completes what a write of `/status` says.
    fn prepare_for_status_update(&self, _new: &mut Value, _old: &Value) {}

    /// What is wrong with changing the status of `old` to that of `new`: what a write of `/status` is checked for.
    fn validate_status(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Whether the status of `new` tells only what whoever keeps it counts again after a crash, as compared to `old`:
    /// such a write is flushed late, as those of [`Kind::deferred_status_sync`] are.
    fn is_status_recomputable(&self, _new: &Value, _old: &Value) -> bool {
        false
    }

    /// Returns whether the status of `object` could not be reconstructed after a crash. Such a status is flushed before
    /// it is acknowledged, in spite of [`Kind::deferred_status_sync`].
    fn has_final_status(&self, _object: &Value) -> bool {
        false
    }

    /// Sentences for `Warning:` headers: accepted, but probably not what was meant.
    fn warnings(&self, _object: &Value) -> Vec<String> {
        Vec::new()
    }

    /// The same of a new object, besides what is to be said of it at any time.
    fn create_warnings(&self, _object: &Value) -> Vec<String> {
        Vec::new()
    }

    /// The same of a change of `old` to `new`, besides what is to be said of the new one by itself.
    fn update_warnings(&self, _new: &Value, _old: &Value) -> Vec<String> {
        Vec::new()
    }

    /// Why the object of this name is never deleted, for the few of which that is so.
    fn forbids_delete(&self, _name: &str) -> Option<&'static str> {
        None
    }

    /// How names of this kind must look; the error's detail otherwise. Upstream's default is a DNS
    /// subdomain.
    fn validate_name(&self, name: &str) -> Result<(), String> {
        names::dns1123_subdomain(name)
    }

    /// The columns of `kubectl get`. By default Name and Age.
    fn columns(&self) -> &'static [Column] {
        print::NAME_AND_AGE
    }

    /// The cells of one row, one for each of [`Strategy::columns`]. Ages are relative to `now`.
    fn row(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        vec![print::name(object), print::age(object, now)]
    }

    /// The values that field selectors may ask for, besides `metadata.name` and `metadata.namespace`. The
    /// same fields for every object of the kind, so that an unknown one can be refused.
    fn selectable_fields(&self, _object: &Value) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// When the object may be forgotten, for kinds whose objects are news and not state (events: an hour after
    /// they were last seen, upstream's `--event-ttl`). `None`: it stays until somebody deletes it.
    fn expires_at(&self, _object: &Value) -> Option<Timestamp> {
        None
    }

    /// Returns the grace period in seconds for a delete in which the client `requested` one or left it out
    /// (upstream's `CheckGracefulDelete`). Returns `None` for kinds without graceful deletion.
    fn grace_period(&self, _object: &Value, _requested: Option<i64>) -> Option<i64> {
        None
    }

    /// What every request for the kind is answered with as a `Warning:`, when upstream wants people to use another.
    fn deprecation(&self) -> Option<Cow<'static, str>> {
        None
    }

    /// The plurals of the kinds that [`Strategy::admit`] looks at. Handlers serialise the writes of a kind
    /// that names any.
    fn admission_reads(&self) -> &'static [&'static str] {
        &[]
    }

    /// What the definition of this kind says, when it is a custom one.
    fn custom(&self) -> Option<Arc<CustomVersion>> {
        None
    }

    /// Fills in or refuses what depends on other objects: addresses, the default class. Runs on create
    /// (`old` is `None`) and update, after the `prepare_*` functions.
    fn admit(
        &self,
        _new: &mut Value,
        _old: Option<&Value>,
        _cluster: &dyn ClusterView,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Whether the server writes into a new object what not everybody who may make one may know: whoever makes it
    /// must be allowed to read it, too.
    fn receives_secret_data(&self, _new: &Value) -> bool {
        false
    }

    /// The other objects that say how a new object is completed, by plural and name: in the same namespace, where the
    /// kind has them, or `NAMESPACE/NAME`. Without a name all of a kind that has few.
    fn referenced_objects(&self, _new: &Value) -> Vec<(&'static str, Option<String>)> {
        Vec::new()
    }

    /// Completes or refuses a new object by what is there of what [`Strategy::referenced_objects`] names. They may
    /// change meanwhile. `suffix` is five letters of chance.
    fn apply_references(
        &self,
        _new: &mut Value,
        _referenced: &dyn ClusterView,
        _suffix: &str,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// What `/scale` shows; `None` for kinds without that subresource.
    fn scale(&self, _object: &Value) -> Option<Scale> {
        None
    }

    /// Writes what was put to `/scale` back. The handlers then run the usual update.
    fn set_replicas(&self, _object: &mut Value, _replicas: i64) {}

    /// What is particular to parts that pods alone have.
    fn pod_subresources(&self) -> &dyn PodSubresourceStrategy {
        &NoSubresources
    }

    /// What is particular to how namespaces end.
    fn finalize_strategy(&self) -> &dyn FinalizeStrategy {
        &NoSubresources
    }
}
