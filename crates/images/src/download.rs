//! The bytes of a blob, over as many connections as it takes.

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::stream::BoxStream;

use crate::fault::Fault;
use crate::manifest::Descriptor;
use crate::repository::Repository;

/// How often a blob may be cut off, whatever arrives in between.
const MAX_INTERRUPTIONS: u32 = 100;
/// How often in a row nothing may come of going on.
const MAX_ATTEMPTS_WITHOUT_PROGRESS: u32 = 4;
/// The pause before the second try in a row that nothing came of; it doubles.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);

/// Pieces of a blob, and where they begin.
pub(crate) struct BlobStream {
    /// Bytes of the blob that are not wanted again: the registry began at the front.
    pub(crate) skip: u64,
    pub(crate) stream: BoxStream<'static, Result<Bytes, Fault>>,
}

/// A blob on its way. What was read is not read again when a connection breaks.
pub(crate) struct Download<'a> {
    repository: &'a Repository,
    blob: &'a Descriptor,
    current: Option<BlobStream>,
    received: u64,
    interruptions: u32,
    attempts_without_progress: u32,
}

impl<'a> Download<'a> {
    pub(crate) fn new(repository: &'a Repository, blob: &'a Descriptor) -> Self {
        Self { repository, blob, current: None, received: 0, interruptions: 0, attempts_without_progress: 0 }
    }

    /// The next bytes; `None` after the last. The caller checks them by their digest.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Fault> {
        loop {
            let Some(piece) = &mut self.current else {
                match self.repository.blob_from(self.blob.digest.as_str(), self.received).await {
                    Ok(Some(piece)) => self.current = Some(piece),
                    // The manifest has another size: the digest says what is wrong.
                    Ok(None) => return Ok(None),
                    Err(fault) => self.prepare_retry(fault).await?,
                }
                continue;
            };
            match piece.stream.next().await {
                Some(Ok(mut bytes)) => {
                    let known = piece.skip.min(bytes.len() as u64);
                    piece.skip -= known;
                    bytes.advance(usize::try_from(known).unwrap_or(usize::MAX));
                    if !bytes.is_empty() {
                        self.received += bytes.len() as u64;
                        self.attempts_without_progress = 0;
                        return Ok(Some(bytes));
                    }
                }
                Some(Err(fault)) => self.prepare_retry(fault).await?,
                // Where the end of a connection is the end of the answer, one that breaks looks like this.
                None if self.received < self.blob.size => self.prepare_retry(self.too_short()).await?,
                None => return Ok(None),
            }
            if self.current.is_none() && self.received >= self.blob.size {
                // All is here, whatever came behind it.
                return Ok(None);
            }
        }
    }

    fn too_short(&self) -> Fault {
        Fault::Unreachable(format!("it sent {} of {} bytes", self.received, self.blob.size))
    }

    /// Gets ready to go on after a fault, unless that makes no sense or was tried often enough.
    async fn prepare_retry(&mut self, fault: Fault) -> Result<(), Fault> {
        self.current = None;
        self.interruptions += 1;
        self.attempts_without_progress += 1;
        let may_pass = matches!(fault, Fault::Unreachable(_) | Fault::Proxy(_) | Fault::Refused(_));
        if !may_pass
            || self.interruptions > MAX_INTERRUPTIONS
            || self.attempts_without_progress > MAX_ATTEMPTS_WITHOUT_PROGRESS
        {
            return Err(fault);
        }
        tracing::debug!(digest = self.blob.digest.as_str(), arrived = self.received, %fault, "cut off, going on");
        if self.attempts_without_progress > 1 {
            tokio::time::sleep(INITIAL_BACKOFF * (1 << (self.attempts_without_progress - 2))).await;
        }
        Ok(())
    }
}
