//! Plans Traefik's configuration, and the address and report of each Ingress.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use explain::ingress::{Problem, Reason, Report, addresses};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::networking::v1::Ingress;
use plan_core::identity::object_ref;
use plan_core::namespaces::is_namespace_terminating;
use plan_core::objects::{annotation, guarded_patch, guarded_status_patch, is_terminating, namespace, uid};
use plan_core::{Action, EventType, Key, Object, Plan, Planner, World};
use registry::ingress::{NAMESPACE, STATUS_ANNOTATION};
use serde_json::{Map, Value, json};

use crate::certificate::value;
use crate::claims::CLAIMS_FILE;
use crate::class::{ACCOUNT_KEY, Class, thumbprint};
use crate::order::{State, state_key};
use crate::sites::Sites;
use crate::{report, routes};

pub(crate) const ROUTES_FILE: &str = "routes.yaml";
/// The space for abandoned orders in the ConfigMap, which holds 1 MiB. The served ones have the rest.
const MAX_ABANDONED_BYTES: usize = 20 << 10;

/// The controller of the IngressClasses of `stead new ingress`. It has one key, because the Ingresses share one file.
pub struct IngressController;

impl Planner for IngressController {
    fn name(&self) -> &'static str {
        "ingress-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:stead-ingress-controller"
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let ns = namespace(object.metadata());
        let is_relevant = match object {
            Object::Ingress(_) | Object::IngressClass(_) => true,
            _ if Class::all(world).next().is_none() => false,
            Object::ConfigMap(_) => ns == NAMESPACE,
            // It has the purpose of the cluster.
            Object::Namespace(system) => system.metadata.name.as_deref() == Some(NAMESPACE),
            Object::Secret(_) | Object::Service(_) | Object::EndpointSlice(_) => {
                ns == NAMESPACE || world.ingresses.in_namespace(ns).next().is_some()
            }
            _ => false,
        };
        Vec::from_iter(is_relevant.then(|| Key::new("", "")))
    }

    fn plan(&self, world: &World, _key: &Key, now: Timestamp) -> Plan {
        let (mut plan, mut reports) = (Plan { independent: true, ..Plan::default() }, BTreeMap::new());
        for class in Class::all(world).filter(|class| !is_terminating(&class.object.metadata)) {
            let sites = Sites::of(&class);
            configure(&mut plan, &class, &sites);
            prune_orders(&mut plan, &class, &sites, now);
            let secrets =
                sites.secrets().filter(|secret| !is_namespace_terminating(world, &secret.key.namespace));
            plan.actions
                .extend(secrets.filter_map(|secret| secret.order.as_ref()?.copy(secret.source.as_ref()?)));
            reports.extend(report::of_class(&class, &sites, now));
            let expiries =
                sites.secrets().filter_map(|secret| Some(secret.certificate.as_ref().ok()?.expires));
            expiries.filter(|time| *time > now).for_each(|time| plan.requeue(time.duration_since(now)));
        }
        for ingress in world.ingresses.iter() {
            publish(&mut plan, ingress, reports.get(&Key::from_meta(&ingress.metadata)));
        }
        plan
    }
}

fn configure(plan: &mut Plan, class: &Class<'_>, sites: &Sites<'_>) {
    let Some(key) = class.account_key() else {
        if let Ok(key) = tls::generate_key() {
            write_secret(plan, class, "account", &[(ACCOUNT_KEY, key.serialize_pem())]);
        }
        return;
    };
    let routes = routes::file::render(class, &thumbprint(&key), sites);
    write_secret(
        plan,
        class,
        "routes",
        &[(ROUTES_FILE, routes), (CLAIMS_FILE, json!(sites.claims).to_string())],
    );
}

fn write_secret(plan: &mut Plan, class: &Class<'_>, purpose: &str, files: &[(&str, String)]) {
    let existing = class.world.secrets.get(NAMESPACE, &class.generated(purpose));
    if existing.is_some_and(|secret| files.iter().all(|(key, text)| value(secret, key) == text.as_bytes())) {
        return;
    }
    let mut object = generated(class, "Secret", purpose);
    for (key, text) in files {
        object["data"][key] = json!(ByteString(text.as_bytes().to_vec()));
    }
    plan.actions.push(match existing {
        Some(secret) => guarded_patch(&**secret, object),
        None => Action::Create(object),
    });
}

