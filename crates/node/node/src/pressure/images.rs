//! Image garbage collection. Deletes unused images that can be pulled again (`pkg/kubelet/images/image_gc_manager.go`).

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use node_plan::node_pressure::{Capacity, ImageGcPolicy, ImageRecords, reasons};
use node_plan::pod_actions::is_terminal;
use plan_core::EventType;
use tokio::time::Instant;

use super::measure;
use crate::clock::now;
use crate::host::Host;
use crate::image_service::{layers_in_use, remove_orphans};
use crate::{prefetched_images, required_images};

/// The interval between garbage collection runs (`ImageGCPeriod`).
const GC_PERIOD: Duration = Duration::from_secs(300);

pub(super) struct ImageCollector {
    host: Arc<Host>,
    uses: ImageRecords,
    next_run: Instant,
    has_failed: bool,
}

impl ImageCollector {
    pub(super) fn new(host: Arc<Host>) -> Self {
        Self { host, uses: ImageRecords::default(), next_run: Instant::now(), has_failed: false }
    }

    /// Periodically records which images are in use, and deletes unused ones if disk usage exceeds the threshold.
    pub(super) async fn garbage_collect(&mut self, disk: Capacity) {
        if Instant::now() < self.next_run {
            return;
        }
        self.next_run = Instant::now() + GC_PERIOD;
        if let Err(error) = remove_orphans(&self.host).await {
            tracing::warn!("cannot remove the images of deleted namespaces: {error}");
        }
        let policy = self.host.config.pressure.image_gc;
        let prefetched = match prefetched_images::retained(&prefetched_images::dir(&self.host)) {
            Ok(prefetched) => prefetched,
            Err(error) => return tracing::warn!("cannot list the images that standby copies need: {error}"),
        };
        if !policy.is_exceeded(disk) {
            self.detect_images().await;
            return;
        }
        let target = policy.target_available(disk);
        self.remove_until(prefetched, |disk| disk.available >= target).await;
        let Some((after_gc, _)) = measure::disk_capacity(&self.host) else { return };
        if after_gc.available >= target {
            self.has_failed = false;
            return;
        }
        let message = format!(
            "Insufficient free disk space on the node's image filesystem ({}% of {} used). Failed to free sufficient \
             space by deleting unused images (freed {} bytes). Investigate disk usage, as it could be used by active \
             images, logs, volumes, or other data.",
            ImageGcPolicy::used_percent(disk),
            format_size(disk.capacity),
            after_gc.available.saturating_sub(disk.available)
        );
        self.host.node_event(EventType::Warning, reasons::FREE_DISK_SPACE_FAILED, &message);
        if std::mem::replace(&mut self.has_failed, true) {
            self.host.node_event(EventType::Warning, reasons::IMAGE_GC_FAILED, &message);
        }
    }

    /// Deletes all unused images, including prefetched ones, before pods are evicted.
    pub(super) async fn remove_unused(&mut self) {
        self.remove_until(Vec::new(), |_| false).await;
    }

    async fn remove_until(&mut self, kept: Vec<String>, is_enough: impl Fn(Capacity) -> bool) {
        if let Ok(in_use) = layers_in_use(&self.host).await {
            let images = Arc::clone(&self.host.images);
            if let Ok(Err(error)) =
                tokio::task::spawn_blocking(move || images.remove_unreferenced(&in_use)).await
            {
                tracing::warn!("cannot remove unreferenced layers: {error}");
            }
        }
        let mut skipped: HashSet<String> = kept.into_iter().collect();
        // Recheck before each deletion, because a new pod may need the next image.
        while let Some((in_use, observed_at)) = self.detect_images().await {
            let Some(id) = self.uses.unused(observed_at).into_iter().find(|id| skipped.insert(id.clone()))
            else {
                return;
            };
            let (images, name) = (Arc::clone(&self.host.images), id.clone());
            let removed = tokio::task::spawn_blocking(move || images.remove_pulled(&name, &in_use)).await;
            match removed {
                Ok(Ok(names)) => tracing::info!(%id, "removed unused image {}", names.join(", ")),
                Ok(Err(error)) => tracing::warn!(%id, "cannot remove an image: {error}"),
                Err(error) => tracing::warn!(%id, "cannot remove an image: {error}"),
            }
            if measure::disk_capacity(&self.host).is_none_or(|(bytes, _)| is_enough(bytes)) {
                return;
            }
        }
    }

    /// Records all images and whether each is used by a container, even an exited one, or by a pod that may create one.
    /// Returns the layers in use and the time of the observation. Returns `None` on failure, in which case no image is
    /// safe to delete.
    async fn detect_images(&mut self) -> Option<(HashSet<PathBuf>, Timestamp)> {
        let layers = layers_in_use(&self.host)
            .await
            .inspect_err(|error| tracing::warn!("cannot determine the images in use: {error}"))
            .ok()?;
        let referenced = self.referenced_images();
        let images = self
            .host
            .images
            .list()
            .inspect_err(|error| tracing::warn!("cannot list images: {error}"))
            .ok()?;
        let observed_at = now();
        let observed = images.into_iter().filter(|image| !image.imported).map(|image| {
            let is_used =
                referenced.contains(&image.id) || image.layers.iter().all(|layer| layers.contains(layer));
            let pulled_at = self
                .host
                .images
                .added_at(&image.id)
                .and_then(|pulled_at| Timestamp::try_from(pulled_at).ok());
            (image.id, pulled_at.unwrap_or(observed_at), is_used)
        });
        self.uses.observe(observed, observed_at);
        Some((layers, observed_at))
    }

    /// Returns the IDs of the images that this node's non-terminal pods refer to.
    fn referenced_images(&self) -> HashSet<String> {
        let world = self.host.informers.world();
        let node_name = Some(self.host.config.name.as_str());
        let local_pods = world.pods.iter().filter(|pod| {
            pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == node_name && !is_terminal(pod)
        });
        let names: HashSet<String> =
            local_pods.flat_map(|pod| required_images::for_pod(pod)).map(|required| required.image).collect();
        drop(world);
        names.iter().filter_map(|name| self.host.images.resolve(name)).map(|image| image.id).collect()
    }
}

/// Formats a byte count for humans (`formatSize`).
fn format_size(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"];
    let Some(power) = (1..=units.len()).rev().find(|power| bytes >> (10 * power) > 0) else {
        return format!("{bytes} B");
    };
    let tenths = (u128::from(bytes) * 10 + (1 << (10 * power - 1))) >> (10 * power);
    format!("{}.{} {}", tenths / 10, tenths % 10, units[power - 1])
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_have_one_decimal() {
        for (bytes, expected) in
            [(1023, "1023 B"), (1536, "1.5 KiB"), (252 << 30, "252.0 GiB"), ((1 << 40) - 1, "1024.0 GiB")]
        {
            assert_eq!(super::format_size(bytes), expected);
        }
    }
}
