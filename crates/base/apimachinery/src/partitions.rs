//! The annotations of a StatefulSet whose members each have a part of the data: [`PARTITIONS`],
//! [`SCALING`](crate::annotations::SCALING) and [`EMPTIED`].

use std::fmt;

use serde_json::Value;

use crate::annotations::{EMPTIED, MEMBERS, PARTITIONS};
use crate::meta::ObjectExt;
use crate::replication::fields;

/// The way in which an application divides its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partitions {
    /// The number of members, from the first one on, of which a majority must run.
    pub voters: usize,
    /// The number of members that have each partition. They are on different nodes where that is possible.
    pub copies: usize,
}

impl Partitions {
    /// The error for a value that cannot be parsed.
    pub const SYNTAX: &str = "must be \"voters=V,copies=C\" with two positive numbers";

    /// Parses the annotation's value.
    pub fn parse(text: &str) -> Option<Self> {
        let [voters, copies] = fields(text, ["voters", "copies"])?;
        let positive = |value: Option<&str>| value?.parse().ok().filter(|number| *number > 0);
        Some(Self { voters: positive(voters)?, copies: positive(copies)? })
    }
}

/// An unfinished change of the number of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scaling {
    /// The number before the change. Scaling to it cancels the change.
    pub from: u32,
    /// The requested number.
    pub to: u32,
}

impl Scaling {
    /// Parses the annotation's value.
    pub fn parse(text: &str) -> Option<Self> {
        let [from, to] = fields(text, ["from", "to"])?;
        Some(Self { from: from?.parse().ok()?, to: to?.parse().ok()? })
    }
}

impl fmt::Display for Scaling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from={},to={}", self.from, self.to)
    }
}

/// Returns whether an update of a StatefulSet removes members that may have partitions.
pub fn removes_members(new: &Value, old: &Value) -> bool {
    let members = |set: &Value| set.annotation(MEMBERS)?.parse::<u32>().ok();
    old.annotation(PARTITIONS).is_some() && members(new).zip(members(old)).is_some_and(|(new, old)| new < old)
}

/// Declares that the members which an update removes have no data that the others need.
pub fn declare_emptied(new: &mut Value, old: &Value) {
    if removes_members(new, old) {
        new["metadata"]["annotations"][EMPTIED] = generation(old).into();
    }
}

/// Returns whether [`declare_emptied`] was called for this update. The declaration expires with the generation.
pub fn is_declared_emptied(new: &Value, old: &Value) -> bool {
    new.annotation(EMPTIED) == Some(&generation(old))
}

fn generation(set: &Value) -> String {
    set["metadata"]["generation"].to_string()
}
