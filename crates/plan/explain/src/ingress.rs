//! Explains Ingresses. Those that stead serves have a [`Report`], which users can read without access to Secrets,
//! IngressClasses or Traefik's namespace.

use apimachinery::time::format_seconds;
use jiff::Timestamp;
use k8s_openapi::api::networking::v1::Ingress;
use plan_core::World;
use plan_core::objects::{annotation, is_terminating, label, name, namespace};
use plan_core::world::to_value;
use registry::ingress::{
    ACME_ANNOTATION, CLASS_ANNOTATION, CONTROLLER, NAMESPACE, Options, RETRY_ANNOTATION, STATUS_ANNOTATION,
};
use serde::{Deserialize, Serialize};

use crate::fix::shell_quote;
use crate::{Cause, Explainer, Fix, Remedy, edit_fix, namespace_flag};

/// The value of [`STATUS_ANNOTATION`].
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The IngressClass.
    pub class: String,
    /// The addresses that stead has published in the status.
    pub addresses: Vec<String>,
    /// The certificates that Traefik has.
    pub certificates: Vec<ServedCertificate>,
    /// The current problems.
    pub problems: Vec<Problem>,
    /// Whether a proxy may be in front, for whose HTTP requests the redirect to HTTPS would never end.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_loop: bool,
}

/// A certificate of an Ingress.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ServedCertificate {
    /// The name of its Secret.
    pub secret: String,
    /// Whether that Secret is missing, and this is the class's default certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_default: bool,
    /// The hosts that it is used for.
    pub hosts: Vec<String>,
    /// The end of its validity.
    pub expires: Timestamp,
    /// The time of the renewal, if stead renews it.
    pub renew_at: Option<Timestamp>,
}

/// A problem of an Ingress.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Problem {
    /// The kind of problem.
    pub reason: Reason,
    /// One sentence.
    pub message: String,
}

/// The kinds of [`Problem`].
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub enum Reason {
    /// The Ingress is invalid, too large, or has another namespace's host name.
    NotAccepted,
    /// All paths respond with 403, because a restriction of access cannot be applied.
    AccessDenied,
    /// Traefik has no address or no ready pod.
    ControllerUnavailable,
    /// A backend names no port of a Service.
    InvalidBackend,
    /// A Secret that stead does not manage is missing or unusable.
    SecretUnusable,
    /// The Secret is left to cert-manager, which is not installed.
    IssuerMissing,
    /// The order has no result yet.
    OrderPending,
    /// A host has no address record, or one that points elsewhere.
    DnsMismatch,
    /// The last order failed.
    OrderFailed,
    /// The CA, or the namespace's share of its account, limits the rate of orders.
    RateLimited,
}

impl Report {
    /// Returns the report of an Ingress that stead serves.
    pub fn of(ingress: &Ingress) -> Option<Self> {
        serde_json::from_str(annotation(&ingress.metadata, STATUS_ANNOTATION)?).ok()
    }
}

/// Returns the addresses and host names in the status.
pub fn addresses(ingress: &Ingress) -> Vec<&str> {
    let entries = ingress.status.iter().filter_map(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    entries.flatten().filter_map(|entry| entry.ip.as_deref().or(entry.hostname.as_deref())).collect()
}

/// Returns the name of an Ingress that stead serves with this Secret, and whether stead renews the certificate.
pub(crate) fn user_of<'w>(world: &'w World, ns: &'w str, secret: &str) -> Option<(&'w str, bool)> {
    world.ingresses.in_namespace(ns).find_map(|ingress| {
        let used = Report::of(ingress)?
            .certificates
            .into_iter()
            .find(|used| used.secret == secret && !used.is_default)?;
        Some((name(&ingress.metadata), used.renew_at.is_some()))
    })
}

