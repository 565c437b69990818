//! Parses YAML documents into JSON values.

use std::collections::HashMap;

use granit_parser::{Event, Options, Parser, ScalarStyle, ScanError, Span};
use serde_json::{Map, Value};

use super::{scalar, tag};
use crate::footprint::{self, Budget};
use crate::schema::strict_json::MAX_DEPTH;

/// The memory that anchors and aliases may copy in any text. A few short lines could otherwise expand to gigabytes.
const COPY_ALLOWANCE: usize = 4 << 20;

/// The additional memory that they may copy per byte of text.
const COPY_RATIO: usize = 256;

/// The maximum number of duplicate keys reported.
const MAX_DUPLICATES: usize = 100;

/// A YAML parse error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct Error {
    /// The one-based line number.
    pub line: usize,
    /// A description of the problem.
    pub message: String,
}

impl Error {
    fn at(line: usize, message: impl Into<String>) -> Self {
        Self { line, message: message.into() }
    }

    /// Converts a scanner error, adding a hint for two common mistakes: tabs and wrong indentation.
    fn from_scan_error(error: &ScanError, text: &str) -> Self {
        let (line, message) = (error.marker().line(), error.info());
        let is_tabbed = |line: &str| line.trim_start_matches(' ').starts_with('\t');
        if message.contains("tab") {
            // The scanner names the line in which the value began.
            let mut lines = text.lines().zip(1..).skip(line.saturating_sub(1));
            let tab_line = lines.find(|(text, _)| is_tabbed(text)).map_or(line, |(_, tab_line)| tab_line);
            return Self {
                line: tab_line,
                message: "a tab indents this line: indent with spaces".to_owned(),
            };
        }
        let hint = if message.contains("expected key") { "; is the indentation right?" } else { "" };
        Self { line, message: message + hint }
    }
}

/// The parsed documents and their duplicate keys.
#[derive(Debug, PartialEq)]
pub struct Parsed {
    /// All documents; empty ones are `null`. As in Go, the last of duplicate keys wins.
    pub documents: Vec<Value>,
    /// The duplicate map keys, in order.
    pub duplicates: Vec<Duplicate>,
}

/// A duplicate map key, displayed with upstream's message (`goyaml.v2/decode.go`).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: key {key:?} already set in map")]
pub struct Duplicate {
    /// The one-based line number of the second occurrence.
    pub line: usize,
    /// The key.
    pub key: String,
}

/// Parses all documents; empty ones are `null`.
///
/// # Errors
///
/// Fails on invalid YAML, duplicate keys, nesting deeper than [`MAX_DEPTH`], or excessive alias expansion.
pub fn parse(text: &str) -> Result<Vec<Value>, Error> {
    let Parsed { documents, duplicates } = parse_with_budget(text, Budget(usize::MAX))?;
    match duplicates.into_iter().next() {
        None => Ok(documents),
        Some(Duplicate { line, key }) => {
            Err(Error { line, message: format!("duplicate key {key:?} in this map") })
        }
    }
}

/// Like [`parse`], but returns duplicate keys alongside the documents.
///
/// # Errors
///
/// Fails as [`parse`] does, except for duplicates. This function parses request bodies, so
/// [`footprint::MAX_DECODED_BYTES`] also applies.
pub fn parse_leniently(text: &str) -> Result<Parsed, Error> {
    parse_with_budget(text, Budget::default())
}

fn parse_with_budget(text: &str, budget: Budget) -> Result<Parsed, Error> {
    let mut options = Options::default();
    options.set_emit_comments(false);
    let copies = Budget(COPY_ALLOWANCE + COPY_RATIO * text.len());
    let mut builder = Builder { budget, copies, ..Builder::default() };
    for event in Parser::new_from_str_with_options(text, options) {
        let (event, span) = event.map_err(|error| Error::from_scan_error(&error, text))?;
        builder.handle_event(event, span)?;
    }
    Ok(Parsed { documents: builder.documents, duplicates: builder.duplicates })
}

/// A collection that is not closed yet.
enum OpenCollection {
    List { items: Vec<Value>, anchor: usize },
    Map { fields: Map<String, Value>, merged: Map<String, Value>, key: Option<Key>, anchor: usize },
}

/// A map's key whose value comes next.
enum Key {
    Field(String),
    /// `<<`: the fields of another map.
    Merge,
}

#[derive(Default)]
struct Builder {
    documents: Vec<Value>,
    duplicates: Vec<Duplicate>,
    open: Vec<OpenCollection>,
    anchors: HashMap<usize, Value>,
    budget: Budget,
    copies: Budget,
}

