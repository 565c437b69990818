//! Checks that crates depend only on lower layers. Tests may also use the same layer, and any pure crate.

use super::Finding;
use super::purity::FORBIDDEN_CRATES;
use super::repository::{Layer, Repository};

const MAP: &str = "ARCHITECTURE.md";

/// Returns forbidden dependencies, and mismatches between the workspace and the crate table.
pub(crate) fn check(repository: &Repository) -> Vec<Finding> {
    let mut findings = Vec::new();
    for member in &repository.crates {
        let Some(layer) = repository.layers.get(&member.name) else {
            findings.push(Finding::new(MAP, 0, format!("the code map has no row for crate {}", member.name)));
            continue;
        };
        for dependency in &member.dependencies {
            let is_violation = if dependency.is_workspace_member() {
                let dependency_layer = repository.layers.get(&dependency.name);
                dependency_layer.is_some_and(|dependency_layer| {
                    if dependency.is_dev() {
                        dependency_layer > layer.max(&Layer::HIGHEST_PURE)
                    } else {
                        dependency_layer >= layer
                    }
                })
            } else {
                let impure = FORBIDDEN_CRATES.contains(&dependency.name.as_str());
                *layer <= Layer::HIGHEST_PURE && impure && !dependency.is_dev()
            };
            if is_violation {
                let message = match dependency.is_workspace_member() {
                    true => format!("depends on {}, which is not in a lower layer", dependency.name),
                    false => format!("is pure and must not depend on {}", dependency.name),
                };
                findings.push(Finding::new(&member.name, 0, message));
            }
        }
    }
    for name in
        repository.layers.keys().filter(|name| !repository.crates.iter().any(|member| member.name == **name))
    {
        findings.push(Finding::new(MAP, 0, format!("the code map lists {name}, which is not a crate")));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::formatted;
    use super::*;

    #[test]
    fn only_tests_may_use_a_higher_pure_crate() {
        let crates =
            Repository::with_crates(&[("a", "L1", &["dev c"]), ("b", "L1", &["c"]), ("c", "L3", &[])]);
        assert_eq!(formatted(&check(&crates)), ["b: depends on c, which is not in a lower layer"]);
    }

    #[test]
    fn dependencies_point_to_lower_layers() {
        let repository = Repository::with_crates(&[
            ("words", "L0", &[]),
            ("planner", "L3", &["words", "their serde"]),
            ("node", "L5", &["planner", "dev dns"]),
            ("dns", "L5", &["node", "their tokio"]),
            ("xtask", "T", &[]),
        ]);
        assert_eq!(formatted(&check(&repository)), ["dns: depends on node, which is not in a lower layer"]);
    }

    #[test]
    fn tests_may_use_neighbours_but_nothing_above() {
        let repository = Repository::with_crates(&[("a", "L4", &["dev b"]), ("b", "L5", &[])]);
        assert_eq!(formatted(&check(&repository)), ["a: depends on b, which is not in a lower layer"]);
    }

    #[test]
    fn pure_crates_do_not_depend_on_runtimes_save_in_tests() {
        let repository = Repository::with_crates(&[("a", "L3", &["their tokio", "dev their tempfile"])]);
        assert_eq!(formatted(&check(&repository)), ["a: is pure and must not depend on tokio"]);
    }

    #[test]
    fn the_map_and_the_workspace_agree() {
        let mut repository = Repository::with_crates(&[("a", "none", &[])]);
        repository.layers.insert("b".to_owned(), Layer::Tool);
        assert_eq!(
            formatted(&check(&repository)),
            [
                "ARCHITECTURE.md: the code map has no row for crate a",
                "ARCHITECTURE.md: the code map lists b, which is not a crate",
            ]
        );
    }
}
