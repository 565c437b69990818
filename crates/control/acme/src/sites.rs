//! Selects the Ingresses and certificates that a class serves. In a conflict, what is served already stays.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::Ingress;
use plan_core::objects::namespace;
use plan_core::world::to_value;
use registry::ingress::{self, CANARY_MESSAGE, Options, covers};

use crate::claims::{Claim, Claims, Space};
use crate::class::Class;
use crate::coverage::{self, Coverage, hosts};
use crate::routes::{self, OwnHosts, Routes, file, guards};
use crate::separation::Certificates;

/// The space for all namespaces in Traefik's Secret, which holds 1 MiB.
pub(crate) const MAX_BYTES: usize = 1000 << 10;
/// The space that is reserved for an ordered certificate, and for each of its names. It also bounds the orders' state.
const ORDER_BYTES: usize = 4 << 10;
const NAME_BYTES: usize = 512;
/// The most that a name adds to its own length in a claim or in the challenge's rule.
const NAME_OVERHEAD: usize = 32;
/// The maximum number of hosts and paths of one Ingress.
const MAX_ENTRIES: usize = 500;
pub(crate) const NO_SPACE: &str = "the routes and certificates of all Ingresses exceed 1Mi";

type ByNamespace<'w> = BTreeMap<&'w str, Vec<&'w Ingress>>;

/// The served objects of one namespace.
pub(crate) struct Site<'w> {
    namespace: &'w str,
    pub(crate) ingresses: Vec<(&'w Ingress, Routes)>,
    pub(crate) secrets: Vec<Coverage>,
    guards: Option<Routes>,
}

/// The Ingresses of a class.
#[derive(Default)]
pub(crate) struct Sites<'w> {
    pub(crate) served: Vec<Site<'w>>,
    /// Each has the reason.
    pub(crate) rejected: Vec<(&'w Ingress, String)>,
    /// The fallback routers of the rejected Ingresses.
    fallbacks: Vec<Routes>,
    /// Whether not even those fit, so that rules without a host must get no request for an unknown name.
    pub(crate) has_unlisted_hosts: bool,
    pub(crate) claims: Claims,
}

impl<'w> Sites<'w> {
    pub(crate) fn of(class: &Class<'w>) -> Self {
        let mut sites = Self::default();
        let stored = Claims::stored(class);
        let has_claims = stored.is_some();
        let claims = stored.unwrap_or_default();
        let mut accepted = sites.accept(class);
        let mut secrets = sites.separate(class, &mut accepted, &claims);
        let mut candidates = Vec::new();
        for (namespace, ingresses) in accepted {
            let secrets = Vec::from_iter(secrets.extract_if(.., |secret| secret.key.namespace == namespace));
            let mut own = OwnHosts::of(&ingresses);
            let routed = ingresses.into_iter().map(|one| (one, Routes::of(class, one, &secrets, &mut own)));
            let mut site = Site { namespace, ingresses: routed.collect(), secrets, guards: None };
            site.update_guards(class);
            let size = site.size();
            candidates.push((claims.bytes(namespace).min(size), size, site));
        }
        candidates.sort_by_key(|(reserved, size, _)| (*reserved == 0, *size));
        let default =
            class.default_certificate.iter().flatten().map(|one| file::certificate(one).to_string().len());
        let reserved = candidates.iter().map(|(reserved, ..)| reserved).sum();
        let mut space = Space::new(MAX_BYTES.saturating_sub(default.sum()), reserved, has_claims);
        for (reserved, size, mut site) in candidates {
            let allowance = space.allowance(reserved);
            let mut used = size;
            // Rejecting a restricted Ingress adds guards. If even those do not fit, the public one goes too.
            while used > allowance && !site.ingresses.is_empty() {
                let guards = site.guards.as_ref().map_or(0, Routes::size);
                let without_guards = sites.shrink(&mut site, allowance.saturating_sub(guards));
                site.update_guards(class);
                used = without_guards + site.guards.as_ref().map_or(0, Routes::size);
            }
            let claim = Claim { bytes: space.take(reserved, used), names: site.names() };
            sites.claims.0.extend((used > 0).then(|| (site.namespace.to_owned(), claim)));
            sites.served.push(site);
        }
        sites.served.sort_by_key(|site| site.namespace);
        for (rejected, _) in &sites.rejected {
            let fallbacks = Routes::fallbacks(rejected);
            match space.spare.checked_sub(fallbacks.size()) {
                Some(rest) => {
                    space.spare = rest;
                    sites.fallbacks.push(fallbacks);
                }
                None => sites.has_unlisted_hosts = true,
            }
        }
        sites
    }

