//! Kinds that are looked at when somebody asks, and not stored: what nodes and pods use (metrics.k8s.io), and how the
//! control plane's parts are.

use std::borrow::Cow;

use jiff::Timestamp;
use serde_json::Value;

use super::{node, pod};
use crate::kind::{Column, Kind, Scope, Strategy, kind};
use crate::print;
use crate::value::text;

/// A kind that is measured, and what it is measured of.
pub struct MetricsKind {
    /// Its names.
    pub kind: Kind,
    /// Whose figures they are.
    pub source: MetricsSource,
}

/// What is looked at.
#[derive(Clone, Copy)]
pub enum MetricsSource {
    /// What objects of this kind use.
    Usage(&'static Kind),
    /// How the parts of the control plane are.
    Components,
}

const fn metrics_kind(names: [&'static str; 3], scope: Scope, source: &'static Kind) -> MetricsKind {
    let kind = Kind { ephemeral: true, ..kind("metrics.k8s.io", "v1beta1", names, scope, &Unstored) };
    MetricsKind { kind, source: MetricsSource::Usage(source) }
}

/// Upstream has given it up, and serves it still.
const COMPONENT_STATUS: Kind = Kind {
    ephemeral: true,
    short_names: &["cs"],
    ..kind("", "v1", ["ComponentStatus", "componentstatuses", "componentstatus"], Scope::Cluster, &Components)
};

/// Every kind that is measured and not stored.
pub static METRICS_KINDS: &[MetricsKind] = &[
    metrics_kind(["NodeMetrics", "nodes", ""], Scope::Cluster, &node::KIND),
    metrics_kind(["PodMetrics", "pods", ""], Scope::Namespaced, &pod::KIND),
    MetricsKind { kind: COMPONENT_STATUS, source: MetricsSource::Components },
];

/// There are no rules for what is never stored.
struct Unstored;

impl Strategy for Unstored {}

struct Components;

const COLUMNS: &[Column] = &[
    print::NAME,
    print::column("Status", "string", "Whether it is well."),
    print::column("Message", "string", "What it says."),
    print::column("Error", "string", "What it lacks."),
];

impl Strategy for Components {
    fn deprecation(&self) -> Option<Cow<'static, str>> {
        Some("v1 ComponentStatus is deprecated in v1.19+".into())
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn row(&self, object: &Value, _now: Timestamp) -> Vec<Value> {
        let condition = &object["conditions"][0];
        let status = if condition["status"] == "True" { "Healthy" } else { "Unhealthy" };
        vec![
            print::name(object),
            status.into(),
            text(&condition["message"]).into(),
            text(&condition["error"]).into(),
        ]
    }
}
