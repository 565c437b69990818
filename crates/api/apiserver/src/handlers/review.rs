//! Token and access reviews, which are evaluated on POST and never stored.

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use http::{Method, StatusCode};
use registry::nodes;
use registry::reviews::{self, ReviewType};
use serde_json::{Value, json};

use super::binding;
use crate::api::ApiServer;
use crate::authn;
use crate::endpoints::content;
use crate::endpoints::options::WriteOptions;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::user::UserInfo;

pub(crate) async fn review(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    review_kind: ReviewType,
) -> Result<ApiResponse, Status> {
    if request.method != Method::POST || !target.name.is_empty() {
        return Err(Status::method_not_allowed());
    }
    if review_kind == ReviewType::Binding {
        return binding::binding(api, request, target).await;
    }
    let options = WriteOptions::from_request(request)?;
    let mut warnings = Vec::new();
    let mut review = content::decode_kind(request, target.kind, options.field_validation, &mut warnings)?;
    crate::writer::check_namespace(target, &review)?;
    reviews::check(target.kind, review_kind, &review, &target.namespace)?;
    review["status"] = review_status(api, request, review_kind, &review["spec"]).await?;
    if !target.namespace.is_empty() {
        review.meta_mut().insert("namespace".to_owned(), target.namespace.clone().into());
    }
    Ok(respond::with_warnings(respond::json_value(StatusCode::CREATED, &review), &warnings))
}

async fn review_status(
    api: &ApiServer,
    request: &Request,
    review_kind: ReviewType,
    spec: &Value,
) -> Result<Value, Status> {
    match review_kind {
        ReviewType::Binding => unreachable!("bindings are handled before reviews"),
        ReviewType::SelfSubject => Ok(json!({"userInfo": request.user.to_json()})),
        ReviewType::Token => review_token(api, spec).await,
        ReviewType::SelfSubjectAccess => review_access(api, &request.user, spec).await,
        ReviewType::SubjectAccess => review_access(api, &UserInfo::from_review(spec), spec).await,
        ReviewType::SelfSubjectRules => {
            let namespace = spec["namespace"].as_str().unwrap_or_default();
            let policy = api.authorizer().policy().await?;
            let mut resolved = policy.rules_for(request.user.subject(), namespace);
            if nodes::node_identity(request.user.subject()).is_some() {
                resolved.errors.insert(0, nodes::RULE_RESOLUTION_ERROR.to_owned());
                resolved.incomplete = true;
            }
            Ok(reviews::rules_review_status(&resolved))
        }
    }
}

async fn review_access(api: &ApiServer, user: &UserInfo, spec: &Value) -> Result<Value, Status> {
    let fields = reviews::field_requirements(spec);
    let attributes = reviews::attributes(spec, &fields);
    Ok(reviews::access_review_status(&api.authorizer().decide(user, &attributes).await?))
}

async fn review_token(api: &ApiServer, spec: &Value) -> Result<Value, Status> {
    let mut audiences: Vec<&str> =
        spec["audiences"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if audiences.is_empty() {
        audiences.push(authn::ISSUER);
    }
    let token = spec["token"].as_str().unwrap_or_default();
    Ok(match api.authenticator().verify(token, &audiences).await? {
        Ok(verified) => {
            json!({"authenticated": true, "user": verified.user.to_json(), "audiences": verified.audiences})
        }
        Err(reason) => json!({"user": {}, "error": reason}),
    })
}
