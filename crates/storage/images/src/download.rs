//! Downloads a blob, resuming after interruptions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use backoff::Backoff;
use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::stream::BoxStream;

use crate::fault::Fault;
use crate::manifest::Descriptor;
use crate::repository::Repository;

/// The maximum number of interruptions per blob.
const MAX_INTERRUPTIONS: u32 = 100;
/// The maximum number of consecutive attempts without progress, unless the network or the registry is down.
const MAX_ATTEMPTS_WITHOUT_PROGRESS: u32 = 4;
/// The backoff after an attempt without progress.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// The default time for which a download waits for the network.
const RESUME_TIMEOUT: Duration = Duration::from_mins(5);

/// The time for which the downloads of one pull wait for the network. They do so only once one of them has received
/// data: a firewall that blocks the registry's storage must be reported at once.
pub(crate) struct ResumeTimeout {
    timeout: Duration,
    has_received: AtomicBool,
}

impl ResumeTimeout {
    pub(crate) fn new(timeout: Option<Duration>) -> Self {
        Self { timeout: timeout.unwrap_or(RESUME_TIMEOUT), has_received: AtomicBool::new(false) }
    }

    fn lasts(&self, interrupted_at: Instant) -> bool {
        self.has_received.load(Ordering::Relaxed) && interrupted_at.elapsed() < self.timeout
    }
}

/// The body of one blob response.
pub(crate) struct BlobStream {
    /// The number of bytes to discard because the registry ignored the range.
    pub(crate) skip: u64,
    pub(crate) stream: BoxStream<'static, Result<Bytes, Fault>>,
}

/// A resumable blob download.
pub(crate) struct Download<'a> {
    repository: &'a Repository,
    blob: &'a Descriptor,
    resume_timeout: &'a ResumeTimeout,
    current: Option<BlobStream>,
    received: u64,
    interruptions: u32,
    attempts_without_progress: u32,
    interrupted_at: Instant,
}

impl<'a> Download<'a> {
    pub(crate) fn new(
        repository: &'a Repository,
        blob: &'a Descriptor,
        resume_timeout: &'a ResumeTimeout,
    ) -> Self {
        Self {
            repository,
            blob,
            resume_timeout,
            current: None,
            received: 0,
            interruptions: 0,
            attempts_without_progress: 0,
            interrupted_at: Instant::now(),
        }
    }

    /// The next bytes; `None` after the last. The caller checks them by their digest.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Fault> {
        loop {
            let Some(piece) = &mut self.current else {
                match self.repository.blob_from(self.blob.digest.as_str(), self.received).await {
                    Ok(Some(piece)) => self.current = Some(piece),
                    // The blob is shorter than the manifest states; the digest check reports it.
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
                        self.resume_timeout.has_received.store(true, Ordering::Relaxed);
                        return Ok(Some(bytes));
                    }
                }
                Some(Err(fault)) => self.prepare_retry(fault).await?,
                // Without a Content-Length, a broken connection looks like the end of the body.
                None if self.received < self.blob.size => self.prepare_retry(self.too_short()).await?,
                None => return Ok(None),
            }
            if self.current.is_none() && self.received >= self.blob.size {
                // The blob is complete, so a later error does not matter.
                return Ok(None);
            }
        }
    }

    fn too_short(&self) -> Fault {
        Fault::Unreachable(format!("it sent {} of {} bytes", self.received, self.blob.size))
    }

    /// Prepares to resume after a fault, unless it is permanent or the retries are used up.
    async fn prepare_retry(&mut self, fault: Fault) -> Result<(), Fault> {
        self.current = None;
        if self.attempts_without_progress == 0 {
            self.interruptions += 1;
            self.interrupted_at = Instant::now();
        }
        self.attempts_without_progress += 1;
        let may_pass = matches!(
            fault,
            Fault::Unreachable(_)
                | Fault::Proxy(_)
                | Fault::Certificate(_)
                | Fault::Refused(_)
                | Fault::Outage(_)
        );
        let is_offline = match fault {
            Fault::Unreachable(_) | Fault::Proxy(_) => true,
            // A mirror may fail for each layer that it has not cached.
            Fault::Outage(_) => self.received > 0 || self.repository.is_worth_waiting_for(),
            _ => false,
        };
        let has_attempts = self.attempts_without_progress <= MAX_ATTEMPTS_WITHOUT_PROGRESS
            || (is_offline && self.resume_timeout.lasts(self.interrupted_at));
        if !may_pass || !has_attempts || self.interruptions > MAX_INTERRUPTIONS {
            return Err(fault);
        }
        tracing::debug!(digest = self.blob.digest.as_str(), arrived = self.received, %fault, "download interrupted, resuming");
        if self.attempts_without_progress > 1 {
            tokio::time::sleep(BACKOFF.delay(self.attempts_without_progress - 2)).await;
        }
        Ok(())
    }
}
