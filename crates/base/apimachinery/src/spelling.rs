//! Spelling suggestions for unknown words.

/// Returns the candidate closest to `input`, ignoring case, if it is within a small edit distance. Ties are broken
/// alphabetically.
///
/// ```
/// use apimachinery::spelling::nearest;
///
/// assert_eq!(nearest("replcas", ["replicas", "selector"]), Some("replicas"));
/// assert_eq!(nearest("replcas", ["selector", "template"]), None);
/// ```
pub fn nearest<'a>(input: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let max_distance = match input.len() {
        0..=2 => return None,
        3..=5 => 1,
        6..=11 => 2,
        12..=64 => 3,
        _ => return None,
    };
    let input = input.to_lowercase();
    let scored =
        candidates.into_iter().map(|word| (strsim::osa_distance(&input, &word.to_lowercase()), word));
    scored.filter(|(distance, _)| *distance <= max_distance).min().map(|(_, word)| word)
}
