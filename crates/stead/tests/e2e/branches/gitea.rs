//! The application of `docs/apps/own-application.md` on two nodes, with a generated PostgreSQL that is scrubbed.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{assert_fails, assert_removed, eventually, readable_objects, secret_key};
use crate::harness::{Hosts, Stead, command, example, poll, until, within};

const ADDRESS: &str = "private.customer@real.example";
const SCRUB: &str = r#"BEGIN;
UPDATE "user" SET email = 'user' || id || '@example.com', avatar_email = '';
DELETE FROM email_address"#;
const EMAILS: &str = r#"connect db -- -Atc 'select email from "user" order by id'"#;
/// A pod of the developer's, with a search that includes the logs and the free pages of a volume.
const SEARCH: &str = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: search-CLAIM}, spec: {
    selector: {matchLabels: {search: CLAIM}}, template: {metadata: {labels: {search: CLAIM}}, spec: {
    terminationGracePeriodSeconds: 0,
    containers: [{name: search, image: busybox, command: [sleep, '1000000'],
      volumeMounts: [{name: data, mountPath: /volume}]}],
    volumes: [{name: data, persistentVolumeClaim: {claimName: CLAIM}}]}}}}";
/// The PVCs of the branch, which can be on different nodes.
const CLAIMS: [&str; 2] = ["data-db-0", "gitea"];

