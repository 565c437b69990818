//! The requests that Traefik serves for real applications' Ingresses. Their private names need no CA.

mod like_nginx;

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::harness::{Host, Hosts, Stead, command, kill_daemon_and_pods, poll, root, split_args, until};

const IMAGES: &[&str] = &["busybox", "traefik"];
/// `ann:secret`, as `htpasswd -s` writes it.
const USERS: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

/// Two web servers on different nodes, if there are two. `/cgi-bin/echo` shows the path and the size of the body.
const WEB: &str = r#"
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 6
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule,
         labelSelector: {matchLabels: {app: web}}}
      containers:
      - name: web
        image: busybox
        imagePullPolicy: Never
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
        lifecycle: {preStop: {sleep: {seconds: 5}}}
        command:
        - sh
        - -ec
        - |
          mkdir -p /www/cgi-bin; cd /www; echo web > index.html
          printf '#!/bin/sh\nn=$(head -c ${CONTENT_LENGTH:-0} | wc -c); echo; echo "$PATH_INFO $n"' > cgi-bin/echo
          printf '#!/bin/sh\nprintf "Status: 500 Failed\\r\\n\\r\\n"' > cgi-bin/fail
          sed -i 's/; echo;/; echo Content-Type: text\/plain; echo;/' cgi-bin/echo
          chmod +x cgi-bin/*; exec httpd -f -p 8080
"#;

/// Sends all requests to one address.
struct Visitor<'a>(&'a Host, String);

impl Visitor<'_> {
    /// Returns the output of curl. An argument with a space needs single quotes.
    fn curl(&self, format: &str, args: &str) -> String {
        let mut curl = self.0.command("curl");
        curl.args(["-gks", "--noproxy", "*", "--connect-to", &format!("::{}:", self.1), "-w", format]);
        let output = curl.args(["--max-time", "300"]).args(split_args(args)).output().expect("curl runs");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Waits until the response, followed by its status and its redirect, ends with `expected`.
    #[track_caller]
    fn expect(&self, args: &str, expected: &str) {
        poll(|| match self.curl("%{http_code} %{redirect_url}", args) {
            response if response.trim_end().ends_with(expected) => Ok(()),
            response => Err(format!("{args}: {response:?} does not end with {expected:?}")),
        });
    }
}

fn publish(stead: &Stead, flags: &str) {
    stead.apply(WEB);
    stead.run(format!("new ingress --apply {flags}").trim_end());
    stead.run("create ingress web --rule=web.test/*=web:80");
    stead.run("rollout status deployment/web");
}

/// Applies an Ingress for one path of `web.test`. Keys without a prefix are nginx's. Returns the warnings.
fn add_path(stead: &Stead, name: &str, path: &str, annotations: &[(&str, &str)]) -> String {
    let prefix = |key: &str| if key.contains('/') { "" } else { "nginx.ingress.kubernetes.io/" };
    let annotations: Value =
        annotations.iter().map(|(key, value)| (format!("{}{key}", prefix(key)), *value)).collect();
    let (service, port) = if name == "tls" { ("kubernetes", 443) } else { ("web", 80) };
    let path = json!({"path": path, "pathType": "ImplementationSpecific",
        "backend": {"service": {"name": service, "port": {"number": port}}}});
    let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": name, "annotations": annotations},
        "spec": {"rules": [{"host": "web.test", "http": {"paths": [path]}}]}});
    let output = stead.run_with_stdin("apply -f -", &ingress.to_string());
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
#[ignore = "needs root, image traefik, local images"]
fn annotations_are_translated_or_fail_closed() {
    let hosts = Hosts::new(3);
    let stead = hosts.up(0, IMAGES, &[]);
    let [office, proxy] = [1, 2].map(|host| Visitor(&hosts[host], hosts[0].address()));
    publish(&stead, &format!("--set trusted-proxies={} --set default-certificate=all", hosts[2].address()));
    stead.run(&format!("create secret generic users --from-literal 'auth={USERS}'"));
    let index = ("rewrite-target", "/index.html");
    for (name, path, annotations) in [
        ("office", "/office", &[index, ("whitelist-source-range", &hosts[1].address())][..]),
        (
            "login",
            "/login",
            &[index, ("auth-type", "basic"), ("auth-secret", "users"), ("auth-realm", "{{ x }}")],
        ),
        ("api", "/api(/|$)(.*)", &[("rewrite-target", "/cgi-bin/echo/$2")]),
        ("moved", "/moved", &[("permanent-redirect", "https://new.test$request_uri")]),
        ("secure", "/secure", &[index, ("traefik.ingress.kubernetes.io/router.entrypoints", "websecure")]),
        ("tls", "/tls", &[("rewrite-target", "/readyz"), ("backend-protocol", "HTTPS")]),
    ] {
        assert_eq!(add_path(&stead, name, path, annotations), "", "{name}");
    }
    for (name, path, annotation) in [
        ("sso", "/cgi-bin/echo/sso", ("auth-url", "https://login.test")),
        ("vpn", "/cgi-bin/echo/vpn", ("traefik.ingress.kubernetes.io/router.entrypoints", "vpn")),
        ("pcre", "/cgi-bin/echo/pcre/(?!admin)", ("use-regex", "true")),
    ] {
        assert!(add_path(&stead, name, path, &[annotation]).contains("respond with 403"), "{name}");
        for scheme in ["http", "https"] {
            office.expect(&format!("{scheme}://web.test/cgi-bin/echo/{name}/admin"), "403");
        }
        assert!(stead.run(&format!("why ingress/{name}")).contains("respond with 403"));
    }
    let forwarded = |address: &str| format!("-H X-Forwarded-For:{address} http://web.test/office");
    for (visitor, args, expected) in [
        (&office, "http://web.test/cgi-bin/echo/open", "/open 0\n200"),
        (&office, &forwarded("192.0.2.1"), "web\n200"),
        (&proxy, &forwarded(&hosts[1].address()), "web\n200"),
        (&proxy, &forwarded(&format!("{},192.0.2.1", hosts[1].address())), "403"),
        (&proxy, "http://web.test/office", "403"),
        (&office, "-u ann:wrong http://web.test/login", "401"),
        (&office, "-u ann:secret http://web.test/login", "web\n200"),
        (&office, "http://web.test/API/a/b", "/a/b 0\n200"),
        (&office, "http://web.test/moved/a?b", "301 https://new.test/moved/a?b"),
        (&office, "-H X-Forwarded-Proto:https http://web.test/secure", "301 https://web.test/secure"),
        (&proxy, "-H X-Forwarded-Proto:https http://web.test/secure", "web\n200"),
        (&office, "http://web.test/tls", "ok200"),
    ] {
        visitor.expect(args, expected);
    }

    let dir = tempfile::tempdir_in(root()).unwrap();
    let own = rcgen::generate_simple_self_signed(["web.test".to_owned()]).unwrap();
    let file = dir.path().join("all.pem").display().to_string();
    std::fs::write(&file, own.cert.pem() + &own.signing_key.serialize_pem()).unwrap();
    stead.run(&format!("-n kube-system create secret tls all --cert '{file}' --key '{file}'"));
    office.expect(&format!("--no-insecure --cacert '{file}' -L http://web.test"), "web\n200");
    stead.run("new ingress --delete");
    assert_eq!(stead.run("get ingressclasses,daemonsets -A -o name"), "");
}

#[test]
#[ignore = "needs root, image traefik, local images"]
fn nightly_updates_and_slow_uploads_lose_no_request() {
    let hosts = Hosts::new(2);
    let stead = hosts.up(0, IMAGES, &[]);
    let visitor = Visitor(&hosts[1], hosts[0].address());
    publish(&stead, "");
    visitor.expect("http://web.test", "web\n200");
    let dir = tempfile::tempdir_in(root()).unwrap();
    std::fs::write(dir.path().join("upload"), vec![b'x'; 4_000_000]).unwrap();
    let upload = format!(
        "--limit-rate 50000 -HExpect: -d '@{}/upload' http://web.test/cgi-bin/echo/up",
        dir.path().display()
    );
    assert_eq!(visitor.curl("%{http_code}", &upload), "/up 4000000\n200");

    let requests = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let updates = scope.spawn(|| {
            // On a busy host, few requests coincide with each update.
            let mut count = 0;
            while count < 4 || requests.load(Ordering::Relaxed) <= 20 {
                stead.run("rollout restart deployment/web");
                stead.run("rollout status deployment/web");
                count += 1;
            }
        });
        let mut responses = Vec::new();
        while !updates.is_finished() {
            responses.push(visitor.curl("%{http_code}", "-d x http://web.test/cgi-bin/echo/a"));
            requests.fetch_add(1, Ordering::Relaxed);
        }
        assert!(responses.iter().all(|text| text == "/a 1\n200"), "{responses:?}");
    });
    stead.run("new ingress --apply --set upload-timeout=1s");
    until("the limit ends the upload", || !visitor.curl("%{http_code}", &upload).ends_with("200"));
}

#[test]
#[ignore = "needs root, image traefik, local images"]
fn nightly_the_public_address_of_a_worker_serves_without_the_server() {
    let hosts = Hosts::new(3);
    // Each host's default route leaves from a second address.
    for (host, public) in ["203.0.113.1", "203.0.113.2", "203.0.113.3"].into_iter().enumerate() {
        let script =
            format!("ip address add {public}/24 dev eth0 && ip route replace default dev eth0 src {public}");
        let output = command::run(hosts[host].command("sh").args(["-c", &script]));
        assert!(output.status.success(), "{output:?}");
    }
    let mut stead = hosts.up(0, IMAGES, &["--links=vxlan"]);
    let _worker = hosts.join(1, &stead.run("node token --worker"), IMAGES, &[]);
    stead.wait("condition=Ready", "node/b");
    publish(&stead, "");
    let published = || stead.field("ingress/web", ".status.loadBalancer.ingress[*].ip");
    poll(|| Some(published()).filter(|all| all == "203.0.113.1 203.0.113.2").ok_or_else(published));
    let visitor = Visitor(&hosts[2], "203.0.113.2".to_owned());
    visitor.expect("http://web.test", "web\n200");

    hosts[0].set_link_up(false);
    kill_daemon_and_pods(&mut stead);
    let responses = visitor.curl(
        " %{http_code} %{time_total}\n",
        "-d x -o /dev/null http://web.test/cgi-bin/echo/[1-60] --no-globoff",
    );
    assert_eq!(responses.matches(" 200 ").count(), 60, "{responses}");
    // A request to the lost node waits for the connection timeout, which is over a second.
    assert!(responses.matches(" 200 0.").count() > 45, "{responses}");
    let failures = visitor.curl("%{http_code} ", "http://web.test/cgi-bin/fail?[1-12] --no-globoff");
    assert_eq!(failures, "500 ".repeat(12));
    assert_eq!(visitor.curl("%{http_code}", "http://web.test"), "web\n200");
}
