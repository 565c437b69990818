//! Cleans up the processes and records of dead shims.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;

use super::deletions::Deletions;
use super::sandbox::system_error;
use crate::cgroup::Hierarchies;
use crate::record::{self, ContainerRecord, SandboxRecord};
use crate::{ContainerState, Error};

/// The time to wait for killed processes to exit.
pub(super) const KILL_TIMEOUT: Duration = Duration::from_secs(60);

/// 128 + SIGKILL.
const SIGKILL_EXIT_CODE: i32 = 137;

/// Returns the kernel's boot ID.
pub(super) fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Kills a sandbox's remaining processes and verifies that they have exited. Only then records the container exits that
/// the shim did not.
pub(super) fn clean_up_dead_sandbox(
    hierarchies: &Hierarchies,
    dir: &Path,
    record: &SandboxRecord,
) -> Result<(), Error> {
    kill_processes(hierarchies, record)?;
    let same_boot = boot_id().is_ok_and(|id| id == record.boot_id);
    let cause = if same_boot {
        "the shim of the pod was killed, and its containers with it"
    } else {
        "the machine was restarted"
    };
    // The processes are gone even if a failed disk lists no containers.
    for id in container_ids(dir).unwrap_or_default() {
        let container_dir = record::container_dir(dir, &id);
        let recorded = match record_killed(&container_dir, cause) {
            // Unlike a full disk, a failed one will not take the record later, and the pod must not stay Ready.
            Err(e) if e.kind() == io::ErrorKind::ReadOnlyFilesystem => Ok(()),
            recorded => recorded,
        };
        recorded.map_err(|e| Error::System {
            operation: format!("recording the exit of container {id}"),
            cause: e.to_string(),
        })?;
    }
    Ok(())
}

/// Kills the pod and its shim and returns when neither runs.
pub(super) fn kill_processes(hierarchies: &Hierarchies, record: &SandboxRecord) -> Result<(), Error> {
    // The pod may have been frozen when its shim died.
    let _ = hierarchies.freeze(&record.pod_cgroup(), false);
    // Kill the shim first, because it could fork.
    for cgroup in [record.shim_cgroup(), record.pod_cgroup()] {
        hierarchies.kill_and_wait(&cgroup, KILL_TIMEOUT).map_err(|e| Error::System {
            operation: format!(
                "killing the remaining processes of pod {}/{}",
                record.config.namespace, record.config.name
            ),
            cause: e.to_string(),
        })?;
    }
    Ok(())
}

/// Deletes a stopped sandbox's cgroups and files. The record is deleted last, so that an interrupted removal is found
/// again.
pub(super) fn remove_sandbox_state(
    hierarchies: &Hierarchies,
    deletions: &Deletions,
    dir: &Path,
    record: &SandboxRecord,
) -> Result<(), Error> {
    let remove = || -> io::Result<()> {
        hierarchies.remove(&record.pod_cgroup())?;
        hierarchies.remove(&record.shim_cgroup())?;
        ignore_missing(fs::remove_file(&record.socket))?;
        ignore_missing(fs::remove_dir_all(record.bundles_dir()))?;
        ignore_missing(deletions.delete(&record.config.id, &dir.join("containers")))?;
        ignore_missing(fs::remove_file(dir.join("shim.log")))?;
        ignore_missing(fs::remove_file(record::sandbox_file(dir)))
    };
    let operation =
        || format!("removing the sandbox of pod {}/{}", record.config.namespace, record.config.name);
    remove().map_err(|e| system_error(operation(), e))?;
    // The directory remains if it still contains the caller's logs or volumes.
    let _ = fs::remove_dir(dir);
    Ok(())
}

/// Treats the removal of a missing file as a success.
pub(super) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn record_killed(container_dir: &Path, cause: &str) -> io::Result<()> {
    let exit = container_dir.join("exit.json");
    if exit.try_exists().unwrap_or(true) || !container_dir.join("container.json").exists() {
        return Ok(());
    }
    let finished_at = Timestamp::now();
    let started_at = match record::read(&container_dir.join("running.json")) {
        Ok(Some(ContainerState::Running { started_at, .. })) => started_at,
        _ => finished_at,
    };
    let state = ContainerState::Exited {
        started_at,
        finished_at,
        exit_code: SIGKILL_EXIT_CODE,
        signal: Some(libc::SIGKILL),
        oom_killed: false,
        message: cause.to_owned(),
    };
    record::write_durably(&exit, &state)
}

/// Returns the sorted IDs of the containers that have a directory.
pub(super) fn container_ids(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir.join("containers")) {
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(Vec::new());
        }
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let mut ids: Vec<String> = entries.iter().filter_map(|e| e.file_name().into_string().ok()).collect();
    ids.sort();
    Ok(ids)
}

/// Returns a container's record, or `None` if a power failure has left none that is intact.
pub(super) fn container_record(dir: &Path, id: &str) -> io::Result<Option<ContainerRecord>> {
    match record::read(&record::container_dir(dir, id).join("container.json")) {
        Err(e) if matches!(e.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) => Ok(None),
        record => record,
    }
}

/// Returns a container's exit record, if it has exited.
pub(super) fn exit_record(dir: &Path, id: &str) -> io::Result<Option<ContainerState>> {
    record::read(&record::container_dir(dir, id).join("exit.json"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_records_are_not_taken_for_missing_ones() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("pod");
        let make_unreadable = |path: &Path| std::os::unix::fs::symlink(path, path).unwrap();
        fs::create_dir(&dir).unwrap();
        assert!(!crate::native::has_sandboxes(root.path()));
        make_unreadable(&record::sandbox_file(&dir));
        assert!(crate::native::has_sandboxes(root.path()));

        make_unreadable(&dir.join("containers"));
        crate::native::layers_in_use(root.path()).unwrap_err();
        fs::remove_file(dir.join("containers")).unwrap();

        let container = record::container_dir(&dir, "c");
        fs::create_dir_all(&container).unwrap();
        fs::write(container.join("container.json"), "").unwrap();
        assert!(container_record(&dir, "c").unwrap().is_none());
        make_unreadable(&container.join("exit.json"));
        record_killed(&container, "a reboot").unwrap();
        assert!(container.join("exit.json").is_symlink(), "the exit code is kept");
        fs::remove_file(container.join("container.json")).unwrap();
        make_unreadable(&container.join("container.json"));
        assert!(container_record(&dir, "c").is_err());
    }
}
