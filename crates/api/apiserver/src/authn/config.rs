//! The file of `--authentication-config` (upstream: `k8s.io/apiserver/pkg/apis/apiserver`).

use futures::future::join_all;
use serde::Deserialize;
use serde_json::Value;

use super::oidc::{JwtAuthenticator, JwtSpec, require, require_unique};
use crate::settings::{SettingsFile, remove_nulls};

const API_VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1"];
const KIND: &str = "AuthenticationConfiguration";
const MAX_ISSUERS: usize = 64;

/// A validated AuthenticationConfiguration.
pub struct AuthenticationConfig {
    pub(super) jwt: Vec<JwtAuthenticator>,
    anonymous: Option<Anonymous>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a map")]
struct Spec {
    jwt: Vec<JwtSpec>,
    anonymous: Option<Anonymous>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a map")]
struct Anonymous {
    enabled: bool,
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map")]
struct Condition {
    path: String,
}

impl SettingsFile for AuthenticationConfig {
    const FLAG: &'static str = "authentication-config";

    fn parse(text: &str) -> Result<Self, String> {
        let mut documents = apimachinery::yaml::parse(text).map_err(|error| error.to_string())?;
        documents.retain(|document| !document.is_null());
        documents.iter_mut().for_each(remove_nulls);
        let Ok([Value::Object(mut fields)]) = <[Value; 1]>::try_from(documents) else {
            return Err(format!("expected one YAML document of kind {KIND}"));
        };
        for (field, valid) in [("kind", [KIND].as_slice()), ("apiVersion", &API_VERSIONS)] {
            let value = fields.remove(field).unwrap_or_else(|| "".into());
            let is_valid = valid.iter().any(|valid| value == *valid);
            require(is_valid, field, &format!("{value} is not supported: write {}", valid[0]))?;
        }
        let Spec { jwt, anonymous } =
            serde_path_to_error::deserialize(Value::Object(fields)).map_err(|error| error.to_string())?;
        require(jwt.len() <= MAX_ISSUERS, "jwt", &format!("list at most {MAX_ISSUERS} issuers"))?;
        require_unique("jwt", jwt.iter().map(|jwt| &jwt.issuer.url))?;
        require_unique("jwt", jwt.iter().map(|jwt| &jwt.issuer.discovery_url))?;
        require(
            anonymous.as_ref().is_none_or(|anonymous| anonymous.enabled || anonymous.conditions.is_empty()),
            "anonymous.conditions",
            "remove them, or set enabled: true",
        )?;
        let compile =
            |(index, spec)| JwtAuthenticator::new(spec).map_err(|error| format!("jwt[{index}].{error}"));
        Ok(Self { jwt: jwt.into_iter().enumerate().map(compile).collect::<Result<_, _>>()?, anonymous })
    }
}

impl AuthenticationConfig {
    /// Fetches the keys of every issuer, and returns a message for each failure.
    pub async fn check_issuers(&self) -> Vec<String> {
        let results = join_all(self.jwt.iter().map(|jwt| jwt.issuer.fetch_keys())).await;
        results.into_iter().filter_map(Result::err).collect()
    }

    pub(super) fn allows_anonymous(&self, path: &str) -> bool {
        self.anonymous.as_ref().is_none_or(|Anonymous { enabled, conditions }| {
            *enabled && (conditions.is_empty() || conditions.iter().any(|condition| condition.path == path))
        })
    }
}
