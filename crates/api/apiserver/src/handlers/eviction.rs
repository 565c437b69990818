//! POST to `/eviction`: a delete that a PodDisruptionBudget can reject. The rules are in `registry::eviction`.

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use http::StatusCode;
use registry::Subresource;
use registry::eviction::{self, Verdict};
use registry::nodes::Operation;
use serde_json::{Value, json};

use super::delete;
use crate::api::ApiServer;
use crate::endpoints::content;
use crate::endpoints::options::{DeleteOptions, WriteOptions};
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::objects::codec;
use crate::objects::ownership::Author;
use crate::objects::rest::{self, UpdateScope};
use crate::writer::Update;

/// The maximum number of attempts before a conflict is returned to the client (upstream: `EvictionsRetry`).
const MAX_ATTEMPTS: usize = 20;
/// The `Retry-After` value when the attempts are exhausted, in seconds.
const RETRY_AFTER_SECONDS: u64 = 10;

pub(crate) async fn eviction(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let write = WriteOptions::from_request(request)?;
    let mut warnings = Vec::new();
    let mut eviction =
        content::decode(request, "policy/v1", "Eviction", write.field_validation, &mut warnings)?;
    if eviction.name() != target.name {
        return Err(Status::bad_request("name in URL does not match name in Eviction object"));
    }
    let mut options = DeleteOptions::from_json(&eviction["deleteOptions"])?;
    options.dry_run |= write.dry_run;
    options.evicted_by = Some(request.user.clone());
    api.admission().restrict_node_deletion(&request.user, target, Operation::Create, &options).await?;
    api.admission()
        .admit_subresource_create(request, target, &mut eviction, options.dry_run, &mut warnings)
        .await?;
    evict(api, target, &options).await?;
    let success =
        json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    Ok(respond::with_warnings(respond::json_value(StatusCode::CREATED, &success), &warnings))
}

async fn evict(api: &ApiServer, target: &Target, options: &DeleteOptions) -> Result<(), Status> {
    let has_version_precondition = options.resource_version.is_some();
    for _ in 0..MAX_ATTEMPTS {
        let object = codec::decode(&api.storage().read(target).await?)?;
        // Check preconditions first, so that a rejected eviction does not consume the budget.
        rest::check_delete_preconditions(target, &object, options)?;
        let pin_version = || DeleteOptions {
            resource_version: Some(object.resource_version().to_owned()),
            ..options.clone()
        };
        let (guarded, budget) = match check_budgets(api, target, &object).await? {
            Verdict::Unprotected | Verdict::IgnoreBudget { require_unchanged: false } => (None, None),
            Verdict::IgnoreBudget { require_unchanged: true } => (Some(pin_version()), None),
            Verdict::Unhealthy(budget) => (Some(pin_version()), Some(budget)),
            Verdict::DecrementBudget(budget) => match decrement_budget(api, target, options, &budget).await {
                // The budget was deleted concurrently: look up the matching budget again.
                Err(status) if status.reason == "NotFound" => continue,
                decremented => {
                    decremented?;
                    (None, None)
                }
            },
        };
        let options = guarded.as_ref().filter(|_| !has_version_precondition).unwrap_or(options);
        match delete::delete_with_hook(api, target, options, eviction::set_disruption_target, &mut Vec::new())
            .await
        {
            Err(status) if status.reason == "Conflict" && guarded.is_some() && !has_version_precondition => {
                if let Some(budget) = budget {
                    return Err(eviction::still_processing_error(&budget));
                }
            }
            result => return result.map(drop),
        }
    }
    Err(Status::stale(&target.kind.resource(), &target.name))
}

async fn check_budgets(api: &ApiServer, target: &Target, object: &Value) -> Result<Verdict, Status> {
    if let Some(verdict) = eviction::can_ignore_pdb(object) {
        return Ok(verdict);
    }
    let prefix = registry::namespace_prefix(eviction::pdb_kind(), &target.namespace);
    eviction::evaluate(object, api.reader().list_objects(&prefix).await?.iter().map(AsRef::as_ref))
}

/// Decrements the budget's allowed disruptions, guarded by its resourceVersion so that none is used twice.
async fn decrement_budget(
    api: &ApiServer,
    target: &Target,
    options: &DeleteOptions,
    budget: &str,
) -> Result<(), Status> {
    let budget_target = Target {
        kind: eviction::pdb_kind(),
        namespace: target.namespace.clone(),
        name: budget.to_owned(),
        subresource: Some(Subresource::Status),
    };
    let (author, warnings) = (&Author::Server, &mut Vec::new());
    let update = Update {
        target: &budget_target,
        scope: UpdateScope::Status,
        dry_run: options.dry_run,
        author,
        warnings,
    };
    let decrement = |old: &Value, _: &mut Vec<String>| {
        eviction::check_and_decrement(old, &target.name, api.clock().now())
    };
    match api.writer().update(update, decrement).await {
        Err(status) if status.reason == "Conflict" => {
            let message = format!("couldn't update PodDisruptionBudget {budget:?} due to conflicts");
            let status = Status::new(504, "Timeout", format!("Timeout: {message}"));
            Err(respond::with_retry_after(status, RETRY_AFTER_SECONDS))
        }
        result => result.map(drop),
    }
}