impl Builder {
    fn handle_event(&mut self, event: Event<'_>, span: Span) -> Result<(), Error> {
        let line = span.start.line();
        let fail = |message: &str| Error::at(line, message);
        match event {
            Event::DocumentStart { .. } => self.anchors.clear(),
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                self.spend(
                    text.len() + if self.expects_key() { 0 } else { footprint::VALUE_OVERHEAD },
                    line,
                )?;
                let is_plain = matches!(style, ScalarStyle::Plain { .. });
                if tag.as_deref().map_or(is_plain, |tag| tag::name(tag) == "merge")
                    && text == "<<"
                    && self.expects_key()
                {
                    self.set_key(Key::Merge);
                    return Ok(());
                }
                let value = match tag.as_deref() {
                    Some(tag) => tag::resolve(&text, tag).map_err(|message| Error::at(line, message))?,
                    None if is_plain => scalar::resolve(&text),
                    None => Value::String(text.into_owned()),
                };
                self.insert_value(value, anchor, line)?;
            }
            Event::SequenceStart { anchor_id: anchor, .. } => {
                self.open(OpenCollection::List { items: Vec::new(), anchor }, line)?;
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                let map = OpenCollection::Map { fields: Map::new(), merged: Map::new(), key: None, anchor };
                self.open(map, line)?;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let (value, anchor) = match self.open.pop() {
                    Some(OpenCollection::List { items, anchor }) => (Value::Array(items), anchor),
                    Some(OpenCollection::Map { fields, merged, anchor, .. }) => {
                        (with_merged(fields, merged), anchor)
                    }
                    None => return Err(fail("unexpected end of a list or map")),
                };
                let has_entries = value.as_object().is_some_and(|fields| !fields.is_empty());
                self.spend(
                    footprint::VALUE_OVERHEAD + if has_entries { footprint::MAP_OVERHEAD } else { 0 },
                    line,
                )?;
                self.insert_value(value, anchor, line)?;
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let value = self.anchors.get(&anchor).cloned();
                let value = value.ok_or_else(|| fail("an alias refers to the value that contains it"))?;
                self.charge_copy(&value, line)?;
                self.insert_value(value, 0, line)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn open(&mut self, collection: OpenCollection, line: usize) -> Result<(), Error> {
        self.open.push(collection);
        if self.open.len() > MAX_DEPTH { Err(too_deep(line)) } else { Ok(()) }
    }

    /// Charges for a copy of the value and checks its depth at the current position.
    fn charge_copy(&mut self, value: &Value, line: usize) -> Result<(), Error> {
        let (bytes, depth) = (footprint::estimate(value), footprint::depth(value));
        if self.copies.spend(bytes).is_err() {
            return Err(Error::at(
                line,
                "document contains excessive aliasing; use fewer or smaller aliases",
            ));
        }
        self.spend(bytes, line)?;
        // Aliases can nest values more deeply than the source text does.
        if self.open.len() + depth > MAX_DEPTH { Err(too_deep(line)) } else { Ok(()) }
    }

    fn spend(&mut self, bytes: usize, line: usize) -> Result<(), Error> {
        self.budget.spend(bytes).map_err(|error| Error::at(line, error.to_string()))
    }

    fn expects_key(&self) -> bool {
        matches!(self.open.last(), Some(OpenCollection::Map { key: None, .. }))
    }

    fn set_key(&mut self, new: Key) {
        if let Some(OpenCollection::Map { key, .. }) = self.open.last_mut() {
            *key = Some(new);
        }
    }

    /// Adds a completed value to the enclosing collection, or as a new document.
    fn insert_value(&mut self, value: Value, anchor: usize, line: usize) -> Result<(), Error> {
        if anchor != 0 {
            self.charge_copy(&value, line)?;
            self.anchors.insert(anchor, value.clone());
        }
        let fail = |message: &str| Error::at(line, message);
        match self.open.last_mut() {
            None => self.documents.push(value),
            Some(OpenCollection::List { items, .. }) => items.push(value),
            Some(OpenCollection::Map { fields, merged, key, .. }) => {
                match key.take() {
                    None => *key = Some(Key::Field(key_text(&value).ok_or_else(|| {
                        fail(
                            "a map key must be a scalar, not a list or a map; is a quote or a brace missing?",
                        )
                    })?)),
                    Some(Key::Merge) => {
                        let maps = if let Value::Array(maps) = value { maps } else { vec![value] };
                        // Go assigns in document order, so a merge overrides the keys above it.
                        for map in maps.into_iter().rev() {
                            let Value::Object(map) = map else {
                                return Err(fail("the value of << must be a map or a list of maps"));
                            };
                            for (name, value) in map {
                                fields.remove(&name);
                                merged.insert(name, value);
                            }
                        }
                    }
                    Some(Key::Field(name)) => {
                        if fields.contains_key(&name) && self.duplicates.len() < MAX_DUPLICATES {
                            self.duplicates.push(Duplicate { line, key: name.clone() });
                        }
                        fields.insert(name, value);
                    }
                }
            }
        }
        Ok(())
    }
}

fn too_deep(line: usize) -> Error {
    Error::at(line, format!("it nests deeper than {MAX_DEPTH} levels"))
}

/// Converts a scalar key, as in `80: x` or `true: x`, to the string that JSON requires.
fn key_text(key: &Value) -> Option<String> {
    match key {
        Value::String(text) => Some(text.clone()),
        Value::Array(_) | Value::Object(_) => None,
        other => Some(other.to_string()),
    }
}

/// Combines a map's own fields with its merged ones. Its own take precedence.
fn with_merged(mut fields: Map<String, Value>, mut merged: Map<String, Value>) -> Value {
    merged.append(&mut fields);
    Value::Object(merged)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(text: &str, expect: &[Value]) {
        assert_eq!(parse(text).expect("YAML"), expect);
    }

    #[track_caller]
    fn parse_error(text: &str) -> String {
        parse(text).expect_err("no YAML").to_string()
    }

    #[test]
    fn quoted_scalars_are_strings() {
        check(
            "a: yes\nb: 'yes'\nc: \"0644\"\nd: 0644\ne: !!str 5\nf: |\n  1\ng: ~\nh:\n",
            &[
                json!({"a": true, "b": "yes", "c": "0644", "d": 420, "e": "5", "f": "1\n", "g": null, "h": null}),
            ],
        );
    }

    #[test]
    fn a_stream_holds_many_documents() {
        check("# head\n---\na: 1\n---\n---\nb: 2\n...\n", &[json!({"a": 1}), Value::Null, json!({"b": 2})]);
        check("", &[]);
        check("{\"a\": [1, 2.5, \"x\"]}", &[json!({"a": [1, 2.5, "x"]})]);
    }

    #[test]
    fn aliases_and_merges_are_resolved() {
        check(
            "base: &b {x: 1, z: 2}\none: {<<: *b, z: 3}\ntwo: *b\n",
            &[json!({"base": {"x": 1, "z": 2}, "one": {"x": 1, "z": 3}, "two": {"x": 1, "z": 2}})],
        );
    }

    #[test]
    fn keys_are_text_in_json() {
        check("80: a\ntrue: b\n", &[json!({"80": "a", "true": "b"})]);
    }

    #[test]
    fn errors_name_the_line() {
        assert_eq!(parse_error("a: 1\nb: 2\na: 3\n"), "line 3: duplicate key \"a\" in this map");
        assert!(parse_error("a:\n  - b\n c: d\n").starts_with("line 3: "));
        assert!(parse_error("{{ .Values.name }}: x\n").starts_with("line 1: a map key must be a scalar"));
    }

    #[test]
    fn indentation_errors_include_a_hint() {
        for text in ["a: 1\nb:\n\tc: 2\n", "a: 1\nb: x\n\tc: 2\n", "a: 1\nb: 2\n\t- c\n"] {
            assert_eq!(parse_error(text), "line 3: a tab indents this line: indent with spaces", "{text:?}");
        }
        let message = parse_error("a:\n  b: 1\n c: 2\n");
        assert!(
            message.starts_with("line 3: ") && message.ends_with("; is the indentation right?"),
            "{message}"
        );
    }

    #[test]
    fn lenient_parsing_keeps_last_duplicate() {
        let parsed = parse_leniently("a: 1\nb: {c: 1, c: 2}\na: 3\n").expect("YAML");
        assert_eq!(parsed.documents, [json!({"a": 3, "b": {"c": 2}})]);
        let messages: Vec<String> = parsed.duplicates.iter().map(ToString::to_string).collect();
        assert_eq!(
            messages,
            ["line 2: key \"c\" already set in map", "line 3: key \"a\" already set in map"]
        );
    }

    #[test]
    fn only_maps_are_merged() {
        assert_eq!(parse_error("a:\n  <<: 5\n"), "line 2: the value of << must be a map or a list of maps");
    }

    #[test]
    fn alias_expansion_is_bounded() {
        let mut bomb = "l0: &l0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..9 {
            let aliases = vec![format!("*l{}", level - 1); 10].join(", ");
            bomb += &format!("l{level}: &l{level} [{aliases}]\n");
        }
        assert!(parse_error(&bomb).contains("excessive aliasing"));
        let long = format!("a: &a {}\nb: [{}]\n", "x".repeat(1 << 20), vec!["*a"; 1000].join(", "));
        assert!(parse_error(&long).contains("excessive aliasing"));
    }

    #[test]
    fn depth_is_bounded_through_aliases_too() {
        let nested = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        assert!(parse(&nested(MAX_DEPTH)).is_ok());
        assert!(parse_error(&nested(MAX_DEPTH + 1)).contains("nests deeper than"));
        let half = MAX_DEPTH / 2 + 1;
        let (open, close) = ("[".repeat(half), "]".repeat(half));
        assert!(
            parse_error(&format!("a: &a {}\nb: {open}*a{close}\n", nested(half)))
                .contains("nests deeper than")
        );
    }

    #[test]
    fn a_merge_overrides_earlier_keys_as_in_go() {
        check("{a: 1, <<: [{a: 2, b: 2}, {a: 3, c: 3}], b: 4}", &[json!({"a": 2, "b": 4, "c": 3})]);
    }
}
