//! The events that obstruct an undo.

use anyhow::{Result, ensure};
use http::Method;
use serde_json::{Value, json};

use super::{Operator, SETTLE_TIMEOUT};
use crate::disk::Role;
use crate::script::Set;

const RESTORES: &str = "/apis/stead.dev/v1/namespaces/default/restores";

impl Operator {
    pub(super) async fn forget_nodes(&self, set: Set) -> Result<()> {
        let path = format!("{RESTORES}/{}/status", self.replaced[&set].object);
        let mut volumes = self.send(Method::GET, &path, Value::Null).await?["status"]["volumes"].take();
        volumes.as_array_mut().into_iter().flatten().for_each(|volume| volume["node"] = "".into());
        self.send(Method::PATCH, &path, json!({"status": {"volumes": volumes}})).await.map(drop)
    }

    pub(super) async fn cancel_restores(&mut self) -> Result<()> {
        let staged =
            |this: &Self| this.sim.oracle().copies.iter().find(|copy| copy.role == Role::SetAside).cloned();
        self.wait(SETTLE_TIMEOUT, |this| staged(this).is_some()).await;
        let node = staged(self).map_or("no node", |copy| copy.node);
        self.sim.report().trace(&format!("  data is staged on {node}"));
        self.send(Method::DELETE, RESTORES, json!({})).await?;
        self.settle().await?;
        ensure!(staged(self).is_none(), "a volume has no PV: {:?}", staged(self));
        Ok(())
    }
}
