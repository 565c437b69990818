//! Describes the certificates and problems of each Ingress.

use std::collections::BTreeMap;

use apimachinery::time::format_seconds;
use explain::ingress::{Problem, Reason, Report, ServedCertificate};
use jiff::Timestamp;
use plan_core::Key;
use plan_core::objects::name;
use plan_core::world::to_value;
use registry::ingress::{Options, denial_message};

use crate::class::Class;
use crate::coverage::{Coverage, NO_CERT_MANAGER, rule_hosts};
use crate::order::Order;
use crate::routes::Routes;
use crate::sites::{NO_SPACE, Sites};

const MAX_PROBLEMS: usize = 20;

pub(crate) fn of_class(class: &Class<'_>, sites: &Sites<'_>, now: Timestamp) -> BTreeMap<Key, Report> {
    let mut reports = BTreeMap::new();
    let empty = Report { class: class.name.to_owned(), ..Report::default() };
    for (ingress, reason) in &sites.rejected {
        let mut message = format!("it is not served: {reason}");
        if Options::of(&to_value(*ingress)).is_restricted() {
            message += "; on hosts that its namespace serves, its paths respond with 403";
        }
        let problems = vec![Problem { reason: Reason::NotAccepted, message }];
        reports.insert(Key::from_meta(&ingress.metadata), Report { problems, ..empty.clone() });
    }
    let outage = class.outage().map(|message| Problem { reason: Reason::ControllerUnavailable, message });
    let trusts_proxies = !class.trusted_proxies().is_empty();
    for site in &sites.served {
        for (ingress, routes) in &site.ingresses {
            let mut report = Report { addresses: class.addresses(), ..empty.clone() };
            report.problems.extend(outage.iter().cloned().chain(route_problems(sites, routes)));
            let used = Vec::from_iter(site.secrets.iter().filter(|secret| {
                secret.ingresses.contains(name(&ingress.metadata))
                    || rule_hosts(ingress).any(|host| secret.includes(host))
            }));
            for secret in &used {
                report.certificates.extend(served_certificate(secret));
                match secret.active_order() {
                    // No order runs during an outage.
                    Some(_) if outage.is_some() => {}
                    Some(order) => report.problems.extend(order.problems(now)),
                    None => report.problems.extend(secret_problem(secret, now)),
                }
            }
            if report.certificates.is_empty()
                && let Some(Err(message)) = class.default_certificate.clone()
            {
                report.problems.push(Problem { reason: Reason::SecretUnusable, message });
            }
            let is_direct = |secret: &&Coverage| secret.active_order().is_some_and(Order::is_direct);
            report.may_loop = routes.redirects_to_https && !trusts_proxies && !used.iter().any(is_direct);
            report.problems.truncate(MAX_PROBLEMS);
            reports.insert(Key::from_meta(&ingress.metadata), report);
        }
    }
    reports
}

fn route_problems(sites: &Sites<'_>, routes: &Routes) -> Vec<Problem> {
    let denials = routes.denials.iter().map(|reason| (Reason::AccessDenied, denial_message(reason)));
    let users = routes.unusable_users.iter().map(|message| (Reason::AccessDenied, message.clone()));
    let errors = routes.errors.iter().map(|message| (Reason::InvalidBackend, message.clone()));
    let unlisted = (sites.has_unlisted_hosts && routes.has_rule_without_host).then(|| {
        (Reason::NotAccepted, format!("its rules without a host get no requests for other names: {NO_SPACE}"))
    });
    denials
        .chain(users)
        .chain(errors)
        .chain(unlisted)
        .map(|(reason, message)| Problem { reason, message })
        .collect()
}

fn served_certificate(secret: &Coverage) -> Option<ServedCertificate> {
    Some(ServedCertificate {
        secret: secret.key.name.clone(),
        is_default: secret.is_default,
        hosts: secret.hosts.iter().cloned().collect(),
        expires: secret.certificate.as_ref().ok()?.expires,
        renew_at: secret.active_order().and_then(Order::renew_at),
    })
}

fn secret_problem(secret: &Coverage, now: Timestamp) -> Option<Problem> {
    let problem = match &secret.certificate {
        Err(problem) => problem.clone(),
        Ok(found) if found.expires <= now => {
            format!("has a certificate that expired at {}", format_seconds(found.expires))
        }
        Ok(found) => {
            let host = secret.hosts.iter().find(|host| !found.is_valid_for(host))?;
            format!("has a certificate that is not valid for {host}")
        }
    };
    let reason =
        if problem.ends_with(NO_CERT_MANAGER) { Reason::IssuerMissing } else { Reason::SecretUnusable };
    let subject = if secret.is_default {
        "the default Secret".to_owned()
    } else {
        format!("secret/{}", secret.key.name)
    };
    Some(Problem { reason, message: format!("{subject} {problem}") })
}
