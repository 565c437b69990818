//! Tree blobs: a directory's entries with their metadata and content IDs.

use std::ffi::{OsStr, OsString};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::blob::zero_size;
use super::id::Id;
use super::{FormatError, base64_bytes, name, nullable};

/// The file type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    File,
    Dir,
    Symlink,
    Dev,
    Chardev,
    Fifo,
    Socket,
}

/// A directory entry. Do not reorder the fields: unchanged directories are deduplicated by the hash of their JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Node {
    /// The name, escaped by [`name::quote`].
    name: String,
    #[serde(rename = "type")]
    pub(crate) kind: Kind,
    /// The symlink target, converted lossily to UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    linktarget: Option<String>,
    /// The raw symlink target, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "base64_bytes")]
    linktarget_raw: Vec<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) device: Option<u64>,
    /// The mode in Go's representation; see `attributes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mode: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none", with = "time")]
    pub(crate) mtime: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none", with = "time")]
    pub(crate) atime: Option<Timestamp>,
    /// Set only if any later change to the file is sure to have changed it.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "time")]
    pub(crate) ctime: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) uid: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) gid: Option<u32>,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) inode: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) device_id: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) size: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) links: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub(crate) extended_attributes: Vec<Attribute>,
    /// The data blobs of a file.
    #[serde(default)]
    pub(crate) content: Option<Vec<Id>>,
    /// The tree blob of a directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subtree: Option<Id>,
    /// Set on the root of a volume, so that new marks leave its directories unchanged. restic ignores it.
    #[serde(default, rename = "stead_tracking", skip_serializing_if = "Option::is_none")]
    pub(crate) tracking: Option<Box<Tracking>>,
    /// The size of a sparse file without its holes. restic ignores it.
    #[serde(default, rename = "stead_data_size", skip_serializing_if = "Option::is_none")]
    data_size: Option<u64>,
}

/// The point from which the next backup of a volume continues.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Tracking {
    /// The device ID and inode of each tracked file, and the history and sequence of its mark.
    pub(crate) marks: Vec<((u64, u64), (u64, u64))>,
    /// See [`fs_tree::scrub::Cursor`].
    pub(crate) scrubbed_until: u64,
}

/// An extended attribute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attribute {
    pub(crate) name: String,
    #[serde(with = "base64_bytes")]
    pub(crate) value: Vec<u8>,
}

