//! Keeps Linux-only crates out of the client. `cargo xtask macos` is the complete check, but takes minutes.

use std::collections::BTreeSet;

use super::Finding;
use super::repository::{Crate, Repository};
use crate::macos::PACKAGE;

/// The workspace's crates that perform I/O and compile for macOS. Pure crates always do.
const PORTABLE: [&str; 8] =
    ["atomic-file", "cli", "informers", "node-rpc", "outbound", "restic-location", "stead-console", "tls"];
/// The third-party crates that stead uses for Linux's own interfaces.
const LINUX_ONLY: [&str; 3] = ["aya", "nix", "seccompiler"];

/// Reports each dependency through which the client reaches a crate that is not known to be portable.
pub(crate) fn check(repository: &Repository) -> Vec<Finding> {
    let (mut findings, mut seen, mut pending) = (Vec::new(), BTreeSet::new(), vec![PACKAGE]);
    while let Some(user) = pending.pop() {
        let Some(member) = repository.find(user) else { continue };
        for dependency in member.dependencies.iter().filter(|each| !each.is_dev() && !each.is_linux_only()) {
            let name = dependency.name.as_str();
            let is_pure = repository.find(name).is_some_and(Crate::is_pure);
            let is_unchecked = dependency.is_workspace_member() && !is_pure && !PORTABLE.contains(&name);
            if is_unchecked || LINUX_ONLY.contains(&name) {
                let fix = format!("if `cargo xtask macos` passes, allow it in {}", file!());
                findings.push(Finding::new(user, 0, format!("brings {name} into the macOS client: {fix}")));
            } else if seen.insert(name) {
                pending.push(name);
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::formatted;
    use super::*;

    #[test]
    fn indirect_linux_dependencies_of_the_client_are_reported() {
        let repository = Repository::with_crates(&[
            (PACKAGE, "cli", &["cli"]),
            ("cli", "cli", &["planner", "outbound", "fs-tree", "dev store", "linux cluster-move"]),
            ("planner", "plan", &["their serde"]),
            ("outbound", "util", &["their aya"]),
            ("node", "node", &["fs-tree"]),
        ]);
        let findings = formatted(&check(&repository));
        let findings = Vec::from_iter(findings.iter().filter_map(|text| text.split(" into ").next()));
        assert_eq!(findings, ["cli: brings fs-tree", "outbound: brings aya"]);
    }
}
