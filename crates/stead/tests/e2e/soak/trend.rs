//! Distinguishes a leak from noise and from caches that fill up.

/// A leak raises the minimum from each of these parts of a run to the next.
const WINDOWS: usize = 6;
/// Leaves one round per window after the warm-up.
pub(super) const MIN_ROUNDS: usize = 8;
/// Noise can rise for six rounds in a row, so a shorter run that shows growth is extended to this many.
pub(super) const CONFIRMING_ROUNDS: usize = 18;

/// Drops the first third of the samples.
pub(super) fn after_warm_up<T>(values: &[T]) -> &[T] {
    &values[values.len() / 3..]
}

/// Returns whether the values rise throughout, and by more than `tolerance` in total.
pub(super) fn keeps_growing(values: &[u32], tolerance: u32) -> bool {
    let window = |n: usize| &values[n * values.len() / WINDOWS..(n + 1) * values.len() / WINDOWS];
    let minima: Vec<u32> = (0..WINDOWS).map(|n| *window(n).iter().min().expect("enough rounds")).collect();
    minima.is_sorted_by(|a, b| a < b) && minima[WINDOWS - 1] - minima[0] > tolerance
}

/// Returns the least-squares slope per round.
pub(super) fn slope(values: &[u32]) -> f64 {
    let middle = f64::from(u32::try_from(values.len() - 1).expect("a small count")) / 2.0;
    let points =
        || (0_u32..).zip(values).map(|(round, value)| (f64::from(round) - middle, f64::from(*value)));
    points().map(|(x, y)| x * y).sum::<f64>() / points().map(|(x, _)| x * x).sum::<f64>()
}

#[test]
fn only_sustained_growth_is_a_leak() {
    let leaks = |rounds, value: fn(u32) -> u32| {
        keeps_growing(after_warm_up(&(0..rounds).map(value).collect::<Vec<_>>()), 4)
    };
    assert!(leaks(8, |round| round));
    assert!(leaks(300, |round| round / 20 + round % 3 * 50), "a slow leak under noise");
    assert!(!leaks(300, |round| round.min(200)), "a bounded cache");
    assert!(!leaks(300, |round| round % 70), "periodic cleanup");
    assert!(!leaks(8, |round| round / 5 * 100), "a single step");
    assert!(!keeps_growing(&[1, 2, 3, 4, 5, 6], 5));
    assert!((slope(&[5, 7, 9, 11]) - 2.0).abs() < 1e-9);
}
