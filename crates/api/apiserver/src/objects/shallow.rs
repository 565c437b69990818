//! Parses the top levels of an object and skips the rest.

use std::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::{Map, Value};

/// The map depth needed to reach `metadata.labels`. No selectable field is deeper.
const MAX_DEPTH: u8 = 3;

/// An object without its lists and without maps nested deeper than [`MAX_DEPTH`].
pub(crate) struct ShallowObject(pub(crate) Value);

impl<'de> Deserialize<'de> for ShallowObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ShallowVisitor { remaining_depth: MAX_DEPTH }.deserialize(deserializer).map(Self)
    }
}

/// Deserializes a value down to a limited map depth.
struct ShallowVisitor {
    remaining_depth: u8,
}

impl<'de> DeserializeSeed<'de> for ShallowVisitor {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ShallowVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        while list.next_element::<IgnoredAny>()?.is_some() {}
        Ok(Value::Null)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let Some(remaining_depth) = self.remaining_depth.checked_sub(1) else {
            while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
            return Ok(Value::Null);
        };
        let mut fields = Map::new();
        while let Some(key) = map.next_key()? {
            fields.insert(key, map.next_value_seed(ShallowVisitor { remaining_depth })?);
        }
        Ok(Value::Object(fields))
    }
}

#[cfg(test)]
mod tests {
    use registry::KINDS;
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_and_deep_maps_are_skipped() {
        let object = json!({"metadata": {"labels": {"app": "db"}, "finalizers": ["a"]}, "type": "Opaque",
            "spec": {"template": {"spec": {"nodeName": "a"}, "n": 1.5}, "replicas": -1, "paused": true, "x": null}});
        let ShallowObject(shallow) = serde_json::from_str(&object.to_string()).unwrap();
        let expected = json!({"metadata": {"labels": {"app": "db"}, "finalizers": null}, "type": "Opaque",
            "spec": {"template": {"spec": null, "n": 1.5}, "replicas": -1, "paused": true, "x": null}});
        assert_eq!(shallow, expected);
    }

    #[test]
    fn selectable_fields_are_within_max_depth() {
        for kind in KINDS {
            for (field, _) in kind.strategy.selectable_fields(&Value::Null) {
                assert!(field.split('.').count() < MAX_DEPTH.into(), "{}: {field}", kind.plural);
            }
        }
    }
}
