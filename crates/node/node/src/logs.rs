//! Reads the logs of containers: CRI's format, tail, since, follow (`pkg/kubelet/kuberuntime/logs`).

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::stream::BoxStream;
use jiff::Timestamp;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::sync::mpsc;

use crate::inotify::{Watch, WatchFlags};

/// The read size in bytes.
const CHUNK_SIZE: usize = 64 * 1024;
/// The number of chunks queued for a slow client before reading pauses.
const MAX_QUEUED_CHUNKS: usize = 8;

/// The events that wake a reader: new data and rotation.
const WATCH_EVENTS: WatchFlags = WatchFlags::MODIFY.union(WatchFlags::ATTRIB);

/// The options of a log request (`core/v1.PodLogOptions`).
#[derive(Clone, Debug, Default)]
pub struct LogQuery {
    /// Stream new lines until the container exits.
    pub follow: bool,
    /// Return only lines from this time onward.
    pub since: Option<Timestamp>,
    /// Begin each line with its time.
    pub timestamps: bool,
    /// Return only this many lines from the end.
    pub tail_lines: Option<u64>,
    /// Stop after this many bytes.
    pub limit_bytes: Option<u64>,
    /// Return only this stream.
    pub stream: Option<LogStream>,
}

/// One of a container's streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl LogStream {
    /// Returns the stream's name in the log file.
    fn name(self) -> &'static [u8] {
        match self {
            Self::Stdout => b"stdout",
            Self::Stderr => b"stderr",
        }
    }
}

/// Streams the log at `path`. `ended` resolves when the container has stopped writing.
pub(crate) fn read(
    path: PathBuf,
    query: LogQuery,
    ended: impl Future<Output = ()> + Send + 'static,
) -> BoxStream<'static, std::io::Result<Bytes>> {
    let (sender, mut receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
    tokio::spawn(async move {
        if let Err(error) = pump(&path, &query, ended, &sender).await {
            // Ignore a disconnected client.
            let _ = sender.send(Err(error)).await;
        }
    });
    Box::pin(futures::stream::poll_fn(move |context| receiver.poll_recv(context)))
}

async fn pump(
    path: &Path,
    query: &LogQuery,
    ended: impl Future<Output = ()> + Send,
    sender: &mpsc::Sender<std::io::Result<Bytes>>,
) -> std::io::Result<()> {
    tokio::pin!(ended);
    let mut last_round = false;
    let (mut file, mut watch) = open(path, query.follow).await?;
    let mut next = None;
    let mut decoder = LogDecoder::new(query);
    let older = match (query.tail_lines, query.since) {
        (Some(tail), _) => match skip_to_tail(&mut file, tail).await? {
            0 => Vec::new(),
            missing => tail_of_rotated(path, &file, missing).await?,
        },
        (None, Some(since)) => rotated_since(path, &file, since).await?,
        (None, None) => Vec::new(),
    };
    for mut file in older {
        if !forward_to_eof(&mut file, &mut decoder, sender).await? {
            return Ok(());
        }
    }
    loop {
        if !forward_to_eof(&mut file, &mut decoder, sender).await? {
            return Ok(());
        }
        if let Some(fresh) = next.take() {
            (file, watch) = fresh;
            continue;
        }
        if watch.is_some() {
            next = successor(path, &file).await?;
            if next.is_some() {
                // Read the rotated file to its end once more. Nothing is appended to it after this.
                continue;
            }
        }
        match &watch {
            // The log is complete by the time the exit is reported, so one more pass reads the rest.
            Some(watch) if !last_round => tokio::select! {
                changed = watch.changed() => changed?,
                () = &mut ended => last_round = true,
                () = sender.closed() => return Ok(()),
            },
            _ => return Ok(()),
        }
    }
}

/// Sends the rest of a file to the client. Returns whether to continue.
async fn forward_to_eof(
    file: &mut tokio::fs::File,
    decoder: &mut LogDecoder<'_>,
    sender: &mpsc::Sender<std::io::Result<Bytes>>,
) -> std::io::Result<bool> {
    let mut buffer = vec![0; CHUNK_SIZE];
    loop {
        let count = file.read(&mut buffer).await?;
        if count == 0 {
            // The shim truncates an entry that a full disk cut short, so reread from the start of a partial entry.
            let partial_len = decoder.discard_partial();
            if partial_len > 0 {
                file.seek(std::io::SeekFrom::Current(-partial_len)).await?;
            }
            return Ok(true);
        }
        let out = decoder.decode(&buffer[..count]);
        let is_disconnected = !out.is_empty() && sender.send(Ok(out.into())).await.is_err();
        if is_disconnected || decoder.is_full() {
            return Ok(false);
        }
    }
}

