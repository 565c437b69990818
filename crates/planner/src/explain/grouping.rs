//! Fifty pods that wait for one thing: it is told of the first, and the others are named.

use super::Cause;

/// So many alike are told together; of fewer each has lines of its own.
const MIN_GROUP_SIZE: usize = 3;
/// At most so many of the others are named.
const MAX_NAMES: usize = 3;

/// Causes that say the same but for a name.
pub(super) struct Group<'c> {
    pub(super) causes: Vec<&'c Cause>,
    /// What the others are called where the first one has its name: `pod/web-1`.
    names: Vec<&'c str>,
    /// The whole text of the first one, without ages.
    text: String,
}

impl Group<'_> {
    /// The line that stands for all but the first, where they are many.
    pub(super) fn summary_line(&self) -> Option<String> {
        let count = self.names.len();
        if count + 1 < MIN_GROUP_SIZE {
            return None;
        }
        let named = self.names[..count.min(MAX_NAMES)].join(", ");
        Some(match count.saturating_sub(MAX_NAMES) {
            0 => format!("{named}: the same"),
            more => format!("{named} and {more} more: the same"),
        })
    }
}

/// The causes in their order, each with those like it behind it.
pub(super) fn groups<'c>(causes: impl Iterator<Item = &'c Cause>) -> Vec<Group<'c>> {
    let mut groups: Vec<Group<'c>> = Vec::new();
    for cause in causes {
        let matching = groups.iter_mut().find_map(|group| Some((differing_name(group, cause)?, group)));
        match matching {
            Some((name, group)) => {
                group.causes.push(cause);
                group.names.push(name);
            }
            None => groups.push(Group { causes: vec![cause], names: Vec::new(), text: text(cause) }),
        }
    }
    groups
}

/// What this cause has in place of the name in the first one of the group, if that is all that differs.
fn differing_name<'c>(group: &Group<'_>, cause: &'c Cause) -> Option<&'c str> {
    let is_punctuation = |c: char| matches!(c, ':' | ',' | '.');
    let words =
        |cause: &'c Cause| cause.text.split(' ').map(move |word| word.trim_end_matches(is_punctuation));
    let first = group.causes[0].text.split(' ').map(|word| word.trim_end_matches(is_punctuation));
    if group.causes[0].text.split(' ').count() != words(cause).count() {
        return None;
    }
    let mut names = first.zip(words(cause)).filter(|(a, b)| a != b && !(is_age(a) && is_age(b)));
    let (first, other) = names.next()?;
    if names.any(|pair| pair != (first, other)) {
        return None;
    }
    let name = |word: &'c str| word.rsplit_once('/').map_or(word, |(_, name)| name);
    let first_name = first.rsplit_once('/').map_or(first, |(_, name)| name);
    (group.text.replace(first_name, name(other)) == text(cause)).then_some(other)
}

/// All that a cause says, without ages: what began a second later is no other thing.
fn text(cause: &Cause) -> String {
    let mut out = String::new();
    let fix = cause.fix.as_ref().map(ToString::to_string);
    let lines = [&cause.text].into_iter().chain(&cause.output).chain(&fix);
    for word in lines.flat_map(|line| line.split(' ').chain(["\n"])) {
        out += if is_age(word) { "AGE" } else { word };
        out.push(' ');
    }
    cause.because.iter().fold(out, |out, cause| out + &text(cause) + "\n")
}

/// Whether a word is one of `40s`, `5m` or `(2d3h)`.
fn is_age(word: &str) -> bool {
    let word = word.trim_matches(['(', ')', ',', ';']);
    word.starts_with(|c: char| c.is_ascii_digit())
        && word.ends_with(['s', 'm', 'h', 'd', 'y'])
        && word.chars().all(|c| c.is_ascii_digit() || matches!(c, 's' | 'm' | 'h' | 'd' | 'y'))
}
