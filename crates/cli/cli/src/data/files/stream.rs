//! Opens the stream of a request for files, and reads its messages.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use apimachinery::size::format_bytes;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use node_rpc::files::{self, BATCH_BYTES, Entry, Failure, Message, Outcome, PROTOCOL, Request, Totals};
use stead_console::ProgressLine;
use tokio::io::{AsyncRead, BufReader};

use super::location::printable;
use crate::api::Url;
use crate::data::operations::describe;
use crate::error::Error;
use crate::session::Session;

/// The shortest time between two updates of a progress line.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

pub(super) type Stream = BufReader<TokioIo<Upgraded>>;

/// The stream has ended before its last message.
#[derive(Debug, thiserror::Error)]
#[error("the connection to the server was lost: run the command again")]
pub(super) struct ConnectionLost;

/// A part of a file's content.
pub(super) enum Part {
    Data(Vec<u8>),
    Hole(u64),
}

/// Sends a request. Returns the server's error as it is.
pub(super) async fn try_open(session: &Session, request: &Request) -> Result<Stream, Error> {
    Ok(BufReader::with_capacity(BATCH_BYTES, session.api.upgrade(&Url::new(request.url()), PROTOCOL).await?))
}

/// Sends a request.
pub(super) async fn open(session: &Session, request: &Request) -> Result<Stream> {
    try_open(session, request).await.map_err(|error| match error {
        Error::Server(status) if status.code == 404 && status.details["kind"] != "namespaces" => {
            anyhow!("the server does not serve the files of volumes: it is not stead")
        }
        other => describe(other),
    })
}

/// Returns the next message. A [`Failure`] is returned as the error.
pub(super) async fn next(stream: &mut (impl AsyncRead + Unpin)) -> Result<Message> {
    match files::receive(stream).await.map_err(|_| ConnectionLost)? {
        Message::Done(Err(failure)) => {
            Err(Failure { message: printable(failure.message.as_bytes()), ..failure }.into())
        }
        message => Ok(message),
    }
}

pub(super) fn unexpected() -> anyhow::Error {
    anyhow!("the server sent an unexpected message: use the same release of stead as the server")
}

/// Waits until the server has accepted a transfer, and returns its size.
pub(super) async fn start(stream: &mut (impl AsyncRead + Unpin)) -> Result<Totals> {
    match next(stream).await? {
        Message::Start(totals) => Ok(totals),
        _ => Err(unexpected()),
    }
}

/// Returns the next entry of a tree, or `None` at its end.
pub(super) async fn next_entry(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<Entry>> {
    match next(stream).await? {
        Message::Entry(entry) => Ok(Some(entry)),
        Message::Done(_) => Ok(None),
        _ => Err(unexpected()),
    }
}

/// Returns the next part of a file, and subtracts it from the `remaining` bytes.
pub(super) async fn next_part(stream: &mut (impl AsyncRead + Unpin), remaining: &mut u64) -> Result<Part> {
    to_part(next(stream).await?, remaining)
}

/// Like [`next_part`], for a message that has been received.
pub(super) fn to_part(message: Message, remaining: &mut u64) -> Result<Part> {
    let (length, part) = match message {
        Message::Data(data) => (data.len() as u64, Part::Data(data)),
        Message::Hole(length) => (length, Part::Hole(length)),
        _ => bail!("the server sent an incomplete file: run the command again"),
    };
    *remaining = remaining.checked_sub(length).ok_or_else(unexpected)?;
    Ok(part)
}

/// Waits for the outcome, and shows the progress that the server reports.
pub(super) async fn finish(
    stream: &mut (impl AsyncRead + Unpin),
    progress: &mut Progress,
) -> Result<Outcome> {
    loop {
        match next(stream).await? {
            Message::Start(total) => progress.total = total,
            Message::Progress(done) => progress.done = done,
            Message::Done(outcome) => return Ok(outcome?),
            _ => return Err(unexpected()),
        }
        progress.show();
    }
}

/// Returns the first entry of a listing, which is the path itself, or `None` if that does not exist.
pub(super) async fn stat(session: &Session, listing: &Request) -> Result<Option<Entry>> {
    match next_entry(&mut open(session, listing).await?).await {
        Err(error) if is_path_missing(&error) => Ok(None),
        other => other,
    }
}

pub(super) fn is_path_missing(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|failure: &Failure| failure.is_path_missing)
}

pub(super) fn print_warnings(session: &Session, outcome: &Outcome) {
    for warning in &outcome.warnings {
        writeln!(session.err, "warning: {}", printable(warning.as_bytes()));
    }
}

/// Formats a number of files.
pub(super) fn format_files(count: u64) -> String {
    format!("{count} file{}", if count == 1 { "" } else { "s" })
}

/// Formats the end of a sentence about a change, if that includes databases.
pub(super) fn format_set_aside(outcome: &Outcome) -> String {
    if outcome.databases.is_empty() {
        return String::new();
    }
    let databases = printable(outcome.databases.join(", ").as_bytes());
    format!(", with all of {databases}; set aside as newer: {}", format_files(outcome.removed))
}

/// Formats the size of a tree.
pub(super) fn format_totals(totals: Totals) -> String {
    format!("{} ({})", format_files(totals.files), format_bytes(totals.bytes))
}

/// The progress line of a transfer.
pub(super) struct Progress {
    line: ProgressLine,
    activity: String,
    shown_at: Option<Instant>,
    pub(super) total: Totals,
    pub(super) done: Totals,
}

impl Progress {
    pub(super) fn new(err: &stead_console::Out, activity: String) -> Self {
        let line = ProgressLine::new(err);
        line.show(&activity);
        Self { line, activity, shown_at: None, total: Totals::default(), done: Totals::default() }
    }

    pub(super) fn add_bytes(&mut self, count: u64) {
        self.done.bytes = self.done.bytes.saturating_add(count);
        self.show();
    }

    pub(super) fn add_file(&mut self) {
        self.done.files += 1;
        self.show();
    }

    fn show(&mut self) {
        if self.shown_at.is_some_and(|time| time.elapsed() < PROGRESS_INTERVAL) {
            return;
        }
        self.shown_at = Some(Instant::now());
        let Self { activity, total, done, .. } = self;
        self.line.show(&format!(
            "{activity}: {} of {}, {} of {}",
            format_bytes(done.bytes),
            format_bytes(total.bytes),
            done.files,
            format_files(total.files)
        ));
    }
}
