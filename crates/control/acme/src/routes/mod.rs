//! Translates Ingresses to the configuration of Traefik's file provider.

mod backends;
pub(crate) mod file;
pub(crate) mod guards;
mod matchers;
mod users;

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress};
use plan_core::objects::{name, namespace};
use plan_core::world::to_value;
use registry::ingress::{Options, covers, is_host_name};
use serde_json::{Map, Value, json};

use self::matchers::{FORWARDED, Matcher, OWN_ENTRY_POINT, Rank, host_matcher};
use self::users::Users;
use crate::class::Class;
use crate::coverage::{Coverage, hosts, rule_hosts, tls_entries};
use crate::sites::MAX_BYTES;

/// The routers, services and middlewares of one Ingress.
#[derive(Default)]
pub(crate) struct Routes {
    routers: Map<String, Value>,
    services: Map<String, Value>,
    middlewares: Map<String, Value>,
    /// Whether the routers were not built, because they cannot fit.
    is_oversized: bool,
    /// The backends that cannot be resolved. Their paths respond with 503.
    pub(crate) errors: BTreeSet<String>,
    /// The reasons why all paths respond with 403.
    pub(crate) denials: Vec<String>,
    /// The reason why some users of basic authentication cannot log in.
    pub(crate) unusable_users: Option<String>,
    pub(crate) redirects_to_https: bool,
    pub(crate) has_rule_without_host: bool,
}

/// Returns each path with its host, which may be empty.
pub(crate) fn paths(ingress: &Ingress) -> impl Iterator<Item = (&str, &HTTPIngressPath)> {
    ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten()).flat_map(|rule| {
        let host = rule.host.as_deref().unwrap_or_default();
        rule.http.iter().flat_map(|http| &http.paths).map(move |path| (host, path))
    })
}

/// The host names of one namespace, which each of its rules without a host repeats.
pub(crate) struct OwnHosts {
    matcher: String,
    /// The bytes that remain for the repetitions.
    budget: usize,
}

impl OwnHosts {
    pub(crate) fn of(ingresses: &[&Ingress]) -> Self {
        let all = BTreeSet::from_iter(ingresses.iter().flat_map(|ingress| hosts(ingress)));
        Self { matcher: Vec::from_iter(all.into_iter().map(host_matcher)).join(" || "), budget: MAX_BYTES }
    }
}

fn fallback(rule: &str) -> Value {
    json!({"entryPoints": ["http", "https"], "middlewares": ["not-found"], "rule": rule,
        "priority": Rank::Fallback.priority(0), "service": "noop@internal"})
}

/// The clients of a router, and the middlewares that check their address.
struct Clients {
    /// The suffix of the router's name.
    suffix: &'static str,
    /// An additional term of the rule.
    condition: Option<String>,
    checks: Vec<String>,
}

/// The names of the middlewares that all paths of an Ingress share.
struct Chain {
    clients: Vec<Clients>,
    /// These follow the redirect to HTTPS, so that no password is requested without it.
    rest: Vec<String>,
}

impl Routes {
    /// Returns one router of [`Rank::Fallback`] for each host. Ingresses with the same host share it.
    pub(crate) fn fallbacks(ingress: &Ingress) -> Self {
        let valid = hosts(ingress).filter(|host| is_host_name(host));
        let routers =
            valid.map(|host| (format!("_{}", host.replace(['.', '*'], "_")), fallback(&host_matcher(host))));
        Self { routers: routers.collect(), ..Self::default() }
    }

