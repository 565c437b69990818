//! The process of a [trial](crate::trial). It takes the steps of a shim and of a container's worker, except for those
//! that need cgroups or files of their own.

use std::collections::BTreeMap;
use std::io;
use std::process::ExitCode;

use rustix::mount::MountAttrFlags;

use super::default_mounts::{HostResources, RootfsBuilder};
use super::mount_namespace::MountNamespace;
use super::protocol::ShimError;
use super::shared_memory::SharedMemory;
use super::{rootfs, setup, sys};
use crate::cgroup::Hierarchies;
use crate::trial::Failure;
use crate::{ContainerConfig, PidNamespaceMode, Resources, SandboxConfig, Security};

const NAME: &str = "trial";

/// Runs the trial, and prints its failure.
pub(super) fn main() -> ExitCode {
    // The steps end without `/proc`.
    let mut failure = Failure::new(String::new());
    let Err(error) = take_steps() else { return ExitCode::SUCCESS };
    failure.error = error.message();
    // If stead has exited, the result has no reader.
    let _ = serde_json::to_writer(io::stdout(), &failure);
    ExitCode::FAILURE
}

fn take_steps() -> Result<(), ShimError> {
    let context = |operation: &'static str| move |e: io::Error| ShimError::system(operation, e);
    sys::close_others(&[]).map_err(context("closing descriptors"))?;
    let hierarchies = Hierarchies::detect().map_err(context("looking for cgroups"))?;
    let empty_mounts = MountNamespace::empty().map_err(context("creating a mount namespace"))?;
    setup::enter_namespaces(&sandbox())?;
    let shared_memory =
        SharedMemory::new(&empty_mounts, false, None).map_err(context("creating the pod's shared memory"))?;
    hierarchies.check_writable().map_err(context("creating cgroups"))?;
    let config = container();
    let mount = || {
        let host = HostResources::open(&config, &hierarchies, "/", &shared_memory)?;
        let root = rootfs::file_system("tmpfs", &[], MountAttrFlags::empty())?;
        empty_mounts.enter_copy()?;
        let builder = RootfsBuilder { root: &root, config: &config };
        builder.attach_root()?;
        builder.mount_defaults(&host, None)?;
        builder.finish(host)?;
        builder.enter()
    };
    mount().map_err(context("mounting the container's root file system"))?;
    sys::become_user(0, 0, &[]).map_err(context("switching to the container's user"))
}

fn sandbox() -> SandboxConfig {
    SandboxConfig {
        id: NAME.to_owned(),
        namespace: NAME.to_owned(),
        name: NAME.to_owned(),
        hostname: NAME.to_owned(),
        host_network: false,
        host_ipc: false,
        pid_namespace: PidNamespaceMode::Host,
        user_namespace: None,
        oci_runtime: None,
        sysctls: BTreeMap::new(),
        cgroup_parent: String::new(),
        resources: Resources::default(),
        annotations: BTreeMap::new(),
    }
}

fn container() -> ContainerConfig {
    let security = Security {
        uid: 0,
        gid: 0,
        additional_gids: Vec::new(),
        privileged: false,
        capabilities: Vec::new(),
        no_new_privileges: false,
        read_only_root: false,
        seccomp_default: false,
        seccomp_profile: None,
        app_armor_profile: None,
        unmasked_proc: false,
    };
    ContainerConfig {
        id: NAME.to_owned(),
        layers: Vec::new(),
        argv: Vec::new(),
        env: Vec::new(),
        cwd: "/".into(),
        mounts: Vec::new(),
        image_volumes: Vec::new(),
        devices: Vec::new(),
        security,
        resources: Resources::default(),
        log_path: "/dev/null".into(),
        tty: false,
        stdin: false,
        stdin_once: false,
        pid_namespace_target: None,
        annotations: BTreeMap::new(),
    }
}
