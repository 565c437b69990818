//! Explains a generated database that is closed to clients, because `stead new --import-from` has not finished.

use k8s_openapi::api::apps::v1::StatefulSet;
use plan_core::World;
use plan_core::objects::{annotation, label, name, namespace};

use super::{Cause, Fix, Remedy, namespace_flag, shell_quote};

/// On a StatefulSet: the server that it imports.
pub const SOURCE: &str = "import.stead.dev/source";
/// On a StatefulSet: the [`State`] of its import.
pub const STATE: &str = "import.stead.dev/state";
/// On a StatefulSet: why the last command of its import has failed. On its pod: why the import has stopped since.
pub const ERROR: &str = "import.stead.dev/error";
/// On the StatefulSet of a source: the database that has taken over from it.
pub const REPLACED_BY: &str = "import.stead.dev/replaced-by";
/// On a pod: its data is closed by an import that its StatefulSet does not record, as after a restore.
const UNRECORDED: &str = "import.stead.dev/unrecorded";

/// The last step of an import that a command has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// `--import-from` has started.
    Copying,
    /// `--import-from` has succeeded.
    Copied,
    /// `--finish-import` has started.
    Finishing,
    /// `--cancel-import` has started.
    Cancelling,
}

impl State {
    /// Returns the value of the annotation [`STATE`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Copied => "copied",
            Self::Finishing => "finishing",
            Self::Cancelling => "cancelling",
        }
    }

    /// Parses the value of the annotation [`STATE`].
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Copying, Self::Copied, Self::Finishing, Self::Cancelling]
            .into_iter()
            .find(|it| it.as_str() == text)
    }
}

/// Returns the unfinished import, if any. Only an error makes it a problem, because a copy has no time limit.
pub(crate) fn unfinished_import(world: &World, set: &StatefulSet) -> Option<Cause> {
    let meta = &set.metadata;
    let subject = format!("statefulset/{} is closed to clients", name(meta));
    if annotation(meta, STATE).is_none() {
        world.pods.owned_by(meta).find_map(|pod| annotation(&pod.metadata, UNRECORDED))?;
        let advice = "restore a copy from after the import; if the import still runs, repeat its command";
        let cause = Cause::new(format!("{subject}, because its data is from the middle of an import"));
        return Some(cause.fix(advice.to_owned()));
    }
    let (state, source) = (State::parse(annotation(meta, STATE)?)?, annotation(meta, SOURCE)?);
    let app = shell_quote(label(meta, "app.kubernetes.io/name")?);
    let run = |text: &str, flags: &str| {
        let namespace = namespace_flag(namespace(meta));
        Fix::run(Remedy::Import, text, format!("stead new {app} {}{namespace} {flags}", name(meta)))
    };
    let resume = format!("--import-from {} --apply", shell_quote(source));
    let (progress, flags) = match state {
        State::Copying => (format!("while it copies {source}"), resume.as_str()),
        State::Copied => (format!("until its import of {source} is finished"), "--finish-import"),
        State::Finishing => {
            (format!("while it takes over from {source}, which may be closed too"), "--finish-import")
        }
        State::Cancelling => (format!("while it cancels its import of {source}"), "--cancel-import"),
    };
    let monitors = world.pods.owned_by(meta).filter(|_| matches!(state, State::Copying | State::Copied));
    let mut errors = monitors.filter_map(|pod| annotation(&pod.metadata, ERROR));
    let (cause, advice) = match annotation(meta, ERROR).or_else(|| errors.next()) {
        Some(error) => (
            Cause::new(format!("{subject}, and its import of {source} has stopped")).output(error),
            "to try again",
        ),
        None if state == State::Copied => {
            (Cause::expected(format!("{subject} {progress}")), "to switch over")
        }
        None => (Cause::expected(format!("{subject} {progress}")), "if the command has exited, run it again"),
    };
    let fix = run(advice, flags);
    Some(cause.fix(if state == State::Cancelling {
        fix
    } else {
        fix.then(run("or cancel it", "--cancel-import"))
    }))
}
