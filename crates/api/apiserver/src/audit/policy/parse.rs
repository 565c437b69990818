//! Parses and validates a Policy file.

use apimachinery::{names, yaml};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use super::{Policy, Rule, Stage};
use crate::audit::event::API_VERSION;
use crate::settings::{SettingsFile, remove_nulls};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "a Policy")]
struct Document {
    api_version: String,
    kind: String,
    #[serde(rename = "metadata")]
    _metadata: IgnoredAny,
    rules: Vec<Value>,
    omit_stages: Vec<Stage>,
    omit_managed_fields: bool,
}

impl SettingsFile for Policy {
    const FLAG: &'static str = "audit-policy-file";

    fn parse(text: &str) -> Result<Self, String> {
        let mut documents = yaml::parse(text).map_err(|error| error.to_string())?;
        documents.retain(|document| !document.is_null());
        let [document] = &mut documents[..] else {
            return Err(format!("found {} documents: write one Policy of {API_VERSION}", documents.len()));
        };
        remove_nulls(document);
        let Document { api_version, kind, rules, omit_stages, omit_managed_fields, .. } = decode(document)?;
        if (api_version.as_str(), kind.as_str()) != (API_VERSION, "Policy") {
            return Err(format!(
                "apiVersion and kind are {api_version:?} and {kind:?}: write {API_VERSION} and Policy"
            ));
        }
        if rules.is_empty() {
            return Err("rules is empty: add a rule; `level: None` records nothing".to_owned());
        }
        let parse_rule = |(index, rule)| {
            let mut rule =
                decode(rule).and_then(validate).map_err(|error| format!("rules[{index}]: {error}"))?;
            rule.omit_stages.extend(&omit_stages);
            rule.omit_managed_fields.get_or_insert(omit_managed_fields);
            Ok(rule)
        };
        Ok(Self { rules: rules.iter().enumerate().map(parse_rule).collect::<Result<_, String>>()? })
    }
}

/// Decodes a struct whose fields are all optional, and names the invalid one.
fn decode<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    for (name, field) in value.as_object().into_iter().flatten() {
        T::deserialize(&json!({name: field})).map_err(|error| format!("{name}: {error}"))?;
    }
    T::deserialize(value).map_err(|error| error.to_string())
}

fn validate(rule: Rule) -> Result<Rule, String> {
    if rule.level.is_none() {
        return Err("level is missing: write None, Metadata, Request or RequestResponse".to_owned());
    }
    if rule.is_for_resources() && !rule.non_resource_urls.is_empty() {
        return Err(
            "nonResourceURLs cannot be combined with resources or namespaces: write two rules".to_owned()
        );
    }
    for url in rule.non_resource_urls.iter().filter(|url| *url != "*") {
        if !url.starts_with('/') || url.strip_suffix('*').unwrap_or(url).contains('*') {
            return Err(format!("nonResourceURLs has {url:?}: start it with /, and use * only at the end"));
        }
    }
    for (index, entry) in rule.resources.iter().enumerate() {
        let group = entry.group.as_str();
        if !matches!(group, "" | "*") && names::dns1123_subdomain(group).is_err() {
            return Err(format!(
                "resources[{index}].group is {group:?}: write a group without a version, like apps"
            ));
        }
        if entry.resources.is_empty() && !entry.resource_names.is_empty() {
            return Err(format!("resources[{index}] has resourceNames without resources: add the resources"));
        }
    }
    Ok(rule)
}
