//! What pods and claims may ask for, and what containers get that do not say (`plugin/pkg/admission/limitranger`).

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use apimachinery::resource_list as sums;
use serde_json::Value;

use super::{Plugin, Remarks, joined};
use crate::kind::ClusterView;
use crate::nodes::{Operation, Write};
use crate::value::{entries, items, object, object_in, objects_mut, text};

/// The plugin `LimitRanger`.
pub(super) struct LimitRanger;

const RANGES: &str = "limitranges";
/// Says what a pod has been given.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";

impl Plugin for LimitRanger {
    fn reads(&self, write: &Write<'_>) -> &'static [&'static str] {
        let concerns = match (write.kind.group, write.kind.plural, write.subresource) {
            // What a pod asks for changes only where it is resized.
            ("", "pods", "") => write.operation == Operation::Create,
            ("", "pods", "resize") => true,
            ("", "persistentvolumeclaims", "") => true,
            _ => false,
        };
        if concerns && !write.old.is_terminating() { &[RANGES] } else { &[] }
    }

    fn completes(&self) -> bool {
        true
    }

    fn complete(&self, new: &mut Value, beside: &dyn ClusterView) {
        // Of claims nothing is filled in: they say what they want.
        if new["spec"]["containers"].is_array() {
            beside.list(RANGES).into_iter().for_each(|range| fill_in(new, range));
        }
    }

    fn review(&self, write: &Write<'_>, beside: &dyn ClusterView) -> Result<Remarks, String> {
        for range in beside.list(RANGES) {
            let limits = items(&range["spec"]["limits"]).iter();
            let errors: Vec<String> = match write.kind.plural {
                "pods" => limits.flat_map(|limit| of_pod(limit, &write.new["spec"])).collect(),
                _ => limits.flat_map(|limit| of_claim(limit, write.new)).collect(),
            };
            // Each once, as upstream has it of containers that fail alike.
            let mut seen = BTreeSet::new();
            let errors: Vec<String> = errors.into_iter().filter(|error| seen.insert(error.clone())).collect();
            if !errors.is_empty() {
                return Err(joined(&errors));
            }
        }
        Ok(Remarks::default())
    }
}

/// Gives the containers of a pod what a range has for those that do not say (`mergePodResourceRequirements`).
fn fill_in(pod: &mut Value, range: &Value) {
    let of_containers =
        || items(&range["spec"]["limits"]).iter().filter(|limit| limit["type"] == "Container");
    let given = |field: &'static str| -> BTreeMap<&String, &Value> {
        of_containers().flat_map(|limit| entries(&limit[field])).collect()
    };
    let defaults = [("request", "requests", given("defaultRequest")), ("limit", "limits", given("default"))];
    let mut notes = Vec::new();
    let Some(spec) = object(pod, "spec") else { return };
    for (list, spoken) in [("containers", "container"), ("initContainers", "init container")] {
        for container in objects_mut(spec, list) {
            let name = container.get("name").map(text).unwrap_or_default().to_owned();
            for (one, many, defaults) in defaults.iter().filter(|(.., defaults)| !defaults.is_empty()) {
                let resources = object_in(container, "resources").and_then(|all| object_in(all, many));
                let Some(said) = resources else { continue };
                let missing: Vec<_> =
                    defaults.iter().filter(|(name, _)| !said.contains_key(**name)).collect();
                let names: Vec<&str> = missing.iter().map(|(name, _)| name.as_str()).collect();
                if !names.is_empty() {
                    notes.push(format!("{} {one} for {spoken} {name}", names.join(", ")));
                }
                said.extend(missing.into_iter().map(|(name, amount)| ((*name).clone(), (*amount).clone())));
            }
        }
    }
    if !notes.is_empty()
        && let Some(annotations) = object_in(pod.meta_mut(), "annotations")
    {
        let note = format!("LimitRanger plugin set: {}", notes.join("; "));
        annotations.insert(ANNOTATION.to_owned(), note.into());
    }
}

type Amounts = BTreeMap<String, Quantity>;

fn amounts(list: &Value) -> Amounts {
    entries(list)
        .filter_map(|(name, value)| Some((name.clone(), Quantity::from_value(value).ok()?)))
        .collect()
}

fn of_pod(limit: &Value, spec: &Value) -> Vec<String> {
    let containers = || items(&spec["containers"]).iter().chain(items(&spec["initContainers"]));
    match text(&limit["type"]) {
        "Container" => {
            let asked = |container: &Value| {
                let resources = &container["resources"];
                bounded(limit, &amounts(&resources["requests"]), &amounts(&resources["limits"]))
            };
            containers().flat_map(asked).collect()
        }
        "Pod" => bounded(limit, &total(spec, "requests"), &total(spec, "limits")),
        _ => Vec::new(),
    }
}

