//! Assigns tests to tiers and steps, and estimates their cost, from `.config/test-tiers.yaml`.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::selection::Test;
use crate::root;

const FILE: &str = ".config/test-tiers.yaml";

/// The smallest run that includes a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    Default,
    Full,
    Nightly,
}

/// The contents of [`FILE`]. Of the patterns that a test's ID contains, the longest applies.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tiers {
    default: Vec<String>,
    full: Vec<Step>,
    nightly: Vec<String>,
    seconds: BTreeMap<String, f64>,
}

/// Tests of the full tier that run together.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    step: String,
    tests: Vec<String>,
}

/// The place of a test in a run. Its order is the order of execution.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) tier: Tier,
    index: usize,
    /// The name of the step.
    pub(super) step: String,
}

impl Tiers {
    pub(super) fn read() -> Result<Self> {
        let text = fs::read_to_string(root().join(FILE)).with_context(|| format!("cannot read {FILE}"))?;
        serde_saphyr::from_str(&text).with_context(|| format!("cannot parse {FILE}"))
    }

    /// Returns each pattern with its tier, and the index of its step in the full tier.
    fn rules(&self) -> impl Iterator<Item = (&String, (Tier, usize))> {
        let full = self.full.iter().enumerate().map(|(index, step)| (&step.tests, (Tier::Full, index)));
        let lists = full.chain([(&self.default, (Tier::Default, 0)), (&self.nightly, (Tier::Nightly, 0))]);
        lists.flat_map(|(patterns, place)| patterns.iter().map(move |pattern| (pattern, place)))
    }

    pub(super) fn position(&self, test: &Test) -> Position {
        let is_nightly = test.name.split("::").any(|part| part.starts_with("nightly_"));
        let rule = if is_nightly { Some((Tier::Nightly, 0)) } else { longest_match(self.rules(), test) };
        let stage = test.stage();
        match rule.unwrap_or((Tier::Default, 0)) {
            (tier @ Tier::Default, _) => Position { tier, index: stage as usize, step: stage.title().into() },
            (tier @ Tier::Full, index) => Position { tier, index, step: self.full[index].step.clone() },
            (tier @ Tier::Nightly, _) => {
                Position { tier, index: stage as usize, step: format!("nightly {}", stage.title()) }
            }
        }
    }

    /// Returns whether the default tier may have a test of this binary.
    pub(super) fn is_in_default(&self, binary: &str) -> bool {
        let whole = format!("{binary} ");
        self.default
            .iter()
            .any(|pattern| pattern.split_once(' ').is_some_and(|(end, _)| binary.ends_with(end)))
            || !self.rules().any(|(pattern, (tier, _))| tier != Tier::Default && whole.contains(pattern))
    }

    /// Estimates the seconds that a test adds to a run on two cores.
    pub(super) fn seconds(&self, test: &Test) -> f64 {
        match self.position(test).tier {
            Tier::Default => 0.2,
            Tier::Full => 5.0,
            Tier::Nightly => longest_match(self.seconds.iter(), test).copied().unwrap_or(30.0),
        }
    }

    /// Fails if a pattern matches none of the workspace's tests, so that a rename cannot change a tier unnoticed.
    pub(super) fn check(&self, all_tests: &[Test]) -> Result<()> {
        let ids: Vec<_> = all_tests.iter().map(Test::id).collect();
        let patterns = self.rules().map(|(pattern, _)| pattern).chain(self.seconds.keys());
        let unused: Vec<_> = patterns.filter(|it| !ids.iter().any(|id| id.contains(*it))).collect();
        ensure!(unused.is_empty(), "no test's ID contains {unused:?}: update {FILE}");
        Ok(())
    }
}

fn longest_match<'r, T>(rules: impl Iterator<Item = (&'r String, T)>, test: &Test) -> Option<T> {
    let id = test.id();
    let matches = rules.filter(|(pattern, _)| id.contains(*pattern));
    matches.max_by_key(|(pattern, _)| pattern.len()).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tiers() -> Tiers {
        let text = "
            default: [store a::quick]
            full: [{step: second, tests: [store b, fuzz]}, {step: last, tests: [store a]}]
            nightly: [store b::slow]
            seconds: {}";
        serde_saphyr::from_str(text).unwrap()
    }

    #[test]
    fn the_longest_pattern_decides_and_steps_keep_their_order() {
        let names = ["other", "a::quick", "b::x", "a::x", "b::slow", "a::quick::nightly_x"];
        let positions = names.map(|name| tiers().position(&Test::example(name, &[])));
        assert!(positions.is_sorted());
        assert_eq!(
            positions.map(|position| position.step),
            ["unit tests", "unit tests", "second", "last", "nightly unit tests", "nightly unit tests"]
        );
        assert!(tiers().is_in_default("store") && !tiers().is_in_default("fuzz::seeds"));
    }

    #[test]
    fn a_pattern_without_a_test_is_an_error() {
        let tests = ["a::quick", "b::renamed"].map(|name| Test::example(name, &[]));
        let error = tiers().check(&tests).unwrap_err().to_string();
        assert!(error.contains(r#"["fuzz", "store b::slow"]"#), "{error}");
    }
}
