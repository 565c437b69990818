//! Exempts the data that a restore has replaced from the expiry of the trash.

use std::collections::BTreeSet;

use storage_plan::placement::DiskStep;

use super::placement::Session;
use crate::{Context, Result};

/// Keeps the named entry of a node's trash until a user removes it.
pub(crate) async fn keep_trashed(cx: &Context, node: &str, volume: &str, entry: &str) -> Result<()> {
    let mut session = Session::open(cx, volume, &BTreeSet::from([node.to_owned()])).await;
    session.require(node)?;
    session.execute(node, vec![DiskStep::HoldTrashed(entry.to_owned(), true)]).await
}
