//! Decodes JSON as Go's `encoding/json` does, with which containerd, Docker and Podman read images.
//!
//! Tools write whatever those accept: field names in any case, repeated fields, `null` for a zero value, and invalid
//! UTF-8. A stricter reader would refuse such an image, or ignore its `"user"` and run it as root.

use std::fmt;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::value::RawValue;
use serde_json::{Error, Result};

/// Decodes a document into a type that consists of structs, maps, sequences, options, strings and unsigned integers.
pub(crate) fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let text = String::from_utf8_lossy(bytes);
    T::deserialize(Occurrences(vec![serde_json::from_str(&text)?]))
}

/// The values that a document assigns to one field, in order. Unknown fields are never decoded.
struct Occurrences<'a>(Vec<&'a RawValue>);

impl<'a> Occurrences<'a> {
    /// Returns the values that count for a string, a number or a struct, which `null` leaves unchanged.
    fn without_nulls(&self) -> impl Iterator<Item = &'a RawValue> {
        self.0.iter().copied().filter(|value| !is_null(value))
    }

    /// Returns the values that count for a map, a slice or a pointer, which `null` resets.
    fn after_last_null(&self) -> &[&'a RawValue] {
        self.0.rsplit(|value| is_null(value)).next().unwrap_or_default()
    }

    fn scalar<T: DeserializeOwned + Default>(&self) -> Result<T> {
        self.without_nulls().last().map_or_else(|| Ok(T::default()), parse)
    }
}

impl<'de> Deserializer<'de> for Occurrences<'de> {
    type Error = Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let members = members(self.without_nulls())?;
        let fields = names.iter().filter_map(|name| {
            let matching = members.iter().filter(|(key, _)| is_same_name(key, name));
            let values: Vec<_> = matching.map(|(_, value)| *value).collect();
            (!values.is_empty()).then_some((*name, Occurrences(values)))
        });
        visitor.visit_map(MapDeserializer::new(fields))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let members = members(self.after_last_null().iter().copied())?;
        let entries = members.into_iter().map(|(key, value)| (key, Occurrences(vec![value])));
        visitor.visit_map(MapDeserializer::new(entries))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let items: Vec<&RawValue> = match self.after_last_null().last() {
            Some(list) => parse(list)?,
            None => Vec::new(),
        };
        visitor.visit_seq(SeqDeserializer::new(items.into_iter().map(|item| Occurrences(vec![item]))))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.after_last_null() {
            [] => visitor.visit_none(),
            values => visitor.visit_some(Occurrences(values.to_vec())),
        }
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_u32(self.scalar()?)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_u64(self.scalar()?)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    /// Decodes a string, the only remaining type that is supported.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_string(self.scalar()?)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct tuple
        tuple_struct enum identifier
    }
}

impl<'de> IntoDeserializer<'de, Error> for Occurrences<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

fn is_null(value: &RawValue) -> bool {
    value.get() == "null"
}

/// Compares a key with an ASCII field name under Unicode's case folding, in which `s` and `k` have a third form.
fn is_same_name(key: &str, name: &str) -> bool {
    let fold = |letter: char| match letter {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        letter => letter.to_ascii_lowercase(),
    };
    key.chars().map(fold).eq(name.chars().map(fold))
}

/// Parses a part of a document. The error has no position, which would be relative to that part.
fn parse<'a, T: Deserialize<'a>>(value: &'a RawValue) -> Result<T> {
    serde_json::from_str(value.get()).map_err(|error| {
        let position = format!(" at line {} column {}", error.line(), error.column());
        serde::de::Error::custom(error.to_string().trim_end_matches(&position))
    })
}

/// Returns the members of all these objects in order, including those with the same key.
fn members<'a>(objects: impl Iterator<Item = &'a RawValue>) -> Result<Vec<(String, &'a RawValue)>> {
    let mut all = Vec::new();
    for object in objects {
        all.extend(parse::<Members<'_>>(object)?.0);
    }
    Ok(all)
}

struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> std::result::Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Serialize;

    use super::*;

    #[derive(Debug, Default, Deserialize, Serialize)]
    #[serde(default)]
    struct Sample {
        user: String,
        size: u64,
        list: Vec<String>,
        map: BTreeMap<String, String>,
        inner: Option<Box<Sample>>,
    }

    #[test]
    fn documents_are_decoded_as_in_go() {
        let cases: [(&[u8], &str, &str); 11] = [
            (br#"{"USER": "a"}"#, "/user", r#""a""#),
            (br#"{"u\u017fer": "a"}"#, "/user", r#""a""#),
            (br#"{"user": "a", "User": "b", "user": null}"#, "/user", r#""b""#),
            (b"{\"user\": \"a\xff\"}", "/user", "\"a\u{fffd}\""),
            (br#"{"other": [1e999, "\ud800"], "size": null}"#, "/size", "0"),
            (br#"{"List": ["a", null]}"#, "/list", r#"["a",""]"#),
            (br#"{"list": ["a"], "list": null}"#, "/list", "[]"),
            (br#"{"map": {"a": "1", "A": null}, "map": {"a": "2"}}"#, "/map", r#"{"A":"","a":"2"}"#),
            (br#"{"map": {"a": "1"}, "map": null, "map": {"b": "2"}}"#, "/map", r#"{"b":"2"}"#),
            (br#"{"inner": {"user": "a"}, "Inner": {"size": 1}}"#, "/inner/user", r#""a""#),
            (br#"{"inner": {"user": "a"}, "inner": null}"#, "/inner", "null"),
        ];
        for (document, field, expected) in cases {
            let decoded = serde_json::to_value(from_slice::<Sample>(document).unwrap()).unwrap();
            let document = String::from_utf8_lossy(document);
            assert_eq!(decoded.pointer(field).unwrap().to_string(), expected, "{document}");
        }
    }

    #[test]
    fn wrong_types_and_trailing_text_are_refused() {
        for (document, expected) in [
            (r#"{"User": 1000}"#, "invalid type: integer `1000`, expected a string"),
            (r#"{"list": "sh"}"#, "invalid type: string \"sh\", expected a sequence"),
            ("[]", "invalid type: sequence, expected an object"),
            ("{} {}", "trailing characters at line 1 column 4"),
        ] {
            assert_eq!(from_slice::<Sample>(document.as_bytes()).unwrap_err().to_string(), expected);
        }
    }
}
