//! What an explanation is made of, and how it reads.

use std::fmt;

use serde::Serialize;

use super::{Fix, alike};

/// How what a line tells of is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Standing {
    /// Not as it should be, or not yet.
    #[default]
    Lacking,
    /// As it should be.
    Well,
    /// Explained further up.
    Told,
}

/// One line of an explanation and what lies behind it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Cause {
    /// One plain sentence.
    pub text: String,
    /// What a program said, word for word.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub words: Vec<String>,
    /// What to do about it, where that is known.
    #[serde(flatten)]
    pub fix: Option<Fix>,
    /// The causes of this.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub because: Vec<Cause>,
    #[serde(skip)]
    standing: Standing,
}

impl Cause {
    /// Something that is not as it should be.
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    /// Something that is as it should be.
    pub(super) fn well(text: impl Into<String>) -> Self {
        Self { standing: Standing::Well, ..Self::new(text) }
    }

    /// Something that was explained further up.
    pub(super) fn told(text: impl Into<String>) -> Self {
        Self { standing: Standing::Told, ..Self::new(text) }
    }

    /// With what to do about it.
    pub(super) fn fix(mut self, fix: impl Into<Fix>) -> Self {
        self.fix = Some(fix.into());
        self
    }

    /// With what lies behind it.
    pub(super) fn because(mut self, causes: impl IntoIterator<Item = Cause>) -> Self {
        self.because.extend(causes);
        self
    }

    /// With what a program said; empty lines are left out.
    pub(super) fn words(mut self, words: &str) -> Self {
        self.words
            .extend(words.lines().map(str::trim_end).filter(|line| !line.is_empty()).map(str::to_owned));
        self
    }

    /// Whether this is as it should be, and all behind it.
    pub(super) fn is_well(&self) -> bool {
        self.standing == Standing::Well && self.because.iter().all(Cause::is_well)
    }

    /// Whether somebody has to do something about this, or something has gone wrong: the rest goes on by itself.
    pub(super) fn asks_for_help(&self) -> bool {
        self.fix.is_some() || !self.words.is_empty() || self.because.iter().any(Cause::asks_for_help)
    }

    fn change_fixes(&mut self, change: &impl Fn(&str) -> String) {
        for step in self.fix.iter_mut().flat_map(|fix| &mut fix.steps) {
            step.command = step.command.as_deref().map(change);
        }
        self.because.iter_mut().for_each(|cause| cause.change_fixes(change));
    }

    /// Whether this ends, everywhere, in what was explained before.
    fn is_told(&self) -> bool {
        match self.because.as_slice() {
            [] => self.standing == Standing::Told,
            because => self.fix.is_none() && are_told(because),
        }
    }
}

/// Whether some of it was explained before, and the rest is as it should be.
fn are_told(causes: &[Cause]) -> bool {
    causes.iter().any(Cause::is_told) && causes.iter().all(|cause| cause.is_told() || cause.is_well())
}

/// Everything there is to say about one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Chain {
    /// What keeps the object from its goal; one line that says so when nothing does.
    pub causes: Vec<Cause>,
}

impl Chain {
    /// Changes what is said to be done. Its commands are those for the default stead: who asked another one needs more
    /// flags.
    pub fn change_fixes(&mut self, change: &impl Fn(&str) -> String) {
        self.causes.iter_mut().for_each(|cause| cause.change_fixes(change));
    }

    /// Whether nothing keeps the object from its goal.
    pub(super) fn is_well(&self) -> bool {
        self.causes.iter().all(Cause::is_well)
    }

    /// Whether all of it was explained with another object.
    pub(super) fn is_told(&self) -> bool {
        are_told(&self.causes)
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        render_all(self.causes.iter(), 0, f)
    }
}

/// Several chains one after the other. What holds for many objects is told of the first of them.
pub fn in_words<'c>(chains: impl IntoIterator<Item = &'c Chain>) -> String {
    struct Words<'c>(Vec<&'c Cause>);
    impl fmt::Display for Words<'_> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            render_all(self.0.iter().copied(), 0, f)
        }
    }
    Words(chains.into_iter().flat_map(|chain| &chain.causes).collect()).to_string()
}

/// Causes beside each other, those together that are alike.
fn render_all<'c>(
    causes: impl Iterator<Item = &'c Cause>,
    depth: usize,
    f: &mut fmt::Formatter<'_>,
) -> fmt::Result {
    for group in alike::groups(causes) {
        if let Some(others) = group.others() {
            render(group.causes[0], depth, f)?;
            writeln!(f, "{}{others}", line_begin(depth))?;
        } else {
            group.causes.iter().try_for_each(|cause| render(cause, depth, f))?;
        }
    }
    Ok(())
}

fn line_begin(depth: usize) -> String {
    let bullet = if depth == 0 { "" } else { "└ " };
    format!("{}{bullet}", " ".repeat(depth.saturating_sub(1) * 2))
}

/// A line, what was said, what lies behind it, and last what to do: where the eye ends up.
fn render(cause: &Cause, depth: usize, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    writeln!(f, "{}{}", line_begin(depth), cause.text)?;
    let below = " ".repeat(depth * 2);
    for line in &cause.words {
        writeln!(f, "{below}  {line}")?;
    }
    render_all(cause.because.iter(), depth + 1, f)?;
    cause.fix.iter().flat_map(|fix| &fix.steps).try_for_each(|step| writeln!(f, "{below}→ {step}"))
}
