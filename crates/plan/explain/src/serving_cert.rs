//! Explains serving certificates that a Service has requested but does not get.

use k8s_openapi::api::core::v1::Service;
use plan_core::World;
use plan_core::objects::{annotation, is_terminating, name, namespace};
use registry::serving_cert::{CA_CONFIG_MAP, CA_SECRET, ERROR_CONDITION, SECRET_ANNOTATION, reasons};

use crate::{Cause, Fix, Remedy, edit_fix, namespace_flag};

/// Returns a Service for which stead maintains this Secret or ConfigMap.
pub(crate) fn requester<'w>(world: &'w World, ns: &'w str, kind: &str, object: &str) -> Option<&'w Service> {
    let is_ca = matches!((kind, object), ("Secret", CA_SECRET) | ("ConfigMap", CA_CONFIG_MAP));
    world.services.in_namespace(ns).map(|service| &**service).find(|service| {
        annotation(&service.metadata, SECRET_ANNOTATION)
            .is_some_and(|secret| is_ca || (kind == "Secret" && secret == object))
    })
}

/// Returns the reason why the Service's certificate is missing or not maintained.
pub(crate) fn problem(world: &World, service: &Service) -> Option<Cause> {
    let meta = &service.metadata;
    let secret = annotation(meta, SECRET_ANNOTATION).filter(|_| !is_terminating(meta))?;
    let (name, ns) = (name(meta), namespace(meta));
    let mut conditions = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let Some(error) = conditions.find(|condition| condition.type_ == ERROR_CONDITION) else {
        return (!world.is_hidden("Secret") && world.secrets.get(ns, secret).is_none()).then(|| {
            Cause::new(format!("service/{name} is waiting for its serving certificate in secret/{secret}"))
                .fix("if this lasts, check the leader's log; Kubernetes ignores the annotation")
        });
    };
    let edit = |text: &str| edit_fix(text, &format!("svc {name}"), ns);
    let fix = match error.reason.as_str() {
        reasons::SECRET_CONFLICT => {
            edit(&format!("delete that Secret if it is unused, or name another in {SECRET_ANNOTATION}"))
        }
        reasons::INVALID_REQUEST => edit("correct the annotations"),
        reasons::CA_UNUSABLE => Fix::from(
            "repair that object, or delete it so that it is recreated; all clients need a copy of a new CA",
        ),
        _ => Fix::run(
            Remedy::Inspect,
            "the write is retried: change the quota, policy or immutable object that blocks it",
            format!("stead get resourcequotas{}", namespace_flag(ns)),
        ),
    };
    Some(
        Cause::new(format!("the serving certificate of service/{name} is blocked: {}", error.message))
            .fix(fix),
    )
}
