//! The part of `stead status` that lists the deleted workloads.

use std::time::Duration;

use serde::Deserialize;
use storage_plan::backup::API_VERSION;
use storage_plan::restore::deleted::{Deleted, DeletedList};

use crate::api::Url;
use crate::session::Session;

/// The time after which `status` continues without the list.
const TIMEOUT: Duration = Duration::from_secs(6);
/// The number of entries that are shown without `--all`.
const MAX_ENTRIES: usize = 2;

/// Returns the deleted workloads of a namespace, or of all. Other clusters and earlier releases list none.
pub(crate) async fn fetch(session: &Session, namespace: Option<&str>) -> Vec<Deleted> {
    let scope = namespace.map(|namespace| format!("/namespaces/{namespace}")).unwrap_or_default();
    let url = Url::new(format!("/apis/{API_VERSION}{scope}/volumecopies")).with("deleted", "true");
    let api = session.api.quiet();
    let warn = |cause: &str| writeln!(session.err, "warning: {cause}");
    let list = match tokio::time::timeout(TIMEOUT, api.get(&url)).await {
        Ok(Ok(list)) => DeletedList::deserialize(&list).unwrap_or_default(),
        Ok(Err(error)) if error.is_permanent() => DeletedList::default(),
        Ok(Err(error)) => {
            warn(&format!("cannot list the deleted workloads: {error}"));
            DeletedList::default()
        }
        Err(_) => {
            warn("the server has not listed the deleted workloads in time");
            DeletedList::default()
        }
    };
    list.warnings.iter().for_each(|warning| warn(warning));
    list.items
}

/// Formats the latest entries, or all, each with its command.
pub(crate) fn render(session: &Session, all: &[Deleted], current: Option<&str>, shows_all: bool) -> String {
    if all.is_empty() {
        return String::new();
    }
    let shown = if shows_all { all.len() } else { all.len().min(MAX_ENTRIES) };
    let mut text = "Deleted, and can be restored:\n".to_owned();
    for Deleted { namespace, workload, description, arguments, .. } in &all[..shown] {
        let is_implied = namespace == current.unwrap_or("default") || workload.starts_with("ns/");
        let place = if is_implied { String::new() } else { format!(" ({namespace})") };
        let command = format!("{} {}", session.flags.program(), arguments.join(" "));
        text += &format!("  {workload}{place}: {description}\n    → {command}\n");
    }
    if shown < all.len() {
        text += &format!("  {} more: add --all\n", all.len() - shown);
    }
    text
}
