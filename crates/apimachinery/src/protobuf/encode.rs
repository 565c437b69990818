//! JSON objects into the messages that Go's generated code makes of them, byte for byte: fields by their numbers, each
//! scalar and struct that is no pointer also where it is zero, maps by their keys.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::{Error, MAGIC};
use crate::schema::{Field, Form, Item, Schema, Shape, TypeId};
use crate::time;

const VARINT: u32 = 0;
const FIXED64: u32 = 1;
const BYTES: u32 = 2;
/// The group of what is not an object of its own: metadata alone.
const META_GROUP: &str = "meta.k8s.io/";

type Raw<'a> = BTreeMap<Cow<'a, str>, &'a RawValue>;

/// Writes the JSON of an object or a list as a body. `None` when there are no messages for its kind: custom resources
/// and tables have none.
///
/// Items of a list are taken apart one by one, so that a long one needs no room besides its bytes.
///
/// # Errors
/// When this is no JSON object, or a field holds what it cannot.
pub fn encode(json: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let object: Raw<'_> = parse(json)?;
    let word =
        |name: &str| object.get(name).map_or(Ok(String::new()), |raw| parse::<String>(raw.get().as_bytes()));
    let (api_version, kind) = (word("apiVersion")?, word("kind")?);
    let Some(message) = Message::of(&api_version, &kind) else { return Ok(None) };
    let mut out = Vec::with_capacity(json.len() + 64);
    out.extend_from_slice(MAGIC);
    nested(&mut out, 1, |out| {
        length_delimited(out, 1, api_version.as_bytes());
        length_delimited(out, 2, kind.as_bytes());
        Ok(())
    })?;
    nested(&mut out, 2, |out| message.write(out, &object))?;
    // No encoding and no type of the content: both are this one.
    length_delimited(&mut out, 3, b"");
    length_delimited(&mut out, 4, b"");
    Ok(Some(out))
}

/// Writes the JSON of one event of a watch as a frame: its length in four bytes, and `meta/v1.WatchEvent` with the
/// object's body in it. `None` as for [`encode`].
///
/// # Errors
/// As [`encode`].
pub fn encode_event(json: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let event: Raw<'_> = parse(json)?;
    let field = |name: &str| event.get(name).map_or("null", |raw| raw.get()).as_bytes();
    let Some(object) = encode(field("object"))? else { return Ok(None) };
    let mut out = vec![0; 4];
    length_delimited(&mut out, 1, parse::<String>(field("type"))?.as_bytes());
    nested(&mut out, 2, |out| {
        length_delimited(out, 1, &object);
        Ok(())
    })?;
    let length = u32::try_from(out.len() - 4).map_err(|_| crate::footprint::TooLarge)?;
    out[..4].copy_from_slice(&length.to_be_bytes());
    Ok(Some(out))
}

fn parse<'a, T: serde::Deserialize<'a>>(json: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|error| Error::EmbeddedJson(error.to_string()))
}

/// What a body holds.
#[derive(Clone, Copy)]
enum Message {
    Typed(TypeId),
    /// `meta/v1.PartialObjectMetadata`.
    Partial,
    /// `meta/v1.PartialObjectMetadataList`.
    PartialList,
}

impl Message {
    fn of(api_version: &str, kind: &str) -> Option<Self> {
        if api_version.starts_with(META_GROUP) {
            return match kind {
                "PartialObjectMetadata" => Some(Self::Partial),
                "PartialObjectMetadataList" => Some(Self::PartialList),
                _ => None,
            };
        }
        Schema::builtin().message_type(api_version, kind).map(Self::Typed)
    }

    fn write(self, out: &mut Vec<u8>, object: &Raw<'_>) -> Result<(), Error> {
        match self {
            Self::Typed(type_id) => top(out, object, type_id),
            Self::Partial => metadata(out, object, "meta.v1.ObjectMeta"),
            Self::PartialList => {
                metadata(out, object, "meta.v1.ListMeta")?;
                for item in items(object)? {
                    nested(out, 2, |out| {
                        metadata(out, &parse(item.get().as_bytes())?, "meta.v1.ObjectMeta")
                    })?;
                }
                Ok(())
            }
        }
    }
}

/// The items of a list as they stand.
fn items<'a>(list: &Raw<'a>) -> Result<Vec<&'a RawValue>, Error> {
    list.get("items").map_or(Ok(None), |raw| parse(raw.get().as_bytes())).map(Option::unwrap_or_default)
}

fn metadata(out: &mut Vec<u8>, object: &Raw<'_>, type_name: &'static str) -> Result<(), Error> {
    let fields: Option<Map<String, Value>> =
        object.get("metadata").map_or(Ok(None), |raw| parse(raw.get().as_bytes()))?;
    match Schema::builtin().type_named(type_name) {
        Some(type_id) => nested(out, 1, |out| message(out, &fields.unwrap_or_default(), type_id)),
        None => Ok(()),
    }
}

