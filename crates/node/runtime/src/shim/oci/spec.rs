//! Builds a container's `config.json` (OCI runtime specification 1.0.2).

use std::fs;
use std::io;

use rustix::fs::{FileType, Gid, Uid, major, minor};
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};

use super::mounts::ROOTFS;
use crate::cgroup::oci_device_rules;
use crate::shim::default_mounts::{self, MASKED, READ_ONLY, RootfsBuilder, is_covered_by_volume};
use crate::shim::devices::{self, DeviceNode};
use crate::shim::executor::capability_set;
use crate::shim::worker::{PidNamespace, WorkerContext};
use crate::{ContainerConfig, Propagation, SandboxConfig, Security, seccomp};

/// Returns the document. It has no resource limits: the daemon sets and changes them in the cgroup.
pub(super) fn build(
    sandbox: &SandboxConfig,
    context: &WorkerContext<'_>,
    pids: PidNamespace,
    config: &ContainerConfig,
    env: &[String],
    mounts: &[Value],
) -> io::Result<Value> {
    let nodes = devices::nodes(config, is_covered_by_volume(config, "/dev"))?;
    let mut linux = json!({
        "cgroupsPath": context.cgroup,
        "namespaces": namespaces(sandbox, pids, context.hierarchies.unified()),
        "devices": nodes.iter().map(device).collect::<Value>(),
    });
    let has_mount = |propagation| config.mounts.iter().any(|mount| mount.propagation == propagation);
    if has_mount(Propagation::Bidirectional) {
        linux["rootfsPropagation"] = "rshared".into();
    } else if has_mount(Propagation::HostToContainer) {
        linux["rootfsPropagation"] = "rslave".into();
    }
    if config.security.privileged {
        linux["resources"]["devices"] = json!([{"allow": true, "access": "rwm"}]);
    } else {
        linux["resources"]["devices"] = oci_device_rules(&config.devices)?;
        let per_cpu = RootfsBuilder { root: &default_mounts::root()?, config }.thermal_throttle_paths()?;
        linux["maskedPaths"] = MASKED.into_iter().chain(per_cpu.iter().map(String::as_str)).collect();
        // runc leaves the parent of the v1 hierarchies writable.
        let cgroups = Some("/sys/fs/cgroup")
            .filter(|path| !context.hierarchies.unified() && !is_covered_by_volume(config, path));
        linux["readonlyPaths"] = READ_ONLY.into_iter().chain(cgroups).collect();
        if let Some(profile) = seccomp_profile(&config.security)? {
            linux["seccomp"] = profile;
        }
    }
    Ok(json!({
        "ociVersion": "1.0.2",
        "hostname": sandbox.hostname,
        "root": {"path": ROOTFS, "readonly": config.security.read_only_root},
        "process": process(config, env)?,
        "mounts": mounts,
        "linux": linux,
    }))
}

fn process(config: &ContainerConfig, env: &[String]) -> io::Result<Value> {
    let security = &config.security;
    // A runtime fails if it is asked for a capability or an OOM score that it cannot grant.
    let mut granted = rustix::thread::capabilities(None)?.permitted;
    if !security.privileged {
        granted &= capability_set(&security.capabilities);
    }
    let granted: Vec<String> = granted.iter_names().map(|(name, _)| format!("CAP_{name}")).collect();
    let lowest_score = fs::read_to_string("/proc/self/oom_score_adj")?.trim().parse().unwrap_or(0);
    // Other limits are inherited, but Go programs raise this one.
    let files = getrlimit(Resource::Nofile);
    let [soft, hard] = [files.current, files.maximum].map(|limit| limit.unwrap_or(u64::MAX));
    let mut process = json!({
        "terminal": config.tty,
        "args": config.argv,
        "env": env,
        "cwd": std::path::Path::new("/").join(&config.cwd),
        "user": {"uid": security.uid, "gid": security.gid, "additionalGids": security.additional_gids},
        "capabilities": {"bounding": granted, "effective": granted, "permitted": granted},
        "noNewPrivileges": security.no_new_privileges,
        "oomScoreAdj": config.resources.oom_score_adj.unwrap_or(0).clamp(lowest_score, 1000),
        "rlimits": [{"type": "RLIMIT_NOFILE", "soft": soft, "hard": hard}],
    });
    if let Some(profile) = &security.app_armor_profile {
        process["apparmorProfile"] = profile.as_str().into();
    }
    Ok(process)
}

/// Lists the namespaces to create or join. The calling worker is in those of the pod.
fn namespaces(sandbox: &SandboxConfig, pids: PidNamespace, is_unified: bool) -> Value {
    let create = |kind: &str| json!({"type": kind});
    let join =
        |kind: &str, pid: i32, file: &str| json!({"type": kind, "path": format!("/proc/{pid}/ns/{file}")});
    let worker = std::process::id().cast_signed();
    let namespaces = [
        Some(create("mount")),
        Some(join("uts", worker, "uts")),
        (!sandbox.host_ipc).then(|| join("ipc", worker, "ipc")),
        (!sandbox.host_network).then(|| join("network", worker, "net")),
        is_unified.then(|| create("cgroup")),
        match pids {
            PidNamespace::Private => Some(create("pid")),
            PidNamespace::SharedWith(pid) => Some(join("pid", pid, "pid")),
            PidNamespace::Host => None,
        },
    ];
    namespaces.into_iter().flatten().collect()
}

fn device(node: &DeviceNode) -> Value {
    let (uid, gid) = node.owner.unwrap_or((Uid::ROOT, Gid::ROOT));
    json!({
        "path": node.path.to_string_lossy(), "type": if node.kind == FileType::BlockDevice { "b" } else { "c" },
        "major": major(node.device), "minor": minor(node.device),
        "fileMode": node.mode.bits(), "uid": uid.as_raw(), "gid": gid.as_raw(),
    })
}

fn seccomp_profile(security: &Security) -> io::Result<Option<Value>> {
    let Some(text) = &security.seccomp_profile else {
        return Ok(security.seccomp_default.then(|| seccomp::default_oci_profile(&security.capabilities)));
    };
    // runc would run the container unconfined with a profile such as `{}`.
    seccomp::profile(text).map_err(io::Error::other)?;
    Ok(Some(serde_json::from_str(text)?))
}
