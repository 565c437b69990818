//! Verifies the issuer, validity and audience of bearer tokens.

use apimachinery::status::Status;
use registry::tokens::{self, BoundObjectRef};
use serde_json::Value;

use super::{Authenticator, ISSUER};
use crate::endpoints::route::Target;
use crate::joining::token;
use crate::objects::codec;
use crate::user::UserInfo;

/// A successfully verified token.
pub(crate) struct VerifiedToken {
    /// The user that the token authenticates.
    pub(crate) user: UserInfo,
    /// The requested audiences for which the token is valid.
    pub(crate) audiences: Vec<String>,
}

impl Authenticator {
    /// Verifies a token against `audiences`. The inner error is the reason for rejecting it.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be read.
    pub(crate) async fn verify(
        &self,
        token: &str,
        audiences: &[&str],
    ) -> Result<Result<VerifiedToken, String>, Status> {
        if let Some(bootstrapper) = token::identify(&self.storage, &self.clock, token).await? {
            let is_api_audience = |audience: &&&str| **audience == ISSUER;
            let audiences: Vec<String> =
                audiences.iter().filter(is_api_audience).map(|a| (*a).to_owned()).collect();
            let user = bootstrapper.filter(|_| !audiences.is_empty());
            return Ok(user
                .map(|user| VerifiedToken { user, audiences })
                .ok_or_else(|| "invalid bearer token".to_owned()));
        }
        let Some(claims) = self.token_key.verify(token).filter(|claims| claims["iss"] == ISSUER) else {
            // Boxed, so that the future of every other request stays small.
            return Box::pin(self.verify_oidc(token, audiences)).await;
        };
        let is_token_audience = |audience: &&&str| match &claims["aud"] {
            Value::Array(all) => all.iter().any(|one| one == *audience),
            one => one == *audience,
        };
        let audiences: Vec<String> =
            audiences.iter().filter(is_token_audience).map(|a| (*a).to_owned()).collect();
        if audiences.is_empty() {
            return Ok(Err(format!("token audiences {} is invalid for the target audiences", claims["aud"])));
        }
        let now = self.clock.now();
        let bound_refs = match tokens::bound_object_refs(&claims, now) {
            Ok(bound_refs) => bound_refs,
            Err(reason) => return Ok(Err(reason)),
        };
        for bound_ref in &bound_refs {
            if let Err(reason) = bound_ref.check(self.get_bound_object(bound_ref).await?.as_ref(), token, now)
            {
                return Ok(Err(reason));
            }
        }
        Ok(Ok(VerifiedToken { user: user_from_claims(&bound_refs[0], &claims), audiences }))
    }

    /// Verifies a provider's token, which is valid only for the API's own audience, as in upstream.
    async fn verify_oidc(
        &self,
        token: &str,
        audiences: &[&str],
    ) -> Result<Result<VerifiedToken, String>, Status> {
        let user = match self.config.current(self.reader.store()).await? {
            Some(Ok(config)) if audiences.contains(&ISSUER) => {
                self.providers.authenticate(&config.jwt, token, &self.clock).await
            }
            Some(Err(error)) => {
                Some(Err(format!("the cluster's AuthenticationConfiguration is invalid: {error}")))
            }
            _ => None,
        };
        let user = user.unwrap_or_else(|| Err("invalid bearer token".to_owned()));
        Ok(user.map(|user| VerifiedToken { user, audiences: vec![ISSUER.to_owned()] }))
    }

    async fn get_bound_object(&self, bound_ref: &BoundObjectRef) -> Result<Option<Value>, Status> {
        let Some(kind) = registry::by_resource("", "v1", bound_ref.plural) else { return Ok(None) };
        let (namespace, name) = (bound_ref.namespace.clone(), bound_ref.name.clone());
        match self.storage.read(&Target { kind, namespace, name, subresource: None }).await {
            Ok(stored) => codec::decode(&stored).map(Some),
            Err(status) if status.reason == "NotFound" => Ok(None),
            Err(status) => Err(status),
        }
    }
}

fn user_from_claims(account: &BoundObjectRef, claims: &Value) -> UserInfo {
    let mut user = UserInfo::service_account(&account.namespace, &account.name);
    user.uid.clone_from(&account.uid);
    for (key, value) in tokens::extra(claims) {
        user.extra.entry(key).or_default().push(value);
    }
    user
}
