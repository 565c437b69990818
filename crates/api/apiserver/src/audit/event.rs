//! `audit.k8s.io/v1` Event.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue};
use jiff::Timestamp;
use registry::rbac::Attributes;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::Received;
use super::policy::{Level, Stage};
use crate::endpoints::origin::Origin;
use crate::user::UserInfo;

pub(super) const API_VERSION: &str = "audit.k8s.io/v1";
/// The limit for the user agent (upstream: `maxUserAgentLength`), and for names that are not validated yet.
const MAX_TEXT_BYTES: usize = 1024;

/// The fields of an event, in upstream's order.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Event {
    kind: &'static str,
    api_version: &'static str,
    level: Level,
    #[serde(rename = "auditID")]
    audit_id: String,
    stage: Stage,
    #[serde(rename = "requestURI")]
    request_uri: String,
    verb: String,
    user: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) impersonated_user: Option<Value>,
    #[serde(rename = "sourceIPs")]
    source_ips: Vec<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_agent: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    object_ref: BTreeMap<&'static str, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) response_status: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) request_object: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) response_object: Option<Box<RawValue>>,
    request_received_timestamp: String,
    stage_timestamp: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) annotations: BTreeMap<String, String>,
}

impl Event {
    pub(super) fn new(
        request: &Received<'_>,
        attributes: &Attributes<'_>,
        level: Level,
        id: &HeaderValue,
        now: Timestamp,
    ) -> Self {
        let (uri, headers) = (request.uri, &request.parts.headers);
        let text = |value: &HeaderValue| truncate(&String::from_utf8_lossy(value.as_bytes()));
        Self {
            kind: "Event",
            api_version: API_VERSION,
            level,
            audit_id: text(id),
            stage: Stage::RequestReceived,
            request_uri: uri.path_and_query().map(ToString::to_string).unwrap_or_default(),
            verb: attributes.verb.to_owned(),
            user: request.user.map_or_else(|| json!({}), UserInfo::to_json),
            impersonated_user: None,
            source_ips: source_ips(headers, request.origin),
            user_agent: headers.get(USER_AGENT).map(text),
            object_ref: object_ref(attributes, uri.path()),
            response_status: None,
            request_object: None,
            response_object: None,
            request_received_timestamp: format!("{now:.6}"),
            stage_timestamp: String::new(),
            annotations: BTreeMap::new(),
        }
    }

    /// Completes `objectRef` from the request's object. The path of a create has no name.
    pub(super) fn refer_to(&mut self, object: &Value) {
        for field in ["name", "uid", "resourceVersion"] {
            if let Some(text) = object["metadata"][field].as_str().filter(|text| !text.is_empty()) {
                self.object_ref.entry(field).or_insert_with(|| truncate(text));
            }
        }
    }

    /// Returns the line for a stage.
    pub(super) fn encode(&mut self, stage: Stage, now: Timestamp) -> Vec<u8> {
        self.stage = stage;
        self.stage_timestamp = match stage {
            Stage::RequestReceived => self.request_received_timestamp.clone(),
            _ => format!("{now:.6}"),
        };
        let mut line = serde_json::to_vec(self).expect("an event always serializes");
        line.push(b'\n');
        line
    }
}

fn truncate(text: &str) -> String {
    let suffix = if text.len() > MAX_TEXT_BYTES { "...TRUNCATED" } else { "" };
    [&text[..text.floor_char_boundary(MAX_TEXT_BYTES)], suffix].concat()
}

fn object_ref(request: &Attributes<'_>, path: &str) -> BTreeMap<&'static str, String> {
    let mut segments = path.split('/').filter(|segment| !segment.is_empty());
    let version =
        segments.nth(if request.group.is_empty() { 1 } else { 2 }).filter(|_| request.path.is_none());
    let fields = [
        ("resource", request.resource),
        ("namespace", request.namespace),
        ("name", request.name),
        ("apiGroup", request.group),
        ("apiVersion", version.unwrap_or_default()),
        ("subresource", request.subresource),
    ];
    fields
        .into_iter()
        .filter(|(_, text)| !text.is_empty())
        .map(|(field, text)| (field, truncate(text)))
        .collect()
}

/// Returns the addresses in proxy headers, followed by those of the connection (upstream: `utilnet.SourceIPs`).
fn source_ips(headers: &HeaderMap, origin: &Origin) -> Vec<IpAddr> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut ips: Vec<IpAddr> =
        header("x-forwarded-for").split(',').filter_map(|ip| ip.trim().parse().ok()).collect();
    ips.extend(header("x-real-ip").parse::<IpAddr>().ok().filter(|ip| !ips.contains(ip)));
    match origin {
        Origin::Process => ips.push(Ipv4Addr::LOCALHOST.into()),
        Origin::Connection(connection) => ips.extend(connection.source_ips.get().into_iter().flatten()),
    }
    ips.dedup();
    ips
}
