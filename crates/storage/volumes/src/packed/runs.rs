//! The places of a file's blocks in a pool, as pairs of a block count and the address of the first block.

use std::ops::Range;

/// The size of a block.
pub(super) const BLOCK: u64 = crate::integrity::PAGE;
/// The address of blocks that have only zeros, and are not stored.
pub(super) const HOLE: u64 = 0;

fn advance(address: u64, count: u64) -> u64 {
    if address == HOLE { HOLE } else { address + count }
}

/// Appends blocks to a file.
pub(super) fn push(runs: &mut Vec<u64>, count: u64, address: u64) {
    match runs.last_chunk_mut() {
        _ if count == 0 => {}
        Some([length, first]) if advance(*first, *length) == address => *length += count,
        _ => runs.extend([count, address]),
    }
}

/// Returns the addresses that a file uses.
pub(super) fn stored(runs: &[u64]) -> impl Iterator<Item = Range<u64>> {
    let stored = runs.as_chunks().0.iter().filter(|&&[_, address]| address != HOLE);
    stored.map(|&[length, address]| address..address + length)
}

/// Returns the stored blocks of a file in pieces of at most `limit`, each with the address of its first block.
pub(super) fn pieces(runs: &[u64], limit: u64) -> impl Iterator<Item = (Range<u64>, u64)> {
    let placed = runs.as_chunks().0.iter().scan(0, |end, &[count, address]| {
        *end += count;
        Some((*end - count..*end, address))
    });
    placed.filter(|(_, address)| *address != HOLE).flat_map(move |(blocks, address)| {
        let start = blocks.start;
        fs_tree::split(blocks, limit).map(move |piece| (piece.clone(), address + (piece.start - start)))
    })
}

/// Returns the first `end` blocks of `new` whose addresses differ from those in `old`, as holes and as pieces of at
/// most `limit` stored blocks, each with the address of its first block.
pub(super) fn differences(old: &[u64], new: &[u64], end: u64, limit: u64) -> Vec<(Range<u64>, u64)> {
    let mut old = Cursor::new(old);
    let mut new = Cursor::new(new);
    let mut found = Vec::new();
    let mut next = 0;
    while next < end {
        let (count, old_address) = old.first(next..end);
        let (mut count, address) = new.first(next..next + count);
        if address != old_address {
            count = if address == HOLE { count } else { count.min(limit) };
            found.push((next..next + count, address));
        }
        next += count;
    }
    found
}

/// Looks up blocks in ascending order. A hole follows the end of the file.
pub(super) struct Cursor<'r> {
    runs: &'r [u64],
    start: u64,
}

impl<'r> Cursor<'r> {
    pub(super) fn new(runs: &'r [u64]) -> Self {
        Self { runs, start: 0 }
    }

    /// Returns the count and the address of the first run within `blocks`.
    pub(super) fn first(&mut self, blocks: Range<u64>) -> (u64, u64) {
        while let [count, address, rest @ ..] = self.runs {
            let end = self.start + count;
            if blocks.start < end {
                return (end.min(blocks.end) - blocks.start, advance(*address, blocks.start - self.start));
            }
            self.runs = rest;
            self.start = end;
        }
        (blocks.end - blocks.start, HOLE)
    }

    /// Appends `blocks` to another file.
    pub(super) fn share(&mut self, mut blocks: Range<u64>, runs: &mut Vec<u64>) {
        while !blocks.is_empty() {
            let (count, address) = self.first(blocks.clone());
            push(runs, count, address);
            blocks.start += count;
        }
    }
}

/// A set of addresses.
#[derive(Clone, Default)]
pub(super) struct BlockSet(Vec<u64>);

impl BlockSet {
    pub(super) fn set(&mut self, mut blocks: Range<u64>, is_member: bool) {
        self.0.resize(self.0.len().max(blocks.end.div_ceil(64) as usize), 0);
        while !blocks.is_empty() {
            let count = (blocks.end - blocks.start).min(64 - blocks.start % 64);
            let word = &mut self.0[blocks.start as usize / 64];
            let mask = u64::MAX >> (64 - count) << (blocks.start % 64);
            *word = if is_member { *word | mask } else { *word & !mask };
            blocks.start += count;
        }
    }

    pub(super) fn contains(&self, block: u64) -> bool {
        self.0.get(block as usize / 64).is_some_and(|word| (word >> (block % 64)) & 1 == 1)
    }

    /// Returns the size of the blocks.
    pub(super) fn bytes(&self) -> u64 {
        self.0.iter().map(|word| u64::from(word.count_ones()) * BLOCK).sum()
    }

    /// Returns the members among consecutive addresses.
    pub(super) fn within(&self, blocks: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        consecutive(blocks.filter(|block| self.contains(*block)))
    }

    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<u64>> {
        let words = self.0.iter().zip(0_u64..).filter(|(word, _)| **word != 0);
        consecutive(words.flat_map(|(word, index)| {
            (0..64).filter(move |bit| (word >> bit) & 1 == 1).map(move |bit: u64| index * 64 + bit)
        }))
    }
}

/// Joins ascending addresses into ranges.
fn consecutive(blocks: impl Iterator<Item = u64>) -> impl Iterator<Item = Range<u64>> {
    let mut blocks = blocks.peekable();
    std::iter::from_fn(move || {
        let mut range = blocks.next().map(|first| first..first + 1)?;
        while blocks.next_if_eq(&range.end).is_some() {
            range.end += 1;
        }
        Some(range)
    })
}
