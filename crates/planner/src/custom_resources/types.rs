//! `apiextensions.k8s.io/v1` CustomResourceDefinition, as far as planners read it: without schemas, which are most of
//! it.

use codec::codec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{ClusterResourceScope, Metadata, Resource};
use serde::{Deserialize, Serialize};

/// A kind that comes while the server runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CustomResourceDefinition {
    /// What all objects have.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The kind.
    pub spec: DefinitionSpec,
    /// Whether it is served.
    #[serde(default)]
    pub status: DefinitionStatus,
}

/// A kind and its versions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DefinitionSpec {
    /// The API group.
    pub group: String,
    /// How it wants to be called.
    pub names: DefinitionNames,
    /// `Namespaced` or `Cluster`.
    pub scope: String,
    /// At least one.
    pub versions: Vec<DefinitionVersion>,
}

/// The names of a kind.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DefinitionNames {
    /// `crontabs`.
    pub plural: String,
    /// `crontab`.
    pub singular: String,
    /// `ct`.
    pub short_names: Vec<String>,
    /// `CronTab`.
    pub kind: String,
    /// `CronTabList`.
    pub list_kind: String,
}

/// A version of a kind.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DefinitionVersion {
    /// `v1`.
    pub name: String,
    /// Whether clients can ask for it.
    pub served: bool,
    /// Whether objects are stored in it.
    pub storage: bool,
}

/// What has become of a definition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DefinitionStatus {
    /// The names that nobody else has.
    pub accepted_names: DefinitionNames,
    /// `NamesAccepted`, `Established`, `Terminating`.
    pub conditions: Vec<DefinitionCondition>,
}

/// A condition of a definition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DefinitionCondition {
    /// What it is about.
    #[serde(rename = "type")]
    pub type_: String,
    /// `True` or `False`.
    pub status: String,
    /// One sentence.
    pub message: String,
}

impl CustomResourceDefinition {
    /// Whether the condition is `True`.
    pub fn has_condition(&self, condition: &str) -> bool {
        self.status.conditions.iter().any(|existing| existing.type_ == condition && existing.status == "True")
    }

    /// The `apiVersion` by which its objects are asked for: any that is served, the stored one first.
    pub fn served_version(&self) -> Option<String> {
        let served = self.spec.versions.iter().filter(|version| version.served);
        let version = served.max_by_key(|version| version.storage)?;
        Some(format!("{}/{}", self.spec.group, version.name))
    }

    /// The name of its kind in a world: `CronTab.stable.example.com`.
    pub fn qualified_kind(&self) -> String {
        format!("{}.{}", self.spec.names.kind, self.spec.group)
    }
}

codec!(CustomResourceDefinition);

impl Resource for CustomResourceDefinition {
    const API_VERSION: &'static str = "apiextensions.k8s.io/v1";
    const GROUP: &'static str = "apiextensions.k8s.io";
    const KIND: &'static str = "CustomResourceDefinition";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "customresourcedefinitions";
    type Scope = ClusterResourceScope;
}

impl Metadata for CustomResourceDefinition {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
