//! Combines the registry with the other nodes as sources of a pod's image.

use std::sync::{Arc, Mutex};

use images::{Image, Progress, PullError, Reference};
use k8s_openapi::api::core::v1::Pod;
use planner::EventType;
use planner::image_sharing::{ImageSource, replacement, sources};

use super::{Worker, lock};
use crate::image_sharing;

impl Worker {
    /// Returns the nodes that can supply the image, in order of preference.
    pub(super) fn image_sources(&self, pod: &Pod, name: &str) -> Vec<ImageSource> {
        let Ok(reference) = Reference::parse(name) else { return Vec::new() };
        sources(&self.host.informers.world(), pod, &reference.key())
    }

    /// Returns the source of a newer import, if `image` is a copy.
    pub(super) fn newer_import(&self, pod: &Pod, name: &str, image: &Image) -> Option<ImageSource> {
        let origin = image.copied_from.as_ref()?;
        replacement(&self.image_sources(pod, name), &image.id, origin.untrusted).cloned()
    }

    /// Gets the image from a server that has imported it, else from its registry, else from a worker.
    pub(super) async fn fetch_from_any_source(
        &self,
        pod: &Pod,
        name: &str,
        progress: &Arc<Mutex<Progress>>,
    ) -> Result<Image, PullError> {
        if let Some(present) = self.accessible_image(pod, name).filter(|image| image.imported) {
            // If the update fails, the older copy is better than a pod that does not start.
            let newer = self.newer_import(pod, name, &present);
            return Ok(self.copy_from_first(pod, name, newer.as_slice(), progress).await.unwrap_or(present));
        }
        let mut trusted = self.image_sources(pod, name);
        trusted.retain(|source| !source.image.is_untrusted);
        if let Some(image) = self.copy_from_first(pod, name, &trusted, progress).await {
            return Ok(image);
        }
        let error = match self.fetch_with_credentials(name, self.credentials(pod, name), progress).await {
            Ok(image) => return Ok(image),
            Err(error) => error,
        };
        let mut others = self.image_sources(pod, name);
        lock(&self.state).tried_image_sources.insert(name.to_owned(), others.clone());
        others.retain(|source| !trusted.contains(source));
        self.copy_from_first(pod, name, &others, progress).await.ok_or(error)
    }

    /// Tries each source in turn, and records an event for each attempt.
    async fn copy_from_first(
        &self,
        pod: &Pod,
        name: &str,
        sources: &[ImageSource],
        progress: &Arc<Mutex<Progress>>,
    ) -> Option<Image> {
        for source in sources {
            let subject = format!("image \"{name}\" from node {}", source.node);
            self.host.event(pod, EventType::Normal, "CopyingImage", &format!("Copying {subject}"));
            match image_sharing::copy(&self.host, pod, name, source, Arc::clone(progress)).await {
                Ok(image) => return Some(image),
                Err(error) => {
                    let message = format!("Failed to copy {subject}: {error}");
                    self.host.event(pod, EventType::Warning, "FailedToCopyImage", &message);
                }
            }
        }
        None
    }
}
