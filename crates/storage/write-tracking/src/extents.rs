//! Sets of blocks, and the mapping between a file and its device.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::BLOCK;

/// The bytes that one word of a bitmap covers.
pub(crate) const WORD_BYTES: u64 = 64 * BLOCK;
/// The size of a set beyond which the whole file is read instead. It takes about 30 MiB.
pub(crate) const MAX_SET_WORDS: usize = 1 << 20;

/// A range of a file whose content is on the device, in bytes. Holes and unwritten ranges have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The start in the file.
    pub start: u64,
    /// The end in the file.
    pub end: u64,
    /// The start on the device.
    pub physical: u64,
}

impl Extent {
    pub(crate) fn on_device(&self) -> Range<u64> {
        self.physical..self.physical + (self.end - self.start)
    }

    /// Returns the words of a device's bitmap that cover the extent.
    pub(crate) fn words(&self) -> Range<u64> {
        self.physical / WORD_BYTES..self.on_device().end.div_ceil(WORD_BYTES)
    }

    /// Returns the ranges of the file for the bits in one of those words.
    pub(crate) fn in_file(&self, word: u64, bits: u64) -> impl Iterator<Item = Range<u64>> {
        let device = self.on_device();
        let offset = move |byte: u64| byte.clamp(device.start, device.end) - device.start + self.start;
        runs(word, bits).map(move |run| offset(run.start)..offset(run.end))
    }
}

/// Returns the bits of a word that a range of bytes touches. It must touch at least one.
pub(crate) fn mask(word: u64, bytes: &Range<u64>) -> u64 {
    let first = (bytes.start / BLOCK).saturating_sub(word * 64);
    let last = ((bytes.end - 1) / BLOCK - word * 64).min(63);
    (u64::MAX << first) & (u64::MAX >> (63 - last))
}

/// Returns the ranges of bytes for the bits of a word.
fn runs(word: u64, mut bits: u64) -> impl Iterator<Item = Range<u64>> {
    std::iter::from_fn(move || {
        let start = bits.trailing_zeros();
        let end = start + bits.checked_shr(start)?.trailing_ones();
        bits &= u64::MAX.checked_shl(end).unwrap_or(0);
        Some(word * WORD_BYTES + u64::from(start) * BLOCK..word * WORD_BYTES + u64::from(end) * BLOCK)
    })
}

/// Returns the ranges that two sorted lists of extents map differently.
pub fn differences<'a>(old: &'a [Extent], new: &'a [Extent]) -> impl Iterator<Item = Range<u64>> {
    let mut lists = [old, new];
    let mut offset = 0;
    std::iter::from_fn(move || {
        while offset != u64::MAX {
            let start = offset;
            let [old, new] = lists.each_mut().map(|list| {
                if list.first().is_some_and(|extent| extent.end <= start) {
                    *list = &list[1..];
                }
                match list.first() {
                    Some(extent) if extent.start <= start => {
                        (Some(extent.physical + start - extent.start), extent.end)
                    }
                    next => (None, next.map_or(u64::MAX, |extent| extent.start)),
                }
            });
            offset = old.1.min(new.1);
            if old.0 != new.0 {
                return Some(start..offset);
            }
        }
        None
    })
}

/// A sparse bitmap of a file's blocks. One more word has flags.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct BlockSet(pub(crate) BTreeMap<u32, u64>);

impl BlockSet {
    pub(crate) const FLAGS: u32 = u32::MAX;
    /// Any block may have changed.
    pub(crate) const ALL: u64 = 1;
    /// Any hole may have had data for a while.
    pub(crate) const HOLES: u64 = 2;
    /// Any block may have had other content for a while.
    pub(crate) const REMAPPED: u64 = 4;

    /// Sets bits in a word, and returns those that are new.
    pub(crate) fn set(&mut self, word: u32, bits: u64) -> u64 {
        let (word, bits) = if self.0.len() < MAX_SET_WORDS { (word, bits) } else { (Self::FLAGS, Self::ALL) };
        let value = self.0.entry(word).or_default();
        let new = bits & !*value;
        *value |= bits;
        new
    }

    pub(crate) fn has(&self, flag: u64) -> bool {
        self.0.get(&Self::FLAGS).is_some_and(|flags| flags & flag != 0)
    }

    /// Adds the blocks that ranges of bytes touch.
    pub(crate) fn add(&mut self, ranges: impl IntoIterator<Item = Range<u64>>) {
        for bytes in ranges.into_iter().filter(|bytes| !bytes.is_empty()) {
            let words = bytes.start / WORD_BYTES..bytes.end.div_ceil(WORD_BYTES);
            if words.end >= Self::FLAGS.into()
                || (words.end - words.start) as usize + self.0.len() > MAX_SET_WORDS
            {
                self.0 = BTreeMap::from([(Self::FLAGS, Self::ALL)]);
                return;
            }
            for word in words {
                self.set(word as u32, mask(word, &bytes));
            }
        }
    }

    /// Returns the ranges of bytes below `size`, or `None` for the whole file.
    pub(crate) fn ranges(&self, size: u64) -> Option<Vec<Range<u64>>> {
        let mut ranges = Vec::<Range<u64>>::new();
        let all = self.0.range(..Self::FLAGS).flat_map(|(word, bits)| runs((*word).into(), *bits));
        for run in all.take_while(|run| run.start < size) {
            let is_full = ranges.len() == 2 * MAX_SET_WORDS;
            match ranges.last_mut() {
                Some(last) if is_full || last.end == run.start => last.end = run.end.min(size),
                _ => ranges.push(run.start..run.end.min(size)),
            }
        }
        (!self.has(Self::ALL)).then_some(ranges)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_extents_are_equal_and_moved_ones_differ() {
        let extent = |(start, end, physical)| Extent { start, end, physical };
        let old = [(0, 10, 100), (20, 30, 200)].map(extent);
        let new = [(0, 4, 100), (4, 8, 104), (20, 25, 200), (25, 30, 300), (40, 50, 0)].map(extent);
        assert_eq!(differences(&old, &new).collect::<Vec<_>>(), [8..10, 25..30, 40..50]);
    }

    #[test]
    fn ranges_are_rounded_to_blocks_and_bounded() {
        let mut set = BlockSet::default();
        set.add([1..2, 63 * BLOCK..129 * BLOCK, 200 * BLOCK..201 * BLOCK]);
        assert_eq!(set.ranges(128 * BLOCK + 1), Some(vec![0..BLOCK, 63 * BLOCK..128 * BLOCK + 1]));
        set.add(Some(0..1 << 44));
        assert_eq!((set.ranges(1 << 44), set.0.len()), (None, 1));
    }
}
