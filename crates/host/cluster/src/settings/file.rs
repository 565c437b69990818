//! The settings file format: lines like `listen: 0.0.0.0:6443`, using the flags' names.

use std::error::Error;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use apimachinery::spelling;
use clap::ArgAction;
use serde_json::{Map, Value};

use super::{RawSettings, flags};

/// The header of the settings file that stead writes.
const HEADER: &str = "\
# What the flags of `stead up` said at earlier starts: the next one does the same without them. Another value of a flag
# replaces what is here, and `stead up --forget NAME` removes it.
";

/// The policy for unknown settings in a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownSettings {
    /// For files written by a user, where an unknown setting is a mistake.
    Reject,
    /// For files that a newer release may have written.
    Ignore,
}

/// Reads and validates a settings file. Returns `None` if it does not exist.
pub(super) fn read(path: &Path, names: &[String], unknown: UnknownSettings) -> Result<Option<RawSettings>> {
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(error).with_context(|| format!("cannot read the settings in {}", path.display()));
        }
    };
    let text = apimachinery::text::decode(&bytes)
        .with_context(|| format!("cannot read the settings in {}", path.display()))?;
    parse(&text, names, unknown)
        .map(Some)
        .with_context(|| format!("cannot use the settings in {}", path.display()))
}

pub(super) fn parse(text: &str, names: &[String], unknown: UnknownSettings) -> Result<RawSettings> {
    // Accept tab indentation, which editors produce and YAML rejects.
    let text = text.replace('\t', "  ");
    let mut documents = apimachinery::yaml::parse(&text)?.into_iter().filter(|document| !document.is_null());
    let fields = match (documents.next(), documents.next()) {
        (None, _) => Map::new(),
        (Some(Value::Object(fields)), None) => fields,
        _ => bail!("expected one setting per line, like `listen: 127.0.0.1:6443`"),
    };
    let mut raw = RawSettings::default();
    for (name, value) in &fields {
        let location = SourceLocation::find(&text, name);
        if names.contains(name) {
            let values = values(name, value, &location).with_context(|| location.describe())?;
            raw.0.insert(name.clone(), values);
        } else if unknown == UnknownSettings::Reject {
            let names = names.iter().map(String::as_str);
            let hint = match spelling::nearest(name, names.clone()) {
                Some(suggestion) => format!("did you mean {suggestion:?}?"),
                None => format!("valid settings are {}", names.collect::<Vec<_>>().join(", ")),
            };
            return Err(anyhow!("unknown setting {name:?}: {hint}").context(location.describe()));
        }
    }
    Ok(raw)
}

/// The position of a setting in the file.
struct SourceLocation<'a> {
    line: usize,
    /// The text from this line on.
    text: &'a str,
}

impl<'a> SourceLocation<'a> {
    /// Finds the line that starts with `name`, ignoring braces and quotes.
    fn find(text: &'a str, name: &str) -> Self {
        let starts_with_name = |line: &str| line.trim_start_matches([' ', '{', '"', '\'']).starts_with(name);
        let mut offset = 0;
        for (line, number) in text.split_inclusive('\n').zip(1..) {
            if starts_with_name(line) {
                return Self { line: number, text: &text[offset..] };
            }
            offset += line.len();
        }
        Self { line: 1, text }
    }

    fn describe(&self) -> String {
        format!("line {}", self.line)
    }

    /// Returns whether the setting's lines contain `word`.
    fn contains_word(&self, word: &str) -> bool {
        let (first, rest) = self.text.split_once('\n').unwrap_or((self.text, ""));
        let rest = rest.lines().take_while(|line| line.starts_with([' ', '-']));
        let is_separator = |letter: char| letter.is_whitespace() || "[]{},".contains(letter);
        std::iter::once(first).chain(rest).any(|line| line.split(is_separator).any(|token| token == word))
    }
}

/// Converts a setting's value to flag arguments and validates them.
fn values(name: &str, value: &Value, location: &SourceLocation<'_>) -> Result<Vec<String>> {
    let flag = flags().into_iter().find(|flag| flag.get_long() == Some(name)).context("no such flag")?;
    let values = match value {
        Value::Array(_) if !matches!(flag.get_action(), ArgAction::Append) => {
            bail!("{name} takes one value, and not a list")
        }
        Value::Array(items) => {
            items.iter().map(|item| scalar_text(name, item, location)).collect::<Result<Vec<_>>>()?
        }
        single => vec![scalar_text(name, single, location)?],
    };
    let raw = RawSettings([(name.to_owned(), values.clone())].into());
    match raw.parse() {
        Ok(_) => Ok(values),
        Err(error) => bail!("{name}: {}", reason(&error)),
    }
}

/// A value as text.
fn scalar_text(name: &str, value: &Value, location: &SourceLocation<'_>) -> Result<String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Null => bail!("{name} has no value: write one, or put a # before the line"),
        Value::Array(_) | Value::Object(_) => bail!("{name} takes a scalar, not a map or a nested list"),
        other => {
            let text = other.to_string();
            // YAML parses `yes` as a boolean and 010 as 8. Accept the result only if it cannot differ from what the
            // user meant.
            let is_literal = name == "no-node" || location.contains_word(&text);
            if is_literal { Ok(text) } else { bail!("{name} reads as {text}: put quotes around the value") }
        }
    }
}

/// Serializes settings to the file format.
pub(super) fn write(raw: &RawSettings) -> String {
    let value = |values: &Vec<String>| match values.as_slice() {
        [single] => Value::from(single.as_str()),
        several => Value::from(several.to_vec()),
    };
    let fields = raw.0.iter().map(|(name, values)| (name.clone(), value(values)));
    HEADER.to_owned() + &apimachinery::yaml::to_string(&Value::Object(fields.collect()))
}

/// Returns the reason that a value is invalid, without clap's surrounding text.
pub(super) fn reason(error: &clap::Error) -> String {
    if let Some(source) = error.source() {
        return source.to_string();
    }
    let text = error.to_string();
    text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
}
