//! Explains Services that have no pods or no Ready pods.

use std::collections::BTreeMap;

use apimachinery::cidr::{Family, parse_sloppy};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Service};
use node_plan::service_proxy::{self, reasons};
use plan_core::nodes::silent_node_of;
use plan_core::objects::{controller_of, is_terminating, label, name, namespace};
use plan_core::pods::{address, is_terminal, node_name};
use plan_core::stateful_sets::ordinals::replicas;
use planner::endpoint_slice::{address_in, families};

use super::api_text::network::is_taken_by_process;
use super::{CHECK_NAME, Cause, Explainer, Fix, Remedy, edit_fix, serving_cert, show_pod_labels};

impl Explainer<'_> {
    pub(crate) fn service(&mut self, ns: &str, service_name: &str) -> Cause {
        let backends = self.service_backends(ns, service_name);
        let service = self.world.services.get(ns, service_name);
        let traffic = match service.and_then(|service| proxy_problem(service)) {
            Some(problem) if backends.is_healthy() => problem,
            Some(problem) => problem.because([backends]),
            None => backends,
        };
        match service.and_then(|service| serving_cert::problem(self.world, service)) {
            Some(problem) if traffic.is_healthy() => problem,
            Some(problem) => Cause::new(format!("service/{service_name}")).because([problem, traffic]),
            None => traffic,
        }
    }

    /// Explains which pods a Service selects and whether they are Ready.
    fn service_backends(&mut self, ns: &str, service_name: &str) -> Cause {
        let Some(service) = self.world.services.get(ns, service_name) else {
            return Cause::new(format!("service/{service_name} does not exist in namespace {ns}"))
                .fix(CHECK_NAME);
        };
        let selector = service.spec.as_ref().and_then(|spec| spec.selector.clone()).unwrap_or_default();
        if selector.is_empty() {
            return Cause::healthy(format!(
                "service/{service_name} has no selector: its endpoints are managed manually"
            ));
        }
        let pods: Vec<&Pod> = self
            .pod_index
            .candidates(self.world, ns, Some(&selector))
            .into_iter()
            .filter(|pod| {
                let labels = pod.metadata.labels.as_ref();
                !is_terminal(pod)
                    && selector.iter().all(|(key, value)| labels.and_then(|l| l.get(key)) == Some(value))
            })
            .collect();
        if pods.is_empty()
            && let Some(set) = self.selected_stateful_set(ns, &selector)
        {
            return self.service_without_pods(ns, service_name, &set);
        }
        if pods.is_empty() {
            let terms: Vec<String> = selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
            return Cause::new(format!("service/{service_name} selects no pod ({})", terms.join(",")))
                .expected_if(self.may_have_no_pods(service, &selector))
                .fix(show_pod_labels("compare spec.selector with the labels", ns));
        }
        let is_serving = |pod: &&&Pod| {
            planner::endpoint_slice::is_serving(self.world, pod) && !is_terminating(&pod.metadata)
        };
        let ready = pods.iter().filter(is_serving).count();
        let mut text = format!("service/{service_name} has {ready} of {} pods ready", pods.len());
        if let Some(family) = closed_family(service) {
            text += &format!(
                "; spec.loadBalancerSourceRanges has no {family} range, so {family} clients are dropped"
            );
        }
        let mut problems = unresolved_ports(service, &pods);
        problems.extend(missing_families(service, &pods));
        let mut backends = Vec::new();
        for pod in pods.iter().filter(|pod| !is_serving(pod)) {
            backends.push(match silent_node_of(self.world, pod) {
                Some(node) => self.explain_object("Node", "", node),
                None => self.explain_object("Pod", ns, name(&pod.metadata)),
            });
        }
        let cause = if problems.is_empty() && backends.is_empty() {
            Cause::healthy(text)
        } else {
            Cause::expected(text)
        };
        cause.because(problems).because(backends)
    }

    /// Returns whether the Service belongs to an operator, which may have no pod in that role, or to a Deployment,
    /// which is scaled to zero or reports its own problem.
    fn may_have_no_pods(&self, service: &Service, selector: &BTreeMap<String, String>) -> bool {
        let deployments = self.world.deployments.in_namespace(namespace(&service.metadata));
        let mut templates =
            deployments.filter_map(|deployment| deployment.spec.as_ref()?.template.metadata.as_ref());
        controller_of(&service.metadata).is_some()
            || templates.any(|meta| selector.iter().all(|(key, value)| label(meta, key) == Some(value)))
    }

    /// Returns the name of the StatefulSet whose pod template matches the selector.
    fn selected_stateful_set(&self, ns: &str, selector: &BTreeMap<String, String>) -> Option<String> {
        let matches = |set: &StatefulSet| {
            let meta = set.spec.as_ref().and_then(|spec| spec.template.metadata.as_ref());
            let labels = meta.and_then(|meta| meta.labels.as_ref());
            selector.iter().all(|(key, value)| labels.and_then(|labels| labels.get(key)) == Some(value))
        };
        let mut sets = self.world.stateful_sets.in_namespace(ns);
        sets.find(|set| matches(set)).map(|set| name(&set.metadata).to_owned())
    }

    /// Explains a Service whose StatefulSet is scaled to zero or has no pods yet.
    fn service_without_pods(&mut self, ns: &str, service_name: &str, set: &str) -> Cause {
        let text = format!("service/{service_name} has no pods: statefulset/{set}, whose pods it selects, ");
        let desired = self.world.stateful_sets.get(ns, set).map_or(0, |set| replicas(set));
        if desired == 0 {
            return Cause::healthy(text + "has spec.replicas: 0");
        }
        let backends = self.explain_object("StatefulSet", ns, set);
        Cause::expected(text + "has none yet").because([backends])
    }
}

