//! Sends odd requests to Traefik, and compares the responses with those of nginx.

use serde_json::{Value, json};

use super::{IMAGES, USERS, Visitor};
use crate::clients::clients_dir;
use crate::harness::{Hosts, StreamingCommand, poll};

/// Responds with the request's target, and with `password` if it has got one.
const ECHO: &str = r#"
{apiVersion: v1, kind: Service, metadata: {name: echo}, spec: {selector: {app: echo}, ports: [{port: 8080}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: echo, labels: {app: echo}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: echo
    image: busybox
    imagePullPolicy: Never
    command: [nc, -ll, -p, "8080", -e, sh, -c]
    args:
    - |
      read -r method text version
      while read -r line && [ ${#line} -gt 1 ]; do case $line in Authorization:*) text="$text password";; esac; done
      printf 'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %s\r\n\r\n%s' ${#text} "$text"
"#;

const LOGIN: [(&str, &str); 2] = [("auth-type", "basic"), ("auth-secret", "users")];

/// A host, a path, its type and the annotations.
type Route = (&'static str, &'static str, &'static str, &'static [(&'static str, &'static str)]);

const ROUTES: [Route; 9] = [
    ("mixed", "/", "Prefix", &[]),
    ("mixed", "/admin", "Prefix", &LOGIN),
    ("mixed", "/v1/@me", "Exact", &LOGIN),
    ("open", "/", "Prefix", &[("rewrite-target", "/")]),
    ("open", "/app", "Prefix", &[("rewrite-target", "/app")]),
    ("closed", "/", "Prefix", &LOGIN),
    ("regex", "/", "Prefix", &[]),
    ("regex", "/api/[a-z]+/secret", "ImplementationSpecific", &[LOGIN[0], LOGIN[1], ("use-regex", "true")]),
    ("regex", "/old(/|$)(.*)", "ImplementationSpecific", &[("rewrite-target", "/$2")]),
];

/// The locations that correspond to [`ROUTES`] in ingress-nginx. `LOGIN` and `PASS` stand for several directives.
const SERVERS: &str = r#"
server { listen 80; server_name mixed.test;
  location / { PASS } location /admin/ { LOGIN } location = /admin { LOGIN } location = /v1/@me { LOGIN } }
server { listen 80; server_name open.test; location / { PASS } location /app/ { PASS } }
server { listen 80; server_name closed.test; location / { LOGIN } }
server { listen 80; server_name regex.test;
  location ~* "^/api/[a-z]+/secret" { LOGIN }
  location ~* "^/old(/|$)(.*)" { rewrite "(?i)/old(/|$)(.*)" /$2 break; PASS }
  location ~* "^/" { PASS } }
server { listen 8080; if ($http_authorization) { return 200 "$request_uri password"; } return 200 $request_uri; }
"#;

/// The arguments of curl, and nginx's response: the target that the backend gets, or else the status.
const CASES: [(&str, &str); 26] = [
    ("mixed.test/x?a=%2F..%2F", "/x?a=%2F..%2F"),
    ("mixed.test/group%2Fproject", "/group%2Fproject"),
    ("mixed.test/a..%2Fb", "/a..%2Fb"),
    ("mixed.test/administrator", "/administrator"),
    ("mixed.test/admin", "401"),
    ("mixed.test/admin%2Fx", "401"),
    ("mixed.test/admin%2fx", "401"),
    ("mixed.test/%61dmin/x", "401"),
    ("mixed.test//admin/x", "401"),
    ("mixed.test/%2Fadmin/x", "401"),
    ("mixed.test/x/../admin/x", "401"),
    ("mixed.test/x/%2E%2E/admin/x", "401"),
    ("mixed.test/x/..%2Fadmin/x", "401"),
    ("mixed.test/x%2F%2e%2e/admin/x", "401"),
    ("mixed.test/.%2Fadmin", "401"),
    ("mixed.test/v1/%40me", "401"),
    ("mixed.test/v1%2F@me", "401"),
    ("-u ann:secret mixed.test/admin/a%2Fb", "/admin/a%2Fb"),
    ("-u ann:secret mixed.test/x", "/x password"),
    ("open.test/style.css", "/style.css"),
    ("open.test/app/a", "/app/a"),
    ("open.test/a/..%2Fb", "/a/..%2Fb"),
    ("-u ann:secret closed.test/a/..%2Fb", "/a/..%2Fb"),
    ("regex.test/API/a%2Fsecret", "401"),
    ("regex.test/api/a%2Fb", "/api/a%2Fb"),
    ("regex.test/old/a?b", "/a?b"),
];

/// The cases that stead refuses with 403, because Traefik cannot resolve their dot segments.
const REFUSED: [&str; 3] =
    ["mixed.test/x/..%2Fadmin/x", "mixed.test/x%2F%2e%2e/admin/x", "mixed.test/.%2Fadmin"];

fn ingress(name: &str, (host, path, path_type, annotations): Route) -> Value {
    let annotations: Value = annotations
        .iter()
        .map(|(key, value)| (format!("nginx.ingress.kubernetes.io/{key}"), *value))
        .collect();
    let backend = json!({"service": {"name": "echo", "port": {"number": 8080}}});
    let paths = json!([{"path": path, "pathType": path_type, "backend": backend}]);
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name, "annotations": annotations},
        "spec": {"rules": [{"host": format!("{host}.test"), "http": {"paths": paths}}]}})
}

/// Waits until all cases have their responses at once.
fn expect_responses(visitor: &Visitor<'_>, cases: &[(&str, &str)]) {
    poll(|| {
        let mut differences = Vec::new();
        for (args, expected) in cases {
            let output = visitor.curl("\n%{http_code}", &format!("--path-as-is {args}"));
            let (body, status) = output.rsplit_once('\n').unwrap_or_default();
            let response = if status == "200" { body } else { status };
            if response != *expected {
                differences.push(format!("{args}: {response:?} instead of {expected:?}"));
            }
        }
        if differences.is_empty() { Ok(()) } else { Err(differences.join("\n")) }
    });
}

#[test]
#[ignore = "needs root, image traefik, local images"]
fn responses_equal_those_recorded_from_nginx() {
    let hosts = Hosts::new(2);
    let stead = hosts.up(0, IMAGES, &[]);
    stead.apply(ECHO);
    stead.run(&format!("create secret generic users --from-literal 'auth={USERS}'"));
    stead.run("new ingress --apply");
    for (index, route) in ROUTES.into_iter().enumerate() {
        stead.apply(&ingress(&format!("route-{index}"), route).to_string());
    }
    let visitor = Visitor(&hosts[1], hosts[0].address());
    let cases = CASES.map(|(args, response)| (args, if REFUSED.contains(&args) { "403" } else { response }));
    expect_responses(&visitor, &cases);

    let mut private = ingress("private", ("open", "/private", "Prefix", &LOGIN));
    private["spec"]["ingressClassName"] = "nginx".into();
    stead.apply(&private.to_string());
    let closed = ["open.test/private", "open.test/private%2Fx", "open.test/a/..%2Fprivate"];
    expect_responses(&visitor, &closed.map(|args| (args, "403")));
    expect_responses(&visitor, &[("open.test/privately", "/privately")]);
}

#[test]
#[ignore = "needs root"]
fn nightly_nginx_gives_the_recorded_responses() {
    let hosts = Hosts::new(2);
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("users"), USERS).expect("the users");
    let login = r#"auth_basic x; auth_basic_user_file users; proxy_set_header Authorization ""; PASS"#;
    let servers = SERVERS.replace("LOGIN", login).replace("PASS", "proxy_pass http://127.0.0.1:8080;");
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
    let config = format!(
        "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {} {servers} }}",
        paths.concat()
    );
    std::fs::write(dir.path().join("nginx.conf"), config).expect("the configuration");
    let program = clients_dir().with_file_name("nginx").join("usr/sbin/nginx");
    let mut nginx = hosts[0].command(program.to_str().expect("a path"));
    nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir.path());
    let _nginx = StreamingCommand::new("nginx", nginx);
    expect_responses(&Visitor(&hosts[1], hosts[0].address()), &CASES);
}
