//! Validates the output of every template on stead and on upstream's API server, under Pod Security `restricted`.

use std::fs;
use std::path::Path;

use crate::examples::scripts::check_manifest;
use crate::guides::generate;
use crate::harness::{Client, Hosts, Stead, StreamingCommand, example, root, until};

/// Names that need quotes or reach the length limit, with the flags that change a manifest's structure.
const VARIANTS: [&str; 3] = [
    "shop --replicas 3",
    "no --replicas 1 --expose-to 192.0.2.0/24 --host db.example --storage-class fast",
    "a-name-with-exactly-forty-characters-0-1 --replicas 5 --expose=NodePort --memory 64Gi --size 2Ti",
];

/// Returns the arguments of `stead new` for each database and variant.
fn variants() -> Vec<String> {
    let entries = fs::read_dir(example("../templates")).expect("templates/").flatten();
    let apps =
        entries.filter(|entry| entry.path().join("template.yaml").exists()).map(|entry| entry.file_name());
    apps.filter(|app| app != "ingress")
        .flat_map(|app| VARIANTS.map(|flags| format!("{} {flags}", app.display())))
        .collect()
}

fn assert_dry_runs_pass(cluster: &Stead) {
    let create = |manifest: &str| {
        let output = cluster.run_with_stdin("create --dry-run=server --validate=strict -f -", manifest);
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    // Pod Security only warns about workloads.
    cluster.run("label namespace default kube-system pod-security.kubernetes.io/warn=restricted");
    let unconfined = generate("redis shop").replace("RuntimeDefault", "Unconfined");
    until("an unconfined pod causes a warning", || create(&unconfined).1.contains("restricted"));
    for args in variants().into_iter().chain(["ingress".to_owned()]) {
        assert_eq!(create(&generate(&args)), (true, String::new()), "{args}");
    }
}

#[test]
#[ignore = "needs root"]
fn scripts_pass_shellcheck() {
    for args in variants().iter().step_by(VARIANTS.len()) {
        assert_eq!(check_manifest(&generate(args)), "", "{args}");
    }
}

#[test]
#[ignore = "needs root"]
fn namespace_admin_can_apply_every_database_twice_but_not_the_ingress_controller() {
    let stead = Stead::start("templates", &[]);
    // No pod may start, because the images are missing.
    stead.run(&format!("cordon {}", stead.field("nodes", ".items[0].metadata.name")));
    stead.run("create rolebinding ann --clusterrole admin --user ann");
    stead.run("label namespace default pod-security.kubernetes.io/warn=restricted");
    for app in variants().iter().step_by(VARIANTS.len()).filter_map(|args| args.split(' ').next()) {
        let apply = format!("new {app} my-{app} --apply --wait=false --as ann");
        let first = stead.try_run(&apply);
        assert_eq!((first.status.code(), &*String::from_utf8_lossy(&first.stderr)), (Some(0), ""), "{app}");
        let state = || {
            let generation = stead.field(&format!("sts/my-{app}"), ".metadata.generation");
            (generation, stead.field(&format!("secret/my-{app}-credentials"), ".data"))
        };
        let before = state();
        stead.run(&apply);
        assert_eq!(state(), before, "{app}");
    }
    let refused = stead.try_run("new ingress --apply --wait=false --as ann");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("only an administrator"), "{refused:?}");
    assert_eq!(stead.run("get ingressclasses -o name"), "");
}

#[test]
#[ignore = "needs root, kube-apiserver"]
fn kube_apiserver_accepts_every_manifest() {
    let clients = std::env::var_os("STEAD_CLIENTS").unwrap_or_default();
    let program = Path::new(&clients).join("kubernetes/bin/kube-apiserver");
    let dir = tempfile::tempdir_in(root()).expect("a directory");
    let hosts = Hosts::new(1);
    let key = rcgen::KeyPair::generate().expect("a key");
    fs::write(dir.path().join("key"), key.serialize_pem() + &key.public_key_pem()).expect("a file");
    fs::write(dir.path().join("tokens"), "token,admin,1,system:masters").expect("a file");
    let script = r#"exec "$0" --etcd-servers http://127.0.0.1:2379 --cert-dir . \
        --bind-address 127.0.0.1 --advertise-address 192.0.2.1 --token-auth-file tokens --authorization-mode RBAC \
        --service-account-key-file key --service-account-signing-key-file key --service-account-issuer test"#;
    let _servers = ["exec etcd", script].map(|script| {
        let mut server = hosts[0].command("sh");
        server.arg("-c").arg(format!(r#"cd "$1"; {script} 2>> log"#)).arg(&program).arg(dir.path());
        StreamingCommand::new(script, server)
    });
    let kubeconfig = "
        current-context: a
        contexts: [{name: a, context: {cluster: a, user: a}}]
        clusters: [{name: a, cluster: {server: 'https://127.0.0.1:6443', insecure-skip-tls-verify: true}}]
        users: [{name: a, user: {token: token}}]";
    let cluster = hosts.connect(0, kubeconfig);
    until("kube-apiserver is ready", || cluster.try_run("get service kubernetes").status.success());
    cluster.run("new postgres applied --apply --wait=false");
    assert_dry_runs_pass(&cluster.with_client(Client::Kubectl));
}

#[test]
#[ignore = "needs root"]
fn open_ports_are_named_until_they_are_restricted() {
    let stead = Stead::start("expose-to", &[]);
    // No pod may start, because the image is missing.
    stead.run(&format!("cordon {}", stead.field("nodes", ".items[0].metadata.name")));
    let new = "new redis shop --apply --wait=false";
    let reports = || {
        ["status --all", "check"]
            .map(|line| String::from_utf8_lossy(&stead.try_run(line).stdout).into_owned())
    };
    stead.run(&format!("{new} --expose"));
    let ports = format!("6379/tcp, {}/tcp", stead.field("service/shop", ".spec.ports[0].nodePort"));
    assert!(reports().iter().all(|report| report.contains(&ports)), "{:?}", reports());

    for (flags, advice) in [("192.0.2.7", "192.0.2.7/32"), ("192.0.2.0/24 --expose=NodePort", "every client")]
    {
        let error = stead.expect_failure(&format!("{new} --expose-to {flags}"));
        assert!(error.contains("--expose-to") && error.contains(advice), "{error}");
    }
    stead.run(&format!("{new} --expose-to 192.0.2.0/24"));
    stead.run(&format!("{new} --cpu 200m"));
    assert_eq!(stead.field("service/shop", ".spec.loadBalancerSourceRanges[*]"), "192.0.2.0/24");
    assert_eq!(stead.field("service/shop", ".spec.ports[*].nodePort"), "");
    assert!(reports().iter().all(|report| !report.contains("is open")), "{:?}", reports());
    stead.run(&format!("{new} --expose-to="));
    assert_eq!(stead.field("service/shop", ".spec.loadBalancerSourceRanges"), "");
}