/// The fields of a whole object, of which only one is ever taken apart.
fn top(out: &mut Vec<u8>, object: &Raw<'_>, type_id: TypeId) -> Result<(), Error> {
    let schema = Schema::builtin();
    for field in schema.message_fields(type_id) {
        if let (Shape::List(item), "items") = (field.shape, field.name) {
            let at = At { of: type_id, field: field.name };
            for raw in items(object)? {
                at.put(out, field.tag.into(), &parse(raw.get().as_bytes())?, item)?;
            }
            continue;
        }
        let alone: Map<String, Value> = if field.is_inlined() {
            let taken = object.iter().map(|(name, raw)| Ok((name.to_string(), parse(raw.get().as_bytes())?)));
            taken.collect::<Result<_, Error>>()?
        } else {
            let taken =
                object.get(field.name).map(|raw| Ok((field.name.to_owned(), parse(raw.get().as_bytes())?)));
            taken.into_iter().collect::<Result<_, Error>>()?
        };
        one_field(out, &alone, field, type_id)?;
    }
    Ok(())
}

/// The fields of a struct of this type.
pub(super) fn message(out: &mut Vec<u8>, object: &Map<String, Value>, type_id: TypeId) -> Result<(), Error> {
    let fields = Schema::builtin().message_fields(type_id);
    fields.iter().try_for_each(|field| one_field(out, object, field, type_id))
}

fn one_field(out: &mut Vec<u8>, object: &Map<String, Value>, field: &Field, of: TypeId) -> Result<(), Error> {
    let tag = u32::from(field.tag);
    if let (true, Shape::One(Item::Type(inner))) = (field.is_inlined(), field.shape) {
        return nested(out, tag, |out| message(out, object, inner));
    }
    let at = At { of, field: field.name };
    match (object.get(field.name), field.shape) {
        (None | Some(Value::Null), Shape::One(item)) if !field.is_pointer() => zero(out, tag, item),
        (None | Some(Value::Null), _) => Ok(()),
        (Some(value), Shape::One(item)) => at.put(out, tag, value, item),
        (Some(Value::Array(values)), Shape::List(item)) => at.put_all(out, tag, values, item),
        (Some(Value::Object(entries)), Shape::Map(item)) => entries.iter().try_for_each(|(key, value)| {
            nested(out, tag, |out| {
                length_delimited(out, 1, key.as_bytes());
                at.put(out, 2, value, item)
            })
        }),
        _ => Err(at.wrong()),
    }
}

/// What Go writes of a value that nobody has set and that is no pointer.
fn zero(out: &mut Vec<u8>, tag: u32, item: Item) -> Result<(), Error> {
    match item {
        Item::String => length_delimited(out, tag, b""),
        Item::Bool | Item::Int32 | Item::Int64 => number(out, tag, 0),
        Item::Double => fixed(out, tag, 0.0),
        Item::Bytes => {}
        Item::Type(type_id) => match Schema::builtin().form(type_id) {
            // A list that is not there.
            Form::WrappedList(_) => {}
            Form::Struct => return nested(out, tag, |out| message(out, &Map::new(), type_id)),
            Form::Quantity => {
                return nested(out, tag, |out| {
                    length_delimited(out, 1, b"0");
                    Ok(())
                });
            }
            Form::IntOrString => {
                return nested(out, tag, |out| {
                    int_or_string(out, 0, 0, "");
                    Ok(())
                });
            }
            _ => length_delimited(out, tag, b""),
        },
    }
    Ok(())
}

/// Whose value is being written, for messages.
#[derive(Clone, Copy)]
struct At {
    of: TypeId,
    field: &'static str,
}

impl At {
    fn wrong(self) -> Error {
        Error::WrongValue { message: Schema::builtin().type_name(self.of), field: self.field }
    }

    fn text(self, value: &Value) -> Result<&str, Error> {
        value.as_str().ok_or_else(|| self.wrong())
    }

    /// A whole number, which JSON may also write as `3.0`.
    fn whole(self, value: &Value) -> Result<i64, Error> {
        #[allow(clippy::cast_possible_truncation)] // whole, and no larger than a double can tell
        let of_double = |number: f64| (number.fract() == 0.0).then_some(number as i64);
        value.as_i64().or_else(|| value.as_f64().and_then(of_double)).ok_or_else(|| self.wrong())
    }

    fn put_all(self, out: &mut Vec<u8>, tag: u32, values: &[Value], item: Item) -> Result<(), Error> {
        values.iter().try_for_each(|value| self.put(out, tag, value, item))
    }

