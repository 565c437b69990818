//! Decodes an object without its `managedFields`, which no entry needs and which take most of the time to decode.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::{Map, Value};

/// Decodes a stored object.
pub(super) fn object(json: &[u8]) -> serde_json::Result<Value> {
    Without(&["metadata", "managedFields"]).deserialize(&mut serde_json::Deserializer::from_slice(json))
}

/// Deserializes a map, and skips the field at this path.
struct Without(&'static [&'static str]);

impl<'de> DeserializeSeed<'de> for Without {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Without {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(key) = map.next_key::<String>()? {
            match self.0 {
                [last] if key == *last => _ = map.next_value::<IgnoredAny>()?,
                [first, rest @ ..] if key == *first => {
                    _ = fields.insert(key, map.next_value_seed(Self(rest))?)
                }
                _ => _ = fields.insert(key, map.next_value()?),
            }
        }
        Ok(Value::Object(fields))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn only_the_managed_fields_of_the_object_are_skipped() {
        let mut object = json!({"metadata": {"managedFields": [{"manager": "kubectl"}], "name": "db"},
            "managedFields": 1, "spec": {"metadata": {"managedFields": 2}}});
        let decoded = super::object(object.to_string().as_bytes()).unwrap();
        object["metadata"] = json!({"name": "db"});
        assert_eq!(decoded, object);
    }
}
