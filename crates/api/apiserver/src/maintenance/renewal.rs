//! Renews the front-proxy certificates, and the copies of the CA in service account token Secrets.

use std::time::Duration;

use apimachinery::status::Status;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;

use super::system_objects::{system_author, target_for_object};
use crate::api::ApiServer;
use crate::objects::rest::UpdateScope;
use crate::pki::{self, Pki};
use crate::writer::Update;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const TOKEN_TYPE: &str = "kubernetes.io/service-account-token";

impl ApiServer {
    /// Keeps the front-proxy certificates and token Secrets current. Never returns.
    pub async fn renew_credentials(&self, pki: &Pki) {
        let mut copied = String::new();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(status) = self.publish_front_proxy(pki).await {
                tracing::warn!("cannot renew the front-proxy certificate: {status}");
            }
            let ca = pki.ca_pem();
            if ca != copied {
                match self.update_token_secrets(&ca, &pki.authority().chain()).await {
                    Ok(()) => copied = ca,
                    Err(status) => tracing::warn!("cannot update the CA in a token Secret: {status}"),
                }
            }
        }
    }

    /// Replaces the CA certificates in `history`. One Secret that cannot be updated does not block the others.
    async fn update_token_secrets(&self, ca: &str, history: &str) -> Result<(), Status> {
        // New Secrets copy the published certificate.
        self.publish_ca(ca).await?;
        let Some(kind) = registry::by_resource("", "v1", "secrets") else { return Ok(()) };
        let page = self.store().list(&registry::storage_prefix(kind), None, 0, None).await;
        let mut outcome = Ok(());
        for item in page.map_err(|error| Status::internal(error.to_string()))?.items {
            let secret: Value = serde_json::from_slice(&item.value).unwrap_or_default();
            if !is_outdated(&secret, ca, history) {
                continue;
            }
            let (target, author, warnings) =
                (&target_for_object(&secret)?, &system_author(), &mut Vec::new());
            let update = Update { target, scope: UpdateScope::Main, dry_run: false, author, warnings };
            let updated = self.writer().update(update, |old, _: &mut Vec<String>| {
                let mut new = old.clone();
                if is_outdated(old, ca, history) {
                    new["data"]["ca.crt"] = BASE64_STANDARD.encode(ca).into();
                }
                Ok(new)
            });
            let updated = updated.await.map(drop);
            outcome = outcome.and(updated);
        }
        outcome
    }
}

fn is_outdated(secret: &Value, ca: &str, history: &str) -> bool {
    let copy = || String::from_utf8(BASE64_STANDARD.decode(secret["data"]["ca.crt"].as_str()?).ok()?).ok();
    secret["type"] == TOKEN_TYPE
        && secret["immutable"] != true
        && copy().is_some_and(|copy| copy != ca && pki::has_same_key(&copy, history))
}