fn generated(class: &Class<'_>, kind: &str, purpose: &str) -> Value {
    let owner = json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "name": class.name,
        "uid": uid(&class.object.metadata)});
    json!({"apiVersion": "v1", "kind": kind,
        "metadata": {"namespace": NAMESPACE, "name": class.generated(purpose), "ownerReferences": [owner]}})
}

/// Removes the state of abandoned orders after their backoff, so that recreating an Ingress does not end it. If they
/// exceed their space, the namespace with the most loses them first.
fn prune_orders(plan: &mut Plan, class: &Class<'_>, sites: &Sites<'_>, now: Timestamp) {
    let Some(orders) = class.world.config_maps.get(NAMESPACE, &class.generated("orders")) else {
        return plan.actions.push(Action::Create(generated(class, "ConfigMap", "orders")));
    };
    let wanted = BTreeSet::from_iter(
        sites.secrets().filter_map(|secret| Some(state_key(&secret.order.as_ref()?.key))),
    );
    let (mut counts, mut abandoned) = (BTreeMap::<_, usize>::new(), Vec::new());
    for (key, text) in orders.data.iter().flatten().filter(|(key, _)| !wanted.contains(*key)) {
        let count = counts.entry(key.split_once('.').map(|(ns, _)| ns)).or_default();
        *count += 1;
        abandoned.push((*count, key, text));
    }
    abandoned.sort_unstable();
    let (mut changes, mut free) = (Map::new(), MAX_ABANDONED_BYTES);
    for (_, key, text) in abandoned {
        let state = serde_json::from_str::<State>(text).unwrap_or_default().without_records();
        let kept = json!(state).to_string();
        match state.retry_at.zip(free.checked_sub(key.len() + kept.len())) {
            Some((time, rest)) if time > now => {
                free = rest;
                plan.requeue(time.duration_since(now));
                if kept != *text {
                    changes.insert(key.clone(), kept.into());
                }
            }
            _ => drop(changes.insert(key.clone(), Value::Null)),
        }
    }
    if !changes.is_empty() {
        plan.actions.push(guarded_patch(&**orders, json!({"data": changes})));
    }
}

/// Plans one write. The report marks the status as stead's, so it is written first and removed last.
fn publish(plan: &mut Plan, ingress: &Ingress, report: Option<&Report>) {
    let (previous, current) = (Report::of(ingress), addresses(ingress));
    let annotate =
        |text: Value| guarded_patch(ingress, json!({"metadata": {"annotations": {STATUS_ANNOTATION: text}}}));
    let set_addresses = |all: &[String]| {
        let field = |address: &String| if address.parse::<IpAddr>().is_ok() { "ip" } else { "hostname" };
        let entries = Vec::from_iter(all.iter().map(|address| json!({field(address): address})));
        guarded_status_patch(
            ingress,
            &json!({"loadBalancer": {"ingress": (!all.is_empty()).then_some(entries)}}),
        )
    };
    match report {
        Some(report) if previous.as_ref() != Some(report) => {
            plan.actions.push(annotate(json!(report).to_string().into()));
            let known = previous.unwrap_or_default().problems;
            let is_new = |new: &&Problem| {
                new.reason != Reason::OrderPending && known.iter().all(|old| old.reason != new.reason)
            };
            for Problem { reason, message } in report.problems.iter().filter(is_new) {
                plan.record(
                    &object_ref(ingress),
                    EventType::Warning,
                    &format!("{reason:?}"),
                    message.clone(),
                );
            }
        }
        Some(report) if report.addresses != current => plan.actions.push(set_addresses(&report.addresses)),
        None if !current.is_empty() && previous.is_some_and(|previous| previous.addresses == current) => {
            plan.actions.push(set_addresses(&[]));
        }
        None if annotation(&ingress.metadata, STATUS_ANNOTATION).is_some() => {
            plan.actions.push(annotate(Value::Null));
        }
        _ => {}
    }
}
