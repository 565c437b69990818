//! From what the runtime says of containers to the planner's records.

use std::borrow::Cow;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use k8s_openapi::api::core::v1::{Container, Pod};
use planner::pod_actions::{ContainerId, Record, RecordState, ephemeral_containers};
use runtime::{ContainerState, ContainerStatus};

use crate::container_config::kept;

/// The most that a container may leave as its last words, in bytes (upstream's `MaxContainerTerminationMessageLength`).
const MAX_MESSAGE: u64 = 4096;
/// The most that is taken from the log instead (`MaxContainerTerminationMessageLogLength`).
const MAX_MESSAGE_FROM_LOG: usize = 2048;
/// How many lines at the most, whichever is less (`MaxContainerTerminationMessageLogLines`).
const MAX_LINES_FROM_LOG: usize = 80;
/// So much of a log has a whole message, also where its lines are short.
const LOG_END: u64 = 64 << 10;

/// The record of one run; `None` for containers that the node did not make.
pub(crate) fn record(pod: &Pod, status: &ContainerStatus) -> Option<Record> {
    let kept = |key: &str| status.config.annotations.get(key).cloned();
    let id = id(status)?;
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    Some(Record {
        state: state(pod, &id, status),
        backoff_step: kept(kept::BACKOFF_STEP).and_then(|s| s.parse().ok()).unwrap_or(0),
        container_id: format!("stead://{uid}/{}", status.config.id),
        image: kept(kept::IMAGE).unwrap_or_default(),
        image_id: kept(kept::IMAGE_ID).unwrap_or_default(),
        asked_image: kept(kept::ASKED_IMAGE).unwrap_or_default(),
        resources: match kept(kept::RESOURCES) {
            Some(text) => serde_json::from_str::<Option<_>>(&text).ok().flatten().unwrap_or_default(),
            // An older stead made it, which never changed any.
            None => find(pod, &id.name).and_then(|c| c.resources.clone()).unwrap_or_default(),
        },
        id,
    })
}

/// Returns the container name and attempt of a run that the node started.
pub(crate) fn id(status: &ContainerStatus) -> Option<ContainerId> {
    let kept = |key: &str| status.config.annotations.get(key);
    Some(ContainerId { name: kept(kept::NAME)?.clone(), attempt: kept(kept::ATTEMPT)?.parse().ok()? })
}

fn state(pod: &Pod, id: &ContainerId, status: &ContainerStatus) -> RecordState {
    match &status.state {
        ContainerState::Created => RecordState::Created,
        ContainerState::Running { started_at, .. } => RecordState::Running { started_at: *started_at },
        ContainerState::Exited { started_at, finished_at, exit_code, signal, oom_killed, message } => {
            let reason = match (oom_killed, exit_code) {
                (true, _) => "OOMKilled",
                (_, 0) => "Completed",
                _ => "Error",
            };
            let message =
                if message.is_empty() { last_words(pod, id, status, *exit_code) } else { message.clone() };
            RecordState::Exited {
                started_at: *started_at,
                finished_at: *finished_at,
                exit_code: *exit_code,
                signal: *signal,
                reason: reason.to_owned(),
                message,
            }
        }
    }
}

/// What the container left in its termination message file, or the end of its log where it asked for that.
fn last_words(pod: &Pod, id: &ContainerId, status: &ContainerStatus, exit_code: i32) -> String {
    let path = status.config.annotations.get(kept::TERMINATION_MESSAGE);
    let written = path.map(|path| beginning(Path::new(path))).unwrap_or_default();
    let from_log = find(pod, &id.name)
        .is_some_and(|c| c.termination_message_policy.as_deref() == Some("FallbackToLogsOnError"));
    if written.is_empty() && ((from_log && exit_code != 0) || job_deletes_log(pod, exit_code)) {
        return end_of_log(&status.config.log_path);
    }
    written
}

