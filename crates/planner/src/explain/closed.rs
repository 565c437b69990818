//! Who may not connect to whom: what NetworkPolicies do, and which of them keep somebody away from a pod.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Event, Node, Pod};

use super::{CHECK_NAME, Cause, Walk, message, moment, show_pod_labels};
use crate::network_policy::failures::{self, NOT_PROGRAMMED, PROGRAMMED};
use crate::network_policy::{Direction, Policy, Rule, is_selectable, list, rule_in_words};
use crate::objects::name;
use crate::pods::{is_terminal, node_name};
use crate::world::Key;

/// So many rules are told of a pod; the rest is the policies' to tell.
const MOST_RULES: usize = 3;
/// So many pods are named.
const MOST_PODS: usize = 5;
/// The number of rules shown per direction of a policy.
const MAX_POLICY_RULES: usize = 20;
/// A node repeats the event of a failed policy at least every 10 seconds, so an older one is obsolete.
const FAILURE_EVENT_TTL: SignedDuration = SignedDuration::from_mins(1);

impl Walk<'_> {
    /// What a policy does, and to whom.
    pub(super) fn network_policy(&self, ns: &str, policy_name: &str) -> Cause {
        let spoken = format!("networkpolicy/{policy_name}");
        let Some(object) = self.world.network_policies.get(ns, policy_name) else {
            return Cause::new(format!("{spoken} does not exist in namespace {ns}")).fix(CHECK_NAME);
        };
        let errors = self.programming_errors(ns, policy_name);
        if !errors.is_empty() {
            let causes = errors.iter().map(|(node, error)| unprogrammed("it", node, error));
            return Cause::new(format!("{spoken} is not in force")).because(causes);
        }
        let policy = Policy::of(object);
        let about = self.world.pods.in_namespace(ns).filter(|pod| policy.selects(pod) && !is_terminal(pod));
        let pods: Vec<&str> = about.map(|pod| name(&pod.metadata)).collect();
        let selector = policy.selector();
        if pods.is_empty() {
            let text = if selector.is_everything() {
                format!("{spoken} is for all pods of namespace {ns}, and there is none")
            } else {
                format!("{spoken} is for pods with {selector}, and there is none")
            };
            return Cause::new(text)
                .fix(show_pod_labels("if there should be, compare spec.podSelector with the labels", ns));
        }
        let named = if pods.len() > MOST_PODS {
            format!("{} and {} more", pods[..MOST_PODS].join(", "), pods.len() - MOST_PODS)
        } else {
            list(&pods, "and")
        };
        let who =
            if selector.is_everything() { "all pods".to_owned() } else { format!("pods with {selector}") };
        let note =
            |group: &str| if policy.is_empty_group(self.world, group) { " (there is none)" } else { "" };
        let ways = [Direction::Ingress, Direction::Egress].into_iter().filter_map(|way| {
            let rules: Vec<&Rule> = policy.rules(way)?.iter().collect();
            let said = allowed(&rules, way, MAX_POLICY_RULES, note);
            Some(Cause::well(match said {
                Some(said) => format!("they {said}, unless another policy allows more"),
                None if way == Direction::Ingress => "anybody may connect to them".to_owned(),
                None => "they may connect to anybody".to_owned(),
            }))
        });
        Cause::well(format!("{spoken} is for {who} of namespace {ns}: {named}")).because(ways)
    }

    /// Which policies keep somebody away from the pod, or the pod from somebody.
    pub(super) fn closed(&self, ns: &str, pod_name: &str) -> Vec<Cause> {
        let Some(pod) = self.world.pods.get(ns, pod_name) else { return Vec::new() };
        if !is_selectable(pod) || is_terminal(pod) {
            return Vec::new();
        }
        let policies = self.world.network_policies.in_namespace(ns);
        let policies: Vec<(Key, Policy)> =
            policies.map(|policy| (Key::of(&policy.metadata), Policy::of(policy))).collect();
        let ways = [Direction::Ingress, Direction::Egress].into_iter();
        let failed = policies.iter().filter(|(_, policy)| policy.selects(pod)).filter_map(|(key, _)| {
            let node = node_name(pod)?;
            let error = self.programming_errors(ns, &key.name).remove(node)?;
            Some(unprogrammed(&format!("networkpolicy/{}", key.name), node, error))
        });
        let failed: Vec<Cause> = failed.collect();
        if !failed.is_empty() {
            return failed;
        }
        ways.filter_map(|way| closed(pod, pod_name, &policies, way)).collect()
    }

    /// Returns the error of each node that could not program a policy, by node name.
    fn programming_errors(&self, ns: &str, policy_name: &str) -> BTreeMap<&str, &str> {
        let mut errors = BTreeMap::new();
        let failed = self.events.iter().filter(|event| event.reason.as_deref() == Some(NOT_PROGRAMMED));
        let failed = failed.filter(|event| event.involved_object.name.as_deref() == Some(policy_name));
        for node in failed.filter_map(reporting_node) {
            let latest = |reason| {
                let is_of_node = |event: &Event| reporting_node(event) == Some(node);
                self.event_that("NetworkPolicy", ns, policy_name, &[reason], is_of_node)
            };
            let Some(failure) = latest(NOT_PROGRAMMED) else { continue };
            let is_recent = moment(failure).is_some_and(|at| self.now.duration_since(at) < FAILURE_EVENT_TTL);
            if is_recent && moment(failure) > latest(PROGRAMMED).and_then(moment) {
                errors.insert(node, message(failure));
            }
        }
        let key = format!("{ns}/{policy_name}");
        for node in self.world.nodes.iter() {
            let listed = failures::of_node(node).filter(|(policy, _)| *policy == key);
            errors.extend(listed.map(|(_, error)| (name(&node.metadata), error)));
        }
        errors
    }
}

