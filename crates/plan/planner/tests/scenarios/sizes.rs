//! Runs slow property tests in two sizes.

/// Like `proptest!` with a number of cases and a seed. The module `full_size` runs all cases, in a later tier, and the
/// module `small` runs the first twentieth of them.
macro_rules! proptest_in_two_sizes {
    (cases: $cases:expr, seed: $seed:expr; $($tests:tt)*) => {
        proptest_in_two_sizes!(@module small, $cases / 20, $seed; $($tests)*);
        proptest_in_two_sizes!(@module full_size, $cases, $seed; $($tests)*);
    };
    (@module $name:ident, $cases:expr, $seed:expr; $($tests:tt)*) => {
        mod $name {
            use super::*;

            proptest! {
                #![proptest_config(ProptestConfig {
                    cases: $cases,
                    rng_seed: proptest::test_runner::RngSeed::Fixed($seed),
                    failure_persistence: None,
                    max_shrink_iters: 20_000,
                    ..ProptestConfig::default()
                })]
                $($tests)*
            }
        }
    };
}
