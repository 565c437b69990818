//! Finds the user and the group that own the files which are uploaded for a container.

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Container, Pod};
use node_storage::files::Users;

use crate::host::Host;
use crate::pod_images::PodImages;
use crate::security;
use crate::work::blocking;

/// Prepares a container's volumes for its start as this user and group.
pub(crate) fn prepare(
    host: &Host,
    pod: &Pod,
    container: &Container,
    user: u32,
    group: u32,
) -> Result<(), String> {
    host.storage.prepare_files(pod, container, user, fs_group(pod).unwrap_or(group))
}

fn fs_group(pod: &Pod) -> Option<u32> {
    u32::try_from(pod.spec.as_ref()?.security_context.as_ref()?.fs_group?).ok()
}

impl Users for Host {
    fn user_of<'a>(&'a self, pod: &'a Pod) -> BoxFuture<'a, Result<(u32, u32), String>> {
        Box::pin(async move {
            let container = pod.spec.as_ref().and_then(|spec| spec.containers.first());
            let container = container.ok_or("the pod has no container")?;
            let name = container.image.as_deref().unwrap_or_default();
            let images = PodImages { host: self, pod, prefetch_secrets: None };
            if images.accessible(name).is_none() {
                // `runAsUser` needs no image. Without one, the group is root's, as for a user that the image lacks.
                let requested = security::user_to_resolve(pod, container, "unknown");
                let (user, group) = requested.split_once(':').unwrap_or((&requested, "0"));
                if let (Ok(user), Ok(group)) = (user.parse(), group.parse()) {
                    return Ok((user, fs_group(pod).unwrap_or(group)));
                }
                images.fetch_all().await?;
            }
            let image = images.present(name)?;
            let user = security::user_to_resolve(pod, container, &image.config.user);
            let ids = blocking(move || images::resolve_user(&image, &user)).await;
            let ids = ids.map_err(|error| error.to_string())?;
            Ok((ids.uid, fs_group(pod).unwrap_or(ids.gid)))
        })
    }
}
