//! Other controllers' annotations, and the hints of `stead why`. The end-to-end tests send the requests.

use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::{Cluster, HOST, ingress};

fn nginx(annotations: &[(&str, &str)]) -> Value {
    annotations.iter().map(|(key, value)| (format!("nginx.ingress.kubernetes.io/{key}"), *value)).collect()
}

#[test]
fn a_denied_ingress_keeps_its_order_and_outranks_an_equal_sibling() {
    let mut cluster = Cluster::new();
    cluster.put("Ingress", "a/sibling", &ingress(HOST, "/"));
    cluster.annotate("a/shop", &nginx(&[("auth-url", "https://login.test")]));
    cluster.assert_stuck("a", "shop", "respond with 403: nginx.ingress.kubernetes.io/auth-url");
    let routers = cluster.routes()["http"]["routers"].take();
    for id in ["a_shop_0_http", "a_shop_0_https"] {
        assert_eq!(routers[id]["middlewares"][0], "forbidden");
        assert!(routers[id]["priority"].as_u64() > routers["a_sibling_0_http"]["priority"].as_u64());
    }
    assert_eq!(cluster.orders().len(), 1);

    cluster.annotate("a/sibling", &nginx(&[("canary", "true")]));
    cluster.assert_stuck("a", "sibling", "a canary gets no requests");
    cluster.put("Ingress", "a/shop", &json!({"spec": {"ingressClassName": "nginx"}}));
    cluster.assert_stuck("a", "shop", "would respond with 403");
    cluster.assert_stuck("a", "shop", "until it is served, its paths respond with 403");
}

#[test]
fn basic_authentication_needs_a_usable_user_and_stays_text() {
    let mut cluster = Cluster::new();
    cluster.annotate(
        "a/shop",
        &nginx(&[("auth-type", "basic"), ("auth-secret", "users"), ("auth-realm", "{{{ x }}")]),
    );
    let users = |text: &str| json!({"data": {"auth": ByteString(text.into())}});
    cluster.put("Secret", "b/users", &users("ann:{SHA}x"));
    cluster.assert_stuck("a", "shop", "secret/users, which has the users, does not exist");
    cluster.put("Secret", "a/users", &users("ann:plain\nbob:$2y$31$x\n\u{85}x\u{7f}:{SHA}x"));
    cluster.assert_stuck("a", "shop", "has no user");
    cluster.put("Secret", "a/users", &users("# staff\r\nann:$apr1$a$b:Ann\r\n"));
    let expected = json!({"users": ["ann:$apr1$a$b"], "realm": "{{{ x }}", "removeHeader": true});
    assert_eq!(cluster.routes()["http"]["middlewares"]["a_shop_auth"]["basicAuth"], expected);
    let secret = cluster.world.secrets.get("kube-system", "stead-traefik-routes").unwrap();
    assert!(!String::from_utf8_lossy(crate::certificate::value(secret, "routes.yaml")).contains("{{"));
    cluster.put("Secret", "a/users", &users("ann:$apr1$a$b\nbob:$6$a$b\n\n"));
    cluster.assert_stuck("a", "shop", "1 of the users in secret/users cannot log in");
    cluster.assert_stuck("a", "shop", "store the users in that Secret");
}

#[test]
fn restricted_paths_of_an_ingress_that_is_not_served_are_closed_on_the_hosts_of_its_namespace() {
    let closed = |cluster: &Cluster| {
        let routers = cluster.routes()["http"]["routers"].take();
        let mut ids = Vec::from_iter(routers.as_object().unwrap().keys().cloned());
        ids.retain(|id| id.starts_with('-'));
        ids.join(" ")
    };
    let private = |host: &str, path: &str| {
        let mut private = ingress(host, path);
        private["metadata"]["annotations"] = nginx(&[("whitelist-source-range", "10.0.0.0/8")]);
        private["spec"]["ingressClassName"] = "nginx".into();
        private
    };
    let mut cluster = Cluster::new();
    cluster.put("Ingress", "b/foreign", &private(HOST, "/admin"));
    cluster.put("Ingress", "a/same", &private(HOST, "/"));
    cluster.put("Ingress", "a/elsewhere", &private("other.example.com", "/admin"));
    assert_eq!(closed(&cluster), "");

    cluster.put("Ingress", "a/admin", &private(HOST, "/admin"));
    assert_eq!(closed(&cluster), "-a__shop_example_com -a_admin_0");
    // It is refused for its second host.
    cluster.put("Ingress", "b/taken", &ingress("taken.example.com", "/"));
    let tls = json!([{"hosts": ["taken.example.com"]}]);
    let later = json!({"creationTimestamp": "2027-01-01T00:00:00Z"});
    cluster.put(
        "Ingress",
        "a/admin",
        &json!({"metadata": later, "spec": {"ingressClassName": "traefik", "tls": tls}}),
    );
    cluster.assert_stuck("a", "admin", "its paths respond with 403");
    assert_eq!(closed(&cluster), "-a__shop_example_com -a_admin_0");
    cluster.put("Ingress", "a/admin", &json!({"spec": {"tls": null}}));
    assert_eq!(closed(&cluster), "-a__shop_example_com");
}

#[test]
fn each_twin_gets_its_own_entry_point() {
    for (plain, secure) in [("shop", "twin"), ("twin", "shop")] {
        let mut cluster = Cluster::new();
        cluster.put("Ingress", "a/twin", &ingress(HOST, "/"));
        for (name, entry_point) in [(plain, "web"), (secure, "websecure")] {
            let annotations = json!({"traefik.ingress.kubernetes.io/router.entrypoints": entry_point});
            cluster.annotate(&format!("a/{name}"), &annotations);
        }
        let routers = cluster.routes()["http"]["routers"].take();
        let priority =
            |name: &str, scheme: &str| routers[format!("a_{name}_0_{scheme}")]["priority"].as_u64();
        assert!(priority(plain, "http") > priority(secure, "http"));
        assert!(priority(secure, "https") > priority(plain, "https"));
    }
}

#[test]
fn why_names_what_only_visitors_would_notice() {
    let mut cluster = Cluster::new();
    cluster.put("Service", "a/web", &json!({"spec": {"selector": {"app": "web"}}}));
    let pod = |container: Value| json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}});
    cluster.put("Pod", "a/web", &pod(json!({"name": "web"})));
    cluster.annotate("a/shop", &nginx(&[("force-ssl-redirect", "true"), ("proxy-body-size", "0")]));
    let hints = ["lack a readinessProbe and lifecycle", "--set trusted-proxies=", "no effect"];
    let shown = |cluster: &Cluster| hints.map(|hint| cluster.why("a", "shop").to_string().contains(hint));
    assert_eq!(shown(&cluster), [true; 3]);
    let complete = json!({"name": "web", "readinessProbe": {}, "lifecycle": {"preStop": {}}});
    cluster.put("Pod", "a/web", &pod(complete));
    cluster.put("ConfigMap", "kube-system/traefik", &json!({"data": {"trusted-proxies": "192.0.2.0/24"}}));
    assert_eq!(shown(&cluster), [false, false, true]);
}
