//! Content-defined chunking with a Rabin fingerprint of the last 64 bytes. Inserting or removing a byte changes one
//! chunk and leaves the later ones intact.

/// The minimum chunk size, except for the last chunk of a file.
const MIN_CHUNK_BYTES: usize = 512 << 10;
/// The maximum chunk size.
pub const MAX_CHUNK_BYTES: usize = 8 << 20;
/// A chunk ends where these fingerprint bits are zero, about once per MiB.
const MASK: u64 = (1 << 20) - 1;
/// The size of the rolling hash window, in bytes.
const WINDOW: usize = 64;
/// The degree of generated polynomials. It is prime, which simplifies the irreducibility test.
const DEGREE: u32 = 53;

/// Finds chunk boundaries.
#[derive(Debug)]
pub struct Chunker {
    /// The contribution of each byte value to the fingerprint when it leaves the window.
    out_table: [u64; 256],
    /// The lookup table that reduces the fingerprint modulo the polynomial after a byte is appended.
    mod_table: [u64; 256],
    /// The bit position of the fingerprint's top byte.
    shift: u32,
}

impl Chunker {
    /// Creates a chunker. Returns `None` if the polynomial's degree is unsupported.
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

    /// Returns the length of the first chunk in `bytes`, or `None` if more input is needed.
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

/// Reduces a polynomial over GF(2), with one bit per power, modulo another.
fn reduce(mut value: u64, polynomial: u64) -> u64 {
    let degree = polynomial.ilog2();
    while let Some(power) = value.checked_ilog2().filter(|power| *power >= degree) {
        value ^= polynomial << (power - degree);
    }
    value
}

/// Generates a random irreducible polynomial for chunking.
pub fn polynomial(random: &mut dyn FnMut() -> u64) -> u64 {
    // About one candidate in 27 is irreducible.
    loop {
        let candidate = random() & ((1 << DEGREE) - 1) | 1 << DEGREE | 1;
        if is_irreducible(candidate) {
            return candidate;
        }
    }
}

/// Rabin's irreducibility test. Because the degree is prime, the only other factors to rule out are `x` and `x + 1`.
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
        // The example polynomial from the documentation of restic's chunker.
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