/// Returns the rotated files that precede `file` and were modified at or after `since`, oldest first.
async fn rotated_since(
    path: &Path,
    file: &tokio::fs::File,
    since: Timestamp,
) -> std::io::Result<Vec<tokio::fs::File>> {
    let files = open_all(path).await?;
    let newer = position_of(&files, file).await?.map_or(files.len(), |current| current + 1);
    let mut opened = Vec::new();
    for (file, meta) in files.into_iter().skip(newer) {
        if Timestamp::try_from(meta.modified()?).is_ok_and(|written| written < since) {
            break;
        }
        opened.push(file);
    }
    opened.reverse();
    Ok(opened)
}

/// Returns the rotated files that hold the last `wanted` lines before `file`, oldest first, each positioned at the
/// first such line.
async fn tail_of_rotated(
    path: &Path,
    file: &tokio::fs::File,
    mut wanted: u64,
) -> std::io::Result<Vec<tokio::fs::File>> {
    let mut opened = Vec::new();
    for mut file in rotated_since(path, file, Timestamp::MIN).await?.into_iter().rev() {
        wanted = skip_to_tail(&mut file, wanted).await?;
        opened.push(file);
        if wanted == 0 {
            break;
        }
    }
    opened.reverse();
    Ok(opened)
}

/// Opens each file of a log once, newest first. A concurrent rotation moves files in the direction of the scan, so none
/// is missed, but a name may be absent.
async fn open_all(path: &Path) -> std::io::Result<Vec<(tokio::fs::File, Metadata)>> {
    let mut opened: Vec<(_, Metadata)> = Vec::new();
    for path in std::iter::once(path.to_owned()).chain(runtime::shim::rotated_paths(path)) {
        let file = match tokio::fs::File::open(path).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            other => other?,
        };
        let meta = file.metadata().await?;
        if opened.iter().all(|(_, other)| identity(other) != identity(&meta)) {
            opened.push((file, meta));
        }
    }
    Ok(opened)
}

/// Returns the index of `file` in `files`, if it still exists.
async fn position_of(
    files: &[(tokio::fs::File, Metadata)],
    file: &tokio::fs::File,
) -> std::io::Result<Option<usize>> {
    let current = identity(&file.metadata().await?);
    Ok(files.iter().position(|(_, meta)| identity(meta) == current))
}

/// Returns the device and inode, which identify a file across renames.
fn identity(meta: &Metadata) -> (u64, u64) {
    (meta.dev(), meta.ino())
}

/// A log file, with a watch if the client follows it.
type Source = (tokio::fs::File, Option<Watch>);

/// Opens a file, then watches its path. Data appended in between is still read. If the file is rotated in between, the
/// watch is on its successor, which is found at EOF. In the opposite order, the watch could be on a file that never
/// changes again.
async fn open(path: &Path, watched: bool) -> std::io::Result<Source> {
    let file = tokio::fs::File::open(path).await?;
    let watch = if watched { Some(Watch::open(path, WATCH_EVENTS)?) } else { None };
    Ok((file, watch))
}

/// Returns the next file if `file` has been rotated. With a slow client, several rotations may have happened, so this
/// is not always the current file. If `file` has been deleted, returns the oldest remaining one.
async fn successor(path: &Path, file: &tokio::fs::File) -> std::io::Result<Option<Source>> {
    match tokio::fs::metadata(path).await {
        Ok(now) if identity(&now) != identity(&file.metadata().await?) => {}
        Ok(_) => return Ok(None),
        // Removed with its pod.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    }
    let mut files = open_all(path).await?;
    files.truncate(position_of(&files, file).await?.unwrap_or(files.len()));
    // The watch comes after the file is opened, as in `open`.
    Ok(match files.pop() {
        Some((next, _)) => Some((next, Some(Watch::open(path, WATCH_EVENTS)?))),
        None => None,
    })
}

/// Seeks to the start of the last `tail` complete entries. Returns the number of entries by which the file falls short.
async fn skip_to_tail(file: &mut tokio::fs::File, tail: u64) -> std::io::Result<u64> {
    let mut end = file.seek(std::io::SeekFrom::End(0)).await?;
    if tail == 0 {
        return Ok(0);
    }
    let mut newlines = 0;
    let mut buffer = vec![0; CHUNK_SIZE];
    while end > 0 {
        let size = end.min(CHUNK_SIZE as u64);
        file.seek(std::io::SeekFrom::Start(end - size)).await?;
        let chunk = &mut buffer[..usize::try_from(size).unwrap_or(CHUNK_SIZE)];
        file.read_exact(chunk).await?;
        for (index, _) in chunk.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
            newlines += 1;
            // The newline before the first of the lines wanted.
            if newlines > tail {
                let start = end - size + index as u64 + 1;
                file.seek(std::io::SeekFrom::Start(start)).await?;
                return Ok(0);
            }
        }
        end -= size;
    }
    file.seek(std::io::SeekFrom::Start(0)).await?;
    Ok(tail - newlines)
}

