//! Encodes JSON objects as protobuf, byte for byte like Go's generated code: fields in tag order, non-pointer scalars
//! and structs even when zero, and maps in key order.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use prost::encoding::encode_varint;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::{Error, MAGIC};
use crate::schema::{ElementType, Field, FieldShape, JsonForm, Schema, TypeId};
use crate::time;

const VARINT: u32 = 0;
const FIXED64: u32 = 1;
const BYTES: u32 = 2;
/// The API group of metadata-only responses.
const META_GROUP: &str = "meta.k8s.io/";

type RawObject<'a> = BTreeMap<Cow<'a, str>, &'a RawValue>;

/// Encodes the JSON of an object or list as a protobuf body. Returns `None` for kinds without protobuf messages, such
/// as custom resources and tables.
///
/// List items are parsed one at a time, so a long list needs no memory beyond its bytes.
///
/// # Errors
///
/// Fails if the input is not a JSON object or a field has an unrepresentable value.
pub fn encode(json: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let object: RawObject<'_> = parse(json)?;
    let string_field =
        |name: &str| object.get(name).map_or(Ok(String::new()), |raw| parse::<String>(raw.get().as_bytes()));
    let (api_version, kind) = (string_field("apiVersion")?, string_field("kind")?);
    let Some(message) = Message::for_kind(&api_version, &kind) else { return Ok(None) };
    let mut out = Vec::with_capacity(json.len() + 64);
    out.extend_from_slice(MAGIC);
    write_nested(&mut out, 1, |out| {
        length_delimited(out, 1, api_version.as_bytes());
        length_delimited(out, 2, kind.as_bytes());
        Ok(())
    })?;
    write_nested(&mut out, 2, |out| message.write(out, &object))?;
    // Empty content encoding and content type mean plain protobuf.
    length_delimited(&mut out, 3, b"");
    length_delimited(&mut out, 4, b"");
    Ok(Some(out))
}