impl Explainer<'_> {
    pub(crate) fn ingress(&mut self, ingress: &Ingress) -> Cause {
        let (ns, display_name) =
            (namespace(&ingress.metadata), format!("ingress/{}", name(&ingress.metadata)));
        let Some(report) = Report::of(ingress) else { return self.other_ingress(ingress, &display_name) };
        let problems = report.problems.iter();
        let mut causes =
            Vec::from_iter(problems.map(|problem| self.ingress_problem(ingress, &report.class, problem)));
        for service in backend_services(ingress) {
            if self.world.services.get(ns, service).is_some() {
                causes.extend(
                    Some(self.explain_object("Service", ns, service)).filter(|cause| !cause.is_healthy()),
                );
            }
        }
        let heading = match causes.len() {
            0 => Cause::healthy(format!("{display_name} is served at {}", report.addresses.join(", "))),
            _ => Cause::expected(format!("{display_name} is not ready")),
        };
        let certificates = report.certificates.iter().filter(|certificate| certificate.expires > self.now);
        let certificates = certificates.map(|certificate| {
            let subject = match certificate.is_default {
                true => "the default certificate".to_owned(),
                false => format!("the certificate in secret/{}", certificate.secret),
            };
            let renewal =
                certificate.renew_at.map(|time| format!("; its renewal is due at {}", format_seconds(time)));
            let expires = format_seconds(certificate.expires);
            Cause::healthy(format!("{subject} is valid until {expires}{}", renewal.unwrap_or_default()))
        });
        heading.because(causes).because(certificates).because(self.ingress_hints(ingress, &report))
    }

    /// Returns the causes of failures that only visitors can see.
    fn ingress_hints(&self, ingress: &Ingress, report: &Report) -> Vec<Cause> {
        let mut hints = Vec::from_iter(Options::of(&to_value(ingress)).ignored_message());
        if report.may_loop {
            hints.push(format!(
                "if a proxy such as Cloudflare ends TLS and visitors see a redirect loop, an administrator can run: \
                 stead new ingress {} --apply --set trusted-proxies=RANGE,RANGE",
                shell_quote(&report.class)
            ));
        }
        let ns = namespace(&ingress.metadata);
        hints.extend(backend_services(ingress).into_iter().filter_map(|service| {
            let missing = self.missing_update_settings(ns, service)?;
            Some(format!(
                "requests can fail during an update, because the pods of service/{service} lack {missing}"
            ))
        }));
        hints.into_iter().map(Cause::healthy).collect()
    }

    /// Traefik needs a moment to notice that a pod terminates, and takes a pod without a probe for ready at once.
    fn missing_update_settings(&self, ns: &str, service: &str) -> Option<String> {
        let selector = self.world.services.get(ns, service)?.spec.as_ref()?.selector.as_ref()?;
        let pods = self.pod_index.candidates(self.world, ns, Some(selector));
        let pod = pods.into_iter().find(|pod| {
            !is_terminating(&pod.metadata)
                && selector.iter().all(|(key, value)| label(&pod.metadata, key) == Some(value))
        })?;
        let containers = &pod.spec.as_ref()?.containers;
        let has_probe = containers.iter().any(|one| one.readiness_probe.is_some());
        let has_hook =
            containers.iter().any(|one| one.lifecycle.as_ref().is_some_and(|hooks| hooks.pre_stop.is_some()));
        let settings =
            [(has_probe, "a readinessProbe"), (has_hook, "lifecycle: {preStop: {sleep: {seconds: 5}}}")];
        let missing =
            Vec::from_iter(settings.into_iter().filter(|(is_set, _)| !is_set).map(|(_, text)| text));
        (!missing.is_empty()).then(|| missing.join(" and "))
    }

    fn ingress_problem(&self, ingress: &Ingress, class: &str, problem: &Problem) -> Cause {
        let (ns, object) = (namespace(&ingress.metadata), format!("ingress {}", name(&ingress.metadata)));
        // As a root cause, it raises an alert even if a backend has one.
        let cause = Cause::new(problem.message.as_str()).about("Ingress", ns, name(&ingress.metadata));
        let fix = match problem.reason {
            Reason::OrderPending => return cause,
            Reason::NotAccepted => edit_fix("change the Ingress", &object, ns),
            Reason::AccessDenied if Options::of(&to_value(ingress)).denials.is_empty() => {
                Fix::from("store the users in that Secret, as `htpasswd -B` writes them")
            }
            Reason::AccessDenied => Fix::from(
                "correct it, or use an allow-list or basic authentication; without the annotation, everyone has access",
            ),
            Reason::IssuerMissing => edit_fix(
                "install cert-manager, or remove its annotation so that stead orders the certificate",
                &object,
                ns,
            ),
            Reason::InvalidBackend => {
                edit_fix("create the Service or its port, or change the backend", &object, ns)
            }
            Reason::ControllerUnavailable => Fix::run(
                Remedy::Inspect,
                "as an administrator, see the cause",
                format!("stead why svc/{} -n {NAMESPACE}", shell_quote(class)),
            ),
            Reason::SecretUnusable => Fix::from("store a valid certificate and its key in that Secret"),
            Reason::DnsMismatch => {
                Fix::from("correct the records at your DNS provider; stead detects the change")
            }
            Reason::RateLimited => Fix::from("wait for the next attempt, which follows the limit"),
            Reason::OrderFailed => Fix::run(
                Remedy::RetryOrder,
                "the CA must reach port 80 of each host; after a correction, retry at once",
                format!(
                    "stead annotate {object}{} --overwrite {RETRY_ANNOTATION}={}",
                    namespace_flag(ns),
                    ingress.metadata.resource_version.as_deref().unwrap_or("1")
                ),
            )
            .then(format!("for a private name, set the annotation {ACME_ANNOTATION} to \"false\"")),
        };
        cause.fix(fix)
    }

    /// Returns the reasons for a 403 on the paths of an Ingress that no controller serves.
    fn denials_of_other_ingress(&self, ingress: &Ingress) -> Vec<Cause> {
        let options = Options::of(&to_value(ingress));
        let denials = options.denials.iter();
        let mut hints = Vec::from_iter(
            denials.map(|reason| format!("stead's controller would respond with 403: {reason}")),
        );
        let mut siblings = self.world.ingresses.in_namespace(namespace(&ingress.metadata));
        if options.is_restricted() && siblings.any(|sibling| Report::of(sibling).is_some()) {
            hints.push(
                "it restricts access, so until it is served, its paths respond with 403 on the hosts of the namespace's \
                 other Ingresses, unless one of those has the same path"
                    .to_owned(),
            );
        }
        hints.into_iter().map(Cause::healthy).collect()
    }

    /// Explains an Ingress that stead does not serve.
    fn other_ingress(&self, ingress: &Ingress, display_name: &str) -> Cause {
        let class = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_deref());
        let class = class.or(annotation(&ingress.metadata, CLASS_ANNOTATION));
        let addresses = addresses(ingress).join(", ");
        if !addresses.is_empty() {
            let controller =
                class.map_or(String::new(), |class| format!(" by the controller of class {class}"));
            return Cause::healthy(format!("{display_name} is served at {addresses}{controller}"));
        }
        let install = |text: &str| Fix::run(Remedy::InstallIngress, text, "stead new ingress --apply");
        if self.world.is_hidden("IngressClass") {
            return Cause::expected(format!(
                "{display_name} has no address: no ingress controller has published one"
            ))
            .fix(install("if the cluster has none, an administrator can install it"));
        }
        let denials = || self.denials_of_other_ingress(ingress);
        let known = class.and_then(|class| self.world.ingress_classes.get("", class));
        let classes =
            Vec::from_iter(self.world.ingress_classes.iter().map(|class| name(&class.metadata))).join(", ");
        match class {
            _ if known.and_then(|known| known.spec.as_ref()?.controller.as_deref()) == Some(CONTROLLER) => {
                Cause::new(format!("{display_name} is waiting for the leader to configure Traefik"))
                    .fix("if this lasts, check the leader's log; Kubernetes ignores this class")
            }
            Some(class) if known.is_some() => Cause::healthy(format!(
                "{display_name} is handled by the controller of IngressClass {class}, which has not \
                 published an address: connect through that controller"
            ))
            .fix(Fix::run(
                Remedy::Inspect,
                "if it does not respond, check that the controller is running",
                "stead get pods,svc -A",
            )),
            _ if classes.is_empty() => {
                Cause::new(format!("{display_name} is not served: there is no IngressClass"))
                    .fix(install("install an ingress controller"))
            }
            Some(class) => {
                Cause::new(format!("{display_name} is not served: there is no IngressClass {class}"))
                    .fix(format!("set spec.ingressClassName to an existing class: {classes}"))
                    .because(denials())
            }
            None => Cause::expected(format!(
                "{display_name} has no class: only a controller that watches all Ingresses serves it"
            ))
            .fix(format!("set spec.ingressClassName to one of: {classes}"))
            .because(denials()),
        }
    }
}

pub(crate) fn backend_services(ingress: &Ingress) -> std::collections::BTreeSet<&str> {
    let rules = ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten());
    let paths = rules.filter_map(|rule| rule.http.as_ref()).flat_map(|http| &http.paths);
    let default = ingress.spec.as_ref().and_then(|spec| spec.default_backend.as_ref());
    let backends = paths.map(|path| &path.backend).chain(default);
    backends.filter_map(|backend| Some(backend.service.as_ref()?.name.as_str())).collect()
}
