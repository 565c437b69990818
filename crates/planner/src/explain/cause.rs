//! What an explanation is made of, and how it reads.

use std::fmt;

use serde::Serialize;

use super::{Fix, grouping};

/// How what a line tells of is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CauseState {
    /// Not as it should be, or not yet.
    #[default]
    Unhealthy,
    /// As it should be.
    Healthy,
    /// Explained further up.
    AlreadyExplained,
}

/// One line of an explanation and what lies behind it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Cause {
    /// One plain sentence.
    pub text: String,
    /// What a program said, word for word.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "words")]
    pub output: Vec<String>,
    /// What to do about it, where that is known.
    #[serde(flatten)]
    pub fix: Option<Fix>,
    /// The causes of this.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub because: Vec<Cause>,
    #[serde(skip)]
    state: CauseState,
}

impl Cause {
    /// Something that is not as it should be.
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    /// Something that is as it should be.
    pub(super) fn healthy(text: impl Into<String>) -> Self {
        Self { state: CauseState::Healthy, ..Self::new(text) }
    }

    /// Something that was explained further up.
    pub(super) fn already_explained(text: impl Into<String>) -> Self {
        Self { state: CauseState::AlreadyExplained, ..Self::new(text) }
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
    pub(super) fn output(mut self, output: &str) -> Self {
        self.output
            .extend(output.lines().map(str::trim_end).filter(|line| !line.is_empty()).map(str::to_owned));
        self
    }

    /// Whether this is as it should be, and all behind it.
    pub(super) fn is_healthy(&self) -> bool {
        self.state == CauseState::Healthy && self.because.iter().all(Cause::is_healthy)
    }

    /// Whether somebody has to do something about this, or something has gone wrong: the rest goes on by itself.
    pub(super) fn needs_attention(&self) -> bool {
        self.fix.is_some() || !self.output.is_empty() || self.because.iter().any(Cause::needs_attention)
    }

    fn map_commands(&mut self, rewrite: &impl Fn(&str) -> String) {
        for step in self.fix.iter_mut().flat_map(|fix| &mut fix.steps) {
            step.command = step.command.as_deref().map(rewrite);
        }
        self.because.iter_mut().for_each(|cause| cause.map_commands(rewrite));
    }

    /// Whether this ends, everywhere, in what was explained before.
    fn is_already_explained(&self) -> bool {
        match self.because.as_slice() {
            [] => self.state == CauseState::AlreadyExplained,
            because => self.fix.is_none() && are_already_explained(because),
        }
    }
}

/// Whether some of it was explained before, and the rest is as it should be.
fn are_already_explained(causes: &[Cause]) -> bool {
    causes.iter().any(Cause::is_already_explained)
        && causes.iter().all(|cause| cause.is_already_explained() || cause.is_healthy())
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
    pub fn map_commands(&mut self, rewrite: &impl Fn(&str) -> String) {
        self.causes.iter_mut().for_each(|cause| cause.map_commands(rewrite));
    }

    /// Whether nothing keeps the object from its goal.
    pub(super) fn is_healthy(&self) -> bool {
        self.causes.iter().all(Cause::is_healthy)
    }

    /// Whether all of it was explained with another object.
    pub(super) fn is_already_explained(&self) -> bool {
        are_already_explained(&self.causes)
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        render_all(self.causes.iter(), 0, f)
    }
}

/// Several chains one after the other. What holds for many objects is told of the first of them.
pub fn render_chains<'c>(chains: impl IntoIterator<Item = &'c Chain>) -> String {
    struct CauseList<'c>(Vec<&'c Cause>);
    impl fmt::Display for CauseList<'_> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            render_all(self.0.iter().copied(), 0, f)
        }
    }
    CauseList(chains.into_iter().flat_map(|chain| &chain.causes).collect()).to_string()
}

/// Causes beside each other, those together that are alike.
fn render_all<'c>(
    causes: impl Iterator<Item = &'c Cause>,
    depth: usize,
    f: &mut fmt::Formatter<'_>,
) -> fmt::Result {
    for group in grouping::groups(causes) {
        if let Some(others) = group.summary_line() {
            render(group.causes[0], depth, f)?;
            writeln!(f, "{}{others}", line_prefix(depth))?;
        } else {
            group.causes.iter().try_for_each(|cause| render(cause, depth, f))?;
        }
    }
    Ok(())
}

fn line_prefix(depth: usize) -> String {
    let bullet = if depth == 0 { "" } else { "└ " };
    format!("{}{bullet}", " ".repeat(depth.saturating_sub(1) * 2))
}

/// A line, what was said, what lies behind it, and last what to do: where the eye ends up.
fn render(cause: &Cause, depth: usize, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    writeln!(f, "{}{}", line_prefix(depth), cause.text)?;
    let indent = " ".repeat(depth * 2);
    for line in &cause.output {
        writeln!(f, "{indent}  {line}")?;
    }
    render_all(cause.because.iter(), depth + 1, f)?;
    cause.fix.iter().flat_map(|fix| &fix.steps).try_for_each(|step| writeln!(f, "{indent}→ {step}"))
}
