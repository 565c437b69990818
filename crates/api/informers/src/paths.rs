//! Builds API paths from the registry and from CRDs.

use plan_core::{ObjectRef, World};
use registry::{Scope, by_gvk};

/// An object or one of its subresources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The object itself.
    Object,
    /// `/status`.
    Status,
    /// `/binding`.
    Binding,
    /// `/finalize`.
    Finalize,
    /// `/scale`.
    Scale,
}

/// The path of all objects of a kind: in one namespace, or everywhere when `namespace` is empty. `None` when
/// no such kind is in the table.
pub fn collection_path(api_version: &str, kind: &str, namespace: &str) -> Option<String> {
    let kind = by_gvk(api_version, kind)?;
    Some(collection(api_version, kind.plural, kind.scope == Scope::Namespaced, namespace))
}

/// Like [`collection_path`], but also resolves the world's CRDs.
pub fn collection_in(world: &World, api_version: &str, kind: &str, namespace: &str) -> Option<String> {
    collection_path(api_version, kind, namespace).or_else(|| {
        let (group, _) = api_version.split_once('/')?;
        let mut definitions = world.definitions.iter();
        let spec =
            &definitions.find(|known| known.spec.group == group && known.spec.names.kind == kind)?.spec;
        Some(collection(api_version, &spec.names.plural, spec.scope == "Namespaced", namespace))
    })
}

fn collection(api_version: &str, plural: &str, is_namespaced: bool, namespace: &str) -> String {
    let root = if api_version.contains('/') { "apis" } else { "api" };
    if is_namespaced && !namespace.is_empty() {
        format!("/{root}/{api_version}/namespaces/{namespace}/{plural}")
    } else {
        format!("/{root}/{api_version}/{plural}")
    }
}

/// Returns the path of an object or subresource, or `None` if its kind is not built in.
pub fn object_path(object: &ObjectRef, part: Part) -> Option<String> {
    let collection = collection_path(&object.api_version, &object.kind, &object.namespace)?;
    Some(item_path(&collection, object, part))
}

/// Like [`object_path`], but also resolves the world's CRDs.
pub(crate) fn object_in(world: &World, object: &ObjectRef, part: Part) -> Option<String> {
    let collection = collection_in(world, &object.api_version, &object.kind, &object.namespace)?;
    Some(item_path(&collection, object, part))
}

fn item_path(collection: &str, object: &ObjectRef, part: Part) -> String {
    let suffix = match part {
        Part::Object => "",
        Part::Status => "/status",
        Part::Binding => "/binding",
        Part::Finalize => "/finalize",
        Part::Scale => "/scale",
    };
    format!("{collection}/{}{suffix}", object.name)
}
