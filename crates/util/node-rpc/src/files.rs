//! The messages with which clients, the leader and nodes exchange the files of a volume.
//!
//! A client sends `POST` to [`Request::url`] and upgrades the connection to [`PROTOCOL`]. A tree is a sequence of
//! [`Message::Entry`], in which a directory precedes its entries and a file precedes its hard links. Each regular file
//! is followed by [`Message::Data`] and [`Message::Hole`] of exactly its size. A stream without [`Message::Done`] is
//! incomplete. No receiver trusts the paths or the order.

pub mod node;
mod outbox;
pub mod reuse;

use std::fmt::Write;
use std::io::{self, ErrorKind};

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::Framing;
pub use outbox::{BATCH_BYTES, Outbox};
use reuse::{Digest, Query, Same};

/// The protocol to which a client upgrades its connection.
pub const PROTOCOL: &str = "stead-volume-files/1";
/// The resource in the URL.
pub const RESOURCE: &str = "volumefiles";
/// The maximum length of a [`Message::Data`].
pub const MAX_DATA_BYTES: usize = 256 << 10;
/// The maximum length of a path, which is that of a snapshot and a backup.
const MAX_PATH_BYTES: usize = 64 << 10;
/// The maximum length of one name in a path (`NAME_MAX`).
const MAX_NAME_BYTES: usize = 255;

const FRAMES: Framing = Framing { max_bytes: 1 << 20, idle_timeout: None };
/// The last byte of a frame says what precedes it.
const JSON_FRAME: u8 = 0;
const DATA_FRAME: u8 = 1;

/// The query parameter `operation`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Operation {
    /// Sends the entry at the path and, if that is a directory, its entries. Files have no content.
    #[default]
    List,
    /// Sends [`Message::Start`] and the tree at the path.
    Download,
    /// Sends [`Message::Start`], and then receives a tree for the path and [`Message::Done`].
    Upload,
    /// Writes the tree at the path of a copy into the volume. Sends [`Message::Start`] and [`Message::Progress`].
    Restore,
    /// Lists the restores and uploads that can be undone, in [`Outcome::changes`].
    Changes,
    /// Reverts one of those, or applies it again if it has been undone.
    Undo,
}

impl Operation {
    /// All operations.
    pub const ALL: [Self; 6] =
        [Self::List, Self::Download, Self::Upload, Self::Restore, Self::Changes, Self::Undo];

    /// Returns the value of the query parameter.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Download => "download",
            Self::Upload => "upload",
            Self::Restore => "restore",
            Self::Changes => "changes",
            Self::Undo => "undo",
        }
    }
}

/// A client's request. All of it is in the URL, and so in the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The PVC's namespace.
    pub namespace: String,
    /// The PVC's name. For a copy, the PVC need not exist any more.
    pub claim: String,
    /// The operation.
    pub operation: Operation,
    /// The path within the volume. It may begin with a slash, and is empty for the root.
    pub path: String,
    /// The copy to read instead of the volume: `volumesnapshot/NAME`, `node/NODE/NAME` or `backuprepository/NAME/ID`.
    pub copy: Option<String>,
    /// The [`Change::id`] to undo, or that of a new restore: up to 64 lower-case letters, digits and hyphens.
    pub change: Option<String>,
    /// Whether a restore only runs its checks and counts the files.
    pub dry_run: bool,
    /// Whether uploaded files keep the owners that the client sends, instead of getting the pod's.
    pub keep_owners: bool,
    /// Whether the client of a download responds to a [`Message::Query`] after the first entry.
    pub accepts_queries: bool,
}

impl Request {
    /// Returns the path and the query.
    pub fn url(&self) -> String {
        let mut url = format!(
            "/apis/stead.dev/v1/namespaces/{}/{RESOURCE}/{}?operation={}&path={}",
            escape(&self.namespace),
            escape(&self.claim),
            self.operation.as_str(),
            escape(&self.path)
        );
        for (key, value) in [("copy", &self.copy), ("change", &self.change)] {
            if let Some(value) = value {
                let _ = write!(url, "&{key}={}", escape(value));
            }
        }
        if self.keep_owners {
            url.push_str("&keepOwners=true");
        }
        if self.accepts_queries {
            url.push_str("&acceptsQueries=true");
        }
        if self.dry_run {
            url.push_str("&dryRun=All");
        }
        url
    }
}

fn escape(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, ESCAPED).to_string()
}

const ESCAPED: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// A message in either direction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// The request has been accepted. It has the size of the tree that is read; that of a live volume may still change.
    Start(Totals),
    /// An entry of a tree.
    Entry(Entry),
    /// The next bytes of the last file, at most [`MAX_DATA_BYTES`].
    #[serde(skip)]
    Data(Vec<u8>),
    /// The next bytes of the last file are this many zeros.
    Hole(u64),
    /// The next bytes of the last file are those that the receiver's file has there. Only follows a query.
    Same(Same),
    /// Requests [`Message::Digests`]. Release 0.5 lacks it, so the receiver must have declared that it accepts it.
    Query(Query),
    /// The digest of each part of a query that the receiver has.
    Digests(Vec<Option<Digest>>),
    /// The part of a restore that has been transferred.
    Progress(Totals),
    /// The last message.
    Done(Result<Outcome, Failure>),
}

