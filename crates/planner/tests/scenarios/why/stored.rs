//! Tests of `why` for kinds that stead stores but does not reconcile.

use serde_json::{Value, json};

use super::{why, with_service};
use crate::sim::Sim;

fn template(status: Value) -> Sim {
    let mut sim = with_service();
    sim.create_object(json!({"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": "import", "namespace": "default"},
        "status": status}));
    sim
}

#[test]
fn unmanaged_kind_may_have_external_controller() {
    insta::assert_snapshot!(why(&template(json!({})), "podtemplate/import"), @"podtemplate/import is there, and stead does nothing about it: it acts on no objects of this kind");
    insta::assert_snapshot!(why(&template(json!({"active": 1})), "podtemplate/import"), @"
    podtemplate/import is looked after by a controller that is not stead's
    → see its status: stead get podtemplate import -o yaml
    ");
}

#[test]
fn api_policy_kind_needs_no_controller() {
    let mut sim = with_service();
    sim.create_object(json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "admins"}}));
    insta::assert_snapshot!(why(&sim, "clusterrolebinding/admins"), @"clusterrolebinding/admins exists and waits for nothing");
}

/// Explains an Ingress with this class and status. `has_class` creates the IngressClass `traefik`.
fn ingress(has_class: bool, class: Value, status: Value) -> String {
    let mut sim = with_service();
    if has_class {
        sim.create_object(json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "traefik"}}));
    }
    sim.create_object(json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": "web", "namespace": "default"}, "spec": {"ingressClassName": class}, "status": status}));
    why(&sim, "ingress/web")
}

#[test]
fn ingress_is_attributed_to_its_controller() {
    let served = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.2"}]}});
    insta::assert_snapshot!(ingress(true, json!("traefik"), served), @"ingress/web is served at 192.0.2.2 by the controller of class traefik");
    insta::assert_snapshot!(ingress(true, json!("traefik"), json!({})), @r#"
    ingress/web is left to the controller of IngressClass traefik, which has not written down an address: whoever reaches that controller reaches it
    → if nobody answers there, see whether the controller runs: stead get pods,svc -A
    "#);
}

#[test]
fn reports_ingress_without_controller() {
    insta::assert_snapshot!(ingress(false, json!("nginx"), json!({})), @r#"
    ingress/web is served by nobody: there is no IngressClass, and stead serves none itself
    → install an ingress controller, as on any cluster, or make the service behind it one of type LoadBalancer
    "#);
    insta::assert_snapshot!(ingress(true, json!("nginx"), json!({})), @r#"
    ingress/web is served by nobody: there is no IngressClass nginx
    → name one that exists in spec.ingressClassName: traefik
    "#);
    insta::assert_snapshot!(ingress(true, Value::Null, json!({})), @r#"
    ingress/web names no class: only a controller that takes all of them serves it
    → name one in spec.ingressClassName: traefik
    "#);
}
