//! The field `claimMappings`, which derives a user from a token's claims.

use apimachinery::names;
use serde::Deserialize;
use serde_json::Value;

use super::expression::{Expression, Variable};
use super::rules::Rules;
use super::{require, require_unique};
use crate::user::{CREDENTIAL_ID, UserInfo};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a map")]
pub(super) struct MappingsSpec {
    username: SourceSpec,
    groups: SourceSpec,
    uid: SourceSpec,
    extra: Vec<ExtraSpec>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a map")]
struct SourceSpec {
    claim: String,
    prefix: Option<String>,
    expression: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "a map")]
struct ExtraSpec {
    key: String,
    value_expression: String,
}

/// The sources of a user's attributes.
pub(super) struct Mappings {
    username: Source,
    groups: Option<Source>,
    uid: Option<Source>,
    extra: Vec<(String, Source)>,
}

impl Mappings {
    pub(super) fn new(spec: MappingsSpec, rules: &Rules) -> Result<Self, String> {
        require(spec.uid.prefix.is_none(), "uid.prefix", "a uid has no prefix: remove it")?;
        for (field, source) in [("username.prefix", &spec.username), ("groups.prefix", &spec.groups)] {
            let is_valid = source.claim.is_empty() || source.prefix.is_some();
            require(is_valid, field, r#"a claim needs a prefix: write one like "oidc:", or "" for none"#)?;
        }
        require_unique("extra", spec.extra.iter().map(|extra| &extra.key))?;
        let mut extra = Vec::new();
        for (index, ExtraSpec { key, value_expression }) in spec.extra.into_iter().enumerate() {
            let fix = format!(
                "{key:?} is invalid: write a lowercase key in your own domain, like example.com/team"
            );
            require(is_extra_key(&key), &format!("extra[{index}].key"), &fix)?;
            let field = format!("extra[{index}].valueExpression");
            extra.push((
                key,
                Source::Expression(Expression::compile(&field, value_expression, Variable::Claims)?),
            ));
        }
        let username = Source::new("username", spec.username)?.ok_or("username: set claim or expression")?;
        if let Some(expression) = username.expression().filter(|expression| expression.selects_claim("email"))
        {
            let others =
                extra.iter().filter_map(|(_, source)| source.expression()).chain(rules.claim_expressions());
            require(
                others.chain([expression]).any(|expression| expression.selects_claim("email_verified")),
                "username.expression",
                "claims.email may be unverified: add the claim validation rule claims.?email_verified.orValue(true) == true",
            )?;
        }
        Ok(Self {
            username,
            groups: Source::new("groups", spec.groups)?,
            uid: Source::new("uid", spec.uid)?,
            extra,
        })
    }

    pub(super) fn user(&self, claims: &Value) -> Result<UserInfo, String> {
        if matches!(&self.username, Source::Claim { name, .. } if name == "email")
            && claims.get("email_verified").is_some_and(|verified| *verified != true)
        {
            return Err("the email address is not verified".to_owned());
        }
        let name = self.username.string(claims)?;
        if name == self.username.prefix() {
            return Err("the username is empty".to_owned());
        }
        let mut user = UserInfo { name, ..UserInfo::default() };
        if let Some(groups) = &self.groups {
            user.groups = groups.strings(claims)?;
        }
        if let Some(uid) = &self.uid {
            user.uid = uid.string(claims)?;
        }
        if let Some(id) = claims["jti"].as_str().filter(|id| !id.is_empty()) {
            user.extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, source) in &self.extra {
            user.extra.insert(key.clone(), source.strings(claims)?);
        }
        user.extra.retain(|_, values| !values.is_empty());
        Ok(user)
    }
}

/// Returns whether `key` is a lowercase path below a domain that Kubernetes does not reserve.
fn is_extra_key(key: &str) -> bool {
    let Some((domain, path)) = key.split_once('/') else { return false };
    let is_path_character =
        |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "/-._~%!$&'()*+,;=:".contains(c);
    names::dns1123_subdomain(domain).is_ok()
        && ![".k8s.io", ".kubernetes.io"].iter().any(|reserved| format!(".{domain}").ends_with(reserved))
        && !path.is_empty()
        && path.chars().all(is_path_character)
}

enum Source {
    Claim { name: String, prefix: String },
    Expression(Expression),
}

impl Source {
    fn new(
        field: &str,
        SourceSpec { claim, prefix, expression }: SourceSpec,
    ) -> Result<Option<Self>, String> {
        if expression.is_empty() {
            return Ok(
                (!claim.is_empty()).then(|| Self::Claim { name: claim, prefix: prefix.unwrap_or_default() })
            );
        }
        require(
            claim.is_empty() && prefix.is_none(),
            field,
            "remove claim and prefix, or remove expression",
        )?;
        Ok(Some(Self::Expression(Expression::compile(
            &format!("{field}.expression"),
            expression,
            Variable::Claims,
        )?)))
    }

    fn expression(&self) -> Option<&Expression> {
        if let Self::Expression(expression) = self { Some(expression) } else { None }
    }

    fn prefix(&self) -> &str {
        if let Self::Claim { prefix, .. } = self { prefix } else { "" }
    }

    fn value(&self, claims: &Value) -> Result<Value, String> {
        match self {
            Self::Claim { name, .. } if claims[name].is_null() && !claims["_claim_names"][name].is_null() => {
                Err(format!(
                    "the claim {name} is distributed: configure the provider to include it in the token"
                ))
            }
            Self::Claim { name, .. } => Ok(claims[name].clone()),
            Self::Expression(expression) => expression.evaluate(claims),
        }
    }

    fn string(&self, claims: &Value) -> Result<String, String> {
        self.add_prefix(&self.value(claims)?)
    }

    /// Accepts a string, a list of strings or null, and omits empty strings.
    fn strings(&self, claims: &Value) -> Result<Vec<String>, String> {
        let values = match self.value(claims)? {
            Value::Null => Vec::new(),
            Value::Array(values) => values,
            single => vec![single],
        };
        values.iter().filter(|value| **value != "").map(|value| self.add_prefix(value)).collect()
    }

    fn add_prefix(&self, value: &Value) -> Result<String, String> {
        match (value, self) {
            (Value::String(text), _) => Ok(format!("{}{text}", self.prefix())),
            (_, Self::Claim { name, .. }) => Err(format!("the claim {name} is missing or not a string")),
            (_, Self::Expression(expression)) => {
                Err(format!("the result of {:?} is not a string", expression.text))
            }
        }
    }
}