/// The size of a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    /// The number of entries other than directories.
    pub files: u64,
    /// The size of the regular files, with their holes.
    pub bytes: u64,
    /// At the start of an upload, whether the node responds to a [`Message::Query`] before the first entry.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accepts_queries: bool,
}

impl Totals {
    /// Counts an entry.
    pub fn add(&mut self, entry: &Entry) {
        self.files += u64::from(entry.kind != Kind::Directory);
        if let Kind::File(size) = entry.kind {
            self.bytes = self.bytes.saturating_add(size);
        }
    }
}

/// An entry of a tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// The path below that of the request, which itself has the empty path.
    #[serde(with = "text_or_bytes")]
    pub path: Vec<u8>,
    /// The file type.
    pub kind: Kind,
    /// The permission bits, with those for setuid, setgid and sticky.
    pub mode: u32,
    /// The owner, as containers see it.
    pub user: u32,
    /// The group, as containers see it.
    pub group: u32,
    /// The modification time, in seconds and nanoseconds since 1970.
    pub modified: (i64, i64),
    /// The names and values of the extended attributes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub attributes: Vec<(String, Vec<u8>)>,
}

/// The file type of an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// A directory.
    #[default]
    Directory,
    /// A regular file, with its size.
    File(u64),
    /// A symbolic link, with its target.
    Symlink(#[serde(with = "text_or_bytes")] Vec<u8>),
    /// A further name of a regular file, with the path of its first one. A listing has none.
    HardLink(#[serde(with = "text_or_bytes")] Vec<u8>),
    /// A device, FIFO or socket. No receiver creates it.
    Special,
}

/// The result of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcome {
    /// The files that have been sent or written.
    pub totals: Totals,
    /// The number of existing files that have been replaced. A dry run counts those that differ in size, owner, mode
    /// or time.
    pub replaced: u64,
    /// After a dry run, the number of files that the volume lacks, except those of a database that it has.
    pub missing: u64,
    /// The number of received files that stayed in place, because they did not differ.
    pub unchanged: u64,
    /// The number of files that have been set aside: the newer ones of a database, or those that an undo takes back.
    pub removed: u64,
    /// The descriptions of the first few databases that have been replaced as a whole.
    pub databases: Vec<String>,
    /// After a dry run, whether the restore would change anything.
    pub difference: Difference,
    /// The restores that can be undone, newest first. After a restore or an undo, only that one.
    pub changes: Vec<Change>,
    /// Warnings for the user.
    pub warnings: Vec<String>,
}

/// The result of comparing a copy's files with those of the volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Difference {
    /// They differ, or have not been compared.
    #[default]
    Found,
    /// Only their content remains to be compared.
    InContentAtMost,
    /// They are the same, except for their times.
    None,
}

/// A restore or an upload of files, whose node keeps what it has replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// Identifies it within its volume.
    pub id: String,
    /// The restored path within the volume.
    pub path: String,
    /// The time of the restore or of its last undo, in Unix milliseconds on the leader's clock.
    pub time: i64,
    /// Whether it has been undone. A further undo applies it again.
    pub is_undone: bool,
    /// False if it was interrupted. An undo then reverts the restore, or completes the undo.
    pub is_complete: bool,
    /// The copy that was restored, as [`Request::copy`] names it.
    pub copy: Option<String>,
    /// Whether it is an upload.
    pub is_upload: bool,
}

/// The reason why a request has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Failure {
    /// One sentence for the user.
    pub message: String,
    /// Whether the volume or the copy exists, but lacks the path.
    pub is_path_missing: bool,
}

impl Failure {
    /// Creates the failure for a path that does not exist.
    pub fn path_missing(path: &[u8]) -> Self {
        Self { message: format!("{} does not exist", display(path)), is_path_missing: true }
    }

    /// Creates the failure for a live database that has changed during a download.
    pub fn inconsistent(database: &dyn std::fmt::Display) -> Self {
        let advice = "run `stead volume snapshot`, and copy with --from into an empty directory";
        format!("{database} changed while it was read, so the copy is not usable: {advice}").into()
    }

    /// Creates the failure for a path whose `ancestor` is not a directory.
    pub fn not_a_directory(ancestor: &[u8]) -> Self {
        let ancestor = display(ancestor);
        format!("{ancestor} is not a directory, and symbolic links are not followed: name the real path")
            .into()
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, is_path_missing: false }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        error.to_string().into()
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// Sends a message, and flushes it.
///
/// # Errors
///
/// Fails if the stream is closed, or the message is too large.
pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &Message) -> io::Result<()> {
    // A single write keeps the length and the message in one packet.
    let mut frame = Vec::new();
    encode(&mut frame, message).await?;
    stream.write_all(&frame).await?;
    stream.flush().await
}