fn install(stead: &Stead) {
    stead.run("create namespace git");
    stead.run("new postgres db -n git --replicas 2 --memory 256Mi --size 1Gi --set plaintext=true --apply");
    let password = secret_key(stead, "db-credentials -n git", "password");
    let chart = |file: &str| {
        fs::read_to_string(example(&format!("../docs/apps/gitea/templates/{file}.yaml"))).unwrap()
    };
    let manifest = format!("{}---\n{}", chart("cache"), chart("gitea"))
        .replace(r#"{{ required "set password" .Values.password }}"#, &password)
        .replace("{{ .Values.version }}", "1.25.4")
        .replace("= postgres\n    USER = postgres", "= app\n    USER = app");
    assert!(stead.run_with_stdin("apply -n git -f -", &manifest).status.success());
    stead.run("rollout status deploy/gitea -n git");
    stead.run("label deployment/gitea statefulset/db stead.dev/consistency-group=gitea -n git");
    add_user(stead, "ann", ADDRESS);
    stead.run("connect db -n git --admin -- -c 'create role legacy login password $$legacy-password$$'");
}

fn add_user(stead: &Stead, name: &str, address: &str) {
    let create = format!("admin user create --username {name} --email {address} --password change-me-now");
    stead.run(&format!("exec deploy/gitea -n git -- gitea --config /tmp/app.ini {create}"));
}

/// Asserts that the user finds none of the values. Returns whether the pods that search the volumes were running.
fn search(user: &Stead, values: &[String]) -> bool {
    let mut text = readable_objects(user);
    text += &String::from_utf8_lossy(&user.try_run("logs db-0 --all-containers").stdout);
    for value in values {
        assert!(!text.contains(value), "an object or a log has {value}");
    }
    let patterns = Vec::from_iter(values.iter().map(|value| format!("-e {value}"))).join(" ");
    let outputs = CLAIMS.map(|claim| {
        let output = user.try_run(&format!(
            "exec deploy/search-{claim} -- sh -c 'grep -rlsF {patterns} /volume; echo done'"
        ));
        let found = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(!found.contains("/volume"), "{found}");
        found
    });
    outputs == ["done\n"; 2]
}

/// Requests Gitea through the branch's own Ingress, and its database through a forwarded port.
fn assert_reachable(a: &Stead, developer: &Stead) {
    developer.run("create ingress gitea --rule staging.internal/*=gitea:3000");
    let address = a.field("service/traefik -n kube-system", ".spec.clusterIP");
    poll(|| {
        let mut curl = a.program("curl");
        curl.args(["-sSfkL", "--noproxy", "*", "-m", "10"]);
        curl.args(
            [80, 443]
                .iter()
                .flat_map(|port| ["--resolve".to_owned(), format!("staging.internal:{port}:{address}")]),
        );
        let output = command::run(curl.arg("http://staging.internal/api/v1/version"));
        String::from_utf8_lossy(&output.stdout)
            .contains("1.25.4")
            .then_some(())
            .ok_or_else(|| format!("{output:?}"))
    });
    let url = developer.run("connect db --url");
    assert!(url.contains("@127.0.0.1:15432/app"), "{url}");
    let forward = developer.follow("port-forward svc/db 15432:5432");
    assert!(forward.line().contains("127.0.0.1:15432"));
    // PostgreSQL answers a request for TLS with one letter.
    let request = r"exec 3<>/dev/tcp/127.0.0.1/15432; printf '\0\0\0\10\4\322\26\57' >&3; head -c 1 <&3";
    assert_eq!(command::run(developer.program("bash").args(["-c", request])).stdout, b"S");
}

#[test]
#[ignore = "needs root, x86-64, image gitea, image redis, image timescaledb-ha, image traefik"]
fn nightly_developer_finds_no_password_and_no_scrubbed_address() {
    let hosts = Hosts::new(3);
    let a = hosts.up(0, &["busybox", "gitea", "redis", "timescaledb-ha", "traefik"], &["--links=routes"]);
    let _b =
        hosts.join(1, &a.run("node token"), &["busybox", "gitea", "redis", "timescaledb-ha", "traefik"], &[]);
    a.run("new ingress --apply");
    install(&a);
    let files = tempfile::tempdir().unwrap();
    let script = files.path().join("scrub.sql");
    fs::write(&script, SCRUB).unwrap();
    let create = format!(
        "branch create staging --from ns/git --scrub '{}' --copy-secret gitea --yes",
        script.display()
    );
    assert_fails(&a, &create, "--copy-volume pvc/gitea");
    a.run(&format!("{create} --copy-volume gitea"));

    let developer = hosts.connect(2, &a.run("user add dev --role edit -n staging"));
    assert_eq!(eventually(&developer, EMAILS), "user1@example.com");
    assert_eq!(developer.run("get statefulsets -o jsonpath={.items[*].spec.replicas}"), "1");
    assert_ne!(developer.run("connect db --ca"), a.run("connect db --ca -n git"));
    developer.run("rollout status deploy/gitea");
    assert_reachable(&a, &developer);
    let own = secret_key(&developer, "db-credentials", "password");
    developer
        .run(&format!("exec db-0 -c postgres -- env PGPASSWORD={own} psql -h db -U legacy app -c select"));

    let mut values =
        Vec::from(["password", "admin-password"].map(|key| secret_key(&a, "db-credentials -n git", key)));
    values.push("real.example".to_owned());
    for claim in CLAIMS {
        developer.apply(&SEARCH.replace("CLAIM", claim));
    }
    until("the developer has searched the volumes", || search(&developer, &values));
    add_user(&a, "bob", "second.customer@real.example");
    let is_done = AtomicBool::new(false);
    let refreshed = std::thread::scope(|scope| {
        scope.spawn(|| {
            within(Duration::from_mins(10), "the refresh has ended", || {
                search(&developer, &values) && is_done.load(Ordering::SeqCst)
            });
        });
        let output = a.try_run("branch refresh staging --yes");
        is_done.store(true, Ordering::SeqCst);
        output
    });
    assert!(refreshed.status.success(), "{refreshed:?}");
    assert_eq!(eventually(&developer, EMAILS), "user1@example.com\nuser2@example.com");

    add_user(&a, "eve", "third.customer@real.example");
    fs::write(&script, "UPDATE missing SET email = '';").unwrap();
    assert_fails(
        &a,
        &format!("branch refresh staging --scrub '{}' --yes", script.display()),
        "\"missing\" does not exist",
    );
    assert_eq!(developer.run(EMAILS), "user1@example.com\nuser2@example.com\n");
    until("the developer has searched the volumes", || search(&developer, &values));
    a.run("branch rm staging --yes");
    assert_removed(&a, "staging");
}
