//! Runs admission policies and webhooks for subresource requests that store no object of their own: bindings, evictions
//! and connections.

use apimachinery::status::Status;
use registry::admission::webhooks::{Operation, ReinvocationContext};
use serde_json::Value;

use super::AdmissionChain;
use super::policies::PolicyAdmission;
use super::webhooks::{WebhookRequest, options};
use crate::endpoints::request::Request;
use crate::endpoints::route::Target;
use crate::objects::rest::UpdateScope;

impl AdmissionChain {
    /// Runs admission on a body posted to a subresource.
    pub(crate) async fn admit_subresource_create(
        &self,
        request: &Request,
        target: &Target,
        body: &mut Value,
        dry_run: bool,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let options = options("CreateOptions", dry_run);
        let policies =
            self.policy_admission_with_options(target, &request.user, "CREATE", options.clone()).await?;
        let webhooks = self.webhook_request(target, Operation::Create, &request.user, options).await?;
        self.run_subresource_admission(&policies, webhooks, body, warnings).await
    }

    /// Runs admission on a CONNECT request with the given options.
    pub(crate) async fn admit_connection(
        &self,
        request: &Request,
        target: &Target,
        kind: &str,
        fields: Value,
    ) -> Result<(), Status> {
        let policies =
            self.policy_admission_with_options(target, &request.user, "CONNECT", Value::Null).await?;
        let webhooks = self.webhook_request(target, Operation::Connect, &request.user, Value::Null).await?;
        let mut connection = fields;
        connection["kind"] = kind.into();
        connection["apiVersion"] = "v1".into();
        // Warnings cannot be delivered over an upgraded connection.
        self.run_subresource_admission(&policies, webhooks, &mut connection, &mut Vec::new()).await
    }

    async fn run_subresource_admission(
        &self,
        policies: &PolicyAdmission<'_>,
        webhooks: Option<WebhookRequest<'_>>,
        body: &mut Value,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let mut reinvocation = ReinvocationContext::default();
        policies.mutate(self, UpdateScope::Main, body, None, &mut reinvocation).await?;
        if let Some(webhooks) = &webhooks
            && webhooks.mutate(self, body, &Value::Null, warnings).await?
        {
            reinvocation.record_mutation();
        }
        reinvocation.begin_reinvocation();
        policies.mutate(self, UpdateScope::Main, body, None, &mut reinvocation).await?;
        policies.validate(self, body, None, warnings).await?;
        match webhooks {
            Some(webhooks) => {
                webhooks.validate(self, body, &Value::Null, &mut None, warnings).await.map(drop)
            }
            None => Ok(()),
        }
    }
}
