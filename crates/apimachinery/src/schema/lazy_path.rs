//! A field path kept on the stack and converted to a string only when it is reported.

use crate::field::Path;

#[derive(Clone, Copy)]
pub(crate) struct LazyPath<'a> {
    /// The parent path and last segment; `None` at the root.
    last: Option<(&'a LazyPath<'a>, Segment<'a>)>,
}

#[derive(Clone, Copy)]
enum Segment<'a> {
    Field(&'a str),
    Index(usize),
    Key(&'a str),
}

impl<'a> LazyPath<'a> {
    pub(crate) fn root() -> Self {
        Self { last: None }
    }

    pub(crate) fn field(&'a self, name: &'a str) -> Self {
        Self { last: Some((self, Segment::Field(name))) }
    }

    pub(crate) fn index(&'a self, index: usize) -> Self {
        Self { last: Some((self, Segment::Index(index))) }
    }

    pub(crate) fn key(&'a self, key: &'a str) -> Self {
        Self { last: Some((self, Segment::Key(key))) }
    }

    pub(crate) fn path(&self) -> Path {
        match self.last {
            None => Path::root(),
            Some((parent, Segment::Field(name))) => parent.path().child(truncated(name)),
            Some((parent, Segment::Index(index))) => parent.path().index(index),
            Some((parent, Segment::Key(key))) => parent.path().key(truncated(key)),
        }
    }
}

/// Limits a key to a length above that of any valid label key. A hundred errors may each repeat it.
fn truncated(key: &str) -> &str {
    &key[..key.floor_char_boundary(512)]
}
