//! The local side of `stead cp` and `stead volume cp`.

mod extract;
#[cfg(test)]
mod tests;

pub(crate) use extract::{Attributes, Extractor};

/// Returns whether a source names the contents of a directory, as `DIR/.`, `.`, `..` and `/` do.
///
/// It takes the text, because `Path` drops a final `.`.
pub(crate) fn names_contents(source: &str) -> bool {
    let last = source.trim_end_matches('/').rsplit('/').next();
    matches!(last, Some("" | "." | ".."))
}
