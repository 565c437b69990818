//! How much of what quotas bound an object takes (`pkg/quota/v1/evaluator/core`).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::quantity::Quantity;
use codec::{Codec, Json};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;

use super::pods;
use crate::namespace;
use crate::objects::annotation;
use crate::world::{Object, World};

/// Amounts by the names that quotas have for them: `pods`, `requests.cpu`, `count/secrets`.
pub type QuotaAmounts = BTreeMap<Cow<'static, str>, Quantity>;

/// What quotas look at of an object.
#[derive(Clone, Debug)]
pub enum QuotaItem {
    /// It asks for cpu and memory.
    Pod(Arc<Pod>),
    /// It asks for storage.
    Claim(Arc<PersistentVolumeClaim>),
    /// It may have ports of the node, and a load balancer.
    Service(Arc<Service>),
    /// One more of its kind: `secrets`, `deployments.apps`.
    Other(String),
}

/// Where `CLASS.storageclass.storage.k8s.io/requests.storage` has the class's end.
pub(super) const STORAGE_CLASS_INFIX: &str = ".storageclass.storage.k8s.io/";
/// The number of pods that are stored, whatever became of them.
pub(super) const POD_OBJECT_COUNT: &str = "count/pods";
/// Kinds of which quotas bound the number under a name of their own, too.
const LEGACY_COUNT_NAMES: [&str; 4] = ["configmaps", "replicationcontrollers", "resourcequotas", "secrets"];
/// The older way to name a claim's class.
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

impl QuotaItem {
    /// What quotas look at of this object.
    pub(crate) fn from_object(world: &World, object: &Object) -> Self {
        match object {
            Object::Pod(pod) => Self::Pod(Arc::clone(pod)),
            Object::PersistentVolumeClaim(claim) => Self::Claim(Arc::clone(claim)),
            Object::Service(service) => Self::Service(Arc::clone(service)),
            other => Self::Other(namespace::group_resource(world, other).trim_end_matches('.').to_owned()),
        }
    }

    /// What they look at of an object of this resource: `pods`, `deployments.apps`.
    ///
    /// # Errors
    /// When the object is not what its resource says.
    pub fn read<'a>(resource: &str, object: impl Into<Json<'a>>) -> Result<Self, serde_json::Error> {
        let object = object.into();
        Ok(match resource {
            "pods" => Self::Pod(Arc::new(Pod::read(object)?)),
            "persistentvolumeclaims" => Self::Claim(Arc::new(PersistentVolumeClaim::read(object)?)),
            "services" => Self::Service(Arc::new(Service::read(object)?)),
            other => Self::Other(other.to_owned()),
        })
    }

    /// Whether an object of this resource can take more than it did when it was made. Of others there is only a number.
    pub fn can_grow(resource: &str) -> bool {
        matches!(resource, "pods" | "persistentvolumeclaims" | "services")
    }

    /// All that it takes.
    pub(super) fn usage(&self) -> QuotaAmounts {
        match self {
            Self::Pod(pod) => pods::usage(pod),
            Self::Claim(claim) => claim_usage(claim),
            Self::Service(service) => service_usage(service),
            Self::Other(resource) => {
                let mut usage = QuotaAmounts::from([(format!("count/{resource}").into(), one())]);
                usage.extend(
                    LEGACY_COUNT_NAMES
                        .into_iter()
                        .find(|name| name == resource)
                        .map(|name| (name.into(), one())),
                );
                usage
            }
        }
    }
}

pub(super) fn one() -> Quantity {
    Quantity::from_units(1)
}

/// An amount; the API lets in none that cannot be read.
pub(super) fn parse(text: &Text) -> Quantity {
    Quantity::parse(&text.0).unwrap_or(Quantity::ZERO)
}

fn claim_usage(claim: &PersistentVolumeClaim) -> QuotaAmounts {
    let spec = claim.spec.as_ref();
    let requested = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage"));
    let allocated =
        claim.status.as_ref().and_then(|status| status.allocated_resources.as_ref()?.get("storage"));
    // A claim that grows, or failed to, has the larger of the two; in whole bytes.
    let storage = requested.map(|requested| {
        allocated.map_or(parse(requested), |allocated| parse(allocated).max(parse(requested)))
    });
    let storage = storage.map(Quantity::round_up_to_units);
    let mut usage = QuotaAmounts::from([
        ("persistentvolumeclaims".into(), one()),
        ("count/persistentvolumeclaims".into(), one()),
    ]);
    usage.extend(storage.map(|storage| ("requests.storage".into(), storage)));
    let class = annotation(&claim.metadata, CLASS_ANNOTATION);
    let class = class.or_else(|| spec?.storage_class_name.as_deref()).filter(|class| !class.is_empty());
    if let Some(class) = class {
        usage.insert(format!("{class}{STORAGE_CLASS_INFIX}persistentvolumeclaims").into(), one());
        let storage =
            storage.map(|storage| (format!("{class}{STORAGE_CLASS_INFIX}requests.storage").into(), storage));
        usage.extend(storage);
    }
    usage
}

fn service_usage(service: &Service) -> QuotaAmounts {
    let mut usage = QuotaAmounts::from([("services".into(), one()), ("count/services".into(), one())]);
    let Some(spec) = &service.spec else { return usage };
    let ports = || spec.ports.iter().flatten();
    let is_load_balancer = spec.type_.as_deref() == Some("LoadBalancer");
    let node_ports = match spec.type_.as_deref() {
        Some("LoadBalancer") if spec.allocate_load_balancer_node_ports == Some(false) => {
            ports().filter(|port| port.node_port.is_some_and(|number| number != 0)).count()
        }
        Some("LoadBalancer" | "NodePort") => ports().count(),
        _ => 0,
    };
    let units = |count: usize| Quantity::from_units(i64::try_from(count).unwrap_or(i64::MAX));
    usage.insert("services.nodeports".into(), units(node_ports));
    usage.insert("services.loadbalancers".into(), units(is_load_balancer.into()));
    usage
}

/// All of them together.
pub fn sum<'a>(all: impl IntoIterator<Item = &'a QuotaAmounts>) -> QuotaAmounts {
    let mut sum = QuotaAmounts::new();
    all.into_iter().for_each(|one| add(&mut sum, one));
    sum
}

/// Adds up.
pub(super) fn add(to: &mut QuotaAmounts, more: &QuotaAmounts) {
    for (name, amount) in more {
        let sum = to.entry(name.clone()).or_insert(Quantity::ZERO);
        *sum = sum.plus(*amount);
    }
}

/// Takes away; nothing falls below zero.
pub(super) fn subtract(from: &mut QuotaAmounts, less: &QuotaAmounts) {
    for (name, amount) in less {
        if let Some(sum) = from.get_mut(name) {
            let rest = sum.minus(*amount);
            *sum = if rest.is_negative() { Quantity::ZERO } else { rest };
        }
    }
}

/// Whether both lists say the same amounts, however they are written.
pub(super) fn quantities_equal(
    a: Option<&BTreeMap<String, Text>>,
    b: Option<&BTreeMap<String, Text>>,
) -> bool {
    let amounts = |list: Option<&BTreeMap<String, Text>>| -> BTreeMap<String, Quantity> {
        list.into_iter().flatten().map(|(name, amount)| (name.clone(), parse(amount))).collect()
    };
    amounts(a) == amounts(b)
}