/// What is wrong with requests and limits by one entry of a range.
fn bounded(limit: &Value, requests: &Amounts, limits: &Amounts) -> Vec<String> {
    let of = text(&limit["type"]);
    let at_least = |(name, bound): (&String, &Quantity)| {
        let words = format!("minimum {name} usage per {of} is {bound}");
        below(&words, *bound, requests.get(name), limits.get(name))
    };
    let at_most = |(name, bound): (&String, &Quantity)| {
        let (words, limit) = (format!("maximum {name} usage per {of} is {bound}"), limits.get(name));
        let over = |what: &str, amount: &Quantity| format!("{words}, but {what} is {amount}");
        match (limit, requests.get(name)) {
            (None, _) => Some(format!("{words}.  No limit is specified")),
            (Some(limit), _) if limit > bound => Some(over("limit", limit)),
            (_, Some(request)) if request > bound => Some(over("request", request)),
            _ => None,
        }
    };
    let in_ratio = |(name, bound): (&String, &Quantity)| {
        ratio(
            &format!("{name} max limit to request ratio per {of} is {bound}"),
            *bound,
            requests.get(name),
            limits.get(name),
        )
    };
    let (min, max, most) =
        (amounts(&limit["min"]), amounts(&limit["max"]), amounts(&limit["maxLimitRequestRatio"]));
    let errors = min.iter().filter_map(at_least).chain(max.iter().filter_map(at_most));
    errors.chain(most.iter().filter_map(in_ratio)).collect()
}

/// `minConstraint`
fn below(
    words: &str,
    bound: Quantity,
    request: Option<&Quantity>,
    limit: Option<&Quantity>,
) -> Option<String> {
    match (request, limit) {
        (None, _) => Some(format!("{words}.  No request is specified")),
        (Some(request), _) if *request < bound => Some(format!("{words}, but request is {request}")),
        (_, Some(limit)) if *limit < bound => Some(format!("{words}, but limit is {limit}")),
        _ => None,
    }
}

/// `limitRequestRatioConstraint`
#[expect(clippy::cast_precision_loss, reason = "a ratio of amounts is shown with six digits")]
fn ratio(
    words: &str,
    most: Quantity,
    request: Option<&Quantity>,
    limit: Option<&Quantity>,
) -> Option<String> {
    let Some(request) = request.filter(|request| !request.is_zero()) else {
        return Some(format!("{words}, but no request is specified or request is 0"));
    };
    let Some(limit) = limit.filter(|limit| !limit.is_zero()) else {
        return Some(format!("{words}, but no limit is specified or limit is 0"));
    };
    let provided = limit.milli_value() as f64 / request.milli_value() as f64;
    (provided * 1000.0 > most.milli_value() as f64)
        .then(|| format!("{words}, but provided ratio is {provided:.6}"))
}

/// A claim's request, between two bounds; limits of claims mean nothing.
fn of_claim(limit: &Value, claim: &Value) -> Vec<String> {
    if limit["type"] != "PersistentVolumeClaim" {
        return Vec::new();
    }
    let requests = amounts(&claim["spec"]["resources"]["requests"]);
    let of = text(&limit["type"]);
    let (min, max) = (amounts(&limit["min"]), amounts(&limit["max"]));
    let at_least = min.iter().filter_map(|(name, bound)| {
        let words = format!("minimum {name} usage per {of} is {bound}");
        below(&words, *bound, requests.get(name), None)
    });
    let at_most = max.iter().filter_map(|(name, bound)| {
        let words = format!("maximum {name} usage per {of} is {bound}");
        match requests.get(name) {
            None => Some(format!("{words}.  No request is specified")),
            Some(request) if request > bound => Some(format!("{words}, but request is {request}")),
            Some(_) => None,
        }
    });
    at_least.chain(at_most).collect()
}

/// What all of a pod asks for; its overhead does not count here.
fn total(spec: &Value, side: &str) -> Amounts {
    let asked = |container: &Value| amounts(&container["resources"][side]);
    let init = items(&spec["initContainers"]).iter();
    sums::pod_total(
        items(&spec["containers"]).iter().map(asked),
        init.map(|container| (container["restartPolicy"] == "Always", asked(container))),
        amounts(&spec["resources"][side]),
    )
}