/// Encodes the JSON of a watch event as a frame: a four-byte length, then a `meta/v1.WatchEvent` containing the object.
/// Returns `None` when [`encode`] does.
///
/// # Errors
///
/// Fails as [`encode`] does.
pub fn encode_event(json: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let event: RawObject<'_> = parse(json)?;
    let field = |name: &str| event.get(name).map_or("null", |raw| raw.get()).as_bytes();
    let Some(object) = encode(field("object"))? else { return Ok(None) };
    let mut out = vec![0; 4];
    length_delimited(&mut out, 1, parse::<String>(field("type"))?.as_bytes());
    write_nested(&mut out, 2, |out| {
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

/// The message type of a body.
#[derive(Clone, Copy)]
enum Message {
    Typed(TypeId),
    /// `meta/v1.PartialObjectMetadata`.
    Partial,
    /// `meta/v1.PartialObjectMetadataList`.
    PartialList,
}

impl Message {
    fn for_kind(api_version: &str, kind: &str) -> Option<Self> {
        if api_version.starts_with(META_GROUP) {
            return match kind {
                "PartialObjectMetadata" => Some(Self::Partial),
                "PartialObjectMetadataList" => Some(Self::PartialList),
                _ => None,
            };
        }
        Schema::builtin().message_type(api_version, kind).map(Self::Typed)
    }

    fn write(self, out: &mut Vec<u8>, object: &RawObject<'_>) -> Result<(), Error> {
        match self {
            Self::Typed(type_id) => write_top_level(out, object, type_id),
            Self::Partial => write_metadata(out, object, "meta.v1.ObjectMeta"),
            Self::PartialList => {
                write_metadata(out, object, "meta.v1.ListMeta")?;
                for item in items(object)? {
                    write_nested(out, 2, |out| {
                        write_metadata(out, &parse(item.get().as_bytes())?, "meta.v1.ObjectMeta")
                    })?;
                }
                Ok(())
            }
        }
    }
}

/// Returns the unparsed items of a list.
fn items<'a>(list: &RawObject<'a>) -> Result<Vec<&'a RawValue>, Error> {
    list.get("items").map_or(Ok(None), |raw| parse(raw.get().as_bytes())).map(Option::unwrap_or_default)
}

fn write_metadata(out: &mut Vec<u8>, object: &RawObject<'_>, type_name: &'static str) -> Result<(), Error> {
    let fields: Option<Map<String, Value>> =
        object.get("metadata").map_or(Ok(None), |raw| parse(raw.get().as_bytes()))?;
    match Schema::builtin().type_named(type_name) {
        Some(type_id) => write_nested(out, 1, |out| write_message(out, &fields.unwrap_or_default(), type_id)),
        None => Ok(()),
    }
}

/// Writes a top-level object, parsing only one field at a time.
fn write_top_level(out: &mut Vec<u8>, object: &RawObject<'_>, type_id: TypeId) -> Result<(), Error> {
    let schema = Schema::builtin();
    for field in schema.message_fields(type_id) {
        if let (FieldShape::List(item), "items") = (field.shape, field.name) {
            let writer = FieldWriter { parent_type: type_id, field: field.name };
            for raw in items(object)? {
                writer.write_value(out, field.tag.into(), &parse(raw.get().as_bytes())?, item)?;
            }
            continue;
        }
        let parsed_fields: Map<String, Value> = if field.is_inlined() {
            let entries =
                object.iter().map(|(name, raw)| Ok((name.to_string(), parse(raw.get().as_bytes())?)));
            entries.collect::<Result<_, Error>>()?
        } else {
            let entries =
                object.get(field.name).map(|raw| Ok((field.name.to_owned(), parse(raw.get().as_bytes())?)));
            entries.into_iter().collect::<Result<_, Error>>()?
        };
        write_field(out, &parsed_fields, field, type_id)?;
    }
    Ok(())
}

/// Writes the fields of a struct of the given type.
pub(super) fn write_message(
    out: &mut Vec<u8>,
    object: &Map<String, Value>,
    type_id: TypeId,
) -> Result<(), Error> {
    let fields = Schema::builtin().message_fields(type_id);
    fields.iter().try_for_each(|field| write_field(out, object, field, type_id))
}

fn write_field(
    out: &mut Vec<u8>,
    object: &Map<String, Value>,
    field: &Field,
    parent_type: TypeId,
) -> Result<(), Error> {
    let tag = u32::from(field.tag);
    if let (true, FieldShape::One(ElementType::Type(inner))) = (field.is_inlined(), field.shape) {
        return write_nested(out, tag, |out| write_message(out, object, inner));
    }
    let writer = FieldWriter { parent_type, field: field.name };
    match (object.get(field.name), field.shape) {
        (None | Some(Value::Null), FieldShape::One(item)) if !field.is_pointer() => {
            write_zero(out, tag, item)
        }
        (None | Some(Value::Null), _) => Ok(()),
        (Some(value), FieldShape::One(item)) => writer.write_value(out, tag, value, item),
        (Some(Value::Array(values)), FieldShape::List(item)) => writer.write_repeated(out, tag, values, item),
        (Some(Value::Object(entries)), FieldShape::Map(item)) => {
            entries.iter().try_for_each(|(key, value)| {
                write_nested(out, tag, |out| {
                    length_delimited(out, 1, key.as_bytes());
                    writer.write_value(out, 2, value, item)
                })
            })
        }
        _ => Err(writer.invalid_value()),
    }
}

/// Writes the zero value that Go emits for an unset non-pointer field.
fn write_zero(out: &mut Vec<u8>, tag: u32, item: ElementType) -> Result<(), Error> {
    match item {
        ElementType::String => length_delimited(out, tag, b""),
        ElementType::Bool | ElementType::Int32 | ElementType::Int64 => write_number(out, tag, 0),
        ElementType::Double => write_fixed64(out, tag, 0.0),
        ElementType::Bytes => {}
        ElementType::Type(type_id) => match Schema::builtin().json_form(type_id) {
            // An absent list is not written.
            JsonForm::WrappedList(_) => {}
            JsonForm::Struct => {
                return write_nested(out, tag, |out| write_message(out, &Map::new(), type_id));
            }
            JsonForm::Quantity => {
                return write_nested(out, tag, |out| {
                    length_delimited(out, 1, b"0");
                    Ok(())
                });
            }
            JsonForm::IntOrString => {
                return write_nested(out, tag, |out| {
                    int_or_string(out, 0, 0, "");
                    Ok(())
                });
            }
            _ => length_delimited(out, tag, b""),
        },
    }
    Ok(())
}

/// Writes the values of one field and identifies it in errors.
#[derive(Clone, Copy)]
struct FieldWriter {
    parent_type: TypeId,
    field: &'static str,
}

impl FieldWriter {
    fn invalid_value(self) -> Error {
        Error::WrongValue { message: Schema::builtin().type_name(self.parent_type), field: self.field }
    }

    fn text(self, value: &Value) -> Result<&str, Error> {
        value.as_str().ok_or_else(|| self.invalid_value())
    }

    /// Reads an integer, also accepting forms such as `3.0`.
    fn integer(self, value: &Value) -> Result<i64, Error> {
        #[allow(clippy::cast_possible_truncation)] // the value is integral and within a double's precision
        let from_double = |number: f64| (number.fract() == 0.0).then_some(number as i64);
        value.as_i64().or_else(|| value.as_f64().and_then(from_double)).ok_or_else(|| self.invalid_value())
    }

    fn write_repeated(
        self,
        out: &mut Vec<u8>,
        tag: u32,
        values: &[Value],
        item: ElementType,
    ) -> Result<(), Error> {
        values.iter().try_for_each(|value| self.write_value(out, tag, value, item))
    }

    fn write_value(self, out: &mut Vec<u8>, tag: u32, value: &Value, item: ElementType) -> Result<(), Error> {
        match item {
            // In a list or map, null encodes as the zero value.
            _ if value.is_null() => return write_zero(out, tag, item),
            ElementType::String => length_delimited(out, tag, self.text(value)?.as_bytes()),
            ElementType::Bytes => {
                let bytes = BASE64.decode(self.text(value)?).map_err(|_| self.invalid_value())?;
                length_delimited(out, tag, &bytes);
            }
            ElementType::Bool => {
                write_number(out, tag, value.as_bool().ok_or_else(|| self.invalid_value())?.into());
            }
            ElementType::Int32 | ElementType::Int64 => {
                write_number(out, tag, to_unsigned(self.integer(value)?));
            }
            ElementType::Double => {
                write_fixed64(out, tag, value.as_f64().ok_or_else(|| self.invalid_value())?);
            }
            ElementType::Type(type_id) => {
                return write_nested(out, tag, |out| self.write_typed(out, value, type_id));
            }
        }
        Ok(())
    }

    fn write_typed(self, out: &mut Vec<u8>, value: &Value, type_id: TypeId) -> Result<(), Error> {
        match Schema::builtin().json_form(type_id) {
            JsonForm::Struct => {
                return write_message(out, value.as_object().ok_or_else(|| self.invalid_value())?, type_id);
            }
            JsonForm::WrappedList(item) => {
                return self.write_repeated(
                    out,
                    1,
                    value.as_array().ok_or_else(|| self.invalid_value())?,
                    item,
                );
            }
            JsonForm::Quantity => match value {
                Value::Number(number) => length_delimited(out, 1, number.to_string().as_bytes()),
                text => length_delimited(out, 1, self.text(text)?.as_bytes()),
            },
            JsonForm::Time | JsonForm::MicroTime => {
                let timestamp = time::parse(self.text(value)?).ok_or_else(|| self.invalid_value())?;
                write_number(out, 1, to_unsigned(timestamp.as_second()));
                write_number(out, 2, to_unsigned(timestamp.subsec_nanosecond().into()));
            }
            JsonForm::IntOrString => match value {
                Value::String(text) => int_or_string(out, 1, 0, text),
                other => int_or_string(out, 0, self.integer(other)?, ""),
            },
            JsonForm::AnyObject | JsonForm::Any => length_delimited(out, 1, value.to_string().as_bytes()),
            JsonForm::SchemaOrList | JsonForm::SchemaOrBool | JsonForm::SchemaOrStrings => {
                return self.write_schema_union(out, value, type_id);
            }
        }
        Ok(())
    }

    /// Writes a `JSONSchemaPropsOr…` value: a schema or its alternative.
    fn write_schema_union(self, out: &mut Vec<u8>, value: &Value, type_id: TypeId) -> Result<(), Error> {
        let field = Schema::builtin().field(type_id, "Schema").ok_or_else(|| self.invalid_value())?;
        let (schema, tag) = (field.shape.item(), u32::from(field.tag));
        match (Schema::builtin().json_form(type_id), value) {
            (JsonForm::SchemaOrBool, Value::Bool(allows)) => write_number(out, 1, (*allows).into()),
            (JsonForm::SchemaOrBool, _) => {
                write_number(out, 1, 1);
                return self.write_value(out, tag, value, schema);
            }
            (JsonForm::SchemaOrStrings, Value::Array(values)) => {
                return self.write_repeated(out, 2, values, ElementType::String);
            }
            (_, Value::Array(values)) => return self.write_repeated(out, 2, values, schema),
            _ => return self.write_value(out, tag, value, schema),
        }
        Ok(())
    }
}

fn int_or_string(out: &mut Vec<u8>, discriminant: u64, int: i64, text: &str) {
    write_number(out, 1, discriminant);
    write_number(out, 2, to_unsigned(int));
    length_delimited(out, 3, text.as_bytes());
}

/// Writes a nested message, filling in its length prefix afterwards.
pub(super) fn write_nested(
    out: &mut Vec<u8>,
    tag: u32,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>,
) -> Result<(), Error> {
    write_tag(out, tag, BYTES);
    let start = out.len();
    // Reserve one length byte: most messages are shorter than 128 bytes.
    out.push(0);
    write(out)?;
    let length = out.len() - start - 1;
    let mut length_prefix = Vec::with_capacity(5);
    encode_varint(length as u64, &mut length_prefix);
    out.splice(start..=start, length_prefix);
    Ok(())
}

fn length_delimited(out: &mut Vec<u8>, tag: u32, value: &[u8]) {
    write_tag(out, tag, BYTES);
    encode_varint(value.len() as u64, out);
    out.extend_from_slice(value);
}

fn write_number(out: &mut Vec<u8>, tag: u32, value: u64) {
    write_tag(out, tag, VARINT);
    encode_varint(value, out);
}

fn write_fixed64(out: &mut Vec<u8>, tag: u32, value: f64) {
    write_tag(out, tag, FIXED64);
    out.extend(value.to_le_bytes());
}

fn write_tag(out: &mut Vec<u8>, tag: u32, wire: u32) {
    encode_varint(u64::from(tag << 3 | wire), out);
}

fn to_unsigned(number: i64) -> u64 {
    u64::from_le_bytes(number.to_le_bytes())
}
