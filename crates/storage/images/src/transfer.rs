//! Copies an imported image from one store to another.
//!
//! The stream is compressed with zstd. It has a [`Header`] as one line of JSON, followed by each layer's tar archive.
//! The manifest and the configuration are unchanged, so the image keeps its ID. The layers are repacked and stored
//! under their new digests, so a sender cannot alter the layers of any other image. A stream that resumes another omits
//! the first bytes of the archives.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::access::Origin;
use crate::archive::ProgressReader;
use crate::compression::decompress;
use crate::digest::{Digest, HashingWriter};
use crate::manifest::{MAX_DOCUMENT, Manifest};
use crate::owners::Owner;
use crate::refs::{CopyRecord, ImportLabel};
use crate::repack::repack;
use crate::{CopyOrigin, Image, ImageStore, Progress, Reference};

/// The fastest standard zstd level, because nodes usually share a fast network.
const COMPRESSION_LEVEL: i32 = 1;
/// The number of bytes after which a sender that is still hashing sends a space, so that no connection times out.
const KEEP_ALIVE_BYTES: u64 = 8 << 20;

#[derive(PartialEq, Serialize, Deserialize)]
struct Header {
    manifest: String,
    config: String,
    index: Option<Digest>,
    /// The digest and size of each archive that follows, bottom layer first.
    layers: Vec<(Digest, u64)>,
    /// The number of bytes of the archives that are omitted.
    offset: u64,
}

/// The sending end of a copy.
pub trait CopySource {
    /// Requests the output of [`ImageStore::send`].
    ///
    /// # Errors
    ///
    /// Fails if the sender is unreachable.
    fn open(&mut self, offset: u64) -> io::Result<Box<dyn Read>>;

    /// Waits before the next attempt, after this number of consecutive ones without progress has failed.
    ///
    /// # Errors
    ///
    /// Fails if there must be no further attempt.
    fn prepare_retry(&mut self, error: io::Error, failures: u32) -> io::Result<()>;
}

/// The archives of an image, read from as many streams as it takes.
struct Archives<'s> {
    source: &'s mut dyn CopySource,
    header: &'s Header,
    input: BufReader<Box<dyn Read>>,
    position: u64,
}

impl Archives<'_> {
    fn resume(&mut self) -> io::Result<()> {
        let (header, input) = open(self.source, self.position)?;
        if header.offset != self.position || (Header { offset: 0, ..header }) != *self.header {
            return Err(io::Error::other("the image has changed during the copy"));
        }
        self.input = input;
        Ok(())
    }
}

impl Read for Archives<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut result = self.input.read(buffer);
        for failures in 1.. {
            let error = match result {
                // The readers stop at the end of the last archive.
                Ok(0) if !buffer.is_empty() => {
                    io::Error::new(io::ErrorKind::UnexpectedEof, "the stream has ended early")
                }
                Ok(_) => break,
                Err(error) => error,
            };
            self.source.prepare_retry(error, failures)?;
            result = self.resume().and_then(|()| self.input.read(buffer));
        }
        result.inspect(|count| self.position += *count as u64)
    }
}

/// Passes each write to a function.
struct WriteWith<F>(F);

impl<F: FnMut(&[u8]) -> io::Result<()>> Write for WriteWith<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ImageStore {
    /// Writes an imported image to `output`, from `offset` in its archives. `name` may have a scope. Blocks.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, or if no imported image has this name. Pulled images may be private, and are never sent.
    pub fn send(&self, name: &str, offset: u64, output: impl Write) -> io::Result<()> {
        let missing =
            || io::Error::new(io::ErrorKind::NotFound, format!("there is no imported image {name}"));
        let (scope, reference) = node_rpc::images::split_scope(name);
        let image = self.resolve_in(scope, reference).filter(|image| image.imported).ok_or_else(missing)?;
        let refs = self.read_refs().map_err(io::Error::other)?;
        let target = image.names.first().and_then(|name| refs.names.get(name)).ok_or_else(missing)?;
        let document = |digest: &Digest| {
            String::from_utf8(self.read_blob(digest).map_err(io::Error::other)?).map_err(io::Error::other)
        };
        let mut header = Header {
            manifest: document(&target.manifest)?,
            config: document(&Digest::try_from(image.id.clone()).map_err(io::Error::other)?)?,
            index: target.index.clone(),
            layers: Vec::new(),
            offset,
        };
        let mut output = zstd::Encoder::new(output, COMPRESSION_LEVEL)?;
        for layer in &image.layers {
            header.layers.push(hash(layer, &mut output)?);
        }
        serde_json::to_writer(&mut output, &header)?;
        output.write_all(b"\n")?;
        output.flush()?;
        let mut omitted = offset;
        for (layer, (_, size)) in image.layers.iter().zip(&header.layers) {
            if omitted >= *size {
                omitted -= size;
                continue;
            }
            let write_rest = |bytes: &[u8]| {
                let start = bytes.len().min(usize::try_from(omitted).unwrap_or(usize::MAX));
                omitted -= start as u64;
                output.write_all(&bytes[start..])
            };
            repack(layer, &mut WriteWith(write_rest))?;
        }
        output.finish()?.flush()
    }

