//! The bytes of a blob, over as many connections as it takes.

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::stream::BoxStream;

use crate::fault::Fault;
use crate::manifest::Descriptor;
use crate::repository::Repository;

/// How often a blob may be cut off, whatever arrives in between.
const MAX_CUTS: u32 = 100;
/// How often in a row nothing may come of going on.
const MAX_IN_VAIN: u32 = 4;
/// The pause before the second try in a row that nothing came of; it doubles.
const FIRST_PAUSE: Duration = Duration::from_millis(250);

/// Pieces of a blob, and where they begin.
pub(crate) struct Piece {
    /// Bytes of the blob that are not wanted again: the registry began at the front.
    pub(crate) skip: u64,
    pub(crate) stream: BoxStream<'static, Result<Bytes, Fault>>,
}

/// A blob on its way. What was read is not read again when a connection breaks.
pub(crate) struct Download<'a> {
    repository: &'a Repository,
    blob: &'a Descriptor,
    piece: Option<Piece>,
    arrived: u64,
    cuts: u32,
    in_vain: u32,
}

impl<'a> Download<'a> {
    pub(crate) fn new(repository: &'a Repository, blob: &'a Descriptor) -> Self {
        Self { repository, blob, piece: None, arrived: 0, cuts: 0, in_vain: 0 }
    }

    /// The next bytes; `None` after the last. The caller checks them by their digest.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Fault> {
        loop {
            let Some(piece) = &mut self.piece else {
                match self.repository.blob_from(self.blob.digest.as_str(), self.arrived).await {
                    Ok(Some(piece)) => self.piece = Some(piece),
                    // The manifest has another size: the digest says what is wrong.
                    Ok(None) => return Ok(None),
                    Err(fault) => self.cut(fault).await?,
                }
                continue;
            };
            match piece.stream.next().await {
                Some(Ok(mut bytes)) => {
                    let known = piece.skip.min(bytes.len() as u64);
                    piece.skip -= known;
                    bytes.advance(usize::try_from(known).unwrap_or(usize::MAX));
                    if !bytes.is_empty() {
                        self.arrived += bytes.len() as u64;
                        self.in_vain = 0;
                        return Ok(Some(bytes));
                    }
                }
                Some(Err(fault)) => self.cut(fault).await?,
                // Where the end of a connection is the end of the answer, one that breaks looks like this.
                None if self.arrived < self.blob.size => self.cut(self.too_short()).await?,
                None => return Ok(None),
            }
            if self.piece.is_none() && self.arrived >= self.blob.size {
                // All is here, whatever came behind it.
                return Ok(None);
            }
        }
    }

    fn too_short(&self) -> Fault {
        Fault::Unreachable(format!("it sent {} of {} bytes", self.arrived, self.blob.size))
    }

    /// Gets ready to go on after a fault, unless that makes no sense or was tried often enough.
    async fn cut(&mut self, fault: Fault) -> Result<(), Fault> {
        self.piece = None;
        self.cuts += 1;
        self.in_vain += 1;
        let may_pass = matches!(fault, Fault::Unreachable(_) | Fault::Proxy(_) | Fault::Refused(_));
        if !may_pass || self.cuts > MAX_CUTS || self.in_vain > MAX_IN_VAIN {
            return Err(fault);
        }
        tracing::debug!(digest = self.blob.digest.as_str(), arrived = self.arrived, %fault, "cut off, going on");
        if self.in_vain > 1 {
            tokio::time::sleep(FIRST_PAUSE * (1 << (self.in_vain - 2))).await;
        }
        Ok(())
    }
}