/// Returns a family of the Service in which its source ranges admit no client.
fn closed_family(service: &Service) -> Option<Family> {
    let spec = service.spec.as_ref()?;
    let ranges =
        spec.load_balancer_source_ranges.iter().flatten().filter_map(|range| parse_sloppy(range.trim()));
    let open: Vec<Family> = ranges.map(|range| Family::of(range.addr())).collect();
    let mut families = spec.ip_families.iter().flatten().filter_map(|name| Family::from_name(name));
    families.find(|family| !open.is_empty() && !open.contains(family))
}

/// Returns the problem that keeps the Service from being exposed on the host's ports, if any.
fn proxy_problem(service: &Service) -> Option<Cause> {
    let problem = service_proxy::ports_error(service)?;
    let name = name(&service.metadata);
    if problem.reason == reasons::TOO_LARGE {
        let text = format!("service/{name} is not programmed: {}", service_proxy::error_cause(problem));
        return Some(Cause::new(text).fix("split spec.ports or spec.externalIPs across several Services"));
    }
    let spec = service.spec.as_ref();
    let ingress =
        service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref()?.first());
    let symptom = match spec.and_then(|spec| spec.type_.as_deref()) {
        _ if problem.reason == reasons::ADDRESS_IN_USE => "is unreachable at its load balancer address",
        _ if problem.reason == reasons::RANGE_EXHAUSTED && ingress.is_some() => {
            "has only one load balancer address"
        }
        Some("LoadBalancer") => "has no load balancer address",
        _ => "is unreachable on some of its node ports",
    };
    let field = match spec.and_then(|spec| spec.type_.as_deref()) {
        Some("LoadBalancer") => "port",
        _ => "nodePort",
    };
    let fix = match problem.reason.as_str() {
        reasons::ADDRESS_NOT_HERE => Fix::run(
            Remedy::Inspect,
            "remove spec.loadBalancerIP, or set it to one of the host's addresses",
            "ip addr",
        ),
        reasons::NO_ADDRESS_OF_FAMILY => {
            edit_fix(service_proxy::error_fix(problem), &format!("svc {name}"), namespace(&service.metadata))
        }
        reasons::RANGE_EXHAUSTED | reasons::ADDRESS_UNAVAILABLE | reasons::ADDRESS_IN_USE => Fix::from(
            service_proxy::error_fix(problem),
        )
        .then(Fix::run(Remedy::Inspect, "see the assigned addresses", "stead get services -A")),
        _ => port_conflict_fix(
            &problem.message,
            edit_fix(
                format!("choose another spec.ports[].{field} for the service"),
                &format!("svc {name}"),
                namespace(&service.metadata),
            ),
        ),
    };
    Some(Cause::new(format!("service/{name} {symptom}: {}", service_proxy::error_cause(problem))).fix(fix))
}

/// Returns advice for a host port conflict. Suggests `ss` only if a process owns the port, because host tools do not
/// show the ports of Services and pods.
pub(crate) fn port_conflict_fix(error: &str, base_fix: Fix) -> Fix {
    if is_taken_by_process(error) {
        base_fix.then(Fix::run(Remedy::Inspect, "or find and stop the process that has it", "ss -ltnup"))
    } else {
        base_fix
    }
}

/// Reports the pods that have an address, but not in one of the Service's IP families.
fn missing_families(service: &Service, pods: &[&Pod]) -> Vec<Cause> {
    let mut causes = Vec::new();
    for family in families(service) {
        let started =
            pods.iter().copied().filter(|pod| address(pod).is_some() && !is_terminating(&pod.metadata));
        let (lacking, others): (Vec<&Pod>, Vec<&Pod>) =
            started.partition(|pod| address_in(pod, family).is_none());
        for pod in lacking {
            let (pod_name, node) = (name(&pod.metadata), node_name(pod).unwrap_or_default());
            let fix = if pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true)) {
                format!("the pod uses the host's network: give node {node} an {family} address")
            } else {
                format!("recreate the pod; if it still gets none, enable {family} on the host of node {node}")
            };
            let text = format!(
                "pod/{pod_name} has no {family} address, so it gets none of the Service's {family} traffic"
            );
            causes.push(Cause::new(text).expected_if(!others.is_empty()).fix(fix));
        }
    }
    causes
}

/// Reports the named target ports that no selected pod has.
fn unresolved_ports(service: &Service, pods: &[&Pod]) -> Vec<Cause> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let missing =
        ports.filter(|port| pods.iter().all(|pod| planner::endpoint_slice::find_port(pod, port).is_none()));
    missing
        .map(|port| {
            let port_name = match port.target_port.as_ref() {
                Some(k8s_openapi::apimachinery::pkg::util::intstr::IntOrString::String(port_name)) => {
                    port_name.as_str()
                }
                _ => "",
            };
            Cause::new(format!("no container has a port named {port_name}"))
                .fix("name one of the containers' ports in the service's targetPort, or give its number")
                .about("Service", namespace(&service.metadata), name(&service.metadata))
        })
        .collect()
}
