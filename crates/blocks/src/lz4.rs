//! Compresses blocks for slow links, faster than most links can send, in the LZ4 block format
//! (<https://github.com/lz4/lz4/blob/dev/doc/lz4_Block_format.md>).

/// The minimum match length.
const MIN_MATCH: usize = 4;
/// No match starts within this many bytes of the end, so that decoders can use wide copies.
const MATCH_END_MARGIN: usize = 12;
/// The number of trailing bytes that are always literals.
const LAST_LITERALS: usize = 5;
/// The number of entries in the match hash table.
const HASH_TABLE_SIZE: usize = 1 << 13;

fn read_u32(data: &[u8], pos: usize) -> u32 {
    data.get(pos..pos + 4).and_then(|bytes| bytes.try_into().ok()).map_or(0, u32::from_le_bytes)
}

fn write_length(out: &mut Vec<u8>, mut rest: usize) {
    while rest >= 255 {
        out.push(255);
        rest -= 255;
    }
    out.push(rest as u8);
}

/// Writes one sequence: literals, then an optional match `distance` bytes back.
fn write_sequence(out: &mut Vec<u8>, literals: &[u8], back_reference: Option<(usize, usize)>) {
    let more = back_reference.map_or(0, |(_, count)| count - MIN_MATCH);
    out.push((literals.len().min(15) << 4 | more.min(15)) as u8);
    if literals.len() >= 15 {
        write_length(out, literals.len() - 15);
    }
    out.extend_from_slice(literals);
    if let Some((distance, _)) = back_reference {
        out.extend_from_slice(&(distance as u16).to_le_bytes());
        if more >= 15 {
            write_length(out, more - 15);
        }
    }
}

/// Compresses at most 64 KiB into `out`. Returns `false` if the saving is too small.
pub fn pack(data: &[u8], out: &mut Vec<u8>) -> bool {
    out.clear();
    let mut table = [0u16; HASH_TABLE_SIZE];
    let (mut pos, mut literals, mut misses) = (1, 0, 0);
    while pos + MATCH_END_MARGIN < data.len() {
        let next = read_u32(data, pos);
        let slot = &mut table[(next.wrapping_mul(2_654_435_761) >> 19) as usize];
        let candidate = usize::from(std::mem::replace(slot, pos as u16));
        if candidate >= pos || read_u32(data, candidate) != next {
            // Skip ahead faster through incompressible data.
            misses += 1;
            pos += 1 + (misses >> 5);
            continue;
        }
        let end = data.len() - LAST_LITERALS;
        let match_len = data[pos..end].iter().zip(&data[candidate..]).take_while(|(a, b)| a == b).count();
        write_sequence(out, &data[literals..pos], Some((pos - candidate, match_len)));
        pos += match_len;
        (literals, misses) = (pos, 0);
    }
    write_sequence(out, &data[literals..], None);
    out.len() + data.len() / 16 < data.len()
}

/// Decompresses a block whose original length is `size`.
///
/// # Errors
///
/// Returns a message if `compressed` is corrupt.
pub fn unpack(compressed: &[u8], size: usize) -> Result<Vec<u8>, &'static str> {
    let mut out = Vec::with_capacity(size);
    let mut rest = compressed;
    let byte = |rest: &mut &[u8]| {
        let (first, more) = rest.split_first().ok_or("a block ends early")?;
        *rest = more;
        Ok::<usize, &'static str>(usize::from(*first))
    };
    let length = |rest: &mut &[u8], short: usize| {
        let (mut sum, mut more) = (short, short == 15);
        while more {
            let next = byte(rest)?;
            sum += next;
            more = next == 255;
        }
        Ok::<usize, &'static str>(sum)
    };
    loop {
        let token = byte(&mut rest)?;
        let literals = length(&mut rest, token >> 4)?;
        if literals > rest.len() || out.len() + literals > size {
            return Err("a block is too long");
        }
        out.extend_from_slice(&rest[..literals]);
        rest = &rest[literals..];
        if rest.is_empty() {
            break;
        }
        let distance = byte(&mut rest)? | byte(&mut rest)? << 8;
        let count = length(&mut rest, token & 15)? + MIN_MATCH;
        let from = out.len().checked_sub(distance).filter(|_| distance > 0 && out.len() + count <= size);
        let from = from.ok_or("a block has an invalid back-reference")?;
        // Copy byte by byte, because the match may overlap its own output.
        for pos in from..from + count {
            out.push(out[pos]);
        }
    }
    if out.len() == size { Ok(out) } else { Err("a block has the wrong decompressed length") }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generates deterministic pseudo-random data from a vocabulary of the given size.
    fn text(length: usize, words: u32, seed: u32) -> Vec<u8> {
        let mut state = seed;
        let mut out = Vec::new();
        while out.len() < length {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let word = (state >> 8) % words;
            out.extend_from_slice(
                &word.wrapping_mul(2_654_435_761).to_le_bytes()[..1 + (state >> 28) as usize % 4],
            );
        }
        out.truncate(length);
        out
    }

    #[test]
    fn compression_round_trips() {
        let mut compressed = Vec::new();
        for length in (0..40).chain([100, 1000, 4096, 65_535, 65_536]) {
            for words in [1, 2, 30, 1000, u32::MAX] {
                let data = text(length, words, length as u32 + 7);
                pack(&data, &mut compressed);
                assert_eq!(
                    unpack(&compressed, length).expect("packed well"),
                    data,
                    "{length} bytes of {words} words"
                );
            }
        }
        let rows = b"(17, 'a row of a table'), ".repeat(1000);
        assert!(pack(&rows, &mut compressed) && compressed.len() < 500, "{}", compressed.len());
        assert!(!pack(&text(65_536, u32::MAX, 1), &mut compressed), "noise is sent as it is");
    }

    #[test]
    fn corrupt_block_does_not_panic() {
        let data = text(5000, 30, 3);
        let mut compressed = Vec::new();
        pack(&data, &mut compressed);
        for pos in 0..compressed.len() {
            let mut damaged = compressed.clone();
            damaged[pos] ^= 1 << (pos % 8);
            let _ = unpack(&damaged, data.len());
            assert!(unpack(&compressed[..pos], data.len()).is_err());
        }
    }
}
