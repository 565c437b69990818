//! The values of the annotations with which an application declares its own copies of its data:
//! [`REPLICATION`](crate::annotations::REPLICATION) and [`ARCHIVE`](crate::annotations::ARCHIVE).

use std::time::Duration;

use crate::{duration, names};

/// The members that have a write once it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writes {
    /// One member: replication is asynchronous.
    One,
    /// Any two members.
    Two,
    /// More than half of the members.
    Majority,
    /// Every Ready member.
    All,
}

/// The condition under which an application stays in service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failover {
    /// More than half of the members run.
    Majority,
    /// A member runs, and reaches the Kubernetes API.
    Api,
    /// A member runs.
    Any,
    /// The first member runs, or a user promotes another.
    Manual,
}

/// The way in which the members of a workload share their data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replication {
    /// Each member has data of its own.
    None,
    /// Each member has all data.
    Full(Writes, Failover),
}

impl Replication {
    /// The error for a value that cannot be parsed.
    pub const SYNTAX: &str = "must be \"none\" or \"writes=W,failover=F\", where W is one, two, majority or all, and F \
                              is majority, api, any or manual";

    /// Parses the annotation's value.
    pub fn parse(text: &str) -> Option<Self> {
        if text == "none" {
            return Some(Self::None);
        }
        let [writes, failover] = fields(text, ["writes", "failover"])?;
        let writes = match writes? {
            "one" => Writes::One,
            "two" => Writes::Two,
            "majority" => Writes::Majority,
            "all" => Writes::All,
            _ => return None,
        };
        let failover = match failover? {
            "majority" => Failover::Majority,
            "api" => Failover::Api,
            "any" => Failover::Any,
            "manual" => Failover::Manual,
            _ => return None,
        };
        Some(Self::Full(writes, failover))
    }
}

/// A continuous archive from which an application can be recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Archive<'a> {
    /// The longest time until a write is in the archive.
    pub lag: Duration,
    /// The StatefulSet that is Ready while the archive is current.
    pub stateful_set: Option<&'a str>,
    /// Whether the archive is outside the cluster, and not in the volumes of that StatefulSet.
    pub is_external: bool,
}

impl<'a> Archive<'a> {
    /// The error for a value that cannot be parsed.
    pub const SYNTAX: &'static str = "must be \"lag=DURATION,statefulset=NAME,storage=S\", where S is volumes or \
                                      external; an external archive may omit the StatefulSet";

    /// Parses the annotation's value.
    pub fn parse(text: &'a str) -> Option<Self> {
        let [lag, stateful_set, storage] = fields(text, ["lag", "statefulset", "storage"])?;
        let lag = duration::parse(lag?)?.try_into().ok()?;
        let is_external = match (storage?, stateful_set) {
            (_, Some(name)) if names::dns1123_label(name).is_err() => return None,
            ("external", _) => true,
            ("volumes", Some(_)) => false,
            _ => return None,
        };
        Some(Self { lag, stateful_set, is_external })
    }
}

/// Returns the value of each key in `KEY=VALUE,…`, or `None` if a key is unknown or repeated.
pub(crate) fn fields<'a, const N: usize>(text: &'a str, keys: [&str; N]) -> Option<[Option<&'a str>; N]> {
    let mut values = [None; N];
    for field in text.split(',') {
        let (key, value) = field.trim().split_once('=')?;
        if values[keys.iter().position(|known| *known == key)?].replace(value).is_some() {
            return None;
        }
    }
    Some(values)
}