    fn put(self, out: &mut Vec<u8>, tag: u32, value: &Value, item: Item) -> Result<(), Error> {
        match item {
            // In a list or a map this is a zero.
            _ if value.is_null() => return zero(out, tag, item),
            Item::String => length_delimited(out, tag, self.text(value)?.as_bytes()),
            Item::Bytes => {
                let bytes = BASE64.decode(self.text(value)?).map_err(|_| self.wrong())?;
                length_delimited(out, tag, &bytes);
            }
            Item::Bool => number(out, tag, value.as_bool().ok_or_else(|| self.wrong())?.into()),
            Item::Int32 | Item::Int64 => number(out, tag, varint_of(self.whole(value)?)),
            Item::Double => fixed(out, tag, value.as_f64().ok_or_else(|| self.wrong())?),
            Item::Type(type_id) => return nested(out, tag, |out| self.typed(out, value, type_id)),
        }
        Ok(())
    }

    fn typed(self, out: &mut Vec<u8>, value: &Value, type_id: TypeId) -> Result<(), Error> {
        match Schema::builtin().form(type_id) {
            Form::Struct => return message(out, value.as_object().ok_or_else(|| self.wrong())?, type_id),
            Form::WrappedList(item) => {
                return self.put_all(out, 1, value.as_array().ok_or_else(|| self.wrong())?, item);
            }
            Form::Quantity => match value {
                Value::Number(number) => length_delimited(out, 1, number.to_string().as_bytes()),
                text => length_delimited(out, 1, self.text(text)?.as_bytes()),
            },
            Form::Time | Form::MicroTime => {
                let moment = time::parse(self.text(value)?).ok_or_else(|| self.wrong())?;
                number(out, 1, varint_of(moment.as_second()));
                number(out, 2, varint_of(moment.subsec_nanosecond().into()));
            }
            Form::IntOrString => match value {
                Value::String(text) => int_or_string(out, 1, 0, text),
                other => int_or_string(out, 0, self.whole(other)?, ""),
            },
            Form::AnyObject | Form::Any => length_delimited(out, 1, value.to_string().as_bytes()),
            Form::SchemaOrList | Form::SchemaOrBool | Form::SchemaOrStrings => {
                return self.schema_or(out, value, type_id);
            }
        }
        Ok(())
    }

    /// `JSONSchemaPropsOr…`: a schema, or what may stand in its place.
    fn schema_or(self, out: &mut Vec<u8>, value: &Value, type_id: TypeId) -> Result<(), Error> {
        let field = Schema::builtin().field(type_id, "Schema").ok_or_else(|| self.wrong())?;
        let (schema, tag) = (field.shape.item(), u32::from(field.tag));
        match (Schema::builtin().form(type_id), value) {
            (Form::SchemaOrBool, Value::Bool(allows)) => number(out, 1, (*allows).into()),
            (Form::SchemaOrBool, _) => {
                number(out, 1, 1);
                return self.put(out, tag, value, schema);
            }
            (Form::SchemaOrStrings, Value::Array(values)) => {
                return self.put_all(out, 2, values, Item::String);
            }
            (_, Value::Array(values)) => return self.put_all(out, 2, values, schema),
            _ => return self.put(out, tag, value, schema),
        }
        Ok(())
    }
}

fn int_or_string(out: &mut Vec<u8>, which: u64, int: i64, text: &str) {
    number(out, 1, which);
    number(out, 2, varint_of(int));
    length_delimited(out, 3, text.as_bytes());
}

/// A message within a message. Its length stands before it, and is known after it.
pub(super) fn nested(
    out: &mut Vec<u8>,
    tag: u32,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>,
) -> Result<(), Error> {
    tagged(out, tag, BYTES);
    let start = out.len();
    // Most are shorter than 128 bytes.
    out.push(0);
    write(out)?;
    let length = out.len() - start - 1;
    let mut head = Vec::with_capacity(5);
    varint(&mut head, length as u64);
    out.splice(start..=start, head);
    Ok(())
}

fn length_delimited(out: &mut Vec<u8>, tag: u32, value: &[u8]) {
    tagged(out, tag, BYTES);
    varint(out, value.len() as u64);
    out.extend_from_slice(value);
}

fn number(out: &mut Vec<u8>, tag: u32, value: u64) {
    tagged(out, tag, VARINT);
    varint(out, value);
}

fn fixed(out: &mut Vec<u8>, tag: u32, value: f64) {
    tagged(out, tag, FIXED64);
    out.extend(value.to_le_bytes());
}

fn tagged(out: &mut Vec<u8>, tag: u32, wire: u32) {
    varint(out, u64::from(tag << 3 | wire));
}

fn varint_of(number: i64) -> u64 {
    u64::from_le_bytes(number.to_le_bytes())
}

fn varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}
