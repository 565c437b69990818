//! A server whose state competes with one that is being served. It runs no pods and changes nothing, until the user
//! chooses one of them with `stead store choose`.

use anyhow::Result;
use datadir::Instance;
use http::Method;
use plan_core::takeover::{COMPETING_EPOCHS, Relation, Status};
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout};

use super::standing::{self, CHECK_INTERVAL, Served};
use crate::join::{self, Servers};
use crate::state::record::StoreRecord;

impl Served {
    /// Returns the reason why this competitor has suspended the local server, and the ways to end that.
    pub(in crate::state) fn explain(&self, instance: &Instance) -> String {
        let local = instance.node_name().ok().flatten().unwrap_or_default();
        let other = self.node.clone().unwrap_or_else(|| self.address.to_string());
        format!(
            "server {local} and server {other} have each taken over from the other, so {local} starts no pods, and \
             keeps its objects and volumes: to continue with them, run `{}` on {local}; to continue with those of \
             {other}, run `stead store choose {other}` there",
            instance.command(&format!("store choose {local}"))
        )
    }
}

/// Returns the explanation for clients if this server's state is suspended.
///
/// # Errors
///
/// Fails if the record of the store is unreadable.
pub fn reason(instance: &Instance) -> Result<Option<String>> {
    let competitor = StoreRecord::read(instance)?.and_then(|record| record.competitor);
    Ok(competitor.map(|competitor| competitor.explain(instance)))
}

/// Returns when the other side has been chosen. Until then, has that side raise an alert.
///
/// # Errors
///
/// Fails if the data directory cannot be written.
pub async fn wait_for_choice(instance: &Instance) -> Result<()> {
    loop {
        let next_check = Instant::now() + CHECK_INTERVAL;
        let served = standing::survey(instance, None).await?.served;
        standing::record_step(instance, Status::Suspended, &served)?;
        let record = StoreRecord::read(instance)?.unwrap_or_default();
        if record.competitor.is_none() {
            return Ok(());
        }
        let own = record.state.ancestry();
        for competitor in served.iter().filter(|served| own.relation(&served.state) == Relation::Competing) {
            if let Err(error) = report(instance, competitor, &own.epochs()).await {
                tracing::warn!("cannot report this server's state to {}: {error:#}", competitor.address);
            }
        }
        sleep_until(next_check).await;
    }
}

async fn report(instance: &Instance, competitor: &Served, epochs: &[u64]) -> Result<()> {
    let servers = Servers::new(vec![competitor.address.to_string()]);
    let client = join::reloading_client(&instance.kubeconfig(), &servers).await?;
    let path = format!("/api/v1/nodes/{}", instance.node_name()?.unwrap_or_default());
    let epochs: Vec<String> = epochs.iter().map(u64::to_string).collect();
    let patch = json!({"metadata": {"annotations": {COMPETING_EPOCHS: epochs.join(",")}}});
    timeout(CHECK_INTERVAL, informers::send_json(&client, Method::PATCH, &path, &patch)).await??;
    Ok(())
}
