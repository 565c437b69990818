//! Numbers and texts as bytes, and the frames in which a copier answers.

use std::io::{self, Read, Write};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// A part of the answer, for the other copier.
pub const DATA: u8 = 1;
/// How many bytes have been looked at, and of how many.
pub const PROGRESS: u8 = 2;
/// What went wrong: the last frame.
pub const ERROR: u8 = 3;
/// All went well: the last frame, with an [`crate::files::Outcome`].
pub const END: u8 = 4;
/// Kind and length stand before a frame's contents.
pub const HEADER_LEN: usize = 5;
/// The longest frame.
pub const MAX_FRAME_LEN: usize = 256 << 10;
/// How often progress is told, and that somebody is still there: whoever forwards a connection may end one that rests.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// A whole number, the short ones in one byte (LEB128).
pub(crate) fn write_varint(out: &mut impl Write, mut number: u64) -> io::Result<()> {
    let (mut bytes, mut count) = ([0u8; 10], 0);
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

/// What [`write_varint`] has written.
pub(crate) fn read_varint(input: &mut impl Read) -> io::Result<u64> {
    let mut number = 0u64;
    for index in 0..10 {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        number |= u64::from(byte[0] & 0x7f) << (7 * index);
        if byte[0] & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err(corrupt_stream("a number has no end"))
}

/// Bytes with their length.
pub(crate) fn write_bytes(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    write_varint(out, bytes.len() as u64)?;
    out.write_all(bytes)
}

/// What [`write_bytes`] has written, if it is not longer than `max_len`.
pub(crate) fn read_bytes(input: &mut impl Read, max_len: usize) -> io::Result<Vec<u8>> {
    let length = usize::try_from(read_varint(input)?).unwrap_or(usize::MAX);
    if length > max_len {
        return Err(corrupt_stream("a text is too long"));
    }
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// What is said of a stream that is not as it should be.
pub(crate) fn corrupt_stream(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the stream of files is broken: {reason}"))
}

/// Writes frames. Data is gathered until a frame is full.
pub(crate) struct FrameWriter<W: Write> {
    out: W,
    buffer: Vec<u8>,
    last_progress: Instant,
    /// Bytes that have been looked at.
    pub(crate) processed_bytes: u64,
    /// And that there are.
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

    /// Counts what has been looked at; `true` when it is time to let the other side know that work goes on.
    pub(crate) fn add_progress(&mut self, bytes: u64) -> io::Result<bool> {
        self.processed_bytes += bytes;
        if self.last_progress.elapsed() < PROGRESS_INTERVAL {
            return Ok(false);
        }
        self.report_progress()?;
        Ok(true)
    }

    /// Tells how far it is.
    pub(crate) fn report_progress(&mut self) -> io::Result<()> {
        self.last_progress = Instant::now();
        self.send()?;
        let (done, total) =
            (self.processed_bytes.to_be_bytes(), self.total_bytes.max(self.processed_bytes).to_be_bytes());
        self.frame(PROGRESS, &[done, total].concat())?;
        self.out.flush()
    }

    /// Does something that takes long and says nothing, and lets the other side know meanwhile that it goes on.
    pub(crate) fn with_keepalive<T: Send>(&mut self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let (sender, done) = mpsc::channel();
        thread::scope(|scope| {
            // Whoever waits is there until the end.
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

    /// The last frame.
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

/// Takes frames out of what arrives piece by piece.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    buffer: Vec<u8>,
}

impl FrameDecoder {
    /// Takes another piece, and hands on each frame that is whole: its kind and its contents.
    ///
    /// # Errors
    /// When it is no frame, and what `on_frame` fails with.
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
                return Err(corrupt_stream("this is no frame").into());
            }
            let Some(contents) = rest.get(..length) else { break };
            on_frame(header[0], contents)?;
            offset += HEADER_LEN + length;
        }
        self.buffer.drain(..offset);
        Ok(())
    }
}