    /// Stores the output of [`ImageStore::send`] under `name`. It stops above `eviction_threshold`, as a pull does.
    /// Blocks.
    ///
    /// # Errors
    ///
    /// Fails if the stream is truncated or corrupt, or the image cannot be stored. The name is then unchanged.
    pub fn receive(
        &self,
        name: &Reference,
        origin: CopyOrigin,
        label: ImportLabel,
        source: &mut dyn CopySource,
        eviction_threshold: Option<u64>,
        on_progress: &dyn Fn(Progress),
    ) -> io::Result<Image> {
        let (header, input) = open(source, 0)?;
        let Header { manifest, config, index, layers, .. } = &header;
        let mut input = Archives { source, header: &header, input, position: 0 };
        let bytes = layers.iter().map(|(_, size)| *size).fold(0, u64::saturating_add);
        let (bytes_done, owner) = (Cell::new(0), Owner::of_scope(&label.scope));
        for (layers_done, (digest, size)) in layers.iter().enumerate() {
            let progress = &|count: u64| {
                bytes_done.set(bytes_done.get() + count);
                on_progress(Progress {
                    layers: layers.len(),
                    layers_done,
                    bytes,
                    bytes_done: bytes_done.get(),
                });
            };
            let mut layer = ProgressReader { inner: input.by_ref().take(*size), progress };
            self.layers
                .put(digest, None, &owner, &mut layer, eviction_threshold)
                .map_err(io::Error::other)?;
            // A layer that the store already has is not read.
            io::copy(&mut layer, &mut io::sink())?;
        }
        let layers = layers.iter().map(|(digest, _)| digest.clone()).collect();
        let origin = Origin::Copied(CopyRecord { origin, layers }, label);
        self.commit(
            std::slice::from_ref(name),
            manifest.as_bytes(),
            config.as_bytes(),
            index.as_ref(),
            &origin,
        )
        .map_err(io::Error::other)
    }
}

/// Returns the digest and the size of a layer's archive. The spaces that it sends meanwhile precede the header.
fn hash(layer: &Path, output: &mut impl Write) -> io::Result<(Digest, u64)> {
    let (mut hash, mut unreported) = (HashingWriter::default(), 0);
    let mut writer = WriteWith(|bytes: &[u8]| {
        unreported += bytes.len() as u64;
        if unreported >= KEEP_ALIVE_BYTES {
            unreported = 0;
            output.write_all(b" ")?;
            output.flush()?;
        }
        hash.write_all(bytes)
    });
    repack(layer, &mut writer)?;
    Ok(hash.finish())
}

fn open(source: &mut dyn CopySource, offset: u64) -> io::Result<(Header, BufReader<Box<dyn Read>>)> {
    let mut input = BufReader::new(decompress(source.open(offset)?)?);
    Ok((read_header(&mut input)?, input))
}

fn read_header(input: impl BufRead) -> io::Result<Header> {
    let mut line = String::new();
    if input.take(MAX_DOCUMENT).read_line(&mut line)? == 0 {
        return Err(io::Error::other("the node sent no image: see its log"));
    }
    let header: Header = serde_json::from_str(&line)?;
    let manifest = Manifest::parse(header.manifest.as_bytes()).map_err(io::Error::other)?;
    if manifest.config.digest != Digest::compute(header.config.as_bytes()) {
        return Err(io::Error::other("the image's configuration does not match its manifest"));
    }
    Ok(header)
}
