//! The machines' names, and sets of machines. The search copies them too often for a `BTreeSet`.

use std::collections::BTreeSet;
use std::fmt;

pub(crate) const A: usize = 0;
pub(crate) const B: usize = 1;
pub(crate) const C: usize = 2;
pub(crate) const D: usize = 3;
pub(crate) const MAX_MACHINES: usize = 4;
pub(crate) const NAMES: [&str; MAX_MACHINES] = ["a", "b", "c", "d"];

pub(crate) fn id_of(name: &str) -> usize {
    NAMES.iter().position(|known| *known == name).expect("a node")
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Ids(u8);

impl Ids {
    pub(crate) const NONE: Self = Self(0);

    pub(crate) fn one(id: usize) -> Self {
        Self(1 << id)
    }

    pub(crate) fn below(count: usize) -> Self {
        Self((1 << count) - 1)
    }

    pub(crate) fn contains(self, id: usize) -> bool {
        self.0 & (1 << id) != 0
    }

    pub(crate) fn insert(&mut self, id: usize) {
        self.0 |= 1 << id;
    }

    pub(crate) fn remove(&mut self, id: usize) {
        self.0 &= !(1 << id);
    }

    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn first(self) -> Option<usize> {
        self.into_iter().next()
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(crate) fn filter(self, is_kept: impl Fn(usize) -> bool) -> Self {
        let mut kept = Self::NONE;
        for id in self {
            if is_kept(id) {
                kept.insert(id);
            }
        }
        kept
    }

    pub(crate) fn any(self, matches: impl Fn(usize) -> bool) -> bool {
        !self.filter(matches).is_empty()
    }

    pub(crate) fn all(self, matches: impl Fn(usize) -> bool) -> bool {
        self.filter(matches) == self
    }

    pub(crate) fn names(self) -> BTreeSet<String> {
        self.into_iter().map(|id| NAMES[id].to_owned()).collect()
    }
}

impl fmt::Debug for Ids {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(*self).finish()
    }
}

pub(crate) struct Iter(u8);

impl Iterator for Iter {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        if self.0 == 0 {
            return None;
        }
        let id = self.0.trailing_zeros();
        self.0 &= self.0 - 1;
        Some(id as usize)
    }
}

impl IntoIterator for Ids {
    type Item = usize;
    type IntoIter = Iter;

    fn into_iter(self) -> Iter {
        Iter(self.0)
    }
}