    /// Returns the valid Ingresses by namespace, oldest first. Admission has not checked those that are older than the
    /// class.
    fn accept(&mut self, class: &Class<'w>) -> ByNamespace<'w> {
        let classes = Vec::from_iter(class.world.ingress_classes.iter().map(|class| to_value(&**class)));
        let classes = Vec::from_iter(&classes);
        let mut all = Vec::from_iter(class.world.ingresses.iter().map(|one| &**one));
        all.sort_by_key(|one| one.metadata.creation_timestamp.as_ref().map(|time| time.0));
        let mut accepted = ByNamespace::new();
        let mut owners = BTreeMap::<String, &str>::new();
        for one in all {
            let value = to_value(one);
            let ns = namespace(&one.metadata);
            if ingress::managed_class(&value, &classes) != Some(class.name) {
                continue;
            }
            let hosts = ingress::hosts(&value);
            if hosts.len() + routes::paths(one).count() > MAX_ENTRIES {
                self.rejected.push((one, format!("it has more than {MAX_ENTRIES} hosts and paths")));
                continue;
            }
            let foreign = owners.iter().filter(|(_, owner)| **owner != ns).map(|(host, _)| host.as_str());
            let conflicts = ingress::conflicts(&hosts, &Vec::from_iter(foreign));
            if let Some(error) = ingress::validate(&value).first().or(conflicts.first()) {
                self.rejected.push((one, error.to_string()));
            } else if Options::of(&value).is_canary {
                self.rejected.push((one, CANARY_MESSAGE.to_owned()));
            } else {
                owners.extend(hosts.into_iter().map(|(_, host)| (host.to_owned(), ns)));
                accepted.entry(ns).or_default().push(one);
            }
        }
        accepted
    }

    /// Rejects the Ingresses that would take a name from a served certificate, and returns the Secrets of the others.
    fn separate(
        &mut self,
        class: &Class<'w>,
        accepted: &mut ByNamespace<'w>,
        claims: &Claims,
    ) -> Vec<Coverage> {
        let cover = |accepted: &ByNamespace<'_>| {
            Vec::from_iter(accepted.iter().flat_map(|(ns, all)| coverage::of_namespace(class, ns, all)))
        };
        let mut secrets = cover(accepted);
        let count = self.rejected.len();
        let certificates = Certificates::new(&secrets, claims);
        for ingresses in accepted.values_mut() {
            ingresses.retain(|one| {
                let Some(host) = certificates.taken_host(one) else { return true };
                let reason =
                    format!("a certificate that another namespace serves has the host name {host:?}");
                self.rejected.push((*one, reason));
                false
            });
        }
        if self.rejected.len() > count {
            secrets = cover(accepted);
        }
        let ingresses = Vec::from_iter(accepted.values().flatten().copied());
        certificates.drop_foreign(
            &mut secrets,
            &ingresses,
            class.default_certificate.iter().flatten().next(),
        );
        secrets
    }

    /// Rejects the Ingresses of a site that do not fit after the older ones, and returns the remaining size.
    fn shrink(&mut self, site: &mut Site<'w>, allowance: usize) -> usize {
        let mut used = 0;
        let mut kept = BTreeSet::new();
        site.ingresses.retain(|(one, routes)| {
            let name = plan_core::objects::name(&one.metadata);
            let added =
                site.secrets.iter().filter(|new| new.ingresses.contains(name) && !kept.contains(&new.key));
            let added = Vec::from_iter(added);
            let size =
                ingress_size(one, routes) + added.iter().map(|secret| secret_size(secret)).sum::<usize>();
            if used + size > allowance {
                self.rejected.push((*one, NO_SPACE.to_owned()));
                return false;
            }
            used += size;
            kept.extend(added.iter().map(|secret| secret.key.clone()));
            true
        });
        site.secrets.retain(|secret| kept.contains(&secret.key));
        used
    }

    pub(crate) fn routes(&self) -> impl Iterator<Item = &Routes> {
        let served = self.served.iter().flat_map(|site| &site.ingresses).map(|(_, routes)| routes);
        served.chain(self.served.iter().flat_map(|site| &site.guards)).chain(&self.fallbacks)
    }

    pub(crate) fn secrets(&self) -> impl Iterator<Item = &Coverage> {
        self.served.iter().flat_map(|site| &site.secrets)
    }

    /// Returns the hosts whose backends get the ACME challenges, because they have opted out of stead's orders.
    pub(crate) fn hosts_with_own_challenges(&self) -> BTreeSet<&str> {
        let mut all = BTreeSet::new();
        for site in &self.served {
            let ordered = Vec::from_iter(
                site.secrets.iter().flat_map(|secret| &secret.order).flat_map(|order| &order.names),
            );
            let opted_out = site.ingresses.iter().filter(|(one, _)| coverage::opt_out(one).is_some());
            let own = opted_out.flat_map(|(one, _)| hosts(one));
            all.extend(own.filter(|host| !ordered.iter().any(|name| covers(host, name))));
        }
        all
    }
}

impl Site<'_> {
    fn update_guards(&mut self, class: &Class<'_>) {
        let served = Vec::from_iter(self.ingresses.iter().map(|(one, _)| *one));
        self.guards = guards::of_namespace(class.world, self.namespace, &served);
    }

    fn size(&self) -> usize {
        let ingresses = self.ingresses.iter().map(|(one, routes)| ingress_size(one, routes));
        ingresses
            .chain(self.secrets.iter().map(secret_size))
            .chain(self.guards.iter().map(Routes::size))
            .sum()
    }

    fn names(&self) -> BTreeSet<String> {
        let certified = self.secrets.iter().filter_map(Coverage::own_certificate).flat_map(|one| &one.names);
        let hosts = self.ingresses.iter().flat_map(|(one, _)| hosts(one));
        hosts.map(str::to_owned).chain(certified.cloned()).collect()
    }
}

fn ingress_size(ingress: &Ingress, routes: &Routes) -> usize {
    // A wildcard's rule has three bytes for each dot.
    let copies = if coverage::opt_out(ingress).is_some() { 3 } else { 1 };
    let names = BTreeSet::from_iter(hosts(ingress)).into_iter().chain([namespace(&ingress.metadata)]);
    routes.size() + names.map(|name| copies * name.len() + NAME_OVERHEAD).sum::<usize>()
}

fn secret_size(secret: &Coverage) -> usize {
    let stored = secret
        .own_certificate()
        .map_or(0, |found| serde_json::json!([file::certificate(found), found.names]).to_string().len());
    stored.max(secret.order.as_ref().map_or(0, |order| ORDER_BYTES + NAME_BYTES * order.names.len()))
}
