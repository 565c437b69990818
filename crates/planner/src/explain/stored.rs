//! Explains kinds that stead stores but leaves to external controllers.

use serde_json::Value;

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
            return Cause::healthy(format!(
                "{display_name} is looked after by a controller that is not stead's"
            ))
            .fix(Fix::run(Remedy::Inspect, "see its status", command));
        }
        Cause::new(format!(
            "{display_name} is there, and stead does nothing about it: it acts on no objects of this kind"
        ))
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
        let classes: Vec<String> = self.world.objects().iter().filter_map(ingress_class_name).collect();
        match class {
            Some(class) if classes.iter().any(|known| known == class) => Cause::healthy(format!(
                "{display_name} is left to the controller of IngressClass {class}, which has not written down an address: \
                 whoever reaches that controller reaches it"
            ))
            .fix(Fix::run(
                Remedy::Inspect,
                "if nobody answers there, see whether the controller runs",
                "stead get pods,svc -A",
            )),
            _ if classes.is_empty() => {
                Cause::new(format!("{display_name} is served by nobody: there is no IngressClass, and stead serves none itself"))
                    .fix("install an ingress controller, as on any cluster, or make the service behind it one of type LoadBalancer")
            }
            Some(class) => Cause::new(format!("{display_name} is served by nobody: there is no IngressClass {class}"))
                .fix(format!("name one that exists in spec.ingressClassName: {}", classes.join(", "))),
            None => Cause::new(format!("{display_name} names no class: only a controller that takes all of them serves it"))
                .fix(format!("name one in spec.ingressClassName: {}", classes.join(", "))),
        }
    }
}

fn ingress_class_name(object: &crate::world::Object) -> Option<String> {
    (object.kind().1 == "IngressClass").then(|| object.reference().name)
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
