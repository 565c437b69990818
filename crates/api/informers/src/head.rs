//! Parses just enough of a serialized object to decide whether to decode the rest.

use std::borrow::Cow;

use plan_core::{Key, KindName};
use registry::GC_KINDS;
use serde::Deserialize;
use serde_json::value::RawValue;

/// The type and identity of an object.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Head<'a> {
    #[serde(borrow, default)]
    api_version: Cow<'a, str>,
    #[serde(borrow, default)]
    kind: Cow<'a, str>,
    #[serde(borrow, default)]
    metadata: Meta<'a>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Meta<'a> {
    #[serde(borrow)]
    namespace: Cow<'a, str>,
    #[serde(borrow)]
    name: Cow<'a, str>,
    #[serde(borrow)]
    uid: Cow<'a, str>,
    #[serde(borrow)]
    resource_version: Cow<'a, str>,
    #[serde(borrow)]
    managed_fields: Option<&'a RawValue>,
}

impl<'a> Head<'a> {
    /// Parses the head of an object. Invalid input yields an empty head.
    pub(crate) fn parse(object: &'a RawValue) -> Self {
        serde_json::from_str(object.get()).unwrap_or(Self {
            api_version: Cow::default(),
            kind: Cow::default(),
            metadata: Meta::default(),
        })
    }

    /// Returns the kind, if it is one of the built-in kinds that can be cached.
    pub(crate) fn known_kind(&self) -> Option<KindName> {
        let mut kinds = GC_KINDS.iter().map(|kind| kind.name);
        kinds.find(|(version, kind)| *version == self.api_version && *kind == self.kind)
    }

    /// Returns the object's namespace and name.
    pub(crate) fn key(&self) -> Key {
        Key::new(&self.metadata.namespace, &self.metadata.name)
    }

    pub(crate) fn name(&self) -> &str {
        &self.metadata.name
    }

    pub(crate) fn uid(&self) -> &str {
        &self.metadata.uid
    }

    /// Returns the object's JSON without managedFields, which no planner reads and which are half of its size.
    pub(crate) fn without_managed_fields(&self, object: &'a RawValue) -> Cow<'a, str> {
        let text = object.get();
        let Some(owners) = self.metadata.managed_fields.map(RawValue::get) else { return text.into() };
        let begin = owners.as_ptr().addr() - text.as_ptr().addr();
        [&text[..begin], "null", &text[begin + owners.len()..]].concat().into()
    }

    pub(crate) fn revision(&self) -> Option<u64> {
        self.metadata.resource_version.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn strips_only_managed_fields() {
        let object = |owners: Value| json!({"metadata": {"finalizers": [], "managedFields": owners, "name": "db-0"}, "spec": {"a": []}});
        for owners in [json!([]), json!([{"manager": "kubectl", "fieldsV1": {"f:spec": {}}}])] {
            let text = serde_json::value::to_raw_value(&object(owners)).expect("JSON");
            let rest: Value =
                serde_json::from_str(&Head::parse(&text).without_managed_fields(&text)).expect("JSON");
            assert_eq!(rest, object(Value::Null));
        }
        let text = serde_json::value::to_raw_value(&json!({"metadata": {"name": "db-0"}})).expect("JSON");
        assert_eq!(Head::parse(&text).without_managed_fields(&text), text.get());
    }
}
