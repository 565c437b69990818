//! Tests single sign-on against a provider in Node.js, and that cluster-wide settings outlive their server.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use rcgen::{CertifiedKey, KeyPair};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Client, Host, Hosts, Stead, poll, until};
use crate::kubelet::client::{Credentials, Scraper};
use crate::kubelet::wait_for_ports;
use crate::servers::healthy_leader;

const WHOAMI: &str = "auth whoami -o jsonpath={.status.userInfo.username}";
/// The flags that Dex and Google need.
const PLUGIN_FLAGS: [&str; 2] = ["--oidc-extra-scope=groups", "--oidc-client-secret=a-b_c"];

struct Provider {
    url: String,
    tls: CertifiedKey<KeyPair>,
    dir: TempDir,
    process: Option<Child>,
}

impl Provider {
    fn new(name: &str) -> Self {
        let tls = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        Self { url: format!("https://{name}"), tls, dir: tempfile::tempdir().unwrap(), process: None }
    }

    /// Writes an AuthenticationConfiguration, and returns its path.
    fn write_config(&self, prefix: &str) -> String {
        let config = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
            "anonymous": {"enabled": false},
            "jwt": [{"issuer": {"url": self.url, "audiences": ["stead"], "certificateAuthority": self.tls.cert.pem()},
                "claimMappings": {"username": {"claim": "sub", "prefix": prefix}, "groups": {"claim": "groups", "prefix": "sso:"}}}]});
        let path = self.dir.path().join("authn.yaml");
        std::fs::write(&path, config.to_string()).unwrap();
        path.display().to_string()
    }

    /// Starts serving, and returns a token for each algorithm.
    fn start(&mut self, host: &Host) -> Vec<String> {
        let mut node = host.command("node");
        node.args(["-e", include_str!("sign_on/provider.cjs")]).env("ISSUER", &self.url);
        node.env("CERT", self.tls.cert.pem()).env("KEY", self.tls.signing_key.serialize_pem());
        let process = self.process.insert(node.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let line =
            BufReader::new(process.stdout.take().unwrap()).lines().next().expect("the provider starts");
        line.unwrap().split(' ').map(str::to_owned).collect()
    }

    /// Returns a kubeconfig whose credential plugin prints `token`, and appends its flags to the file `runs`.
    fn kubeconfig(&self, server: &Stead, token: &str) -> String {
        let mut config: Value =
            serde_saphyr::from_slice(&std::fs::read(server.kubeconfig()).unwrap()).unwrap();
        let version = "client.authentication.k8s.io/v1";
        let credential = json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": token}});
        let script = format!("echo \"$@\" >> '{}/runs'; echo '{credential}'", self.dir.path().display());
        config["users"][0]["user"] = json!({"exec": {"apiVersion": version, "interactiveMode": "IfAvailable", "command": "sh", "args": ["-c", script, "plugin", PLUGIN_FLAGS[0], PLUGIN_FLAGS[1]]}});
        config.to_string()
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        // Waiting closes the provider's input.
        let _ = self.process.as_mut().map(Child::wait);
    }
}

fn wait_for_username(user: &Stead, expected: &str) {
    poll(|| {
        let output = user.try_run(WHOAMI);
        if output.stdout == expected.as_bytes() { Ok(()) } else { Err(format!("{output:?}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn tokens_work_for_clients_and_the_kubelet_port_behind_a_proxy() {
    let hosts = Hosts::new(2);
    let mut provider = Provider::new("sso.test");
    let host = hosts.share(0);
    let mut stead = hosts.up(0, &[], &[]);
    stead.stop();
    let error = stead.expect_failure("up --authentication-config /no/such/file");
    assert!(error.contains("cannot read --authentication-config /no/such/file"), "{error}");
    stead.set_flag("--authentication-config", &provider.write_config("sso:"));
    stead.set_env([
        ("HTTPS_PROXY", "http://127.0.0.1:3128".to_owned()),
        ("NO_PROXY", host.address().to_string()),
    ]);
    stead.up();
    let tokens = provider.start(&host);

    let ann = hosts.connect(1, &provider.kubeconfig(&stead, &tokens[0]));
    assert_eq!(ann.run(WHOAMI), "sso:ann");
    let runs = std::fs::read_to_string(provider.dir.path().join("runs")).unwrap();
    assert_eq!(runs, PLUGIN_FLAGS.join(" ") + "\n", "the plugin runs once");
    assert!(ann.expect_failure("get pods").contains(r#"User "sso:ann" cannot list"#));
    stead.run("create rolebinding dba --clusterrole=view --group=sso:dba");
    for client in Client::all() {
        until("the group grants access", || ann.try_run_as(client, "get pods").status.success());
    }

    let address = format!("{}:10250", host.address());
    wait_for_ports(&host, &stead, &[&address]);
    let status = |token: &str| Scraper::new(&stead, &address, Credentials::Token(token)).status("/healthz");
    assert_eq!(status(&tokens[0]), 403);
    stead.run("create clusterrolebinding dba --clusterrole=system:kubelet-api-admin --group=sso:dba");
    for token in &tokens {
        let mut corrupted = token.clone();
        corrupted.replace_range(token.len() - 12..token.len() - 4, "AAAAAAAA");
        assert_eq!([status(token), status(&corrupted)], [200, 401], "{token}");
    }

    provider.write_config("new:");
    wait_for_username(&ann, "new:ann");
}

#[test]
#[ignore = "needs root"]
fn settings_of_one_server_apply_after_a_failover() {
    let hosts = Hosts::new(4);
    let mut provider = Provider::new(&hosts.share(2).address().to_string());
    let tokens = provider.start(&hosts.share(2));
    let config = provider.write_config("sso:");
    let a = hosts.up(0, &[], &["--links=vxlan", "--store=etcd", "--authentication-config", &config]);
    let line = format!("{} --control-plane", a.run("node token").trim_end());
    let mut servers =
        [a, hosts.join(1, &line, &[], &["--pod-security=baseline"]), hosts.join(2, &line, &[], &[])];
    let leader = healthy_leader(&servers[0]);
    let survivor = (leader + 1) % 3;
    let check_level = |server: &Stead| {
        let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {hostPID: true, containers: [{name: a, image: a}]}}";
        let error = server.expect_rejected(pod);
        assert!(error.contains(r#""baseline:latest" (the cluster's default)"#), "{error}");
    };
    check_level(&servers[survivor]);

    // The hosts share one file system.
    std::fs::remove_file(config).unwrap();
    servers[leader].kill();
    wait_for_username(&hosts.connect(3, &provider.kubeconfig(&servers[survivor], &tokens[0])), "sso:ann");
    check_level(&servers[survivor]);
}
