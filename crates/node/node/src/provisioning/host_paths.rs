//! Decides which directories of `hostPath` PVs backups and restores may use on this node, and publishes the others.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use informers::send_json;
use plan_core::Object;
use plan_core::host_path::{self, REFUSED, Refusal};
use plan_core::objects::{annotation, name};
use serde_json::json;
use tokio::sync::Notify;

use crate::host::Host;
use crate::work::blocking;

/// The interval at which paths are resolved again, since a new symbolic link has no notification.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the directory to which a `hostPath` leads. It need not exist. Blocks.
pub(crate) fn resolve(host: &Host, path: &Path) -> Result<PathBuf, Refusal> {
    let mut own = host.volumes.allowed_disks();
    own.extend(host.config.volumes_dir.parent().map(Path::to_owned));
    own.extend(host_path::repository_folders(&host.informers.world(), &host.config.name));
    let own: Vec<PathBuf> = own.iter().map(|dir| follow_links(dir)).collect();
    let resolved = follow_links(path);
    match Refusal::of(&resolved, &own) {
        Some(refusal) => Err(refusal),
        None if resolved.metadata().is_ok_and(|found| !found.is_dir()) => Err(Refusal::NotDirectory),
        None => Ok(resolved),
    }
}

/// Resolves the symbolic links in the part of a path that exists.
fn follow_links(path: &Path) -> PathBuf {
    let resolve = |ancestor: &Path| {
        let mut resolved = ancestor.canonicalize().ok()?;
        resolved.extend(path.strip_prefix(ancestor).ok()?);
        Some(resolved)
    };
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.to_owned())
}

/// Keeps the annotation [`REFUSED`] current. Never returns.
pub(super) async fn run(host: &Arc<Host>) {
    let changed = Arc::new(Notify::new());
    let waker = Arc::clone(&changed);
    host.informers.on_change(move |_, change| match &change.new {
        Some(Object::PersistentVolume(volume)) if host_path::path(volume).is_some() => waker.notify_one(),
        Some(Object::BackupRepository(_)) => waker.notify_one(),
        _ => {}
    });
    loop {
        let refused = find_refused(host).await;
        let text = (!refused.is_empty()).then(|| json!(refused).to_string());
        let node = host.informers.world().nodes.get("", &host.config.name).cloned();
        if node.is_some_and(|node| annotation(&node.metadata, REFUSED) != text.as_deref()) {
            let patch = json!({"metadata": {"annotations": {REFUSED: text}}});
            let path = format!("/api/v1/nodes/{}", host.config.name);
            if let Err(error) = send_json(&host.client, Method::PATCH, &path, &patch).await {
                tracing::debug!("cannot publish the hostPath volumes that backups skip: {error}");
            }
        }
        tokio::select! {
            biased;
            () = changed.notified() => {}
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
    }
}

async fn find_refused(host: &Arc<Host>) -> BTreeMap<String, Refusal> {
    let paths: Vec<(String, PathBuf)> = {
        let world = host.informers.world();
        let volumes = world.volumes.iter();
        volumes
            .filter_map(|volume| Some((name(&volume.metadata).to_owned(), host_path::path(volume)?.into())))
            .collect()
    };
    if paths.is_empty() {
        return BTreeMap::new();
    }
    let host = Arc::clone(host);
    blocking(move || {
        paths.into_iter().filter_map(|(name, path)| Some((name, resolve(&host, &path).err()?))).collect()
    })
    .await
}