/// Converts CRI log entries to client output.
struct LogDecoder<'a> {
    query: &'a LogQuery,
    partial: Vec<u8>,
    remaining_bytes: Option<u64>,
    /// Inside a line that was written in parts: its time was printed already.
    continued: bool,
}

impl<'a> LogDecoder<'a> {
    fn new(query: &'a LogQuery) -> Self {
        Self { query, partial: Vec::new(), remaining_bytes: query.limit_bytes, continued: false }
    }

    fn is_full(&self) -> bool {
        self.remaining_bytes == Some(0)
    }

    /// Discards the incomplete last entry and returns its length in bytes.
    fn discard_partial(&mut self) -> i64 {
        i64::try_from(std::mem::take(&mut self.partial).len()).unwrap_or(i64::MAX)
    }

    fn decode(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.partial.extend_from_slice(bytes);
        let mut out = Vec::new();
        let buffered = std::mem::take(&mut self.partial);
        let mut rest = buffered.as_slice();
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            self.entry(&rest[..end], &mut out);
            rest = &rest[end + 1..];
        }
        self.partial = rest.to_vec();
        if let Some(left) = &mut self.remaining_bytes {
            out.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
            *left -= out.len() as u64;
        }
        out
    }

    /// `<time> <stream> <F|P> <text>`; P is a part of a line, with no newline of its own.
    fn entry(&mut self, entry: &[u8], out: &mut Vec<u8>) {
        let mut fields = entry.splitn(4, |byte| *byte == b' ');
        let (Some(time), Some(stream), Some(tag), Some(text)) =
            (fields.next(), fields.next(), fields.next(), fields.next())
        else {
            return;
        };
        if self.query.stream.is_some_and(|wanted| wanted.name() != stream) {
            return;
        }
        let time = String::from_utf8_lossy(time);
        if let Some(since) = self.query.since
            && time.parse::<Timestamp>().is_ok_and(|at| at < since)
        {
            return;
        }
        if self.query.timestamps && !self.continued {
            out.extend_from_slice(time.as_bytes());
            out.push(b' ');
        }
        out.extend_from_slice(text);
        self.continued = tag.starts_with(b"P");
        if !self.continued {
            out.push(b'\n');
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;

    const LOG: &str = "2026-01-01T00:00:01.000000001Z stdout F one\n\
                       2026-01-01T00:00:02.000000001Z stdout P tw\n\
                       2026-01-01T00:00:02.000000002Z stdout F o\n\
                       2026-01-01T00:00:03.000000001Z stderr F three\n";

    async fn text(query: LogQuery) -> String {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        std::fs::write(&path, LOG).unwrap();
        let chunks: Vec<Bytes> = read(path, query, async {}).try_collect().await.unwrap();
        String::from_utf8(chunks.concat()).unwrap()
    }

    #[tokio::test]
    async fn partial_entries_are_joined_into_lines() {
        assert_eq!(text(LogQuery::default()).await, "one\ntwo\nthree\n");
    }

    #[tokio::test]
    async fn tail_since_timestamps_and_limit_pick_lines() {
        let tail = LogQuery { tail_lines: Some(1), ..LogQuery::default() };
        assert_eq!(text(tail).await, "three\n");
        let since = Some("2026-01-01T00:00:03Z".parse().unwrap());
        assert_eq!(text(LogQuery { since, ..LogQuery::default() }).await, "three\n");
        let stamped = LogQuery { timestamps: true, tail_lines: Some(1), ..LogQuery::default() };
        assert_eq!(text(stamped).await, "2026-01-01T00:00:03.000000001Z three\n");
        assert_eq!(text(LogQuery { limit_bytes: Some(5), ..LogQuery::default() }).await, "one\nt");
        let stream = Some(LogStream::Stderr);
        assert_eq!(text(LogQuery { stream, ..LogQuery::default() }).await, "three\n");
    }

    #[tokio::test]
    async fn rotated_files_are_read_first() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        for (name, text) in [("0.log.2", "one"), ("0.log.1", "two"), ("0.log", "three")] {
            std::fs::write(dir.path().join(name), format!("2026-01-01T00:00:04Z stdout F {text}\n")).unwrap();
        }
        let read_log = async |since: &str, tail_lines| {
            let query = LogQuery { since: since.parse().ok(), tail_lines, ..LogQuery::default() };
            let chunks: Vec<Bytes> = read(path.clone(), query, async {}).try_collect().await.unwrap();
            String::from_utf8(chunks.concat()).unwrap()
        };
        assert_eq!(read_log("2026-01-01T00:00:00Z", None).await, "one\ntwo\nthree\n");
        for (tail, expected) in [(9, "one\ntwo\nthree\n"), (2, "two\nthree\n"), (1, "three\n"), (0, "")] {
            assert_eq!(read_log("2026-01-01T00:00:00Z", Some(tail)).await, expected);
        }
        assert_eq!(read_log("", None).await, "three\n");
        let old = std::time::SystemTime::UNIX_EPOCH;
        std::fs::File::open(dir.path().join("0.log.1")).unwrap().set_modified(old).unwrap();
        assert_eq!(read_log("2026-01-01T00:00:00Z", None).await, "three\n");
    }

    #[tokio::test]
    async fn follow_streams_new_lines_until_container_exits() {
        use std::io::Write;

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        std::fs::write(&path, LOG).unwrap();
        let (exit_sender, ended) = tokio::sync::oneshot::channel::<()>();
        let query = LogQuery { follow: true, ..LogQuery::default() };
        let mut stream = read(path.clone(), query, async { ended.await.unwrap() });
        assert_eq!(stream.try_next().await.unwrap().unwrap(), "one\ntwo\nthree\n");
        let mut file = std::fs::File::options().append(true).open(&path).unwrap();
        file.write_all(b"2026-01-01T00:00:04Z stdout F four\n").unwrap();
        assert_eq!(stream.try_next().await.unwrap().unwrap(), "four\n");
        file.write_all(b"2026-01-01T00:00:05Z stdout F five\n").unwrap();
        exit_sender.send(()).unwrap();
        assert_eq!(stream.try_next().await.unwrap().unwrap(), "five\n");
        assert!(stream.try_next().await.unwrap().is_none());
    }

    #[tokio::test]
    async fn follow_continues_after_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        std::fs::write(&path, LOG).unwrap();
        let (exit_sender, ended) = tokio::sync::oneshot::channel::<()>();
        let query = LogQuery { follow: true, ..LogQuery::default() };
        let mut stream = read(path.clone(), query, async { ended.await.unwrap() });
        assert_eq!(stream.try_next().await.unwrap().unwrap(), "one\ntwo\nthree\n");
        for text in ["four", "five"] {
            rotate(&path, text);
            assert_eq!(stream.try_next().await.unwrap().unwrap(), format!("{text}\n"));
        }
        exit_sender.send(()).unwrap();
        assert!(stream.try_next().await.unwrap().is_none());
    }

    /// Rotates the log as the shim does, and writes one line to the new file.
    fn rotate(path: &Path, text: &str) {
        let (rotated, new) = (runtime::shim::rotated_paths(path), path.with_extension("new"));
        for pair in rotated.windows(2).rev().filter(|pair| pair[0].exists()) {
            std::fs::rename(&pair[0], &pair[1]).unwrap();
        }
        std::fs::hard_link(path, &rotated[0]).unwrap();
        std::fs::write(&new, format!("2026-01-01T00:00:04Z stdout F {text}\n")).unwrap();
        std::fs::rename(new, path).unwrap();
    }

    #[tokio::test]
    async fn a_slow_client_misses_no_file_that_is_still_there() {
        // More data than the queue holds, so that the reader blocks in this file.
        let long = format!("{LOG}{}", "2026-01-01T00:00:04Z stdout F x\n".repeat(CHUNK_SIZE));
        for (files, expected) in [(2, "1\n2\n"), (6, "2\n3\n4\n5\n6\n")] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("0.log");
            std::fs::write(&path, &long).unwrap();
            let mut stream = read(path.clone(), LogQuery { follow: true, ..LogQuery::default() }, async {});
            let mut text = stream.try_next().await.unwrap().unwrap().to_vec();
            for number in 1..=files {
                rotate(&path, &number.to_string());
            }
            while let Some(more) = stream.try_next().await.unwrap() {
                text.extend_from_slice(&more);
            }
            let text = String::from_utf8(text).unwrap();
            assert_eq!(text.rsplit_once("x\n").unwrap().1, expected);
        }
    }

    #[tokio::test]
    async fn truncated_partial_entry_is_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let (sender, mut receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let query = LogQuery::default();
        let mut decoder = LogDecoder::new(&query);
        std::fs::write(&path, format!("{LOG}2026-01-01T00:00:04Z stdout F half of wh")).unwrap();
        let mut file = tokio::fs::File::open(&path).await.unwrap();
        assert!(forward_to_eof(&mut file, &mut decoder, &sender).await.unwrap());
        std::fs::write(&path, format!("{LOG}2026-01-01T00:00:05Z stdout F four\n")).unwrap();
        assert!(forward_to_eof(&mut file, &mut decoder, &sender).await.unwrap());
        assert_eq!(receiver.recv().await.unwrap().unwrap(), "one\ntwo\nthree\n");
        assert_eq!(receiver.recv().await.unwrap().unwrap(), "four\n");
    }
}
