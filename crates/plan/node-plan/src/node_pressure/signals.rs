//! Eviction signals and thresholds (`--eviction-hard`, `pkg/kubelet/eviction/api`).

use std::fmt;
use std::str::FromStr;

use apimachinery::quantity::Quantity;
use plan_core::storage::capacity::Shortfall;

use super::Condition;

/// The default eviction thresholds. Upstream requires 10% of the disk to be free, which on a large shared disk is more
/// than all pods need. Volumes may be allocated until 1 GiB is free (`volumes`), and that must not cause disk pressure.
pub const DEFAULT_THRESHOLDS: &str = "memory.available<100Mi,nodefs.available<500Mi,nodefs.inodesFree<5%";

/// The supported signals, named as in the kubelet's flags.
const SIGNALS: &[(&str, Resource)] = &[
    ("memory.available", Resource::Memory),
    ("nodefs.available", Resource::EphemeralStorage),
    ("nodefs.inodesFree", Resource::Inodes),
    ("imagefs.available", Resource::EphemeralStorage),
    ("imagefs.inodesFree", Resource::Inodes),
];
/// Percentages are stored in thousandths of a percent.
const HUNDRED_PERCENT: u128 = 100_000;

/// A resource that can come under pressure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Memory, in bytes. Reclaimed before other resources.
    Memory,
    /// The disk that stores images and pods, in bytes.
    EphemeralStorage,
    /// Inodes of the disk that stores images and pods.
    Inodes,
}

impl Resource {
    /// Returns the resource name used in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::EphemeralStorage => "ephemeral-storage",
            Self::Inodes => "inodes",
        }
    }

    /// Returns the node condition for pressure on this resource.
    pub fn condition(self) -> Condition {
        if self == Self::Memory { Condition::MemoryPressure } else { Condition::DiskPressure }
    }

    pub(super) fn amount(self, amount: u64) -> Quantity {
        let amount = i64::try_from(amount).unwrap_or(i64::MAX);
        if self == Self::Inodes { Quantity::from_units(amount) } else { Quantity::from_bytes(amount) }
    }
}

/// The total and available amounts of a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    /// The available amount.
    pub available: u64,
    /// The total amount; 0 if unknown.
    pub capacity: u64,
}

/// A node's measurements of the eviction signals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observations {
    /// Bytes of memory.
    pub memory: Capacity,
    /// Disk space, in bytes.
    pub disk: Capacity,
    /// Disk inodes.
    pub inodes: Capacity,
}

impl Observations {
    fn capacity(&self, resource: Resource) -> Capacity {
        match resource {
            Resource::Memory => self.memory,
            Resource::EphemeralStorage => self.disk,
            Resource::Inodes => self.inodes,
        }
    }
}

/// An eviction threshold that is currently met.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThresholdMet {
    /// The starved resource.
    pub resource: Resource,
    pub(super) threshold: Quantity,
    pub(super) available: Quantity,
}

/// The minimum that must remain available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ThresholdValue {
    Amount(Quantity),
    /// In thousandths of a percent.
    Percentage(u32),
}

/// Eviction thresholds, in the syntax of the kubelet's `--eviction-hard`.
///
/// ```
/// use node_plan::node_pressure::{Capacity, Observations, Thresholds};
///
/// let thresholds: Thresholds = "memory.available<100Mi,nodefs.available<10%".parse()?;
/// let disk = Capacity { available: 9, capacity: 100 };
/// let met = thresholds.met(&Observations { disk, ..Observations::default() });
/// assert_eq!(met[0].resource.name(), "ephemeral-storage");
/// # Ok::<(), node_plan::node_pressure::ThresholdError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Thresholds(Vec<(Resource, ThresholdValue)>);

impl Thresholds {
    /// Returns the free bytes below which a disk of this capacity is under pressure.
    pub fn disk_bytes(&self, capacity: u64) -> u64 {
        let full = Observations { disk: Capacity { available: 0, capacity }, ..Observations::default() };
        self.met(&full)
            .iter()
            .filter_map(|breach| u64::try_from(breach.threshold.value()).ok())
            .max()
            .unwrap_or(0)
    }

