//! The format of `template.yaml`, and the limits that it sets.

use std::collections::BTreeMap;
use std::fmt;

use apimachinery::quantity::Quantity;
use regex::Regex;
use serde::Deserialize;

use crate::Error;
use crate::accounts::ReservedNames;
use crate::copy::CopyRules;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Definition {
    description: String,
    /// The default name of a template that serves the whole cluster.
    pub(crate) addon: Option<String>,
    pub(crate) replicas: Option<ReplicaLimits>,
    pub(crate) size: Option<SizeLimits>,
    pub(crate) memory: SizeLimits,
    /// The Secret's keys with fixed initial values.
    #[serde(default)]
    pub(crate) credentials: BTreeMap<String, String>,
    /// The Secret's keys with generated values.
    #[serde(default)]
    pub(crate) passwords: Vec<String>,
    #[serde(default)]
    pub(crate) parameters: BTreeMap<String, Parameter>,
    /// Patterns of the engine settings that the template controls, each with advice.
    #[serde(default)]
    reserved: BTreeMap<String, String>,
    /// Present if the server can have further databases and users.
    pub(crate) accounts: Option<ReservedNames>,
    /// The differences between a copy and its original.
    #[serde(default)]
    pub(crate) copy: CopyRules,
    /// Whether the template supports `--expose-reads`.
    #[serde(default, rename = "expose-reads")]
    pub(crate) can_expose_reads: bool,
    /// The advice for each key that the user's own Secret may lack.
    #[serde(default, rename = "secret-keys")]
    pub(crate) secret_keys: BTreeMap<String, String>,
    /// The template's fixes, oldest first. Their number is its revision.
    #[serde(default)]
    pub(crate) fixes: Vec<String>,
}

impl Definition {
    /// Checks an engine setting.
    pub(crate) fn check_setting(&self, key: &str, value: &str) -> Result<(), Error> {
        let is_name = key.starts_with(|c: char| c.is_ascii_alphabetic())
            && key.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
        if !is_name {
            return Err(Error::invalid(
                "--setting",
                key,
                "use a name of letters, digits and _.- that starts with a letter",
            ));
        }
        // YAML also takes the Unicode separators for line breaks.
        if value.contains(|c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}')) {
            return Err(Error::invalid(
                &format!("--setting {key}"),
                value,
                "use one line without control characters",
            ));
        }
        for (pattern, advice) in &self.reserved {
            let reserved = regex::bytes::Regex::new(&format!("(?i-u)^(?:{pattern})$"))
                .map_err(|error| Error::unusable(&format!("the pattern {pattern}"), error))?;
            let spellings = [key.to_owned(), key.replace('-', "_"), key.replace('_', "-")];
            if spellings.iter().any(|key| reserved.is_match(key.as_bytes())) {
                return Err(Error::invalid("--setting", key, advice));
            }
        }
        Ok(())
    }
}

/// Returns whether a template's pattern matches the whole text.
pub(crate) fn full_match(pattern: &str, text: &str) -> Result<bool, Error> {
    let regex = Regex::new(&format!("^(?:{pattern})$"))
        .map_err(|error| Error::unusable(&format!("the pattern {pattern}"), error))?;
    Ok(regex.is_match(text))
}

impl fmt::Display for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.description)?;
        let replicas = self.replicas.iter().map(|limits| format!("--replicas {} ", limits.default));
        let size = self.size.iter().map(|limits| format!("--size {} ", limits.default));
        writeln!(f, "  {}--memory {}", String::from_iter(replicas.chain(size)), self.memory.default)?;
        self.parameters.iter().try_for_each(|(key, parameter)| {
            writeln!(f, "  --set {key}={}\t{}", parameter.default, parameter.description)
        })
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReplicaLimits {
    pub(crate) default: u32,
    min: u32,
    max: u32,
    #[serde(default)]
    odd: bool,
}

impl ReplicaLimits {
    pub(crate) fn check(&self, replicas: u32) -> Result<(), Error> {
        if (self.min..=self.max).contains(&replicas) && (!self.odd || replicas % 2 == 1) {
            return Ok(());
        }
        let number = if self.odd { "an odd number" } else { "a number" };
        Err(Error::invalid("--replicas", replicas, format!("use {number} from {} to {}", self.min, self.max)))
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SizeLimits {
    pub(crate) default: String,
    min: String,
}

impl SizeLimits {
    /// Checks the value of `flag`, and returns it in MiB.
    pub(crate) fn parse_mib(&self, flag: &str, size: &str) -> Result<i64, Error> {
        let min =
            Quantity::parse(&self.min).map_err(|error| Error::unusable("the template's minimum", error))?;
        match Quantity::parse(size).map(Quantity::value) {
            Ok(bytes) if bytes >= min.value() => Ok(bytes >> 20),
            _ => Err(Error::invalid(
                flag,
                size,
                format!("use a size of at least {}, such as {}", self.min, self.default),
            )),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Parameter {
    description: String,
    #[serde(default)]
    pub(crate) default: String,
    /// The default for a database that was generated before the parameter existed.
    pub(crate) existing: Option<String>,
    /// Limits `existing` to the databases that have set this other parameter.
    #[serde(rename = "existing-if")]
    pub(crate) existing_if: Option<String>,
    pattern: String,
    #[serde(default)]
    immutable: bool,
}

impl Parameter {
    /// Checks a value. `current` is that of the existing database.
    pub(crate) fn check(&self, key: &str, value: &str, current: Option<&String>) -> Result<(), Error> {
        let flag = format!("--set {key}");
        if !full_match(&self.pattern, value)? && value != self.default {
            return Err(Error::invalid(&flag, value, format!("expected {}", self.description)));
        }
        match current.filter(|current| self.immutable && *current != value) {
            Some(current) => Err(Error::invalid(
                &flag,
                value,
                format!("the database was created with {current:?}; create one with another name"),
            )),
            None => Ok(()),
        }
    }
}