    /// `secrets` and `own` are those of the Ingress's namespace.
    pub(crate) fn of(class: &Class<'_>, ingress: &Ingress, secrets: &[Coverage], own: &mut OwnHosts) -> Self {
        let mut entries =
            Vec::from_iter(paths(ingress).map(|(host, path)| (host, Some(path), &path.backend)));
        if let Some(backend) = ingress.spec.as_ref().and_then(|spec| spec.default_backend.as_ref()) {
            entries.extend(rule_hosts(ingress).chain([""]).map(|host| (host, None, backend)));
        }
        let without_host = entries.iter().filter(|(host, ..)| host.is_empty()).count();
        let Some(budget) = own.budget.checked_sub(own.matcher.len() * without_host) else {
            return Self { is_oversized: true, ..Self::default() };
        };
        own.budget = budget;
        let requested = BTreeSet::from_iter(tls_entries(ingress).flat_map(|(_, hosts)| hosts));
        let options = Options::of(&to_value(ingress));
        let ns = namespace(&ingress.metadata);
        let mut routes = Self { has_rule_without_host: without_host > 0, ..Self::fallbacks(ingress) };
        // Object names have no underscores, so the names that start with this are unique.
        let prefix = format!("{ns}_{}", name(&ingress.metadata).replace('.', "__"));
        let chain = routes.add_middlewares(class, (ns, &prefix), &options);
        for (index, (host, path, backend)) in entries.into_iter().enumerate() {
            let id = format!("{prefix}_{index}");
            let matcher = Matcher::new(host, path, &options);
            let service = backends::service(class.world, ns, backend, options.backend_scheme);
            // An Ingress that redirects often names a backend that does not exist.
            if options.redirect.is_none() {
                routes.errors.extend(service.clone().err());
            }
            routes.services.insert(id.clone(), service.unwrap_or_else(|_| backends::unavailable()));
            let mut rest = chain.rest.clone();
            if let Some(target) =
                path.and_then(|path| options.rewrite_of(path.path.as_deref().unwrap_or_default()))
            {
                let rewrite = json!({"replacePathRegex": {"regex": matcher.pattern, "replacement": target}});
                rest.push(routes.add_middleware(&id, "rewrite", rewrite));
            }
            rest.push("retry".to_owned());
            let has_tls = requested.iter().any(|pattern| covers(pattern, host))
                || secrets.iter().any(|secret| secret.certificate.is_ok() && secret.includes(host));
            let redirects = options.https_redirect.unwrap_or(has_tls) && matcher.rank != Rank::OwnChallenge;
            routes.redirects_to_https |= redirects;
            let route = Route { id: &id, rest: &rest, redirects, options: &options };
            for clients in &chain.clients {
                routes.add_routers(&route, clients, (&id, matcher.rank, matcher.precedence, &matcher.rule));
                if host.is_empty() && !own.matcher.is_empty() {
                    let rule = format!("{} && ({})", matcher.rule, own.matcher);
                    routes.add_routers(
                        &route,
                        clients,
                        (&format!("_-{id}"), Rank::OwnHosts, matcher.precedence, &rule),
                    );
                }
            }
        }
        routes
    }

    fn add_middleware(&mut self, prefix: &str, purpose: &str, middleware: Value) -> String {
        let id = format!("{prefix}_{purpose}");
        self.middlewares.insert(id.clone(), middleware);
        id
    }

    fn add_middlewares(&mut self, class: &Class<'_>, (ns, prefix): (&str, &str), options: &Options) -> Chain {
        let mut rest = Vec::new();
        self.denials.clone_from(&options.denials);
        if self.denials.is_empty()
            && let Some(auth) = &options.basic_auth
        {
            match users::read(class.world.secrets.get(ns, &auth.secret).map(|secret| &**secret), auth) {
                Ok(Users { lines, problem }) => {
                    self.unusable_users = problem;
                    let realm = if auth.realm.is_empty() { "Restricted" } else { &auth.realm };
                    rest.push(self.add_middleware(
                        prefix,
                        "auth",
                        // As behind nginx, the application does not learn the password.
                        json!({"basicAuth": {"users": lines, "realm": realm, "removeHeader": true}}),
                    ));
                }
                Err(reason) => self.denials.push(reason),
            }
        }
        if let Some(redirect) = &options.redirect {
            let middleware = json!({"redirectRegex": {"regex": "^[a-z]+://[^/]*(.*)$",
                "replacement": redirect.target, "permanent": redirect.is_permanent}});
            rest.push(self.add_middleware(prefix, "redirect", middleware));
        }
        if let Some(root) = &options.app_root {
            let middleware = json!({"redirectRegex": {"regex": "^([a-z]+://[^/]*)/([?].*)?$",
                "replacement": format!("${{1}}{root}")}});
            rest.push(self.add_middleware(prefix, "root", middleware));
        }
        Chain { clients: self.add_address_checks(class, prefix, options), rest }
    }