/// Returns whether the log may be deleted by a failing Job, which then keeps only the termination message.
fn job_deletes_log(pod: &Pod, exit_code: i32) -> bool {
    let restarts = pod.spec.as_ref().is_some_and(|spec| spec.restart_policy.as_deref() == Some("OnFailure"));
    pod.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "Job")
        && (pod.metadata.deletion_timestamp.is_some() || (restarts && exit_code != 0))
}

fn beginning(path: &Path) -> String {
    let mut bytes = Vec::new();
    match std::fs::File::open(path).map(|file| file.take(MAX_MESSAGE).read_to_end(&mut bytes)) {
        Ok(Ok(_)) => String::from_utf8_lossy(&bytes).into_owned(),
        _ => String::new(),
    }
}

/// The last lines of a log: enough for a message, also where each says but one word.
fn ending(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut file = std::fs::File::open(path)?;
    let from = file.metadata()?.len().saturating_sub(LOG_END);
    let mut text = Vec::new();
    file.seek(SeekFrom::Start(from.saturating_sub(1)))?;
    file.read_to_end(&mut text)?;
    if from > 0 {
        // The line in whose middle that begins.
        text.drain(..=text.iter().position(|byte| *byte == b'\n').unwrap_or(text.len() - 1));
    }
    Ok(text)
}

/// What an entry of a log stands for, `<time> <stream> <F|P> <text>`: only a full line has ended with a newline.
fn words(entry: &str) -> Option<[&str; 2]> {
    let mut fields = entry.splitn(4, ' ').skip(2);
    let (tag, text) = (fields.next()?, fields.next()?);
    Some([text, if tag == "P" { "" } else { "\n" }])
}

/// Returns the last lines of a container log as plain text.
pub(crate) fn end_of_log(path: &Path) -> String {
    let text = ending(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let entries: Vec<[&str; 2]> = text.lines().filter_map(words).collect();
    let plain = entries[entries.len().saturating_sub(MAX_LINES_FROM_LOG)..].concat().concat();
    let from = plain.len().saturating_sub(MAX_MESSAGE_FROM_LOG);
    let from = (from..plain.len()).find(|at| plain.is_char_boundary(*at)).unwrap_or(plain.len());
    plain[from..].to_owned()
}

/// A container of the pod's spec, by name.
pub(crate) fn find<'a>(pod: &'a Pod, name: &str) -> Option<Cow<'a, Container>> {
    all_containers(pod).into_iter().find(|c| c.name == name)
}

/// All containers of the pod's spec.
pub(crate) fn all_containers(pod: &Pod) -> Vec<Cow<'_, Container>> {
    let spec = pod.spec.iter();
    let lasting = spec.flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    lasting.map(Cow::Borrowed).chain(ephemeral_containers(pod).into_iter().map(Cow::Owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_long_log_is_its_last_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let lines =
            |from: u32| (from..100_000).map(|n| format!("2026-12-20T10:00:00.000000000Z stdout F {n}\n"));
        std::fs::write(&path, lines(0).collect::<String>()).unwrap();
        let said = end_of_log(&path);
        assert!(said.starts_with("99920\n") && said.ends_with("\n99999\n"), "{said}");
        std::fs::write(&path, lines(99_999).collect::<String>()).unwrap();
        assert_eq!(end_of_log(&path), "99999\n");
        std::fs::write(&path, "").unwrap();
        assert_eq!(end_of_log(&path), "");
    }

    #[test]
    fn a_message_from_the_log_has_the_newlines_that_were_written_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let time = "2026-12-20T10:00:00.000000000Z";
        let said = |entries: &[&str]| {
            let log: String = entries.iter().map(|entry| format!("{time} stderr {entry}\n")).collect();
            std::fs::write(&path, log).unwrap();
            end_of_log(&path)
        };
        assert_eq!(said(&["P DONE"]), "DONE");
        assert_eq!(said(&["F one", "F ", "P half ", "F of two", "P DONE"]), "one\n\nhalf of two\nDONE");
    }
}
