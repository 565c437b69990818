//! Who has claims mounted, by what runs on this node and not by what the API says: a pod that was deleted by force, or
//! has Failed, may have processes yet, and they write.

use k8s_openapi::api::core::v1::Pod;
use planner::claimed_volumes;
use planner::pod_actions::is_terminal;
use planner::volume_binder::volume_of;
use runtime::{Error, Runtime, SandboxConfig};

use crate::container_config::annotation_keys;
use crate::host::Host;
use crate::volume_plan::VolumeNotReady;

/// The volume that a claim is bound to.
pub(crate) fn volume(host: &Host, namespace: &str, claim: &str) -> Option<String> {
    let world = host.informers.world();
    volume_of(&world, world.claims.get(namespace, claim)?)?.metadata.name.clone()
}

/// The names of the pod's claims, as they are kept with its sandbox. None has a comma in it.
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

/// The uids of the pods that run here with the claim.
pub(crate) async fn users(runtime: &dyn Runtime, namespace: &str, claim: &str) -> Result<Vec<String>, Error> {
    let running = running_sandboxes(runtime).await?;
    Ok(running
        .into_iter()
        .filter(|sandbox| mounts_pvc(sandbox, namespace, claim))
        .map(|sandbox| sandbox.id)
        .collect())
}

/// That no claim of the pod is in use by a pod that nobody reckons with any more. The name alone does not tell: a
/// Deployment's pods have names of their own, and two servers over one folder are the end of what is in it.
pub(crate) async fn check_not_in_use(host: &Host, pod: &Pod) -> Result<(), VolumeNotReady> {
    let Some((volume, _)) = claimed_volumes(pod).next() else { return Ok(()) };
    let to_missing =
        |error: Error| VolumeNotReady { volume: volume.name.clone(), reason: format!("its users: {error}") };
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
