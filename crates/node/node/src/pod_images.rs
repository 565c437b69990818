//! Gets a pod's images from their registries or from other nodes, also before the pod moves to this node.
//!
//! An image that was imported for the pod's namespace hides any other of that name, unless only workers vouch for it.

use std::sync::Arc;

use images::{Image, Progress, PullError, PullOptions, PullSecret, Reference};
use k8s_openapi::api::core::v1::{Pod, Secret};
use node_plan::pod_actions::ImageState;
use node_rpc::images::scoped;
use parking_lot::Mutex;
use plan_core::image_sharing::{
    ImageSource, accepts_untrusted, architecture, replacement, scopes, servers_with, sources,
};
use plan_core::nodes::is_ready;
use plan_core::objects::namespace;
use plan_core::{EventType, World};

use crate::host::Host;
use crate::required_images::{self, RequiredImage};
use crate::{image_sharing, prefetched_images, pull_secrets};

/// One pod's access to images.
pub(crate) struct PodImages<'a> {
    pub(crate) host: &'a Host,
    pub(crate) pod: &'a Pod,
    /// For a pod of another node, the pull Secrets that came with the request.
    pub(crate) prefetch_secrets: Option<&'a [Secret]>,
}

impl PodImages<'_> {
    /// Tries to get each image as the start of the pod would. Returns the message of the first failure.
    pub(crate) async fn fetch_all(&self) -> Result<(), String> {
        let mut result = Ok(());
        for required in required_images::for_pod(self.pod) {
            let fetched = match self.initial_state(&required) {
                ImageState::Present => Ok(()),
                ImageState::Failed { message, .. } => Err(message),
                _ => {
                    let fetched = self.fetch(&required.image, &Arc::default(), drop).await;
                    fetched.map(drop).map_err(|error| format!("{}: {error}", required.image))
                }
            };
            if let Some(image) = self.accessible(&required.image).filter(|image| !image.imported) {
                prefetched_images::mark(self.host, &image.id);
            }
            result = result.and(fetched);
        }
        result
    }

    fn secret<'s>(&'s self, world: &'s World, name: &str) -> Option<&'s Secret> {
        let given = self
            .prefetch_secrets
            .unwrap_or_default()
            .iter()
            .find(|secret| secret.metadata.name.as_deref() == Some(name));
        given.or_else(|| world.secrets.get(namespace(&self.pod.metadata), name).map(|secret| &**secret))
    }

    /// Returns the image if it is present and the pod may use it. As in the kubelet, any other image is handled as
    /// absent, so that the registry checks the pod's credentials.
    pub(crate) fn accessible(&self, name: &str) -> Option<Image> {
        let store = &self.host.images;
        let shared = || store.resolve_for_pod(name, |image| self.pull_secrets(image));
        let own = || store.resolve_in(&self.scope(name)?, name);
        let found = if self.is_namespaced(name) { own() } else { shared().or_else(own) };
        found.filter(|image| !image.is_untrusted() || accepts_untrusted(self.pod, name))
    }

    /// Returns the image for a container that is being created.
    pub(crate) fn present(&self, name: &str) -> Result<Image, String> {
        self.accessible(name).ok_or_else(|| format!("image {name} is no longer present on the node"))
    }

    /// Returns the first of the pod's scopes that has an import of this name, or else that of its namespace.
    fn scope(&self, name: &str) -> Option<String> {
        let all = scopes(&self.host.informers.world(), namespace(&self.pod.metadata));
        let key = Reference::parse(name).map(|reference| reference.key()).unwrap_or_default();
        let has_import = |scope: &&String| {
            self.host.images.resolve_in(scope, name).is_some()
                || self.copy_obstacle(&scoped(scope, &key)).is_some()
        };
        all.iter().filter(|_| all.len() > 1).find(has_import).or(all.first()).cloned()
    }

    /// Returns the stored name that the image has if it belongs to the pod's namespace.
    fn namespaced_key(&self, name: &str) -> Option<String> {
        Some(scoped(&self.scope(name)?, &Reference::parse(name).ok()?.key()))
    }

    /// Returns whether this node or a server has an import of this name for the pod's namespace.
    fn is_namespaced(&self, name: &str) -> bool {
        let local = self.scope(name).and_then(|scope| self.host.images.resolve_in(&scope, name));
        local.is_some_and(|image| !image.is_untrusted())
            || self.namespaced_key(name).is_some_and(|key| self.copy_obstacle(&key).is_some())
    }

    /// If another server has an import under this stored name, explains why this node has not received it.
    fn copy_obstacle(&self, key: &str) -> Option<String> {
        let (world, local) = (self.host.informers.world(), &self.host.config.name);
        let wanted = world.nodes.get("", local).and_then(|node| architecture(node));
        let others =
            servers_with(&world, key).into_iter().filter(|node| node.metadata.name.as_ref() != Some(local));
        let server = others.max_by_key(|node| (architecture(node) == wanted, is_ready(node)))?;
        let obstacle = match architecture(server).zip(wanted) {
            Some((found, wanted)) if found != wanted => {
                format!("for {found}, but node {local} needs {wanted}")
            }
            _ if !is_ready(server) => "which is not Ready".to_owned(),
            _ => "from which the copy failed".to_owned(),
        };
        Some(format!("it was imported on node {}, {obstacle}", plan_core::objects::name(&server.metadata)))
    }

    /// Returns whether an import through the API is available. It counts as present on every node.
    fn is_uploaded(&self, name: &str) -> bool {
        self.sources(name)
            .first()
            .is_some_and(|source| source.image.is_uploaded && !source.image.is_untrusted)
    }

    fn pull_secrets(&self, image: &Reference) -> Vec<PullSecret> {
        let world = self.host.informers.world();
        let secrets = pull_secrets::names(self.pod).filter_map(|name| self.secret(&world, name));
        pull_secrets::for_image(&secrets.collect::<Vec<_>>(), image)
    }

    pub(crate) fn initial_state(&self, required: &RequiredImage) -> ImageState {
        let RequiredImage { image: name, policy, .. } = required;
        let policy =
            if policy == "Never" && self.is_uploaded(name) { "IfNotPresent" } else { policy.as_str() };
        match (self.accessible(name), policy) {
            (Some(image), "Always" | "IfNotPresent") if self.newer_import(name, &image).is_some() => {
                ImageState::Needed
            }
            // An image that was imported by hand has no registry that could have a newer one.
            (Some(image), "Always") if image.imported => ImageState::Present,
            (_, "Always") => ImageState::Needed,
            (Some(_), _) => ImageState::Present,
            (None, "Never") => ImageState::Failed {
                reason: "ErrImageNeverPull".to_owned(),
                message: format!(
                    "Container image \"{name}\" is not present with pull policy of Never: \
                     import it (stead image import) or change {}",
                    required.policy_field()
                ),
                retry_at: None,
            },
            (None, _) => ImageState::Needed,
        }
    }

    /// Tries each credential in turn, or pulls anonymously if there are none.
    async fn fetch_with_credentials(
        &self,
        name: &str,
        credentials: Vec<PullSecret>,
        progress: &Arc<Mutex<Progress>>,
    ) -> Result<Image, PullError> {
        let mirrors = self.host.config.mirrors.clone();
        let certs = Some(self.host.config.registry_certs.clone());
        let eviction_threshold = Some(self.host.disk_eviction_threshold());
        let mut options = PullOptions { mirrors, certs, eviction_threshold, ..PullOptions::default() };
        let mut remaining = credentials.into_iter();
        loop {
            if let Some(PullSecret { uid, auth }) = remaining.next() {
                (options.secret_uid, options.auth) = (Some(uid), auth);
            }
            let shared_progress = Arc::clone(progress);
            let pulling = self.host.images.pull(name, &options, move |now| *shared_progress.lock() = now);
            let outcome = pulling.await;
            if outcome.is_ok() || remaining.len() == 0 {
                return outcome;
            }
        }
    }

    /// Returns the pod's credentials for an image. Missing Secrets only cause a warning event, because the pull may
    /// work without them.
    fn credentials(&self, name: &str) -> Vec<PullSecret> {
        let Ok(image) = Reference::parse(name) else { return Vec::new() };
        let world = self.host.informers.world();
        let is_missing = |secret: &&str| self.secret(&world, secret).is_none();
        let missing: Vec<&str> = pull_secrets::names(self.pod).filter(is_missing).collect();
        drop(world);
        if !missing.is_empty() && self.prefetch_secrets.is_none() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
                missing.join(", ")
            );
            self.host.event(self.pod, EventType::Warning, "FailedToRetrieveImagePullSecret", &message);
        }
        self.pull_secrets(&image)
    }

    /// Returns the nodes that can supply the image, in order of preference.
    pub(crate) fn sources(&self, name: &str) -> Vec<ImageSource> {
        let shared = Reference::parse(name).ok().filter(|_| !self.is_namespaced(name));
        let keys = [shared.map(|reference| reference.key()), self.namespaced_key(name)];
        let world = self.host.informers.world();
        keys.iter().flatten().flat_map(|key| sources(&world, self.pod, key)).collect()
    }

    /// Returns the source of an import that supersedes `image`.
    fn newer_import(&self, name: &str, image: &Image) -> Option<ImageSource> {
        let key = scoped(image.scope(), &Reference::parse(name).ok()?.key());
        replacement(&self.sources(name), &image_sharing::describe(&self.host.images, image, &key)).cloned()
    }

    /// Pulls the image, unless it belongs to the namespace or the pull policy is `Never`.
    async fn pull(&self, name: &str, progress: &Arc<Mutex<Progress>>) -> Result<Image, PullError> {
        if let Some(obstacle) = self.namespaced_key(name).and_then(|key| self.copy_obstacle(&key)) {
            return Err(PullError::NotCopied(obstacle));
        }
        let obstacle = self.copy_obstacle(&Reference::parse(name)?.key());
        let required = required_images::for_pod(self.pod);
        if required
            .iter()
            .filter(|required| required.image == name)
            .all(|required| required.policy == "Never")
        {
            return Err(PullError::NotCopied(
                obstacle.unwrap_or_else(|| "its pull policy is Never".to_owned()),
            ));
        }
        let pulled = self.fetch_with_credentials(name, self.credentials(name), progress).await;
        if let Some(obstacle) = obstacle.filter(|_| pulled.is_err() && self.sources(name).is_empty()) {
            let message = format!("Failed to copy image \"{name}\": {obstacle}");
            self.host.event(self.pod, EventType::Warning, "FailedToCopyImage", &message);
        }
        pulled
    }

    /// Gets the image from a server that has imported it, else from its registry, else from a worker.
    pub(crate) async fn fetch(
        &self,
        name: &str,
        progress: &Arc<Mutex<Progress>>,
        on_last_sources: impl FnOnce(Vec<ImageSource>),
    ) -> Result<Image, PullError> {
        if let Some(present) = self.accessible(name).filter(|image| image.imported) {
            // If the update fails, the older copy is better than a pod that does not start.
            let newer = self.newer_import(name, &present);
            return Ok(self.copy_from_first(name, newer.as_slice(), progress).await.unwrap_or(present));
        }
        let mut trusted = self.sources(name);
        trusted.retain(|source| !source.image.is_untrusted);
        if let Some(image) = self.copy_from_first(name, &trusted, progress).await {
            return Ok(image);
        }
        let error = match self.pull(name, progress).await {
            Ok(image) => return Ok(image),
            Err(error) => error,
        };
        let mut others = self.sources(name);
        on_last_sources(others.clone());
        others.retain(|source| !trusted.contains(source));
        self.copy_from_first(name, &others, progress).await.ok_or(error)
    }

    /// Tries each source in turn, and records an event for each attempt.
    async fn copy_from_first(
        &self,
        name: &str,
        sources: &[ImageSource],
        progress: &Arc<Mutex<Progress>>,
    ) -> Option<Image> {
        for source in sources {
            let subject = format!("image \"{name}\" from node {}", source.node);
            self.host.event(self.pod, EventType::Normal, "CopyingImage", &format!("Copying {subject}"));
            match image_sharing::copy(self.host, self.pod, name, source, Arc::clone(progress)).await {
                Ok(image) => return Some(image),
                Err(error) => {
                    let message = format!("Failed to copy {subject}: {error}");
                    self.host.event(self.pod, EventType::Warning, "FailedToCopyImage", &message);
                }
            }
        }
        None
    }
}