    /// Returns the amounts to free on the disk, if it is below a threshold.
    pub fn disk_shortfall(&self, observed: &Observations) -> Option<Shortfall> {
        let met = self.met(observed);
        let missing = |resource: Resource| {
            let breaches = met.iter().filter(|breach| breach.resource == resource);
            let amounts = breaches.map(|breach| breach.threshold.value().abs_diff(breach.available.value()));
            amounts.max().unwrap_or(0)
        };
        let shortfall = Shortfall::rounded(missing(Resource::EphemeralStorage), missing(Resource::Inodes));
        (shortfall != Shortfall::default()).then_some(shortfall)
    }

    /// Returns the thresholds that are met, memory first.
    pub fn met(&self, observed: &Observations) -> Vec<ThresholdMet> {
        let breach = |(resource, threshold): &(Resource, ThresholdValue)| {
            let stats = observed.capacity(*resource);
            let available = resource.amount(stats.available);
            let threshold = match threshold {
                ThresholdValue::Amount(amount) => *amount,
                ThresholdValue::Percentage(percentage) => {
                    let part = u128::from(stats.capacity) * u128::from(*percentage) / HUNDRED_PERCENT;
                    Quantity::from_bytes(i64::try_from(part).unwrap_or(i64::MAX))
                }
            };
            let is_met = stats.capacity > 0 && available < threshold;
            is_met.then_some(ThresholdMet { resource: *resource, threshold, available })
        };
        let mut breaches: Vec<ThresholdMet> = self.0.iter().filter_map(breach).collect();
        breaches.sort_by_key(|breach| breach.resource != Resource::Memory);
        breaches
    }
}

impl Default for Thresholds {
    fn default() -> Self {
        DEFAULT_THRESHOLDS.parse().unwrap_or(Self(Vec::new()))
    }
}

/// An error from parsing eviction thresholds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ThresholdError {
    /// The entry does not have the form `signal<amount`.
    Syntax(String),
    /// The signal is unknown or unsupported.
    Signal(String),
    /// The amount is malformed or out of range.
    Amount {
        /// The signal.
        signal: &'static str,
        /// The invalid amount.
        amount: String,
    },
}

impl fmt::Display for ThresholdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax(part) => {
                write!(f, "invalid threshold {part:?}: expected a value such as memory.available<100Mi")
            }
            Self::Signal(signal) => {
                let known: Vec<&str> = SIGNALS.iter().map(|(name, _)| *name).collect();
                write!(f, "unknown signal {signal:?}: use one of {}", known.join(", "))
            }
            Self::Amount { signal, amount } => {
                write!(
                    f,
                    "{signal}<{amount}: use a quantity above 0 (100Mi) or a percentage up to 100% (10%)"
                )
            }
        }
    }
}

impl std::error::Error for ThresholdError {}

impl FromStr for Thresholds {
    type Err = ThresholdError;

    /// Follows `ParseThresholdConfig`: the last entry for a signal wins, and 0% and 100% disable the threshold.
    fn from_str(text: &str) -> Result<Self, ThresholdError> {
        let mut parsed: Vec<(&'static str, Resource, Option<ThresholdValue>)> = Vec::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (name, amount) =
                part.split_once('<').ok_or_else(|| ThresholdError::Syntax(part.to_owned()))?;
            let (name, amount) = (name.trim(), amount.trim());
            let known = SIGNALS.iter().find(|(known, _)| *known == name);
            let (signal, resource) = *known.ok_or_else(|| ThresholdError::Signal(name.to_owned()))?;
            let invalid_amount = || ThresholdError::Amount { signal, amount: amount.to_owned() };
            let threshold = parse_threshold(amount).ok_or_else(invalid_amount)?;
            parsed.retain(|(other, ..)| *other != signal);
            parsed.push((signal, resource, threshold));
        }
        Ok(Self(
            parsed.into_iter().filter_map(|(_, resource, threshold)| Some((resource, threshold?))).collect(),
        ))
    }
}

/// Parses an eviction threshold. Returns `Some(None)` for 0% or 100% (disabled) and `None` if invalid.
fn parse_threshold(amount: &str) -> Option<Option<ThresholdValue>> {
    let Some(percent) = amount.strip_suffix('%') else {
        let amount = Quantity::parse(amount).ok().filter(|amount| amount.value() > 0)?;
        return Some(Some(ThresholdValue::Amount(amount)));
    };
    let percentage = u32::try_from(Quantity::parse(percent).ok()?.milli_value()).ok()?;
    match u128::from(percentage) {
        0 | HUNDRED_PERCENT => Some(None),
        1..HUNDRED_PERCENT => Some(Some(ThresholdValue::Percentage(percentage))),
        _ => None,
    }
}
