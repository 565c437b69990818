//! The command line of `cargo xtask test`, and what it selects.

use std::ops::RangeInclusive;

use anyhow::{Result, ensure};

use super::selection::Test;
use super::session::Program;
use super::shard::Shard;
use super::targets::Target;
use super::tiers::{Tier, Tiers};
use super::{binaries, results};

/// The command line of `cargo xtask test`.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Build and run only the tests of the full tier whose crate or name contains one of these
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// Build and run only this crate's tests of the full tier
    #[arg(long = "package", short, value_name = "CRATE")]
    packages: Vec<String>,
    /// Add the large cases, the main end-to-end tests, the manual, the packages and the demo
    #[arg(long, group = "tier")]
    full: bool,
    /// Like --full, plus the slower tests, upgrades, systemd, fuzzing, soak, arm64, macOS and advisories
    #[arg(long, group = "tier")]
    nightly: bool,
    /// Omit the default tier, because it has run already
    #[arg(long, requires = "tier")]
    skip_default: bool,
    /// Run only the tests that failed when they last ran
    #[arg(long)]
    failed: bool,
    /// Divide the run into N parts of similar duration, and run part K
    #[arg(long, value_name = "K/N")]
    pub(super) shard: Option<Shard>,
    /// Start no step beyond the default tier after this time, and list what was left out
    #[arg(long, value_name = "SECONDS", requires = "tier")]
    pub(super) time_limit: Option<u32>,
    /// Print the steps and their tests instead of running them
    #[arg(long)]
    pub(super) list: bool,
    #[command(flatten)]
    pub(super) program: Program,
}

impl Args {
    /// Returns whether only some tests run, and no other checks.
    pub(super) fn is_partial(&self) -> bool {
        self.failed || !self.filters.is_empty() || !self.packages.is_empty()
    }

    /// Returns whether the user named a tier beyond the default one.
    pub(super) fn names_tier(&self) -> bool {
        self.full || self.nightly
    }

    pub(super) fn tiers(&self) -> RangeInclusive<Tier> {
        let first = if self.skip_default { Tier::Full } else { Tier::Default };
        match (self.nightly || self.failed, self.full || self.is_partial()) {
            (true, _) => first..=Tier::Nightly,
            (false, true) => first..=Tier::Full,
            (false, false) => first..=Tier::Default,
        }
    }

    /// Returns whether the checks of a tier run, as opposed to its tests.
    pub(super) fn checks(&self, tier: Tier) -> bool {
        !self.is_partial() && self.tiers().contains(&tier)
    }

    /// Returns the peak size of the target directory, with a margin.
    pub(super) fn disk_gibibytes(&self) -> u64 {
        match (self.checks(Tier::Nightly), self.checks(Tier::Full)) {
            (true, _) => 40,
            (false, true) => 22,
            (false, false) => 12,
        }
    }

    /// Returns the targets that may have a selected test.
    pub(super) fn select_targets(&self, mut targets: Vec<Target>, tiers: &Tiers) -> Result<Vec<Target>> {
        for name in &self.packages {
            let exists = targets.iter().any(|target| target.package == *name);
            ensure!(exists, "--package {name:?} is not a crate with tests: see the list in ARCHITECTURE.md");
        }
        targets.retain(|target| self.packages.is_empty() || self.packages.contains(&target.package));
        targets.retain(|target| *self.tiers().end() > Tier::Default || tiers.is_in_default(&target.id));
        if self.failed {
            let failed = results::read_failures();
            targets.retain(|target| failed.iter().any(|id| id.starts_with(&format!("{} ", target.id))));
        }
        let index = binaries::index_dir();
        targets.retain(|target| self.filters.is_empty() || target.may_match(&self.filters, &index));
        Ok(targets)
    }

    /// Returns the selected tests, of which there must be one.
    pub(super) fn select_tests(&self, mut tests: Vec<Test>, tiers: &Tiers) -> Result<Vec<Test>> {
        if self.failed {
            let failed = results::read_failures();
            tests.retain(|test| failed.contains(&test.id()));
            ensure!(!tests.is_empty(), "no failed test is on record: run the command without --failed");
        }
        tests.retain(|test| test.matches(&self.filters) && self.tiers().contains(&tiers.position(test).tier));
        ensure!(
            !tests.is_empty(),
            "no test matches {:?}: check the spelling, or add --nightly",
            self.filters
        );
        Ok(tests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(args: &Args) -> Result<Vec<String>> {
        let tiers = "{default: [], full: [{step: x, tests: [store ab]}], nightly: [store abc], seconds: {}}";
        let tests = ["a", "ab", "abc"].map(|name| Test::example(name, &[]));
        let tests = args.select_tests(tests.into(), &serde_saphyr::from_str(tiers)?)?;
        Ok(tests.into_iter().map(|test| test.name).collect())
    }

    #[test]
    fn the_two_runs_of_ci_add_up_to_the_full_tier() {
        let full = Args { full: true, ..Args::default() };
        let rest = Args { skip_default: true, ..full.clone() };
        assert_eq!(selected(&Args::default()).unwrap(), ["a"]);
        assert_eq!(selected(&rest).unwrap(), ["ab"]);
        assert_eq!(selected(&full).unwrap(), ["a", "ab"]);
        assert!(rest.checks(Tier::Full) && !rest.checks(Tier::Default) && !rest.checks(Tier::Nightly));
    }

    #[test]
    fn a_filter_searches_the_full_tier_and_must_match() {
        let filter = |text: &str| Args { filters: vec![text.to_owned()], ..Args::default() };
        assert_eq!(selected(&filter("b")).unwrap(), ["ab"]);
        assert!(!filter("b").checks(Tier::Default));
        assert!(selected(&filter("abc")).unwrap_err().to_string().starts_with(r#"no test matches ["abc"]"#));
        assert_eq!(selected(&Args { nightly: true, ..filter("abc") }).unwrap(), ["abc"]);
    }
}
