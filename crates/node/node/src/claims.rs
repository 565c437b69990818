//! Finds the users of a PVC from the running sandboxes instead of the API. A force-deleted or Failed pod may still have
//! processes that write to it.

use k8s_openapi::api::core::v1::Pod;
use node_plan::pod_actions::is_terminal;
use plan_core::pods::claimed_volumes;
use runtime::{Error, Runtime, SandboxConfig};

use crate::error::VolumeNotReady;
use crate::host::Host;
use crate::records::annotation_keys;

/// Returns the pod's PVC names as stored in the sandbox annotation, separated by commas. Names cannot contain commas.
pub(crate) fn names(pod: &Pod) -> String {
    claimed_volumes(pod).map(|(_, claim)| claim).collect::<Vec<_>>().join(",")
}

fn mounts_pvc(sandbox: &SandboxConfig, namespace: &str, claim: &str) -> bool {
    let mounted = sandbox.annotations.get(annotation_keys::CLAIMS).map_or("", String::as_str);
    sandbox.namespace == namespace && mounted.split(',').any(|mounted| mounted == claim)
}

async fn running_sandboxes(runtime: &dyn Runtime) -> Result<Vec<SandboxConfig>, Error> {
    let sandboxes = runtime.list_pod_sandboxes().await?;
    Ok(sandboxes.into_iter().filter(|sandbox| sandbox.pid.is_some()).map(|sandbox| sandbox.config).collect())
}

/// Returns the UIDs of the running pods on this node that mount the PVC.
pub(crate) async fn users(runtime: &dyn Runtime, namespace: &str, claim: &str) -> Result<Vec<String>, Error> {
    let mounting = runtime.select_pod_sandboxes(&|sandbox| mounts_pvc(sandbox, namespace, claim)).await?;
    Ok(mounting
        .into_iter()
        .filter(|sandbox| sandbox.pid.is_some())
        .map(|sandbox| sandbox.config.id)
        .collect())
}

/// Stops the sandboxes that mount the PVC, and returns once their processes have exited.
pub(crate) async fn stop_users(runtime: &dyn Runtime, namespace: &str, claim: &str) -> Result<(), Error> {
    // A sandbox without a shim is included, because only its stop verifies that it has no processes.
    for sandbox in runtime.list_pod_sandboxes().await? {
        if mounts_pvc(&sandbox.config, namespace, claim) {
            runtime.stop_pod_sandbox(&sandbox.config.id).await?;
        }
    }
    Ok(())
}

/// Checks that the pod need not stay stopped because of a volume or its disk. A container must be checked after its
/// sandbox was created: [`stop_users`] then finds every sandbox that has passed.
pub(crate) fn check_start(host: &Host, pod: &Pod) -> Result<(), String> {
    let namespace = plan_core::objects::namespace(&pod.metadata);
    let checked = claimed_volumes(pod).try_for_each(|(_, claim)| host.storage.check_start(namespace, &claim));
    checked.map_err(|error| error.to_string())?;
    crate::volume_stops::check_start(host, pod)
}

/// Checks that no deleted or terminal pod still uses one of this pod's PVCs. Comparing pod names is not enough, because
/// a Deployment's pods have unique names, and two servers on one directory corrupt its data.
pub(crate) async fn check_not_in_use(host: &Host, pod: &Pod) -> Result<(), VolumeNotReady> {
    let Some((volume, _)) = claimed_volumes(pod).next() else { return Ok(()) };
    let to_missing = |error: Error| VolumeNotReady {
        volume: volume.name.clone(),
        reason: format!("cannot list the pods that use it: {error}"),
    };
    let running = running_sandboxes(&*host.runtime).await.map_err(to_missing)?;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let world = host.informers.world();
    let is_stale = |user: &SandboxConfig| {
        let api_pod = world.pods.get(namespace, &user.name);
        api_pod.is_none_or(|pod| pod.metadata.uid.as_deref() != Some(&user.id) || is_terminal(pod))
    };
    for (volume, claim) in claimed_volumes(pod) {
        if let Some(user) = running.iter().find(|user| mounts_pvc(user, namespace, &claim) && is_stale(user))
        {
            let reason = format!(
                "claim \"{claim}\" is still in use by former pod \"{}\", whose processes have not ended",
                user.name
            );
            return Err(VolumeNotReady { volume: volume.name.clone(), reason });
        }
    }
    Ok(())
}

/// Checks that this node has the writable copy of each of the pod's local volumes.
pub(crate) fn check_writable(host: &Host, pod: &Pod) -> Result<(), VolumeNotReady> {
    claimed_volumes(pod).try_for_each(|(volume, claim)| {
        let checked = host.storage.check_mountable(plan_core::objects::namespace(&pod.metadata), &claim);
        checked.map_err(|error| VolumeNotReady { volume: volume.name.clone(), reason: error.to_string() })
    })
}
