//! Collects licence texts, and formats them as `THIRD-PARTY-LICENSES`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::components::Component;
use crate::root;

/// The prefixes of the names of licence files, in upper case.
const PREFIXES: [&str; 6] = ["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];
const INTRODUCTION: &str = "stead contains the following third-party software. Each text follows the packages that \
                            include it.\nWhere a package offers a choice of licences, stead uses a permissive one.\n";

/// Returns the licence files of a crate, including those of vendored code. A crate that was published without its own
/// gets the standard text of the licence that it declares.
pub(super) fn of_crate(dir: &Path, licence: &str, holders: &str) -> Result<Vec<String>> {
    let files = find(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let mut texts = files.iter().map(|file| read(file)).collect::<Result<Vec<_>>>()?;
    if files.iter().any(|file| file.parent() == Some(dir)) {
        return Ok(texts);
    }
    let offers = |wanted| !licence.contains(" AND ") && licence.split(" OR ").any(|choice| choice == wanted);
    if offers("Apache-2.0") {
        texts.push(read(&root().join("LICENSE"))?);
    } else if offers("MIT") {
        texts.push(mit(holders));
    } else {
        bail!("{} has no licence file: add the standard text of {licence} to {}", dir.display(), file!());
    }
    Ok(texts)
}

fn find(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            files.extend(find(&entry.path())?);
        } else if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with(".RS") {
            files.push(entry.path());
        }
    }
    Ok(files)
}

/// Returns the MIT licence with a copyright line.
pub(super) fn mit(holders: &str) -> String {
    include_str!("../../../packaging/MIT.txt").replace("@HOLDERS@", holders)
}

/// Reads a text that may not be valid UTF-8.
pub(super) fn read(path: &Path) -> Result<String> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns each distinct text once, below the components that use it.
pub(super) fn document(components: &[Component]) -> String {
    let mut users = BTreeMap::<&str, BTreeSet<String>>::new();
    for Component { name, version, licence, texts, .. } in components {
        for text in texts {
            users.entry(text.trim()).or_default().insert(format!("{name} {version} ({licence})\n"));
        }
    }
    let rule = "=".repeat(80);
    let section = |(text, users)| format!("\n{rule}\n{}{rule}\n\n{text}\n", String::from_iter(users));
    let sections: BTreeSet<String> = users.into_iter().map(section).collect();
    format!("{INTRODUCTION}{}", String::from_iter(sections))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_crate_gets_a_text_or_fails_the_build() {
        let dir = tempfile::tempdir().unwrap();
        let texts = |licence| of_crate(dir.path(), licence, "Ann").map(|texts| texts.join("\n"));
        fs::create_dir(dir.path().join("vendor")).unwrap();
        fs::write(dir.path().join("vendor/COPYING"), "vendored").unwrap();
        assert!(texts("MIT").unwrap().starts_with("vendored\nCopyright (c) Ann"));
        assert!(texts("Zlib OR Apache-2.0").unwrap().contains("Apache License"));
        assert!(texts("ISC").is_err() && texts("MIT AND ISC").is_err());
        fs::write(dir.path().join("License.md"), "its own").unwrap();
        assert!(texts("ISC").unwrap().contains("its own"));
    }
}
