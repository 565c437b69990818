//! Who has claims mounted, by what runs on this node and not by what the API says: a pod that was deleted by force, or
//! has Failed, may have processes yet, and they write.

use k8s_openapi::api::core::v1::Pod;
use planner::claimed_volumes;
use planner::pod_actions::is_terminal;
use planner::volume_binder::volume_of;
use runtime::{Error, Runtime, SandboxConfig};

use crate::container_config::kept;
use crate::host::Host;
use crate::volume_plan::Missing;

/// The volume that a claim is bound to.
pub(crate) fn volume(host: &Host, namespace: &str, claim: &str) -> Option<String> {
    let world = host.informers.world();
    volume_of(&world, world.claims.get(namespace, claim)?)?.metadata.name.clone()
}

/// The names of the pod's claims, as they are kept with its sandbox. None has a comma in it.
pub(crate) fn names(pod: &Pod) -> String {
    claimed_volumes(pod).map(|(_, claim)| claim).collect::<Vec<_>>().join(",")
}

fn mounts(sandbox: &SandboxConfig, namespace: &str, claim: &str) -> bool {
    let held = sandbox.annotations.get(kept::CLAIMS).map_or("", String::as_str);
    sandbox.namespace == namespace && held.split(',').any(|held| held == claim)
}

async fn running(runtime: &dyn Runtime) -> Result<Vec<SandboxConfig>, Error> {
    let all = runtime.list_pod_sandboxes().await?;
    Ok(all.into_iter().filter(|sandbox| sandbox.pid.is_some()).map(|sandbox| sandbox.config).collect())
}

/// The uids of the pods that run here with the claim.
pub(crate) async fn users(runtime: &dyn Runtime, namespace: &str, claim: &str) -> Result<Vec<String>, Error> {
    let running = running(runtime).await?;
    Ok(running.into_iter().filter(|it| mounts(it, namespace, claim)).map(|it| it.id).collect())
}

/// That no claim of the pod is in use by a pod that nobody reckons with any more. The name alone does not tell: a
/// Deployment's pods have names of their own, and two servers over one folder are the end of what is in it.
pub(crate) async fn check(host: &Host, pod: &Pod) -> Result<(), Missing> {
    let Some((volume, _)) = claimed_volumes(pod).next() else { return Ok(()) };
    let unknown = |error: Error| Missing { volume: volume.name.clone(), why: format!("its users: {error}") };
    let running = running(&*host.runtime).await.map_err(unknown)?;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let world = host.informers.world();
    let is_former = |user: &SandboxConfig| {
        let known = world.pods.get(namespace, &user.name);
        known.is_none_or(|pod| pod.metadata.uid.as_deref() != Some(&user.id) || is_terminal(pod))
    };
    for (volume, claim) in claimed_volumes(pod) {
        if let Some(user) = running.iter().find(|user| mounts(user, namespace, &claim) && is_former(user)) {
            let why = format!(
                "claim \"{claim}\" is still in use by former pod \"{}\", whose processes have not ended",
                user.name
            );
            return Err(Missing { volume: volume.name.clone(), why });
        }
    }
    Ok(())
}