    /// A request of a trusted proxy is checked by the address that the proxy reports, and any other by its source.
    fn add_address_checks(&mut self, class: &Class<'_>, prefix: &str, options: &Options) -> Vec<Clients> {
        let mut direct = Clients { suffix: "", condition: None, checks: Vec::new() };
        if !self.denials.is_empty() {
            return vec![Clients { checks: vec!["forbidden".to_owned()], ..direct }];
        }
        let proxies = Vec::from_iter(class.trusted_proxies().iter().map(ToString::to_string));
        let mut forwarded = Vec::new();
        for (index, list) in options.allow_lists.iter().enumerate() {
            let mut check =
                json!({"ipAllowList": {"sourceRange": Vec::from_iter(list.iter().map(ToString::to_string))}});
            direct.checks.push(self.add_middleware(prefix, &format!("allow{index}"), check.clone()));
            if !proxies.is_empty() {
                check["ipAllowList"]["ipStrategy"] = json!({"excludedIPs": proxies});
                forwarded.push(self.add_middleware(prefix, &format!("forwarded{index}"), check));
            }
        }
        if forwarded.is_empty() {
            return vec![direct];
        }
        let condition =
            Vec::from_iter(proxies.iter().map(|range| format!("ClientIP(`{range}`)"))).join(" || ");
        vec![direct, Clients { suffix: "-forwarded", condition: Some(condition), checks: forwarded }]
    }

    fn add_routers(&mut self, route: &Route<'_>, clients: &Clients, matcher: (&str, Rank, usize, &str)) {
        let (name, rank, precedence, rule) = matcher;
        let precedence = precedence + if clients.condition.is_some() { FORWARDED } else { 0 };
        let rule = clients.condition.as_ref().map_or(rule.to_owned(), |terms| format!("{rule} && ({terms})"));
        let Options { is_http_only, is_https_only, .. } = *route.options;
        let entry_points = [
            ("http", route.redirects.then_some("redirect"), !is_https_only),
            ("https", is_http_only.then_some("forbidden"), !is_http_only),
        ];
        for (entry_point, own, is_requested) in entry_points {
            let priority = rank.priority(precedence + if is_requested { OWN_ENTRY_POINT } else { 0 });
            // A trusted proxy's HTTPS request passes the redirect, so the other middlewares must follow it.
            let middlewares = clients
                .checks
                .iter()
                .map(String::as_str)
                .chain(own)
                .chain(route.rest.iter().map(String::as_str));
            let router = json!({"entryPoints": [entry_point], "middlewares": Vec::from_iter(middlewares),
                "rule": rule, "priority": priority, "service": route.id});
            self.routers.insert(format!("{name}_{entry_point}{}", clients.suffix), router);
        }
    }

    pub(crate) fn size(&self) -> usize {
        if self.is_oversized {
            return MAX_BYTES + 1;
        }
        let text = json!([self.routers, self.services, self.middlewares]).to_string();
        // The file has an escape sequence for each second brace.
        text.len() + 5 * text.matches("{{").count()
    }
}

/// What the routers of one path share.
struct Route<'a> {
    /// The name of the service.
    id: &'a str,
    /// See [`Chain::rest`].
    rest: &'a [String],
    redirects: bool,
    options: &'a Options,
}
