//! The routers that keep a restricted path from being reached through another route of its host.
//!
//! **Invariant: a guard affects only the hosts that its namespace serves.**

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress};
use plan_core::World;
use plan_core::objects::name;
use plan_core::world::to_value;
use registry::ingress::{Options, covers, is_host_name};
use serde_json::json;

use super::matchers::{MAX_PRECEDENCE, Matcher, OWN_ENTRY_POINT, Rank, host_matcher};
use super::{OwnHosts, Routes, paths};
use crate::coverage::hosts;

/// A dot segment beside an encoded slash. Traefik resolves the others before it routes, and has decoded `%2E`.
const HIDDEN_DOT_SEGMENT: &str = "PathRegexp(`(/|%2F)[.][.]?%2F|%2F[.][.]?(/|$)`)";

/// Returns the guards of a namespace with these served Ingresses, unless it needs none.
pub(crate) fn of_namespace(world: &World, namespace: &str, served: &[&Ingress]) -> Option<Routes> {
    let mut guards = Guards { namespace, routes: Routes::default(), restrictions: Vec::new() };
    for ingress in served {
        let has_default = ingress.spec.as_ref().is_some_and(|spec| spec.default_backend.is_some());
        let routed =
            BTreeSet::from_iter(paths(ingress).map(|(host, _)| host).chain(has_default.then_some("")));
        guards.restrictions.push((routed, Options::of(&to_value(*ingress))));
    }
    for ingress in world.ingresses.in_namespace(namespace) {
        if served.iter().all(|one| one.metadata.name != ingress.metadata.name) {
            guards.close_paths(ingress, served);
        }
    }
    let own_hosts = BTreeSet::from_iter(served.iter().flat_map(|ingress| hosts(ingress)));
    for host in own_hosts.into_iter().chain([""]) {
        guards.refuse_dot_segments(host);
    }
    (!guards.routes.routers.is_empty()).then_some(guards.routes)
}

struct Guards<'w> {
    namespace: &'w str,
    routes: Routes,
    /// The hosts of each Ingress's rules, with its options. The empty host stands for all.
    restrictions: Vec<(BTreeSet<&'w str>, Options)>,
}

impl<'w> Guards<'w> {
    /// Closes the paths of a restricted Ingress that is refused or has another class. Their requests would otherwise
    /// reach a shorter, public path, which usually has the same backend.
    fn close_paths(&mut self, ingress: &'w Ingress, served: &[&Ingress]) {
        let mut options = Options::of(&to_value(ingress));
        if !options.is_restricted() {
            return;
        }
        let mut closed = BTreeSet::new();
        for (index, (host, path)) in paths(ingress).enumerate() {
            if !falls_through(host, path, served) {
                continue;
            }
            closed.insert(host);
            let Matcher { rank, precedence, rule, .. } = Matcher::new(host, Some(path), &options);
            let id = format!("{}_{index}", name(&ingress.metadata).replace('.', "__"));
            self.forbid(&id, &rule, rank.priority(precedence + OWN_ENTRY_POINT));
            let own = if host.is_empty() { OwnHosts::of(served).matcher } else { String::new() };
            if !own.is_empty() {
                let priority = Rank::OwnHosts.priority(precedence + OWN_ENTRY_POINT);
                self.forbid(&format!("{id}_own"), &format!("{rule} && ({own})"), priority);
            }
        }
        options.denials.push("it is not served".to_owned());
        self.restrictions.push((closed, options));
    }

    /// Refuses requests such as `/x/..%2Fadmin` on a host whose paths differ in their restrictions.
    fn refuse_dot_segments(&mut self, host: &str) {
        let applies = |other: &&str| other.is_empty() || (!host.is_empty() && covers(other, host));
        let mut all = self.restrictions.iter().filter(|(hosts, _)| hosts.iter().any(applies));
        let Some((_, first)) = all.next() else { return };
        if all.all(|(_, other)| other.has_same_restriction(first)) {
            return;
        }
        let id = format!("_{}", host.replace(['.', '*'], "_"));
        if host.is_empty() {
            self.forbid(&id, HIDDEN_DOT_SEGMENT, Rank::AnyHost.priority(MAX_PRECEDENCE));
        } else {
            self.forbid(
                &id,
                &format!("{HIDDEN_DOT_SEGMENT} && {}", host_matcher(host)),
                Rank::Guard.priority(0),
            );
        }
    }

    fn forbid(&mut self, id: &str, rule: &str, priority: usize) {
        let router = json!({"entryPoints": ["http", "https"], "middlewares": ["forbidden"], "rule": rule,
            "priority": priority, "service": "noop@internal"});
        // No other router's name starts with a hyphen.
        self.routes.routers.insert(format!("-{}_{id}", self.namespace), router);
    }
}

/// Returns whether the served Ingresses have a path's host, but not the path itself.
fn falls_through(host: &str, path: &HTTPIngressPath, served: &[&Ingress]) -> bool {
    let served_paths = || served.iter().flat_map(|ingress| paths(ingress));
    let is_own = match host {
        "" => !served.is_empty(),
        _ => is_host_name(host) && served.iter().flat_map(|one| hosts(one)).any(|own| covers(own, host)),
    };
    // An exact path does not serve the paths below it.
    let is_same = |(other_host, other): (&str, &HTTPIngressPath)| {
        other_host == host
            && other.path == path.path
            && (other.path_type != "Exact" || path.path_type == "Exact")
    };
    is_own && !served_paths().any(is_same)
}
