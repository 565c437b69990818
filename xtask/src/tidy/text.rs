//! Checks all files for machine-specific paths and package registry hosts, and for long comment lines, which rustfmt
//! does not wrap.

use super::Finding;
use super::repository::File;

/// Forbidden path prefixes, split so that this file passes its own check.
const MACHINE_PATHS: &[&str] =
    &[concat!("/wo", "rk/main"), concat!("/wo", "rk/shared"), concat!("/ro", "ot/.")];
const HOSTS: &[&str] = &[
    concat!("crates", ".io"),
    concat!("pypi", ".org"),
    concat!("pythonhosted", ".org"),
    concat!("npmjs", ".org"),
    concat!("deb.debian", ".org"),
    concat!("security.debian", ".org"),
];
/// The maximum length of a comment line.
const MAX_COMMENT_WIDTH: usize = 120;
/// Written by cargo.
const EXEMPT: &[&str] = &["Cargo.lock"];

/// Returns every offending line.
pub(crate) fn check(files: &[File]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| !EXEMPT.contains(&file.path.as_str())) {
        for (number, line) in file.text.lines().enumerate() {
            let machine = MACHINE_PATHS.iter().find(|path| begins_in(line, path));
            let host = HOSTS.iter().find(|host| line.contains(**host));
            if let Some(path) = machine {
                let message = format!("{path} is a place on one machine: name it from the top of the tree");
                findings.push(Finding::new(&file.path, number + 1, message));
            }
            if let Some(host) = host {
                let message = format!("{host}: which registry is used is the machine's matter");
                findings.push(Finding::new(&file.path, number + 1, message));
            }
            if file.path.ends_with(".rs") && is_too_wide(line) {
                let message = format!("a comment of more than {MAX_COMMENT_WIDTH} characters in a line");
                findings.push(Finding::new(&file.path, number + 1, message));
            }
        }
    }
    findings
}

/// Returns whether a comment line is too long. Lines with a URL are exempt.
fn is_too_wide(line: &str) -> bool {
    line.trim_start().starts_with("//") && line.chars().count() > MAX_COMMENT_WIDTH && !line.contains("://")
}

/// Whether a path begins in a line, and is not the middle of a longer one.
fn begins_in(line: &str, path: &str) -> bool {
    line.match_indices(path).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || matches!(c, '.' | '_' | '-' | '/' | '~' | '$' | '}'))
    })
}

#[cfg(test)]
mod tests {
    use super::super::formatted;
    use super::*;

    #[test]
    fn local_paths_and_registry_hosts_are_found() {
        let text = format!("see {0}a\nsee x{0}a, a{0}b\nfrom {1}\n", MACHINE_PATHS[0], HOSTS[0]);
        let files =
            ["README.md", "Cargo.lock"].map(|path| File { path: path.to_owned(), text: text.clone() });
        assert_eq!(
            formatted(&check(&files)),
            [
                format!(
                    "README.md:1: {} is a place on one machine: name it from the top of the tree",
                    MACHINE_PATHS[0]
                ),
                format!("README.md:3: {}: which registry is used is the machine's matter", HOSTS[0]),
            ]
        );
    }

    #[test]
    fn long_comments_are_found_unless_they_contain_a_url() {
        let (long, link) =
            ("a ".repeat(MAX_COMMENT_WIDTH), format!("<https://{}>", "a".repeat(MAX_COMMENT_WIDTH)));
        let text = format!("// a\n    /// {long}\n// {link}\nlet a = \"{long}\";\n");
        let file = File { path: "a.rs".to_owned(), text };
        assert_eq!(formatted(&check(&[file])), ["a.rs:2: a comment of more than 120 characters in a line"]);
    }
}
