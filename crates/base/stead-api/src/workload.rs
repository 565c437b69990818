//! References to the workloads that snapshots, rehearsals and protection apply to.

use std::cmp::Ordering;
use std::fmt;

use apimachinery::names::{dns1123_subdomain, parse_selection};
use serde_json::{Value, json};

/// The name of a workload in a known namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkloadRef<'a> {
    /// A StatefulSet.
    StatefulSet(&'a str),
    /// A Deployment.
    Deployment(&'a str),
    /// A custom resource whose operator manages pods and PVCs.
    Custom(ResourceRef<'a>),
}

/// The name of a custom resource in a known namespace. It is displayed like `cluster/pg`.
#[derive(Clone, Copy, Debug)]
pub struct ResourceRef<'a> {
    /// The API group.
    pub group: &'a str,
    /// The kind. Its case does not matter, because arguments have it in lower case.
    pub kind: &'a str,
    /// The name.
    pub name: &'a str,
}

impl<'a> ResourceRef<'a> {
    /// Parses `KIND.GROUP/NAME`.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (qualified_kind, name) = text.split_once('/')?;
        let (kind, group) = qualified_kind.split_once('.')?;
        let is_valid = |part: &str| dns1123_subdomain(part).is_ok();
        // The group of a CRD must contain a dot.
        let is_custom = group.contains('.') && is_valid(&qualified_kind.to_lowercase()) && is_valid(name);
        is_custom.then_some(Self { group, kind, name })
    }

    /// Returns `KIND.GROUP/NAME`, as `get -o name` prints it.
    pub fn argument(self) -> String {
        format!("{}.{}/{}", self.kind.to_lowercase(), self.group, self.name)
    }

    /// Returns whether `NAME`, `KIND/NAME` or `KIND.GROUP/NAME` can mean this resource.
    pub fn is_named_by(self, text: &str) -> bool {
        let Some((kind, name)) = text.split_once('/') else { return text == self.name };
        let (kind, group) = kind.split_once('.').unwrap_or((kind, self.group));
        let is_kind = |kind: &str| kind.eq_ignore_ascii_case(self.kind);
        name == self.name
            && group == self.group
            && (is_kind(kind) || kind.strip_suffix('s').is_some_and(is_kind))
    }
}

impl Ord for ResourceRef<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let kind = |one: &Self| one.kind.bytes().map(|byte| byte.to_ascii_lowercase());
        (self.group, self.name).cmp(&(other.group, other.name)).then_with(|| kind(self).cmp(kind(other)))
    }
}

impl PartialOrd for ResourceRef<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ResourceRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ResourceRef<'_> {}

impl fmt::Display for ResourceRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.to_lowercase(), self.name)
    }
}

impl<'a> WorkloadRef<'a> {
    /// Returns the reference to an object, if that is a StatefulSet or a Deployment.
    pub fn new(kind: &str, name: &'a str) -> Option<Self> {
        match kind {
            "StatefulSet" => Some(Self::StatefulSet(name)),
            "Deployment" => Some(Self::Deployment(name)),
            _ => None,
        }
    }

    /// Parses an argument such as `sts/db`, `deployment/web` or `cluster.postgresql.cnpg.io/pg`.
    pub fn parse(text: &'a str) -> Option<Self> {
        match parse_selection(text) {
            Some((kind, name)) => Self::new(kind, name),
            None => ResourceRef::parse(text).map(Self::Custom),
        }
    }

    /// Reads the fields of a spec, of which validation allows only one.
    pub(crate) fn from_fields(stateful_set: &'a str, deployment: &'a str, resource: &'a str) -> Self {
        match ResourceRef::parse(resource) {
            Some(resource) => Self::Custom(resource),
            None if deployment.is_empty() => Self::StatefulSet(stateful_set),
            None => Self::Deployment(deployment),
        }
    }

    /// Returns a spec with the field that names the workload.
    pub fn to_spec(self) -> Value {
        match self {
            Self::StatefulSet(name) => json!({"statefulSet": name}),
            Self::Deployment(name) => json!({"deployment": name}),
            Self::Custom(resource) => json!({"resource": resource.argument()}),
        }
    }

    /// Returns the kind.
    pub fn kind(self) -> &'a str {
        match self {
            Self::StatefulSet(_) => "StatefulSet",
            Self::Deployment(_) => "Deployment",
            Self::Custom(resource) => resource.kind,
        }
    }

    /// Returns the name.
    pub fn name(self) -> &'a str {
        match self {
            Self::StatefulSet(name) | Self::Deployment(name) => name,
            Self::Custom(resource) => resource.name,
        }
    }

    /// Returns the short form for commands, such as `sts/db`.
    pub fn argument(self) -> String {
        match self {
            Self::StatefulSet(name) => format!("sts/{name}"),
            Self::Deployment(name) => format!("deploy/{name}"),
            Self::Custom(resource) => resource.argument(),
        }
    }
}

impl fmt::Display for WorkloadRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind().to_lowercase(), self.name())
    }
}
