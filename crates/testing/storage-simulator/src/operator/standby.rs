//! Takes away the space or the objects of standby copies.

use anyhow::{Result, ensure};
use http::Method;
use serde_json::{Value, json};

use super::{Operator, SETTLE_TIMEOUT, manifests};
use crate::host::{self, Space};
use crate::script::Set;

impl Operator {
    pub(super) fn fill_disk(&self, node: &str) {
        host::with_disks(|disks| disks.space.insert(self.site.data_dir(node), Space::Low(0)));
    }

    pub(super) fn free_disk(&self, node: &str) {
        host::with_disks(|disks| disks.space.remove(&self.site.data_dir(node)));
    }

    pub(super) async fn withdraw_standby(&self) -> Result<()> {
        let path = format!("/apis/storage.k8s.io/v1/storageclasses/{}", Set::Db.name());
        self.send(Method::DELETE, &path, json!({})).await?;
        let [mut class, ..] = manifests::cluster(&self.sim.repository());
        class["parameters"] = json!({});
        self.create(class).await
    }

    pub(super) async fn delete_standby(&self) -> Result<()> {
        self.send(Method::DELETE, "/apis/stead.dev/v1/namespaces/default/standbycopies", json!({}))
            .await
            .map(drop)
    }

    pub(super) async fn expect_why(&mut self, text: &str) -> Result<()> {
        self.wait(SETTLE_TIMEOUT, |this| this.why().contains(text)).await;
        let why = self.why();
        ensure!(why.contains(text), "`stead why` prints:\n{why}");
        Ok(())
    }

    fn why(&self) -> String {
        let Some(cache) = self.site.server().cache.clone() else { return String::new() };
        let claim = Set::Db.claims()[0];
        let now = jiff::Timestamp::now();
        explain::explain(&cache.world(), &[], &Value::Null, "PersistentVolumeClaim", "default", claim, now)
            .to_string()
    }
}
