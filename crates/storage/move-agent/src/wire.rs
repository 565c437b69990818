//! The encoding of integers and byte strings, and the framing of a copier's output.

use std::io::{self, Read, Write};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// A frame with data for the other copier.
pub const DATA: u8 = 1;
/// A frame with the processed and total byte counts.
pub const PROGRESS: u8 = 2;
/// The last frame after a failure, with the error message.
pub const ERROR: u8 = 3;
/// The last frame after success, with an [`crate::Outcome`].
pub const END: u8 = 4;
/// The length of a frame header, which holds the kind and the payload length.
pub const HEADER_LEN: usize = 5;
/// The maximum payload length of a frame.
pub const MAX_FRAME_LEN: usize = 256 << 10;
/// The interval between progress frames. They double as keepalives, because proxies may close idle connections.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Writes an integer as a varint (LEB128).
pub fn write_varint(out: &mut impl Write, mut number: u64) -> io::Result<()> {
    let mut bytes = [0u8; 10];
    let mut count = 0;
    loop {
        bytes[count] = (number & 0x7f) as u8;
        number >>= 7;
        if number == 0 {
            return out.write_all(&bytes[..=count]);
        }
        bytes[count] |= 0x80;
        count += 1;
    }
}

/// Reads an integer written by [`write_varint`].
pub fn read_varint(input: &mut impl Read) -> io::Result<u64> {
    let mut number = 0u64;
    for index in 0..10 {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        number |= u64::from(byte[0] & 0x7f) << (7 * index);
        if byte[0] & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err(corrupt_stream("unterminated varint"))
}

/// Writes a length-prefixed byte string.
pub(crate) fn write_bytes(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    write_varint(out, bytes.len() as u64)?;
    out.write_all(bytes)
}

/// Reads a byte string written by [`write_bytes`]. Fails if it is longer than `max_len`.
pub(crate) fn read_bytes(input: &mut impl Read, max_len: usize) -> io::Result<Vec<u8>> {
    let length = usize::try_from(read_varint(input)?).unwrap_or(usize::MAX);
    if length > max_len {
        return Err(corrupt_stream("a string is too long"));
    }
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Returns the error for a malformed stream.
pub fn corrupt_stream(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the file stream is corrupt: {reason}"))
}

/// Writes frames, buffering data until a frame is full.
pub(crate) struct FrameWriter<W: Write> {
    out: W,
    buffer: Vec<u8>,
    last_progress: Instant,
    /// The number of bytes processed so far.
    pub(crate) processed_bytes: u64,
    /// The total number of bytes to process.
    pub(crate) total_bytes: u64,
}

impl<W: Write> FrameWriter<W> {
    pub(crate) fn new(out: W) -> Self {
        Self {
            out,
            buffer: Vec::with_capacity(MAX_FRAME_LEN),
            last_progress: Instant::now(),
            processed_bytes: 0,
            total_bytes: 0,
        }
    }

    fn frame(&mut self, kind: u8, contents: &[u8]) -> io::Result<()> {
        let length = u32::try_from(contents.len()).map_err(|_| corrupt_stream("a frame is too long"))?;
        self.out.write_all(&[kind])?;
        self.out.write_all(&length.to_be_bytes())?;
        self.out.write_all(contents)
    }

    fn send(&mut self) -> io::Result<()> {
        let buffer = std::mem::take(&mut self.buffer);
        if !buffer.is_empty() {
            self.frame(DATA, &buffer)?;
        }
        self.buffer = buffer;
        self.buffer.clear();
        Ok(())
    }

    /// Records processed bytes. Returns `true` if a keepalive for the other side is due.
    pub(crate) fn add_progress(&mut self, bytes: u64) -> io::Result<bool> {
        self.processed_bytes += bytes;
        if self.last_progress.elapsed() < PROGRESS_INTERVAL {
            return Ok(false);
        }
        self.report_progress()?;
        Ok(true)
    }

    /// Sends a progress frame.
    pub(crate) fn report_progress(&mut self) -> io::Result<()> {
        self.last_progress = Instant::now();
        self.send()?;
        let done = self.processed_bytes.to_be_bytes();
        let total = self.total_bytes.max(self.processed_bytes).to_be_bytes();
        self.frame(PROGRESS, &[done, total].concat())?;
        self.out.flush()
    }

    /// Runs a slow operation that produces no output, and sends progress frames as keepalives meanwhile.
    pub(crate) fn with_keepalive<T: Send>(&mut self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let (sender, done) = mpsc::channel();
        thread::scope(|scope| {
            // The receiver outlives this thread, so the send cannot fail.
            scope.spawn(move || _ = sender.send(work()));
            loop {
                match done.recv_timeout(PROGRESS_INTERVAL) {
                    Ok(result) => return Ok(result),
                    Err(mpsc::RecvTimeoutError::Timeout) => self.report_progress()?,
                    Err(error) => return Err(io::Error::other(error)),
                }
            }
        })
    }

    /// Writes the last frame.
    pub(crate) fn end(&mut self, kind: u8, contents: &[u8]) -> io::Result<()> {
        self.send()?;
        self.frame(kind, contents)?;
        self.out.flush()
    }
}

impl<W: Write> Write for FrameWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == MAX_FRAME_LEN {
            self.send()?;
        }
        let count = bytes.len().min(MAX_FRAME_LEN - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.send()?;
        self.out.flush()
    }
}

/// Decodes frames from a stream that arrives in chunks.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    buffer: Vec<u8>,
}

impl FrameDecoder {
    /// Appends a chunk and calls `on_frame` with the kind and payload of each complete frame.
    ///
    /// # Errors
    ///
    /// Fails if a frame header is invalid or `on_frame` fails.
    pub fn feed<E: From<io::Error>>(
        &mut self,
        chunk: &[u8],
        mut on_frame: impl FnMut(u8, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.buffer.extend_from_slice(chunk);
        let mut offset = 0;
        while let Some((header, rest)) = self.buffer[offset..].split_first_chunk::<HEADER_LEN>() {
            let length = u32::from_be_bytes([header[1], header[2], header[3], header[4]]) as usize;
            if length > MAX_FRAME_LEN || !(DATA..=END).contains(&header[0]) {
                return Err(corrupt_stream("invalid frame header").into());
            }
            let Some(contents) = rest.get(..length) else { break };
            on_frame(header[0], contents)?;
            offset += HEADER_LEN + length;
        }
        self.buffer.drain(..offset);
        Ok(())
    }
}
