//! `describe networkpolicy`.

use apimachinery::meta::ObjectExt;
use apimachinery::time;
use serde_json::Value;

use super::common::{Lines, items, joined, non_empty_or, text_at};
use super::set::selector;

pub(super) fn write(lines: &mut Lines, policy: &Value) {
    lines.field(0, "Name", policy.name());
    lines.field(0, "Namespace", policy.namespace());
    let created = text_at(policy, "/metadata/creationTimestamp");
    let formatted =
        time::parse(&created).map(|timestamp| timestamp.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string());
    lines.field(0, "Created on", formatted.unwrap_or(created));
    lines.labels(0, "Labels", policy.meta_map("labels"));
    lines.annotations(0, policy);
    let spec = &policy["spec"];
    lines.line(0, "Spec:");
    let all_pods_text = "<none> (Allowing the specific traffic to all pods in this namespace)";
    lines.line(1, format!("PodSelector:     {}", format_selector(&spec["podSelector"], all_pods_text)));
    let types = items(policy, "/spec/policyTypes");
    for (direction, kind, peers, title, relation) in
        [("ingress", "Ingress", "/from", "From", "source"), ("egress", "Egress", "/to", "To", "destination")]
    {
        if !types.iter().any(|policy_type| policy_type == kind) {
            lines.line(1, format!("Not affecting {direction} traffic"));
            continue;
        }
        lines.line(1, format!("Allowing {direction} traffic:"));
        let rules = items(spec, &format!("/{direction}"));
        if rules.is_empty() {
            lines.line(2, format!("<none> (Selected pods are isolated for {direction} connectivity)"));
        }
        for (i, rule) in rules.iter().enumerate() {
            if i > 0 {
                lines.line(2, "----------");
            }
            write_ports(lines, items(rule, "/ports"));
            if items(rule, peers).is_empty() {
                lines.line(2, format!("{title}: <any> (traffic not restricted by {relation})"));
            }
            for peer in items(rule, peers) {
                lines.line(2, format!("{title}:"));
                write_peer(lines, peer);
            }
        }
    }
    lines.line(1, format!("Policy Types: {}", joined(types, ", ")));
}

fn write_ports(lines: &mut Lines, ports: &[Value]) {
    if ports.is_empty() {
        lines.line(2, "To Port: <any> (traffic allowed to all ports)");
    }
    for port in ports {
        let (first, last) = (non_empty_or(text_at(port, "/port"), "<nil>"), text_at(port, "/endPort"));
        let protocol = non_empty_or(text_at(port, "/protocol"), "TCP");
        lines.line(
            2,
            match last.as_str() {
                "" => format!("To Port: {first}/{protocol}"),
                last => format!("To Port Range: {first}-{last}/{protocol}"),
            },
        );
    }
}

fn write_peer(lines: &mut Lines, peer: &Value) {
    for (title, field) in [("NamespaceSelector", "namespaceSelector"), ("PodSelector", "podSelector")] {
        if !peer[field].is_null() {
            lines.line(3, format!("{title}: {}", format_selector(&peer[field], "<none>")));
        }
    }
    if !peer["ipBlock"].is_null() {
        lines.line(3, "IPBlock:");
        lines.line(4, format!("CIDR: {}", text_at(peer, "/ipBlock/cidr")));
        lines.line(4, format!("Except: {}", joined(items(peer, "/ipBlock/except"), ", ")));
    }
}

fn format_selector(value: &Value, if_empty: &str) -> String {
    let text = selector(value);
    if text.is_empty() || text == "<none>" { if_empty.to_owned() } else { text }
}
