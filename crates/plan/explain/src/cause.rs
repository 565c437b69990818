//! The tree of causes that forms an explanation, and its text rendering.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

use super::fix::Step;
use super::{Fix, ObjectId, grouping};

/// The state of the object that a cause describes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CauseState {
    /// The object is not in its desired state. If that lasts, it raises an alert.
    #[default]
    Unhealthy,
    /// The object is in an ordinary start or stop. It is not broken, but raises an alert if that lasts.
    InProgress,
    /// The object waits on purpose, or for work that may take any time. Only its underlying causes can raise an alert.
    Expected,
    /// The object is in its desired state.
    Healthy,
    /// The object was explained earlier in the output.
    AlreadyExplained,
}

/// One line of an explanation, with its underlying causes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Cause {
    /// One plain sentence.
    pub text: String,
    /// Verbatim lines of program output or of an error message.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "words")]
    pub output: Vec<String>,
    /// The suggested fix, if one is known.
    #[serde(flatten)]
    pub fix: Option<Fix>,
    /// The underlying causes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub because: Vec<Cause>,
    #[serde(skip)]
    state: CauseState,
    /// The object whose explanation starts here.
    #[serde(skip)]
    object: Option<ObjectId>,
}

impl Cause {
    /// Creates a cause that reports a problem.
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    /// Creates a cause that reports a healthy state.
    pub(crate) fn healthy(text: impl Into<String>) -> Self {
        Self { state: CauseState::Healthy, ..Self::new(text) }
    }

    /// Creates a cause that refers to an earlier explanation.
    pub(crate) fn already_explained(text: impl Into<String>) -> Self {
        Self { state: CauseState::AlreadyExplained, ..Self::new(text) }
    }

    /// Creates a cause that raises no alert by itself.
    pub(crate) fn expected(text: impl Into<String>) -> Self {
        Self::new(text).expected_if(true)
    }

    /// Exempts this cause, but not the underlying ones, from alerts.
    pub(crate) fn expected_if(mut self, is_expected: bool) -> Self {
        if is_expected && self.is_unsettled() {
            self.state = CauseState::Expected;
        }
        self
    }

    /// Marks this cause, but not the underlying ones, as a part of an ordinary start or stop.
    pub(crate) fn in_progress_if(mut self, is_in_progress: bool) -> Self {
        if is_in_progress && self.state == CauseState::Unhealthy {
            self.state = CauseState::InProgress;
        }
        self
    }

    /// Marks this cause and the underlying ones as parts of an ordinary start.
    pub(crate) fn starting_if(mut self, is_starting: bool) -> Self {
        self.because = self.because.into_iter().map(|cause| cause.starting_if(is_starting)).collect();
        self.in_progress_if(is_starting)
    }

    fn is_unsettled(&self) -> bool {
        matches!(self.state, CauseState::Unhealthy | CauseState::InProgress)
    }

    /// Exempts this cause and the underlying ones from alerts, because they describe the past.
    pub(crate) fn past(mut self) -> Self {
        self.because = self.because.into_iter().map(Self::past).collect();
        self.expected_if(true)
    }

    /// Marks the cause as the explanation of an object.
    pub(crate) fn about(mut self, kind: &str, namespace: &str, name: &str) -> Self {
        self.object = Some((kind.to_owned(), namespace.to_owned(), name.to_owned()));
        self
    }

    /// Returns whether the tree has a cause that is neither healthy nor expected.
    pub(crate) fn is_stuck(&self) -> bool {
        self.is_unsettled() || self.because.iter().any(Self::is_stuck)
    }

    /// Returns whether the tree is stuck for another reason than an ordinary start or stop.
    pub(crate) fn is_broken(&self) -> bool {
        self.state == CauseState::Unhealthy || self.because.iter().any(Self::is_broken)
    }

    /// Returns whether the tree has a fix or error output that does not belong to an ordinary start.
    pub(crate) fn reports_failure(&self) -> bool {
        let has_evidence = self.fix.is_some() || !self.output.is_empty();
        (has_evidence && self.state == CauseState::Unhealthy)
            || self.because.iter().any(Self::reports_failure)
    }

    /// Returns the stuck objects that wait for no other stuck object.
    pub(crate) fn root_causes(&self) -> BTreeSet<ObjectId> {
        let mut roots: BTreeSet<ObjectId> = self.because.iter().flat_map(Self::root_causes).collect();
        if roots.is_empty() && self.is_stuck() {
            roots.extend(self.object.clone());
        }
        roots
    }

