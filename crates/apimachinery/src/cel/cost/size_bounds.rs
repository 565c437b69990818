//! How much values hold, as far as a schema says it.

use std::collections::BTreeMap;

/// How much a value may hold at the most: the letters of a text, the items of a list, the entries of a map.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SizeBounds {
    /// That many; objects and numbers hold none.
    pub max: u64,
    /// What each item of a list holds, or each value of a map.
    pub items: Option<Box<Self>>,
    /// Whether it has keys that nobody knows beforehand: a map.
    pub is_map: bool,
    /// The fields of an object, by the names that expressions use.
    pub fields: BTreeMap<String, Self>,
}

/// What nobody bounds and takes no room.
static ZERO_SIZE: SizeBounds = SizeBounds { max: 0, items: None, is_map: false, fields: BTreeMap::new() };

/// Where in the schema a value is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum SchemaLocation<'s> {
    /// It was made by the expression.
    #[default]
    Computed,
    Declared(&'s SizeBounds),
    /// The schema does not speak of it.
    Unknown,
}

impl<'s> SchemaLocation<'s> {
    pub(super) fn size(self) -> Option<SizeRange> {
        match self {
            Self::Declared(bounds) => Some(SizeRange { min: 0, max: bounds.max }),
            Self::Computed | Self::Unknown => None,
        }
    }

    /// What is in something that an expression has made counts as the whole that rules are about: upstream drops the
    /// first step of every path, which is the variable's name elsewhere.
    fn descend(self, root: &'s SizeBounds, step: impl Fn(&'s SizeBounds) -> Option<&'s SizeBounds>) -> Self {
        match self {
            Self::Computed => Self::Declared(root),
            Self::Declared(bounds) => step(bounds).map_or(Self::Unknown, Self::Declared),
            Self::Unknown => Self::Unknown,
        }
    }

    pub(super) fn field(self, root: &'s SizeBounds, name: &str) -> Self {
        self.descend(root, |bounds| bounds.fields.get(name))
    }

    pub(super) fn items(self, root: &'s SizeBounds) -> Self {
        self.descend(root, |bounds| bounds.items.as_deref())
    }

    /// The keys of a map, or the places of a list.
    pub(super) fn keys(self, root: &'s SizeBounds, is_list: bool) -> Self {
        self.descend(root, |bounds| (bounds.is_map && !is_list).then_some(&ZERO_SIZE))
    }
}

/// From so much to so much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SizeRange {
    pub(super) min: u64,
    pub(super) max: u64,
}

impl SizeRange {
    pub(super) const ANY: Self = Self { min: 0, max: u64::MAX };

    pub(super) fn exactly(size: u64) -> Self {
        Self { min: size, max: size }
    }

    /// What is in one of the two.
    pub(super) fn union(self, other: Self) -> Self {
        Self { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self { min: self.min.saturating_add(other.min), max: self.max.saturating_add(other.max) }
    }

    pub(super) fn times(self, other: Self) -> Self {
        Self { min: self.min.saturating_mul(other.min), max: self.max.saturating_mul(other.max) }
    }
}
