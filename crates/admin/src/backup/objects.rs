//! Lists all objects of a running instance at a single revision.

use anyhow::{Context, Result, bail};
use apimachinery::meta::ObjectExt;
use http::Request;
use kube::Client;
use registry::{Catalogue, DEFINITIONS, KINDS, Kind};
use serde_json::Value;

/// The API server retains a few thousand changes. If the revision expires, the listing restarts, up to this many
/// attempts.
const MAX_ATTEMPTS: usize = 5;

/// Returns all objects, with `kind` and `apiVersion` set, and their revision. Ephemeral kinds (Events, Leases) are
/// omitted.
pub(super) async fn list_all(client: &Client) -> Result<(Vec<Value>, u64)> {
    for _ in 0..MAX_ATTEMPTS {
        match list_at_one_revision(client).await {
            Err(kube::Error::Api(status)) if status.code == 410 => {}
            outcome => return outcome.context("cannot list the objects"),
        }
    }
    bail!("objects change faster than they can be listed: try again when the cluster is less busy")
}

async fn list_at_one_revision(client: &Client) -> kube::Result<(Vec<Value>, u64)> {
    let (mut all, mut revision) = (Vec::new(), 0);
    let mut custom = Catalogue::default();
    for kind in KINDS.iter().copied().filter(|kind| !kind.ephemeral) {
        let objects = list_kind(client, kind, &mut revision).await?;
        if (kind.group, kind.plural) == DEFINITIONS {
            objects.iter().for_each(|object| custom.apply(object.name(), Some((object, revision))));
        }
        all.extend(objects);
    }
    for kind in custom.definitions().filter_map(|definition| definition.kinds().next()) {
        all.extend(list_kind(client, kind, &mut revision).await?);
    }
    Ok((all, revision))
}

/// Lists the objects of a kind at `revision`. If that is 0, lists at the latest revision and stores it there. Custom
/// resources keep their stored version, so an unavailable conversion webhook does not block a backup.
async fn list_kind(client: &Client, kind: &Kind, revision: &mut u64) -> kube::Result<Vec<Value>> {
    let mut path = list_path(kind) + "?asStored=true";
    if *revision != 0 {
        path += &format!("&resourceVersion={revision}&resourceVersionMatch=Exact");
    }
    let request = Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?;
    let mut list: Value = client.request(request).await?;
    if *revision == 0 {
        let list_revision = list["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok());
        *revision = list_revision.unwrap_or(0);
    }
    let items = list["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
    Ok(items)
}

fn list_path(kind: &Kind) -> String {
    let Kind { group, version, plural, .. } = kind;
    if group.is_empty() {
        format!("/api/{version}/{plural}")
    } else {
        format!("/apis/{group}/{version}/{plural}")
    }
}
