//! Decides which tests run, and in which stage.

use std::collections::BTreeMap;

/// The nextest binary ID of the end-to-end tests.
pub(super) const END_TO_END: &str = "stead::e2e";

/// The kind of a test, in the order of execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The tests of `cargo test --workspace`, which need no privileges or tools.
    Unit,
    /// The other tests of single crates.
    Integration,
    EndToEnd,
}

impl Stage {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Unit => "unit tests",
            Self::Integration => "integration tests",
            Self::EndToEnd => "end-to-end tests",
        }
    }
}

/// A test that was built.
#[derive(Clone, Debug)]
pub(super) struct Test {
    /// The nextest binary ID, such as `store::etcd`.
    pub(super) binary: String,
    pub(super) name: String,
    /// The items of its `#[ignore = "needs …"]`.
    pub(super) needs: Vec<String>,
}

impl Test {
    /// Returns the binary ID and the name, as nextest prints them.
    pub(super) fn id(&self) -> String {
        format!("{} {}", self.binary, self.name)
    }

    /// Returns whether the ID contains one of the filters, or there are none.
    pub(super) fn matches(&self, filters: &[String]) -> bool {
        filters.is_empty() || filters.iter().any(|filter| self.id().contains(filter))
    }

    pub(super) fn stage(&self) -> Stage {
        match (self.needs.is_empty(), self.binary == END_TO_END) {
            (true, _) => Stage::Unit,
            (false, false) => Stage::Integration,
            (false, true) => Stage::EndToEnd,
        }
    }

    #[cfg(test)]
    pub(super) fn example(name: &str, needs: &[&str]) -> Self {
        let needs = needs.iter().map(|need| (*need).to_owned()).collect();
        Self { binary: "store".to_owned(), name: name.to_owned(), needs }
    }
}

/// The tests that cannot run because of one need.
#[derive(Debug, PartialEq)]
pub(super) struct Skipped {
    pub(super) need: String,
    /// The reason why this host does not meet the need.
    pub(super) obstacle: String,
    pub(super) tests: Vec<String>,
}

/// Splits tests into those that can run, and the others by their first unmet need. Calls `obstacle` once per need.
pub(super) fn partition<'t>(
    tests: impl Iterator<Item = &'t Test>,
    obstacle: impl Fn(&str) -> Option<String>,
) -> (Vec<&'t Test>, Vec<Skipped>) {
    let mut needs = BTreeMap::<&str, Option<Skipped>>::new();
    let probe =
        |need: &str| Some(Skipped { need: need.to_owned(), obstacle: obstacle(need)?, tests: Vec::new() });
    let can_run = |test: &&'t Test| {
        for need in &test.needs {
            if let Some(skipped) = needs.entry(need).or_insert_with(|| probe(need)) {
                skipped.tests.push(test.id());
                return false;
            }
        }
        true
    };
    let runnable = tests.filter(can_run).collect();
    (runnable, needs.into_values().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_is_skipped_once_for_its_first_unmet_need() {
        let tests = [Test::example("a", &["root"]), Test::example("b", &["root", "QEMU", "etcd"])];
        let (runnable, skipped) =
            partition(tests.iter(), |need| (need != "root").then(|| "missing".to_owned()));
        assert_eq!(runnable.iter().map(|test| test.id()).collect::<Vec<_>>(), ["store a"]);
        assert_eq!(
            skipped,
            [Skipped { need: "QEMU".into(), obstacle: "missing".into(), tests: vec!["store b".into()] }]
        );
    }
}
