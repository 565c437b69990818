//! Kinds that come while stead runs: those of CustomResourceDefinitions.
//!
//! A [`Catalogue`] holds all kinds that are served: the table of built-in ones is its first part, and never changes;
//! the other follows the definitions in the store. A custom kind is a [`Kind`] like any other, with
//! [rules](CustomVersion) that its definition says, so that it takes the same way through the API.

mod columns;
mod conversion;
mod definition;
mod kind_pool;
mod rules;
mod version;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use crate::kind::Kind;
use crate::lookup;

pub use conversion::ConversionWebhook;
pub use definition::Definition;
pub(crate) use definition::{ESTABLISHED, NAMES_ACCEPTED, condition, is_built_in};
pub use version::CustomVersion;

/// The group and plural of definitions.
pub const DEFINITIONS: (&str, &str) = ("apiextensions.k8s.io", "customresourcedefinitions");

/// Every kind that is served. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Catalogue {
    /// By name.
    definitions: BTreeMap<String, Arc<Definition>>,
}

impl Catalogue {
    /// Takes over a definition as it is since a revision of the store; `None`: it is gone.
    pub fn apply(&mut self, name: &str, definition: Option<(&Value, u64)>) {
        let old = self.definitions.remove(name);
        if let Some((object, revision)) = definition {
            let new = Definition::parse(object, revision, old.as_deref());
            self.definitions.insert(name.to_owned(), Arc::new(new));
        }
    }

    /// The definitions, by name.
    pub fn definitions(&self) -> impl Iterator<Item = &Definition> {
        self.definitions.values().map(AsRef::as_ref)
    }

    /// The kinds that definitions add, each once for each version that it is served in.
    pub fn custom(&self) -> impl Iterator<Item = &'static Kind> {
        self.definitions().flat_map(Definition::kinds)
    }

    /// Every kind with a path.
    pub fn served(&self) -> impl Iterator<Item = &'static Kind> {
        lookup::served().chain(self.custom())
    }

    /// The kind that lives under `/apis/<group>/<version>/<plural>`.
    pub fn by_resource(&self, group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
        lookup::by_resource(group, version, plural).or_else(|| {
            self.custom().find(|k| k.plural == plural && k.group == group && k.version == version)
        })
    }

    /// The kinds whose objects are stored, each once.
    pub fn stored(&self) -> impl Iterator<Item = &'static Kind> {
        let custom = self.definitions().filter_map(|definition| definition.kinds().next());
        crate::KINDS.iter().copied().chain(custom)
    }
}

/// How clients rank the versions of a custom kind: `v2`, `v1`, `v1beta2`, `v1alpha1`, then all others by name
/// (upstream: `version.CompareKubeAwareVersionStrings`). The least comes first.
pub fn version_rank(version: &str) -> impl Ord + use<> {
    let parsed = || {
        let rest = version.strip_prefix('v')?;
        let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let (major, stage) = rest.split_at(end);
        let (stage, minor) = match stage {
            "" => (0, ""),
            stage => {
                stage.strip_prefix("beta").map(|n| (1, n)).or(stage.strip_prefix("alpha").map(|n| (2, n)))?
            }
        };
        let minor = if stage == 0 { 0 } else { minor.parse::<i64>().ok()? };
        Some((stage, -major.parse::<i64>().ok()?, -minor))
    };
    (parsed().unwrap_or((3, 0, 0)), version.to_owned())
}

#[cfg(test)]
mod tests;
