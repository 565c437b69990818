//! Header block compression: one zlib stream per direction spans all blocks of a connection (draft 3.1, section
//! 2.6.10).

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};

use super::dictionary::dictionary;
use super::frame::Error;

/// Names and values of one block; names are in lower case.
pub(crate) type Headers = Vec<(String, String)>;

/// The maximum decompressed size of a header block. kubectl sends about 100 bytes.
const MAX_BLOCK_BYTES: usize = 64 << 10;
/// The increment by which output buffers grow.
const BUFFER_STEP: usize = 4 << 10;

/// Compresses header blocks in the order in which they are sent.
pub(super) struct HeaderCompressor(Compress);

impl HeaderCompressor {
    pub(super) fn new() -> Self {
        let mut zlib = Compress::new(Compression::fast(), true);
        // This can fail only after data has been compressed.
        let _ = zlib.set_dictionary(&dictionary());
        Self(zlib)
    }

    pub(super) fn compress(&mut self, headers: &Headers) -> Result<Vec<u8>, Error> {
        let mut plain = Vec::new();
        write_length(&mut plain, headers.len());
        for (name, value) in headers {
            for text in [name, value] {
                write_length(&mut plain, text.len());
                plain.extend_from_slice(text.as_bytes());
            }
        }
        let mut compressed = Vec::with_capacity(BUFFER_STEP);
        let begin = self.0.total_in();
        loop {
            let consumed = usize::try_from(self.0.total_in() - begin).unwrap_or(usize::MAX);
            let rest = plain.get(consumed..).unwrap_or_default();
            self.0
                .compress_vec(rest, &mut compressed, FlushCompress::Sync)
                .map_err(|_| Error::Malformed("cannot compress a header block"))?;
            // The output is complete only if the buffer was not filled.
            if compressed.len() < compressed.capacity() {
                return Ok(compressed);
            }
            compressed.reserve(BUFFER_STEP);
        }
    }
}

/// Decompresses header blocks in the order in which they arrive.
pub(super) struct HeaderDecompressor(Decompress);

impl HeaderDecompressor {
    pub(super) fn new() -> Self {
        Self(Decompress::new(true))
    }

    pub(super) fn decompress(&mut self, compressed: &[u8]) -> Result<Headers, Error> {
        let malformed = Error::Malformed("a header block is not valid zlib data");
        let mut plain = Vec::with_capacity(BUFFER_STEP);
        let begin = self.0.total_in();
        loop {
            let consumed = usize::try_from(self.0.total_in() - begin).unwrap_or(usize::MAX);
            let rest = compressed.get(consumed..).unwrap_or_default();
            match self.0.decompress_vec(rest, &mut plain, FlushDecompress::Sync) {
                Ok(_) => {}
                Err(error) if error.needs_dictionary().is_some() => {
                    self.0.set_dictionary(&dictionary()).map_err(|_| malformed.clone())?;
                    continue;
                }
                Err(_) => return Err(malformed),
            }
            if plain.len() > MAX_BLOCK_BYTES {
                return Err(Error::TooLong("a block of headers"));
            }
            if plain.len() < plain.capacity() {
                break;
            }
            plain.reserve(BUFFER_STEP);
        }
        parse(&plain)
    }
}

fn write_length(out: &mut Vec<u8>, length: usize) {
    out.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
}

fn parse(mut block: &[u8]) -> Result<Headers, Error> {
    let count = read_u32(&mut block)?;
    let mut headers = Headers::new();
    for _ in 0..count {
        let (name, value) = (read_string(&mut block)?, read_string(&mut block)?);
        headers.push((name.to_ascii_lowercase(), value));
    }
    Ok(headers)
}

fn read_u32(block: &mut &[u8]) -> Result<u32, Error> {
    let (number, rest) =
        block.split_first_chunk().ok_or(Error::Malformed("a block of headers is cut off"))?;
    *block = rest;
    Ok(u32::from_be_bytes(*number))
}

fn read_string(block: &mut &[u8]) -> Result<String, Error> {
    let length = read_u32(block)? as usize;
    let (text, rest) =
        block.split_at_checked(length).ok_or(Error::Malformed("a block of headers is cut off"))?;
    *block = rest;
    Ok(String::from_utf8_lossy(text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&str, &str)]) -> Headers {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn consecutive_blocks_round_trip() {
        let (mut compressor, mut decompressor) = (HeaderCompressor::new(), HeaderDecompressor::new());
        let long = "x".repeat(3 * BUFFER_STEP);
        let blocks = [
            headers(&[("streamtype", "error")]),
            headers(&[]),
            headers(&[("streamtype", "data"), ("port", "5432"), ("requestid", "0")]),
            headers(&[("long", &long)]),
        ];
        for block in &blocks {
            let compressed = compressor.compress(block).unwrap();
            assert_eq!(&decompressor.decompress(&compressed).unwrap(), block);
        }
    }

    #[test]
    fn decompression_bomb_is_rejected() {
        let mut compressor = HeaderCompressor::new();
        let bomb = compressor.compress(&headers(&[("bomb", &"x".repeat(8 * MAX_BLOCK_BYTES))])).unwrap();
        assert!(bomb.len() < MAX_BLOCK_BYTES);
        assert_eq!(HeaderDecompressor::new().decompress(&bomb), Err(Error::TooLong("a block of headers")));
    }

    #[test]
    fn invalid_lengths_are_rejected() {
        let inputs: [&[u8]; 4] =
            [b"", b"\0\0\0\x01", b"\0\0\0\x01\xff\xff\xff\xffx", b"\xff\xff\xff\xff\0\0\0\x01a"];
        for input in inputs {
            assert!(parse(input).is_err(), "{input:?}");
        }
    }
}
