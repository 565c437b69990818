//! Lists the images that a pod needs for its containers and image volumes. Performs no I/O.

use k8s_openapi::api::core::v1::{Container, ImageVolumeSource, Pod, Volume};

use crate::records::all_containers;

/// The container or volume that uses an image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ImageConsumer {
    /// The container with this name.
    Container(String),
    /// The image volume with this name.
    Volume(String),
}

/// An image that a pod needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequiredImage {
    pub(crate) consumer: ImageConsumer,
    /// The image reference from the spec.
    pub(crate) image: String,
    /// `Always`, `IfNotPresent`, `Never`.
    pub(crate) policy: String,
}

impl RequiredImage {
    fn new(consumer: ImageConsumer, image: Option<&String>, policy: Option<&String>) -> Self {
        let policy = policy.map_or("IfNotPresent", String::as_str).to_owned();
        Self { consumer, image: image.cloned().unwrap_or_default(), policy }
    }

    fn for_container(container: &Container) -> Self {
        let consumer = ImageConsumer::Container(container.name.clone());
        Self::new(consumer, container.image.as_ref(), container.image_pull_policy.as_ref())
    }

    /// Returns the name of the pull policy field.
    pub(crate) fn policy_field(&self) -> &'static str {
        match self.consumer {
            ImageConsumer::Container(_) => "imagePullPolicy",
            ImageConsumer::Volume(_) => "pullPolicy",
        }
    }
}

fn for_volumes(pod: &Pod) -> impl Iterator<Item = RequiredImage> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let images = volumes.filter_map(|volume: &Volume| Some((&volume.name, volume.image.as_ref()?)));
    images.map(|(volume, ImageVolumeSource { reference, pull_policy })| {
        RequiredImage::new(ImageConsumer::Volume(volume.clone()), reference.as_ref(), pull_policy.as_ref())
    })
}

/// Returns all images that the pod needs.
pub(crate) fn for_pod(pod: &Pod) -> Vec<RequiredImage> {
    let containers =
        all_containers(pod).into_iter().map(|container| RequiredImage::for_container(&container));
    containers.chain(for_volumes(pod)).collect()
}

/// Returns the images that one container needs: its own, then those that it mounts.
pub(crate) fn for_container(pod: &Pod, container: &Container) -> Vec<RequiredImage> {
    let is_mounted = |required: &RequiredImage| {
        let mut mounts = container.volume_mounts.iter().flatten();
        mounts.any(|mount| required.consumer == ImageConsumer::Volume(mount.name.clone()))
    };
    let container_image = std::iter::once(RequiredImage::for_container(container));
    container_image.chain(for_volumes(pod).filter(is_mounted)).collect()
}
