//! Builds the manual with mdBook.
//!
//! The pages' links are written for browsing the repository. mdBook cannot follow those that leave docs/, and renders
//! README.md as index.html without updating links to it. The book is therefore built from a copy with rewritten links,
//! in which the linked pages from outside docs/ form an appendix.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result};

use super::{SUMMARY, markdown};
use crate::{conda_forge, root, shell, target_dir};

const PROGRAM: &str = "mdbook";
const CONDA_PACKAGE: &str = "mdbook=0.5";

/// Returns the reason why the book cannot be built on this machine, if there is one.
pub(crate) fn skip_reason() -> Option<&'static str> {
    let can_install = conda_forge::is_available();
    (shell::on_path(PROGRAM).is_none() && !can_install)
        .then_some("mdbook is not installed (cargo install mdbook)")
}

/// Builds the book in `target/book/html`, installing mdBook if necessary.
pub(crate) fn build() -> Result<()> {
    let install = || conda_forge::ensure_program(PROGRAM, CONDA_PACKAGE, PROGRAM);
    let mdbook = shell::on_path(PROGRAM).map_or_else(install, Ok)?;
    let dir = target_dir().join("book");
    if dir.exists() {
        fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    let read = |path: &str| fs::read(root().join(path)).with_context(|| format!("cannot read {path}"));
    for (path, content) in sources(read)? {
        let path = dir.join("src").join(path);
        fs::create_dir_all(path.parent().unwrap_or(&dir))
            .and_then(|()| fs::write(&path, content))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    fs::copy(root().join("docs/book.toml"), dir.join("book.toml")).context("cannot copy docs/book.toml")?;
    shell::run(Command::new(mdbook).arg("build").arg(dir))
}

/// Returns every file that is reachable from the table of contents, keyed by its path in the book.
fn sources(read: impl Fn(&str) -> Result<Vec<u8>>) -> Result<BTreeMap<String, Vec<u8>>> {
    let (mut files, mut appendix) = (BTreeMap::new(), BTreeMap::new());
    let mut pending = vec![SUMMARY.to_owned()];
    while let Some(path) = pending.pop() {
        let destination = book_path(&path);
        if files.contains_key(&destination) {
            continue;
        }
        let mut content = read(&path)?;
        if path.ends_with(".md") {
            let mut text = String::from_utf8(content).with_context(|| format!("{path} is not UTF-8"))?;
            let to_root = "../".repeat(destination.matches('/').count());
            // Replacing from the end keeps the earlier spans valid.
            for link in markdown::links(&path, &text).into_iter().rev() {
                let target = link.path.with_context(|| format!("a link in {path} leaves the repository"))?;
                text.replace_range(link.span, &format!("{to_root}{}{}", book_path(&target), link.anchor));
                pending.push(target);
            }
            if !path.starts_with("docs/") {
                let headings = markdown::headings(&text);
                let entry = format!("- [{}]({destination})\n", headings.first().unwrap_or(&path));
                appendix.insert(path, entry);
            }
            content = text.into_bytes();
        }
        files.insert(destination, content);
    }
    let appendix = format!("\n# Appendix\n\n{}", appendix.into_values().collect::<String>());
    files.entry(book_path(SUMMARY)).or_default().extend(appendix.into_bytes());
    Ok(files)
}

/// Maps a path in the repository to its path in the book.
fn book_path(path: &str) -> String {
    let path = path.replace("README.md", "index.md");
    path.strip_prefix("docs/").map_or_else(|| format!("repository/{path}"), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_files_are_included_and_links_are_rewritten() {
        let repository = BTreeMap::from([
            (SUMMARY, "[Start](README.md)\n"),
            ("docs/README.md", "[a](../README.md#top) [b](../db.yaml)"),
            ("README.md", "# Top\n[docs/README.md](docs/README.md)"),
            ("db.yaml", "kind: Pod"),
        ]);
        let files = sources(|path| Ok(repository[path].into())).unwrap();
        let text = |path: &str| String::from_utf8(files[path].clone()).unwrap();
        assert_eq!(text("SUMMARY.md"), "[Start](index.md)\n\n# Appendix\n\n- [Top](repository/index.md)\n");
        assert_eq!(text("index.md"), "[a](repository/index.md#top) [b](repository/db.yaml)");
        assert_eq!(text("repository/index.md"), "# Top\n[docs/README.md](../index.md)");
        assert_eq!(text("repository/db.yaml"), "kind: Pod");
    }
}