/// Appends the frame of a message. It never waits.
async fn encode(frames: &mut Vec<u8>, message: &Message) -> io::Result<()> {
    match message {
        Message::Data(data) => FRAMES.write(frames, &[&data[..], &[DATA_FRAME][..]]).await,
        other => FRAMES.write(frames, &[&serde_json::to_vec(other)?[..], &[JSON_FRAME][..]]).await,
    }
}

/// Receives a message, and reads nothing beyond it. Not cancellation-safe.
///
/// # Errors
///
/// Fails if the stream ends, or the message is malformed.
pub async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Message> {
    let mut frame = FRAMES.read(stream).await?;
    match frame.pop() {
        Some(DATA_FRAME) => Ok(Message::Data(frame)),
        Some(JSON_FRAME) => Ok(serde_json::from_slice(&frame)?),
        _ => Err(io::Error::new(ErrorKind::InvalidData, "a frame has an unknown type")),
    }
}

/// Returns whether a path is relative and has only ordinary names, or is empty.
pub fn is_normal(path: &[u8]) -> bool {
    let is_name = |name: &[u8]| {
        !matches!(name, b"" | b"." | b"..") && name.len() <= MAX_NAME_BYTES && !name.contains(&0)
    };
    path.is_empty() || (path.len() <= MAX_PATH_BYTES && path.split(|byte| *byte == b'/').all(is_name))
}

/// Removes redundant slashes and dots from a user's path. Returns `None` if it has `..`, or is not a valid path.
pub fn normalize(path: &str) -> Option<String> {
    let names: Vec<&str> = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    let path = names.join("/");
    is_normal(path.as_bytes()).then_some(path)
}

/// Joins two normal paths.
pub fn join(dir: &[u8], path: &[u8]) -> Vec<u8> {
    if dir.is_empty() || path.is_empty() { [dir, path].concat() } else { [dir, path].join(&b'/') }
}

/// Returns the rest of a normal path below `dir`, which is empty for `dir` itself.
pub fn below<'p>(dir: &[u8], path: &'p [u8]) -> Option<&'p [u8]> {
    let rest = path.strip_prefix(dir)?;
    if dir.is_empty() || rest.is_empty() { Some(rest) } else { rest.strip_prefix(b"/") }
}

/// Returns the directories that lead to a normal path, from the root on.
pub fn ancestors(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = (0..path.len()).filter(|end| *end == 0 || path[*end] == b'/');
    ends.map(|end| &path[..end])
}

/// Formats a path within a volume for a message.
pub fn display(path: &[u8]) -> String {
    format!("{:?}", format!("/{}", String::from_utf8_lossy(path)))
}

/// Serializes a file name as a string if it is UTF-8, and otherwise as an array.
pub mod text_or_bytes {
    use serde::{Deserialize, Deserializer, Serializer};

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Name {
        Text(String),
        Bytes(Vec<u8>),
    }

    /// Writes a name.
    ///
    /// # Errors
    ///
    /// Fails if the serializer does.
    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(bytes) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => serializer.collect_seq(bytes),
        }
    }

    /// Reads a name.
    ///
    /// # Errors
    ///
    /// Fails if it is neither a string nor an array of bytes.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        Ok(match Name::deserialize(deserializer)? {
            Name::Text(text) => text.into_bytes(),
            Name::Bytes(bytes) => bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn wire_format_is_stable() {
        let entry = Entry { path: b"a".to_vec(), kind: Kind::Symlink(vec![0xff]), ..Entry::default() };
        let json = br#"{"Entry":{"path":"a","kind":{"Symlink":[255]},"mode":0,"user":0,"group":0,"modified":[0,0]}}"#;
        let start = br#"{"Start":{"files":0,"bytes":0}}"#;
        for (message, body) in [
            (Message::Entry(entry), [&json[..], &[0]].concat()),
            (Message::Data(vec![7]), vec![7, 1]),
            (Message::Start(Totals::default()), [&start[..], &[0]].concat()),
        ] {
            let mut bytes = Vec::new();
            send(&mut bytes, &message).await.unwrap();
            assert_eq!(bytes[4..], body);
            assert_eq!(receive(&mut &bytes[..]).await.unwrap(), message);
        }
    }

    #[test]
    fn only_paths_within_a_volume_are_normal() {
        assert_eq!(normalize("//a/./b/").as_deref(), Some("a/b"));
        assert_eq!(normalize("/").as_deref(), Some(""));
        for path in ["..", "a/../b", "a\0", &"a".repeat(256)] {
            assert_eq!(normalize(path), None, "{path:?}");
        }
        assert!(["/a", "a/", "a//b", "."].iter().all(|path| !is_normal(path.as_bytes())));
        assert_eq!([b"a/b", b"ab/"].map(|path| below(b"a", path)), [Some(&b"b"[..]), None]);
        assert_eq!(Vec::from_iter(ancestors(b"a/b/c")), [&b""[..], b"a", b"a/b"]);
    }
}
