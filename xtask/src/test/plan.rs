//! Puts tests and checks into steps, in a fixed order.

use std::collections::BTreeMap;
use std::time::Instant;

use super::checks::Check;
use super::selection::Test;
use super::shard::Shard;
use super::tiers::{Tier, Tiers};

/// A step of a run. Steps do not overlap, because the load of one would make the tests of another time out.
pub(super) struct Step {
    pub(super) name: String,
    pub(super) tier: Tier,
    pub(super) work: Work,
}

impl Step {
    /// Returns whether it is too late to start the step. The default tier always runs.
    pub(super) fn is_left_out(&self, deadline: Option<Instant>) -> bool {
        self.tier > Tier::Default && deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }
}

pub(super) enum Work {
    Tests(Vec<Test>),
    Check(Check),
}

impl Work {
    /// Returns its tests, if it has any.
    pub(super) fn tests(&self) -> &[Test] {
        match self {
            Self::Tests(tests) => tests,
            Self::Check(_) => &[],
        }
    }
}

enum Item {
    Test(Test),
    Check(Check),
}

/// Returns the steps of a run, or of one shard. A tier's checks follow its tests.
pub(super) fn steps(
    tiers: &Tiers,
    mut tests: Vec<Test>,
    checks: Vec<Check>,
    shard: Option<Shard>,
) -> Vec<Step> {
    // The build order follows the size of the sources, and must not affect the shards.
    tests.sort_by_cached_key(Test::id);
    let mut items: Vec<_> =
        tests.into_iter().map(Item::Test).chain(checks.into_iter().map(Item::Check)).collect();
    if let Some(shard) = shard {
        items = shard.select(items, |item| match item {
            Item::Test(test) => tiers.seconds(test),
            Item::Check(check) => check.seconds.into(),
        });
    }
    let mut groups = BTreeMap::<_, Vec<Test>>::new();
    let mut checks = Vec::new();
    for item in items {
        match item {
            Item::Test(test) => groups.entry(tiers.position(&test)).or_default().push(test),
            Item::Check(it) => {
                checks.push(Step { name: it.name.into(), tier: it.tier, work: Work::Check(it) });
            }
        }
    }
    let tests =
        groups.into_iter().map(|(at, tests)| Step { name: at.step, tier: at.tier, work: Work::Tests(tests) });
    let mut steps: Vec<_> = tests.chain(checks).collect();
    steps.sort_by_key(|step| step.tier);
    steps
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_expired_deadline_leaves_out_only_steps_beyond_the_default_tier() {
        let deadlines = [None, Some(Instant::now() + Duration::from_secs(3600)), Some(Instant::now())];
        for (tier, expected) in [(Tier::Default, [false; 3]), (Tier::Full, [false, false, true])] {
            let step = Step { name: String::new(), tier, work: Work::Tests(Vec::new()) };
            assert_eq!(deadlines.map(|deadline| step.is_left_out(deadline)), expected);
        }
    }

    #[test]
    fn tiers_run_in_order_and_a_check_is_in_one_shard() {
        let names = |shard: &str| {
            let tests = ["nightly_a", "b"].map(|name| Test::example(name, &[]));
            let check =
                Check { name: "book", tier: Tier::Full, seconds: 600, obstacle: None, run: |_| Ok(()) };
            let steps = steps(&Tiers::read().unwrap(), tests.into(), vec![check], shard.parse().ok());
            Vec::from_iter(steps.into_iter().map(|step| step.name))
        };
        assert_eq!(names("1/1"), ["unit tests", "book", "nightly unit tests"]);
        assert_eq!(names("1/2"), ["book"]);
        assert_eq!(names("2/2"), ["unit tests", "nightly unit tests"]);
    }
}
