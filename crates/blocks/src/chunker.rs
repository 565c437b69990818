//! Cuts files into pieces where what is in them says so: Rabin's fingerprint of the last 64 bytes. A byte that is put
//! in or taken out changes one piece, and those after it are found again.

/// No piece is shorter, except the last one of a file.
const MIN_CHUNK_BYTES: usize = 512 << 10;
/// No piece is longer.
pub const MAX_CHUNK_BYTES: usize = 8 << 20;
/// A cut is where these bits of the fingerprint are zero: every MiB or so.
const MASK: u64 = (1 << 20) - 1;
/// The fingerprint is of so many bytes.
const WINDOW: usize = 64;
/// The degree of polynomials that are made here. It is prime, which makes them easy to prove.
const DEGREE: u32 = 53;

/// Finds cuts.
#[derive(Debug)]
pub struct Chunker {
    /// What a byte has added to the fingerprint when it leaves the window.
    out_table: [u64; 256],
    /// What brings a fingerprint that has grown by a byte back below the polynomial.
    mod_table: [u64; 256],
    /// Where the byte begins by which it has grown.
    shift: u32,
}

impl Chunker {
    /// `None` when the polynomial is not one to cut by.
    pub fn new(polynomial: u64) -> Option<Self> {
        let degree = polynomial.checked_ilog2()?;
        if !(20..=55).contains(&degree) {
            return None;
        }
        let (mut out_table, mut mod_table) = ([0; 256], [0; 256]);
        for (byte, (out_table, mod_table)) in (0_u64..).zip(out_table.iter_mut().zip(&mut mod_table)) {
            *out_table = (1..WINDOW).fold(byte, |hash, _| reduce(hash << 8, polynomial));
            *mod_table = reduce(byte << degree, polynomial) | byte << degree;
        }
        Some(Self { out_table, mod_table, shift: degree - 8 })
    }

    /// How long the piece is with which this begins; `None` when more must be read to tell.
    pub fn next_chunk_len(&self, bytes: &[u8], is_eof: bool) -> Option<usize> {
        let end = bytes.len().min(MAX_CHUNK_BYTES);
        if end > MIN_CHUNK_BYTES {
            let first = &bytes[MIN_CHUNK_BYTES - WINDOW..MIN_CHUNK_BYTES];
            let mut hash = first.iter().fold(0, |hash, byte| self.slide(hash, *byte));
            let outgoing = &bytes[MIN_CHUNK_BYTES - WINDOW..end - WINDOW];
            for (offset, (old, new)) in
                (MIN_CHUNK_BYTES..).zip(outgoing.iter().zip(&bytes[MIN_CHUNK_BYTES..end]))
            {
                if hash & MASK == 0 {
                    return Some(offset);
                }
                hash = self.slide(hash ^ self.out_table[usize::from(*old)], *new);
            }
            if hash & MASK == 0 {
                return Some(end);
            }
        }
        (end == MAX_CHUNK_BYTES || is_eof && end > 0).then_some(end)
    }

    fn slide(&self, hash: u64, byte: u8) -> u64 {
        (hash << 8 | u64::from(byte)) ^ self.mod_table[(hash >> self.shift) as usize & 0xff]
    }
}

/// A polynomial over the field of two elements (a bit for each power), modulo another one.
fn reduce(mut value: u64, polynomial: u64) -> u64 {
    let degree = polynomial.ilog2();
    while let Some(power) = value.checked_ilog2().filter(|power| *power >= degree) {
        value ^= polynomial << (power - degree);
    }
    value
}

/// A polynomial to cut by, made of random numbers.
pub fn polynomial(random: &mut dyn FnMut() -> u64) -> u64 {
    // One in 27 or so is irreducible.
    loop {
        let candidate = random() & ((1 << DEGREE) - 1) | 1 << DEGREE | 1;
        if is_irreducible(candidate) {
            return candidate;
        }
    }
}

/// Rabin's test. As the degree is prime, no smaller factor is left than those of degree one, which are `x` and `x + 1`.
fn is_irreducible(polynomial: u64) -> bool {
    let squared = |value| multiply(value, value, polynomial);
    let power = (0..DEGREE).fold(2, |power, _| squared(power));
    power == 2 && polynomial & 1 == 1 && polynomial.count_ones() % 2 == 1
}

fn multiply(mut lhs: u64, mut rhs: u64, polynomial: u64) -> u64 {
    let mut product = 0;
    while rhs != 0 {
        product ^= if rhs & 1 == 1 { lhs } else { 0 };
        lhs = reduce(lhs << 1, polynomial);
        rhs >>= 1;
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_irreducible_polynomials_are_used() {
        // The one that is in the documentation of restic's chunker.
        assert!(is_irreducible(0x003D_A335_8B4D_C173));
        assert!(!is_irreducible(0x003D_A335_8B4D_C175));
        let mut number = 7_u64;
        let generated = polynomial(&mut || {
            number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            number >> 8
        });
        assert!(
            is_irreducible(generated) && generated.ilog2() == DEGREE && Chunker::new(generated).is_some()
        );
        assert!([0, 1, 1 << 19, u64::MAX].into_iter().all(|invalid| Chunker::new(invalid).is_none()));
    }

    #[test]
    fn boundaries_depend_on_content_not_offset() {
        let chunker = Chunker::new(0x003D_A335_8B4D_C173).unwrap();
        let mut state = 7_u64;
        let next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 56).to_le_bytes()[0]
        };
        let bytes: Vec<u8> = std::iter::repeat_with(next).take(12 << 20).collect();
        let ends = |mut rest: &[u8]| {
            let mut remaining = Vec::new();
            while let Some(length) = chunker.next_chunk_len(rest, true) {
                assert!(length <= MAX_CHUNK_BYTES && (length >= MIN_CHUNK_BYTES || length == rest.len()));
                rest = &rest[length..];
                remaining.push(rest.len());
            }
            remaining
        };
        let (whole, shifted) = (ends(&bytes), ends(&bytes[100_000..]));
        assert!(whole.len() > 4 && whole.ends_with(&shifted[shifted.len() - 3..]), "{whole:?} {shifted:?}");
        assert_eq!(chunker.next_chunk_len(&bytes[..MIN_CHUNK_BYTES + 1], false), None, "more is to come");
        assert_eq!((chunker.next_chunk_len(b"", true), chunker.next_chunk_len(b"ab", true)), (None, Some(2)));
        assert_eq!(chunker.next_chunk_len(&vec![1; 9 << 20], false), Some(MAX_CHUNK_BYTES));
    }
}
