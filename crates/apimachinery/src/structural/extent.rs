//! How much values hold at the most, by what a schema says, or else by what fits into a request (upstream:
//! `pkg/cel/common/schemas.go`).

use std::collections::BTreeMap;

use serde_json::Value;

use super::Node;
use crate::cel::{Extent, escape};

/// The largest request, in bytes.
pub(super) const LARGEST_REQUEST: u64 = 3 << 20;
/// A text without its quotation marks, a list or a map without its brackets.
const LARGEST: u64 = LARGEST_REQUEST - 2;
/// The longest duration or moment, in quotation marks.
const LONGEST_TIME: u64 = 32;
/// `"2026-01-31"`
const DATE: u64 = 12;

/// A value's extent, and the fewest bytes that it takes in JSON.
pub(super) type Measured = (Extent, u64);

/// As `type_of`: `None` for what expressions do not see.
pub(super) fn measure(node: Node<'_>, is_resource: bool) -> Option<Measured> {
    let plain = |most: u64, least: u64| Some((Extent { most, ..Extent::default() }, least));
    if node.is_int_or_string() {
        return plain(longest(node).unwrap_or(LARGEST), 1);
    }
    match node.type_name() {
        "array" => {
            let items = node.items()?;
            let (item, least) = measure(items, items.is_embedded())?;
            let most = node.limit("maxItems").unwrap_or(LARGEST / (least + 1));
            Some((Extent { most, items: Some(Box::new(item)), ..Extent::default() }, 2))
        }
        "object" => match node.additional() {
            Some(Some(inside)) => {
                let (value, least) = measure(inside, inside.is_embedded())?;
                let most = node.limit("maxProperties").unwrap_or(LARGEST / (least + 6));
                let items = Some(Box::new(value));
                Some((Extent { most, items, has_keys: true, ..Extent::default() }, 2))
            }
            _ => Some(object(node, is_resource)),
        },
        "string" => match node.text("format") {
            "byte" => plain(node.limit("maxLength").unwrap_or(LARGEST), 2),
            "duration" => plain(LONGEST_TIME, 3),
            "date" => plain(DATE, DATE),
            "date-time" => plain(LONGEST_TIME, 21),
            _ => plain(longest(node).or_else(|| longest_choice(node)).unwrap_or(LARGEST), 2),
        },
        "boolean" => plain(0, 4),
        "number" | "integer" => plain(0, 1),
        _ => None,
    }
}

/// `maxLength` counts letters, which have up to four bytes.
fn longest(node: Node<'_>) -> Option<u64> {
    node.limit("maxLength").map(|letters| letters.saturating_mul(4))
}

fn longest_choice(node: Node<'_>) -> Option<u64> {
    node.list("enum").iter().map(|choice| choice.as_str().map_or(0, str::len) as u64).max()
}

fn object(node: Node<'_>, is_resource: bool) -> Measured {
    let (mut fields, mut least) = (BTreeMap::new(), 2);
    let required = node.list("required");
    for (name, property) in node.properties().into_iter().flatten() {
        let property = Node(property);
        let Some((inside, bytes)) = measure(property, property.is_embedded()) else { continue };
        if let Some(escaped) = escape(name) {
            fields.insert(escaped.into_owned(), inside);
        }
        if required.iter().any(|known| known == name) && property.0.get("default").is_none_or(Value::is_null)
        {
            least += name.len() as u64 + bytes + 4;
        }
    }
    if is_resource && !node.declares_meta() {
        let text = || Extent { most: LARGEST, ..Extent::default() };
        let names = ["name", "generateName"].map(|name| (name.to_owned(), text()));
        let metadata = Extent { fields: names.into_iter().collect(), ..Extent::default() };
        fields.extend([("apiVersion".to_owned(), text()), ("kind".to_owned(), text())]);
        fields.insert("metadata".to_owned(), metadata);
    }
    (Extent { fields, ..Extent::default() }, least)
}
