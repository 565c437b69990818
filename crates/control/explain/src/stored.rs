//! Explains kinds that stead stores but leaves to external controllers.

use serde_json::{Value, json};

use super::{Cause, Explainer, Fix, Remedy, namespace_flag};

/// The legacy annotation that preceded `spec.ingressClassName`.
const INGRESS_CLASS: &str = "kubernetes.io/ingress.class";

impl Explainer<'_> {
    /// Explains an object that no built-in controller acts on.
    pub(super) fn stored_only(&self, kind: &str, namespace: &str, name: &str) -> Cause {
        let display_name = format!("{}/{name}", kind.to_lowercase());
        if kind.contains('.') {
            return self.custom_resource(&display_name, namespace, name);
        }
        if kind == "Ingress" {
            return self.ingress(&display_name);
        }
        if is_populated(&self.requested_object["status"]) {
            let command =
                format!("stead get {} {name}{} -o yaml", kind.to_lowercase(), namespace_flag(namespace));
            return Cause::healthy(format!("{display_name} is managed by an external controller"))
                .fix(Fix::run(Remedy::Inspect, "see its status", command));
        }
        Cause::new(format!("{display_name} exists, but stead does not act on objects of this kind"))
    }

    /// Explains an Ingress, which the controller of its IngressClass serves.
    fn ingress(&self, display_name: &str) -> Cause {
        let spec = &self.requested_object["spec"];
        let by_annotation = &self.requested_object["metadata"]["annotations"][INGRESS_CLASS];
        let class = spec["ingressClassName"].as_str().or(by_annotation.as_str());
        let addresses: Vec<&str> = self.requested_object["status"]["loadBalancer"]["ingress"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|entry| entry["ip"].as_str().or(entry["hostname"].as_str()))
            .collect();
        if !addresses.is_empty() {
            let controller =
                class.map_or(String::new(), |class| format!(" by the controller of class {class}"));
            return Cause::healthy(format!(
                "{display_name} is served at {}{controller}",
                addresses.join(", ")
            ));
        }
        let classes = self.world.objects_of_kind(("networking.k8s.io/v1", "IngressClass"));
        let classes: Vec<String> = classes.iter().map(|class| class.reference().name).collect();
        match class {
            Some(class) if classes.iter().any(|known| known == class) => Cause::healthy(format!(
                "{display_name} is handled by the controller of IngressClass {class}, which has not \
                 published an address: connect through that controller"
            ))
            .fix(Fix::run(
                Remedy::Inspect,
                "if it does not respond, check that the controller is running",
                "stead get pods,svc -A",
            )),
            _ if classes.is_empty() => Cause::new(format!(
                "{display_name} is not served: there is no IngressClass, and stead has no built-in \
                     ingress controller"
            ))
            .fix("install an ingress controller, or change the backend Service to type LoadBalancer"),
            Some(class) => {
                Cause::new(format!("{display_name} is not served: there is no IngressClass {class}"))
                    .fix(format!("set spec.ingressClassName to an existing class: {}", classes.join(", ")))
            }
            None => Cause::expected(format!(
                "{display_name} has no class: only a controller that watches all Ingresses serves it"
            ))
            .fix(format!("set spec.ingressClassName to one of: {}", classes.join(", "))),
        }
    }
}

/// Returns the fields of an Ingress that its explanation reads.
pub(crate) fn ingress_evidence(ingress: &Value) -> Value {
    json!({
        "metadata": {"annotations": {INGRESS_CLASS: ingress["metadata"]["annotations"][INGRESS_CLASS]}},
        "spec": {"ingressClassName": ingress["spec"]["ingressClassName"]},
        "status": ingress["status"],
    })
}

/// Returns whether a status contains any non-default value.
fn is_populated(status: &Value) -> bool {
    match status {
        Value::Null => false,
        Value::Object(fields) => fields.values().any(is_populated),
        Value::Array(items) => !items.is_empty(),
        Value::Number(number) => number.as_i64() != Some(0),
        Value::Bool(_) | Value::String(_) => true,
    }
}