    /// Sets the suggested fix.
    pub(crate) fn fix(mut self, fix: impl Into<Fix>) -> Self {
        self.fix = Some(fix.into());
        self
    }

    /// Appends underlying causes.
    pub(crate) fn because(mut self, causes: impl IntoIterator<Item = Cause>) -> Self {
        self.because.extend(causes);
        self
    }

    /// Appends verbatim output, skipping empty lines.
    pub(crate) fn output(mut self, output: &str) -> Self {
        self.output
            .extend(output.lines().map(str::trim_end).filter(|line| !line.is_empty()).map(str::to_owned));
        self
    }

    /// Returns whether this cause and all underlying causes are healthy.
    pub(crate) fn is_healthy(&self) -> bool {
        self.state == CauseState::Healthy && self.because.iter().all(Cause::is_healthy)
    }

    /// Returns whether the tree contains a fix or error output. Other causes resolve on their own.
    pub(crate) fn needs_attention(&self) -> bool {
        self.fix.is_some() || !self.output.is_empty() || self.because.iter().any(Cause::needs_attention)
    }

    fn steps(&self) -> Vec<&Step> {
        self.because.iter().flat_map(Self::steps).chain(self.fix.iter().flat_map(|fix| &fix.steps)).collect()
    }

    fn map_commands(&mut self, rewrite: &impl Fn(&str) -> String) {
        for step in self.fix.iter_mut().flat_map(|fix| &mut fix.steps).filter(|step| step.node.is_none()) {
            step.command = step.command.as_deref().map(rewrite);
        }
        self.because.iter_mut().for_each(|cause| cause.map_commands(rewrite));
    }

    /// Returns whether every unhealthy branch ends in an earlier explanation.
    fn is_already_explained(&self) -> bool {
        match self.because.as_slice() {
            [] => self.state == CauseState::AlreadyExplained,
            because => self.fix.is_none() && are_already_explained(because),
        }
    }
}

/// Returns whether at least one cause was explained earlier and all others are healthy.
fn are_already_explained(causes: &[Cause]) -> bool {
    causes.iter().any(Cause::is_already_explained)
        && causes.iter().all(|cause| cause.is_already_explained() || cause.is_healthy())
}

/// The complete explanation of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Chain {
    /// The causes that keep the object from its desired state, or one line that reports it healthy.
    pub causes: Vec<Cause>,
}

impl Chain {
    /// Rewrites every suggested command. Commands target the default instance, so other instances need extra flags.
    pub fn map_commands(&mut self, rewrite: &impl Fn(&str) -> String) {
        self.causes.iter_mut().for_each(|cause| cause.map_commands(rewrite));
    }

    /// Returns whether the object raises an alert if it stays in this state.
    pub fn is_stuck(&self) -> bool {
        self.causes.iter().any(Cause::is_stuck)
    }

    /// Returns the first advised command.
    pub fn command(&self) -> Option<&str> {
        self.steps().into_iter().find_map(|step| step.command.as_deref())
    }

    /// Returns the steps of all fixes, in the order in which they are printed.
    pub(crate) fn steps(&self) -> Vec<&Step> {
        self.causes.iter().flat_map(Cause::steps).collect()
    }

    /// Returns whether the object is in its desired state.
    pub(crate) fn is_healthy(&self) -> bool {
        self.causes.iter().all(Cause::is_healthy)
    }

    /// Returns whether all problems were already explained under another object.
    pub(crate) fn is_already_explained(&self) -> bool {
        are_already_explained(&self.causes)
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        render_all(self.causes.iter(), 0, f)
    }
}

/// Renders several chains in order. A cause shared by many objects is printed in full only once.
pub fn render_chains<'c>(chains: impl IntoIterator<Item = &'c Chain>) -> String {
    struct CauseList<'c>(Vec<&'c Cause>);
    impl fmt::Display for CauseList<'_> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            render_all(self.0.iter().copied(), 0, f)
        }
    }
    CauseList(chains.into_iter().flat_map(|chain| &chain.causes).collect()).to_string()
}

/// Renders sibling causes, collapsing identical ones.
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

/// Renders a cause's text, output and underlying causes, then its fix, which is most visible at the end.
fn render(cause: &Cause, depth: usize, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    writeln!(f, "{}{}", line_prefix(depth), cause.text)?;
    let indent = " ".repeat(depth * 2);
    for line in &cause.output {
        writeln!(f, "{indent}  {line}")?;
    }
    render_all(cause.because.iter(), depth + 1, f)?;
    cause.fix.iter().flat_map(|fix| &fix.steps).try_for_each(|step| writeln!(f, "{indent}→ {step}"))
}
