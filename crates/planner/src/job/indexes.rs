//! Sets of completion indexes, as statuses and success policies write them: `0,2-5`.

use std::fmt;

/// Indexes as ordered ranges that do not touch each other, both ends included: a job can have very many.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Indexes(Vec<(i32, i32)>);

impl Indexes {
    /// What a text says of indexes below `completions`; ranges that cannot be read are passed over, as the API lets
    /// none in.
    pub(super) fn parse(text: &str, completions: i32) -> Self {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            Some((first.parse::<i32>().ok()?, last.parse::<i32>().ok()?.min(completions - 1)))
        };
        let ranges = text.split(',').filter_map(range).filter(|(first, last)| 0 <= *first && first <= last);
        Self(ranges.collect()).normalized()
    }

    /// The same with these besides.
    pub(super) fn with(&self, extra: impl IntoIterator<Item = i32>) -> Self {
        let extra = extra.into_iter().map(|index| (index, index));
        Self(self.0.iter().copied().chain(extra).collect()).normalized()
    }

    /// All that is in one of the two.
    pub(super) fn union(&self, others: &Self) -> Self {
        Self([&self.0[..], &others.0[..]].concat()).normalized()
    }

    fn normalized(mut self) -> Self {
        self.0.sort_unstable();
        self.0.dedup_by(|next, previous| {
            let touches = next.0 <= previous.1.saturating_add(1);
            if touches {
                previous.1 = previous.1.max(next.1);
            }
            touches
        });
        self
    }

    /// How many there are.
    pub(super) fn count(&self) -> i32 {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// Whether this one is among them.
    pub(super) fn contains(&self, index: i32) -> bool {
        let after = self.0.partition_point(|(first, _)| *first <= index);
        after.checked_sub(1).is_some_and(|at| index <= self.0[at].1)
    }

    /// How many are in both.
    pub(super) fn intersection_count(&self, others: &Self) -> i32 {
        // What is in both is counted twice, and once in all together.
        self.count() + others.count() - self.union(others).count()
    }

    /// Those below `completions` that are missing, the lowest first.
    pub(super) fn missing(&self, completions: i32) -> impl Iterator<Item = i32> {
        let begins = std::iter::once(0).chain(self.0.iter().map(|(_, last)| last + 1));
        let ends = self.0.iter().map(|(first, _)| *first).chain([completions]);
        begins.zip(ends).flat_map(move |(begin, end)| begin..end.min(completions))
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (first, last)) in self.0.iter().enumerate() {
            let comma = if position == 0 { "" } else { "," };
            match last - first {
                0 => write!(f, "{comma}{first}")?,
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn indexes_are_formatted_like_upstream() {
        let check = |text: &str, completions: i32, expect: &str| {
            assert_eq!(Indexes::parse(text, completions).to_string(), expect, "{text:?} of {completions}");
        };
        check("", 5, "");
        check("0", 5, "0");
        check("0,1", 5, "0,1");
        check("0,1,2", 5, "0-2");
        check("0-9,12", 8, "0-7");
        check("3,x,5-", 8, "3");
        check("7", 5, "");
    }

    proptest! {
        /// Ranges do what a plain set does.
        #[test]
        fn indexes_are_a_set(
            one in prop::collection::btree_set(0_i32..20, 0..12), other in prop::collection::btree_set(0_i32..20, 0..12)
        ) {
            let build = |set: &BTreeSet<i32>| Indexes::default().with(set.iter().copied());
            let (left, right) = (build(&one), build(&other));
            let count = |count: usize| i32::try_from(count).unwrap();
            prop_assert_eq!(left.count(), count(one.len()));
            prop_assert_eq!(left.intersection_count(&right), count(one.intersection(&other).count()));
            prop_assert_eq!(left.union(&right), build(&one.union(&other).copied().collect()));
            prop_assert_eq!(&Indexes::parse(&left.to_string(), 20), &left);
            for index in -1..21 {
                prop_assert_eq!(left.contains(index), one.contains(&index));
            }
            let missing: Vec<i32> = (0..15).filter(|index| !one.contains(index)).collect();
            prop_assert_eq!(left.missing(15).collect::<Vec<_>>(), missing);
        }
    }
}
