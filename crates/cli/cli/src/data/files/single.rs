//! Reads one file as a stream of bytes, for the web UI.

use anyhow::{Result, bail};
use bytes::Bytes;
use futures::Stream;
use node_rpc::files::{Entry, Kind, MAX_DATA_BYTES, Operation};

use super::location::Location;
use super::source::Source;
use super::stream::{self, Part};
use crate::session::Session;

/// A regular file that is being downloaded.
pub(crate) struct Download {
    /// The last name of its path.
    pub(crate) name: String,
    /// Its size.
    pub(crate) size: u64,
    stream: stream::Stream,
    /// The bytes that the server has yet to send.
    remaining: u64,
    /// The rest of a hole that it has sent.
    zeros: u64,
}

impl Download {
    /// Opens a file of a PVC, or of the copy that `from` names.
    pub(crate) async fn open(
        session: &Session,
        claim: &str,
        path: &str,
        from: Option<String>,
    ) -> Result<Self> {
        let location = Location::new(claim, path).map_err(anyhow::Error::msg)?;
        let command = format!("volume files {claim}");
        let copy = Source { at: None, from }.resolve(session, claim, &command).await?;
        let mut stream = stream::open(session, &location.request(session, Operation::Download, copy)).await?;
        stream::start(&mut stream).await?;
        let Some(Entry { kind: Kind::File(size), .. }) = stream::next_entry(&mut stream).await? else {
            bail!("{location} is not a regular file: copy it with `stead volume cp`");
        };
        Ok(Self { name: location.name().to_owned(), size, stream, remaining: size, zeros: 0 })
    }

    /// Returns the content.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<Bytes>> + Send {
        futures::stream::try_unfold(self, |mut this| async move {
            Ok(this.next().await?.map(|chunk| (chunk, this)))
        })
    }

    async fn next(&mut self) -> Result<Option<Bytes>> {
        if self.remaining == 0 && self.zeros == 0 {
            return Ok(None);
        }
        if self.zeros == 0 {
            let part = stream::next_part(&mut self.stream, &mut self.remaining).await?;
            // The last bytes wait for the outcome, so that a damaged file never looks complete.
            if self.remaining == 0 {
                stream::next_entry(&mut self.stream).await?;
            }
            match part {
                Part::Data(data) => return Ok(Some(data.into())),
                Part::Hole(length) => self.zeros = length,
            }
        }
        let length = self.zeros.min(MAX_DATA_BYTES as u64);
        self.zeros -= length;
        Ok(Some(vec![0; usize::try_from(length)?].into()))
    }
}
