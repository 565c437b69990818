//! Making sure that dead shims have left nothing running.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;

use crate::cgroup::Hierarchies;
use crate::record::{self, ContainerRecord, SandboxRecord};
use crate::{ContainerState, Error};

/// How long killed processes may take to be gone.
pub(super) const KILL_TIMEOUT: Duration = Duration::from_secs(60);

/// 128 + SIGKILL.
const SIGKILL_EXIT_CODE: i32 = 137;

/// The boot that the machine is in.
pub(super) fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Kills whatever a sandbox has left running and proves that it is gone; then, and only then, writes down
/// that its containers have ended, as far as the shim has not.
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
    for id in container_ids(dir) {
        let container_dir = record::container_dir(dir, &id);
        let recorded = record_killed(&container_dir, cause);
        recorded.map_err(|e| Error::System {
            operation: format!("recording the end of container {id}"),
            cause: e.to_string(),
        })?;
    }
    Ok(())
}

/// Kills the pod and its shim and returns when neither runs.
pub(super) fn kill_processes(hierarchies: &Hierarchies, record: &SandboxRecord) -> Result<(), Error> {
    // It may have been held still when its shim died.
    let _ = hierarchies.freeze(&record.pod_cgroup(), false);
    // The shim first: it could fork.
    for cgroup in [record.shim_cgroup(), record.pod_cgroup()] {
        hierarchies.kill_and_wait(&cgroup, KILL_TIMEOUT).map_err(|e| Error::System {
            operation: format!(
                "killing what is left of pod {}/{}",
                record.config.namespace, record.config.name
            ),
            cause: e.to_string(),
        })?;
    }
    Ok(())
}

fn record_killed(container_dir: &Path, cause: &str) -> io::Result<()> {
    let exit = container_dir.join("exit.json");
    if exit.exists() || !container_dir.join("container.json").exists() {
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

/// The containers that have a folder.
pub(super) fn container_ids(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir.join("containers")).into_iter().flatten().flatten();
    let mut ids: Vec<String> = entries.filter_map(|e| e.file_name().into_string().ok()).collect();
    ids.sort();
    ids
}

/// A container's record, if it is whole.
pub(super) fn container_record(dir: &Path, id: &str) -> Option<ContainerRecord> {
    record::read(&record::container_dir(dir, id).join("container.json")).ok().flatten()
}

/// How a container has ended, if it has.
pub(super) fn exit_record(dir: &Path, id: &str) -> io::Result<Option<ContainerState>> {
    record::read(&record::container_dir(dir, id).join("exit.json"))
}
