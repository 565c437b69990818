//! Which certificates are ordered and served.

use jiff::SignedDuration;
use serde_json::json;

use super::{Cluster, HOST, day, ingress, issue, secret};

fn with_tls(host: &str, secret: &str) -> serde_json::Value {
    let mut ingress = ingress(host, "/");
    ingress["spec"]["tls"] = json!([{"secretName": secret}]);
    ingress
}

impl Cluster {
    fn ordered(&self) -> Vec<String> {
        self.orders().into_iter().map(|order| order.key.name).collect()
    }

    fn served_certificates(&self) -> usize {
        self.routes()["tls"]["certificates"].as_array().map_or(0, Vec::len)
    }
}

#[test]
fn a_served_certificate_keeps_the_names_that_its_ingress_omits() {
    let (mut cluster, names) = (Cluster::new(), [HOST, "www.example.com", "*.example.com"]);
    cluster.put("Secret", "a/shop.example.com-tls", &secret(issue("", &names)));
    cluster.put("Ingress", "b/x", &ingress("www.example.com", "/"));
    cluster.put("Ingress", "c/x", &ingress("c.example.com", "/"));
    cluster.put("Secret", "c/c.example.com-tls", &secret(issue("", &["*.example.com"])));
    let renewed = issue("", &names);
    cluster.put("Secret", "a/shop.example.com-tls", &secret(renewed.clone()));
    cluster.assert_stuck("b", "x", "a certificate that another namespace serves has the host name");
    cluster.assert_stuck("c", "x", "another namespace has its name");
    assert_eq!((cluster.report("a", "shop").unwrap().problems, cluster.served_certificates()), (vec![], 1));

    cluster.put("Secret", "b/www.example.com-tls", &secret(renewed));
    assert_eq!(cluster.report("b", "x").unwrap().problems, []);
    cluster.put("Secret", "b/www.example.com-tls", &secret(issue("", &["www.example.com"])));
    assert_eq!(cluster.report("a", "shop").unwrap().problems, []);
}

#[test]
fn secrets_with_the_same_hosts_share_one_order() {
    let mut cluster = Cluster::new();
    for index in 0..7 {
        cluster.put("Ingress", &format!("a/x{index}"), &with_tls(HOST, &format!("tls{index}")));
    }
    for _renewal in 0..2 {
        assert_eq!(cluster.ordered(), ["tls0"]);
        let (chain, key) = issue("", &[HOST]);
        let action = cluster.orders()[0].store(&chain, &key);
        cluster.execute(&action);
        cluster.settle();
        let leaf = |name| {
            crate::certificate::Certificate::read(cluster.world.secrets.get("a", name).unwrap()).unwrap().id()
        };
        assert_eq!((leaf("tls6"), cluster.served_certificates()), (leaf("tls0"), 1));
        assert_eq!(cluster.report("a", "x6").unwrap().certificates[0].renew_at, Some(day(60)));
    }
}

#[test]
fn private_names_are_not_ordered_and_can_use_the_default_certificate() {
    let mut cluster = Cluster::new();
    for (id, host) in [("a/nas", "nas.local"), ("a/wiki", "wiki.home.arpa"), ("a/short", "wiki")] {
        cluster.put("Ingress", id, &ingress(host, "/"));
    }
    cluster.put("Ingress", "b/x", &with_tls("x.home.arpa", "tls"));
    assert_eq!(cluster.ordered(), ["shop.example.com-tls"]);
    assert_eq!(cluster.report("a", "nas").unwrap().problems, []);
    cluster.assert_stuck("b", "x", "the CA cannot validate a private name");

    cluster.put("ConfigMap", "kube-system/traefik", &json!({"data": {"default-certificate": "all"}}));
    cluster.assert_stuck("a", "wiki", "secret/all in kube-system does not exist");
    cluster.put("Secret", "kube-system/all", &secret(issue("", &["*.home.arpa", "*.example.com"])));
    assert!(cluster.ordered().is_empty() && cluster.report("b", "x").unwrap().problems.is_empty());
    assert!(cluster.why("a", "wiki").to_string().contains("the default certificate is valid until"));
    assert_eq!(cluster.routes()["http"]["routers"]["a_wiki_0_http"]["middlewares"][0], "redirect");
    cluster.put("Secret", "b/tls", &secret(issue("", &["*.home.arpa"])));
    cluster.assert_stuck("b", "x", "another namespace has its name");

    cluster.annotate("a/nas", &json!({"stead.dev/acme": "true"}));
    cluster.put("ConfigMap", "kube-system/traefik", &json!({"data": {"ca": "a private CA"}}));
    assert_eq!(cluster.ordered(), ["nas.local-tls", "wiki-tls"]);
}

#[test]
fn a_rehearsal_orders_no_certificates() {
    let mut cluster = Cluster::new();
    assert!(!cluster.orders().is_empty());
    let annotations = json!({plan_core::recovery::ANNOTATION: "rehearsal"});
    cluster.put("Namespace", "/kube-system", &json!({"metadata": {"annotations": annotations}}));
    assert!(cluster.orders().is_empty());
}

#[test]
fn an_ingress_without_orders_gets_its_own_challenges() {
    let mut cluster = Cluster::new();
    let is_excluded = |cluster: &Cluster| {
        cluster.routes()["http"]["routers"]["challenge"]["rule"]
            .to_string()
            .contains("&& !Host(`shop.example.com`)")
    };
    cluster.annotate("a/shop", &json!({"stead.dev/acme": "false"}));
    assert!(is_excluded(&cluster));
    cluster.put("Ingress", "a/api", &ingress(HOST, "/api"));
    assert!(!is_excluded(&cluster), "another Ingress needs an order");
}

#[test]
fn a_missing_cert_manager_is_explained() {
    let mut cluster = Cluster::new();
    cluster.put("Ingress", "a/shop", &with_tls(HOST, "tls"));
    cluster.annotate("a/shop", &json!({"cert-manager.io/cluster-issuer": "acme"}));
    cluster.assert_stuck("a", "shop", "cert-manager, which is not installed");
}

#[test]
fn new_secret_names_do_not_renew_a_namespace_s_share_of_orders() {
    let mut cluster = Cluster::new();
    cluster.put("Ingress", "b/x", &ingress("b.example.com", "/"));
    for index in 0..=100 {
        cluster.put("Ingress", "a/shop", &with_tls(HOST, &format!("tls{index}")));
        let mut order = cluster.orders().remove(0);
        let delay = SignedDuration::from_mins(if index < 100 { 0 } else { 6 });
        assert_eq!(order.due_at(day(0)), day(0) + delay);
        if delay.is_zero() {
            order.begin(day(0));
            cluster.put(
                "ConfigMap",
                "kube-system/stead-traefik-orders",
                &json!({"data": order.entries(true)}),
            );
        }
    }
    cluster.assert_stuck("a", "shop", "has used its share of orders");
    assert_eq!(cluster.orders()[1].due_at(day(0)), day(0));
}