fn reporting_node(event: &Event) -> Option<&str> {
    event.source.as_ref()?.host.as_deref()
}

/// Explains each policy that the node could not program.
pub(super) fn unprogrammed_on(node: &Node) -> impl Iterator<Item = Cause> {
    failures::of_node(node)
        .map(|(policy, error)| unprogrammed(&format!("NetworkPolicy {policy}"), name(&node.metadata), error))
}

fn unprogrammed(policy: &str, node: &str, error: &str) -> Cause {
    Cause::new(format!("{policy} is not programmed on node/{node}: the traffic it allows is blocked there"))
        .words(error)
        .fix("resolve this error, or change the policy; the node retries every 10 seconds")
}

fn closed(pod: &Pod, pod_name: &str, policies: &[(Key, Policy)], way: Direction) -> Option<Cause> {
    let about = policies.iter().filter(|(_, policy)| policy.selects(pod));
    let about: Vec<(&Key, &Vec<Rule>)> =
        about.filter_map(|(key, policy)| Some((key, policy.rules(way)?))).collect();
    if about.is_empty() {
        return None;
    }
    let rules: Vec<&Rule> = about.iter().flat_map(|(_, rules)| rules.iter()).collect();
    let said = allowed(&rules, way, MOST_RULES, |_| "")?;
    let names: Vec<String> = about.iter().map(|(key, _)| format!("networkpolicy/{}", key.name)).collect();
    Some(Cause::well(format!("pod/{pod_name} {said}: {}", list(&names, "and"))))
}

/// What is still possible, after `they`, or after a pod's name; `None`: everything.
fn allowed(
    rules: &[&Rule],
    way: Direction,
    most: usize,
    note: impl Fn(&str) -> &'static str,
) -> Option<String> {
    if rules.iter().any(|rule| rule.is_open()) {
        return None;
    }
    let verb = if way == Direction::Ingress { "can be reached" } else { "can connect" };
    if rules.is_empty() {
        let nobody = if way == Direction::Ingress { "only from the node" } else { "only to the node" };
        return Some(format!("{verb} {nobody}"));
    }
    let mut words: Vec<String> =
        rules.iter().take(most).map(|rule| rule_in_words(rule, way, &note)).collect();
    if rules.len() > most {
        words.push(format!("by {} more rules", rules.len() - most));
    }
    Some(format!("{verb} only {}", words.join("; ")))
}
