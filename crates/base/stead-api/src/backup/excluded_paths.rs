//! The paths of a PVC that its annotation excludes from backups.

pub use apimachinery::annotations::EXCLUDE_PATHS_FROM_BACKUP as ANNOTATION;

/// The status of each Backup lists the paths of all PVCs.
const MAX_PATHS: usize = 16;
const MAX_BYTES: usize = 1024;

/// Returns the sorted paths of an annotation, relative to the root of the volume. None is within another.
///
/// # Errors
///
/// Returns the rule that the value violates.
pub fn parse(value: &str) -> Result<Vec<String>, String> {
    let items = value.split([',', '\n']).map(str::trim).filter(|item| !item.is_empty());
    let mut paths = items.map(normalize).collect::<Result<Vec<_>, _>>()?;
    if paths.len() > MAX_PATHS || value.len() > MAX_BYTES {
        return Err(format!(
            "must have at most {MAX_PATHS} paths and {MAX_BYTES} bytes: exclude the directories that contain them"
        ));
    }
    paths.sort();
    let mut outermost = Vec::new();
    for path in paths {
        if !contains(&outermost, path.as_bytes()) {
            outermost.push(path);
        }
    }
    Ok(outermost)
}

fn normalize(item: &str) -> Result<String, String> {
    let names = Vec::from_iter(item.split('/').filter(|name| !matches!(*name, "" | ".")));
    let rule = if names.is_empty() {
        "must not be the whole volume: for that, use stead.dev/exclude-from-backup=true"
    } else if matches!(item, "true" | "false") {
        "is no path: list files or directories, such as /cache,/media/thumbnails"
    } else if names.contains(&"..") {
        "must not contain \"..\": give the path from the root of the volume"
    } else if item.contains(['*', '?']) {
        "must not be a pattern: name the file or directory itself"
    } else if item.contains(char::is_control) || item.starts_with(['[', '"']) {
        "must be plain text: separate the paths with commas, as in /cache,/media/thumbnails"
    } else {
        return Ok(names.join("/"));
    };
    Err(format!("{item:?} {rule}"))
}

/// Returns whether `path` is `dir` or is below it. The root is the empty path.
pub fn is_within(path: &[u8], dir: &[u8]) -> bool {
    dir.is_empty() || path.strip_prefix(dir).is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
}

/// Returns whether `path` is one of `paths`, or is below one.
pub fn contains(paths: &[String], path: &[u8]) -> bool {
    paths.iter().any(|dir| is_within(path, dir.as_bytes()))
}

/// Formats paths for a message.
pub fn list<'p>(paths: impl IntoIterator<Item = &'p String>) -> String {
    Vec::from_iter(paths.into_iter().map(|path| format!("/{path}"))).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_normalized_and_nested_ones_are_dropped() {
        for (value, expected) in [
            ("", ""),
            ("cache", "/cache"),
            (" /media//thumbs/ ,./cache,\n/true,", "/cache, /media/thumbs, /true"),
            ("a/b,a-b,a,ab,a", "/a, /a-b, /ab"),
        ] {
            assert_eq!(list(&parse(value).unwrap()), expected, "{value:?}");
        }
    }

    #[test]
    fn values_that_would_exclude_something_else_than_they_suggest_are_refused() {
        for (value, expected) in [
            ("cache,/", "\"/\" must not be the whole volume"),
            (".", "must not be the whole volume"),
            ("true", "is no path"),
            ("a/../b", "must not contain"),
            ("*.tmp", "must not be a pattern"),
            ("[\"cache\"]", "must be plain text"),
            ("a\u{1b}b", "must be plain text"),
            (&"a,".repeat(MAX_PATHS + 1), "at most 16 paths"),
            (&"a".repeat(MAX_BYTES + 1), "1024 bytes"),
        ] {
            assert!(parse(value).unwrap_err().contains(expected), "{value:?}");
        }
    }
}
