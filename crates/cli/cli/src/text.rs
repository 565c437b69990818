//! Reads the text files of users.

use std::path::Path;

/// Reads a text file.
///
/// # Errors
///
/// Returns a message that names the file if it is unreadable or not text.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|e| e.to_string());
    let text = bytes.and_then(|bytes| apimachinery::text::decode(&bytes).map_err(|e| e.to_string()));
    text.map_err(|cause| format!("cannot read {}: {cause}", path.display()))
}