/// Takes a reference because serde passes one.
fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// Serializes times in UTC with a numeric offset, as all earlier versions did.
mod time {
    use jiff::Timestamp;
    use jiff::tz::Offset;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(
        time: &Option<Timestamp>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match time {
            Some(time) => serializer.collect_str(&time.display_with_offset(Offset::UTC)),
            None => serializer.serialize_none(),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Timestamp>, D::Error> {
        Option::deserialize(deserializer)
    }
}

impl Node {
    pub(crate) fn new(name: &OsStr, kind: Kind) -> Self {
        Self {
            name: name::quote(name),
            kind,
            linktarget: None,
            linktarget_raw: Vec::new(),
            device: None,
            mode: None,
            mtime: None,
            atime: None,
            ctime: None,
            uid: None,
            gid: None,
            inode: 0,
            device_id: 0,
            size: 0,
            links: 0,
            extended_attributes: Vec::new(),
            content: None,
            subtree: None,
            tracking: None,
            data_size: None,
        }
    }

    /// Returns the unescaped name, which is never empty for a node returned by [`read`].
    pub(crate) fn name(&self) -> OsString {
        name::unquote(&self.name).unwrap_or_default()
    }

    pub(crate) fn set_name(&mut self, name: &OsStr) {
        self.name = name::quote(name);
    }

    pub(crate) fn is_dir(&self) -> bool {
        self.kind == Kind::Dir
    }

    /// Returns the size of a file's chunks of zeros.
    pub(crate) fn zero_bytes(&self) -> u64 {
        self.content.iter().flatten().filter_map(zero_size).sum()
    }

    /// Records the holes of a file whose content is set, given the space that it takes. That space alone would also
    /// omit what a file system saves by compression. The image of a block volume is restored without holes, so it has
    /// no such record.
    pub(crate) fn record_holes(&mut self, allocated: u64) {
        let zeros = self.zero_bytes();
        self.data_size = (zeros > 0).then(|| allocated.min(self.size.saturating_sub(zeros)));
    }

    /// Returns the size of a file without its recorded holes.
    pub(crate) fn data_size(&self) -> u64 {
        self.data_size.unwrap_or(self.size)
    }

    /// Returns the symlink target.
    pub(crate) fn target(&self) -> &[u8] {
        match &*self.linktarget_raw {
            [] => self.linktarget.as_deref().unwrap_or_default().as_bytes(),
            raw => raw,
        }
    }

    pub(crate) fn set_target(&mut self, target: &[u8]) {
        let text = String::from_utf8_lossy(target);
        if text.as_bytes() != target {
            self.linktarget_raw = target.to_vec();
        }
        self.linktarget = Some(text.into_owned());
    }
}

#[derive(Deserialize)]
struct Tree {
    #[serde(deserialize_with = "nullable")]
    nodes: Vec<Node>,
}

/// Serializes a tree blob one entry at a time.
pub(crate) struct TreeBuilder(Vec<u8>);

impl TreeBuilder {
    pub(crate) fn new() -> Self {
        Self(br#"{"nodes":["#.to_vec())
    }

    /// Appends an entry. Entries must be in the order of their names.
    pub(crate) fn push(&mut self, node: &Node) {
        if self.0.ends_with(b"}") {
            self.0.push(b',');
        }
        serde_json::to_writer(&mut self.0, node).expect("a node has only strings, numbers and lists");
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        // restic ends its trees with a newline.
        self.0.extend(b"]}\n");
        self.0
    }
}

/// Parses a tree blob and validates its file names.
pub(crate) fn read(bytes: &[u8]) -> Result<Vec<Node>, FormatError> {
    let tree: Tree = serde_json::from_slice(bytes)
        .map_err(|error| FormatError(format!("cannot parse a directory listing: {error}")))?;
    match tree.nodes.iter().find(|node| name::unquote(&node.name).is_none()) {
        Some(node) => {
            Err(FormatError(format!("an entry is named {:?}, which is not a valid file name", node.name)))
        }
        None => Ok(tree.nodes),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A tree as written by restic 0.18, with a file and a symlink whose target is not UTF-8.
    const TREE: &str = r#"{"nodes":[{"name":"l\\n","type":"symlink","mode":134218239,"mtime":"2023-07-25T20:01:44.007465374+02:00","atime":"2023-07-25T20:01:44+02:00","ctime":"2023-07-25T20:01:44+02:00","uid":0,"gid":0,"user":"root","links":1,"linktarget":"�","linktarget_raw":"/w==","content":null},{"name":"f","type":"file","mode":420,"mtime":"0001-01-01T00:00:00Z","atime":"0001-01-01T00:00:00Z","ctime":"0001-01-01T00:00:00Z","uid":1,"gid":2,"extended_attributes":[{"name":"user.a","value":null}],"generic_attributes":{"x":1},"content":["50f77b3b4291e8411a027b9f9b9e64658181cc676ce6ba9958b95f268cb1109d"]}]}"#;

    #[test]
    fn trees_written_by_restic_are_parsed() {
        let nodes = read(TREE.as_bytes()).unwrap();
        assert_eq!((nodes[0].name(), nodes[0].target()), ("l\n".into(), &b"\xff"[..]));
        assert_eq!(nodes[0].mtime.unwrap().as_second(), 1_690_308_104);
        assert_eq!((nodes[1].uid, nodes[1].content.as_ref().unwrap().len()), (Some(1), 1));
        let mut tree = TreeBuilder::new();
        nodes.iter().rev().for_each(|node| tree.push(node));
        let reparsed = read(&tree.finish()).unwrap();
        assert_eq!((reparsed[0].name(), reparsed[1].target()), ("f".into(), &b"\xff"[..]));
        assert!(read(br#"{"nodes":null}"#).unwrap().is_empty());
        let path_traversal = TREE.replace(r"l\\n", "../x");
        assert!(
            read(path_traversal.as_bytes())
                .unwrap_err()
                .to_string()
                .ends_with(r#""../x", which is not a valid file name"#)
        );
    }

    proptest! {
        #[test]
        fn a_damaged_folder_is_an_error(at in 0..TREE.len(), byte: u8, length in 0..TREE.len()) {
            let mut damaged = TREE.as_bytes().to_vec();
            damaged[at] = byte;
            if let Ok(nodes) = read(&damaged) {
                prop_assert!(nodes.iter().all(|node| !node.name().is_empty()));
            }
            prop_assert!(read(&damaged[..length]).is_err());
        }
    }
}
