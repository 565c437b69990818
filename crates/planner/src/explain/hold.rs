//! Explains rollouts that are intentionally on hold, with the command that resumes them.

use k8s_openapi::api::core::v1::Pod;

use super::{Fix, Remedy, namespace_flag};
use crate::objects::{name, namespace};
use crate::plan::Waiting;
use crate::pods::spec;
use crate::world::World;
use crate::{deployment, stateful_set};

/// Strips the advice that conditions show from the wait's message, and returns it as a command.
pub(super) fn take_resume_fix(world: &World, waiting: &mut Waiting) -> Option<Fix> {
    let (kind, name, flag) =
        (waiting.waiter.kind.as_str(), &waiting.waiter.name, namespace_flag(&waiting.waiter.namespace));
    let (separator, fix) = match (kind, waiting.reason) {
        ("StatefulSet", stateful_set::reasons::PAUSED) => (
            "; ",
            Fix::run(Remedy::ResumeRollout, "to resume", format!("stead rollout resume sts/{name}{flag}")),
        ),
        ("Deployment", deployment::waits::PAUSED) => (
            "; ",
            Fix::run(Remedy::ResumeRollout, "to resume", format!("stead rollout resume deploy/{name}{flag}")),
        ),
        ("StatefulSet", stateful_set::reasons::PARTITION_HOLDS) => {
            let patch = r#"{"spec":{"updateStrategy":{"rollingUpdate":{"partition":0}}}}"#;
            (
                "; ",
                Fix::run(
                    Remedy::LowerPartition,
                    "to update them, too",
                    format!("stead patch sts {name}{flag} -p '{patch}'"),
                ),
            )
        }
        (_, stateful_set::reasons::ON_DELETE) => {
            let (_, command) = waiting.message.split_once(FOR_INSTANCE)?;
            let pod = world.pods.get(&waiting.waiter.namespace, command.rsplit(' ').next()?)?;
            (FOR_INSTANCE, replace_pod("to update the next one", pod))
        }
        _ => return None,
    };
    let cause = waiting.message.split(separator).next()?.to_owned();
    waiting.message = cause;
    Some(fix)
}

/// The text that precedes the delete command in an `OnDelete` message.
const FOR_INSTANCE: &str = ", for instance: ";

/// Advises deleting a pod that its controller recreates, with a warning about volumes that do not outlive it.
pub(super) fn replace_pod(text: &str, pod: &Pod) -> Fix {
    let volumes = spec(pod).into_iter().flat_map(|spec| spec.volumes.iter().flatten());
    let temporary = volumes.filter(|volume| volume.empty_dir.is_some() || volume.ephemeral.is_some());
    let names: Vec<&str> = temporary.map(|volume| volume.name.as_str()).collect();
    let text = match names.as_slice() {
        [] => text.to_owned(),
        names => format!("{text} (this deletes the data in its temporary volumes {})", names.join(", ")),
    };
    let command =
        format!("stead delete pod {}{}", name(&pod.metadata), namespace_flag(namespace(&pod.metadata)));
    Fix::run(Remedy::ReplacePod, text, command)
}
