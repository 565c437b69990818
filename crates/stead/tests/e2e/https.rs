//! The ingress controller and its certificates under faults. The test hosts have no route to a public CA.

use std::net::TcpListener;

use base64::prelude::{BASE64_STANDARD, Engine};
use rcgen::{KeyPair, PublicKeyData};
use serde_json::Value;

use crate::advice::{advice, paste};
use crate::alerts::{FAST, Receiver};
use crate::backups::OffsiteStorage;
use crate::harness::{Host, Hosts, Pebble, Stead, kill_daemon_and_pods, poll, until};
use crate::servers::{healthy_leader, start_three};

pub(crate) const SITE: &str = "shop.example.com";
pub(crate) const URL: &str = "https://shop.example.com";
/// The lifetime of certificates whose renewal a test awaits, in seconds.
pub(crate) const SHORT_LIFETIME: u64 = 30;
const SECRET: &str = "secret/shop.example.com-tls";
const IMAGES: &[&str] = &["busybox", "traefik"];
const CREATE_INGRESS: &str = "create ingress shop --rule=shop.example.com/*=web:80";

/// A web server on each node, whose page `/cgi-bin/client` shows the visitor's address.
const WEB: &str = r#"
{apiVersion: v1, kind: Service, metadata: {name: web},
  spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}]}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: web
        image: busybox
        imagePullPolicy: Never
        ports: [{name: http, containerPort: 8080}]
        command:
        - sh
        - -ec
        - |
          mkdir -p /www/cgi-bin; cd /www; echo shop > index.html
          printf '#!/bin/sh\necho Content-Type: text/plain; echo; echo $HTTP_X_FORWARDED_FOR' > cgi-bin/client
          chmod +x cgi-bin/client; exec httpd -f -p 8080
"#;

pub(crate) fn stored_key(stead: &Stead) -> String {
    String::from_utf8(BASE64_STANDARD.decode(stead.field(SECRET, r".data.tls\.key")).unwrap()).unwrap()
}

/// Waits until the Secret has another key, and `visitor` receives a valid certificate for it.
pub(crate) fn wait_for_renewal(stead: &Stead, ca: &Pebble, visitor: &Host) {
    let (old, pin) = (stored_key(stead), ca.root_file().with_file_name("pinned.der"));
    poll(|| {
        let key =
            Some(stored_key(stead)).filter(|key| *key != old).ok_or("the certificate is not renewed")?;
        std::fs::write(&pin, KeyPair::from_pem(&key).unwrap().subject_public_key_info()).unwrap();
        ca.get(visitor, &["--pinnedpubkey", pin.to_str().unwrap(), URL])
    });
}

pub(crate) fn assert_served(ca: &Pebble, visitor: &Host) {
    assert_eq!(poll(|| ca.get(visitor, &["-f", URL])), "shop\n");
}

pub(crate) fn publish(stead: &Stead, ca: &Pebble) {
    stead.apply(WEB);
    stead.run(&format!("new ingress --apply {}", ca.flags()));
    stead.run(CREATE_INGRESS);
}

#[track_caller]
fn wait_for_explanation(stead: &Stead, expected: &str) {
    poll(|| match stead.run("why ingress/shop --as=viewer") {
        text if text.contains(expected) => Ok(()),
        text => Err(text),
    });
}

/// Installs the controller as advised, while another process has its port.
fn install_beside_a_web_server(stead: &Stead, ca: &Pebble, receiver: &Receiver) {
    let other_server = TcpListener::bind("[::]:80").unwrap();
    stead.run(CREATE_INGRESS);
    wait_for_explanation(stead, "no ingress controller has published one");
    paste(&format!(
        "{} --wait=false --set email=admin@example.com {}",
        advice(stead, "ingress/shop")[0],
        ca.flags()
    ));
    let error = stead.expect_failure("new ingress --apply");
    assert!(error.contains("cannot use its ports") && error.contains("80"), "{error}");
    wait_for_explanation(stead, "the ingress controller cannot use its ports");
    receiver.expect("firing Stuck shop");
    drop(other_server);
}

#[test]
#[ignore = "needs root, pebble, image traefik, local images"]
fn nightly_each_obstacle_is_explained_until_it_is_removed() {
    let hosts = Hosts::dual_stack(2);
    let (ca, visitor, own) =
        (Pebble::start(hosts.share(1)), &hosts[1], [hosts[0].address(), hosts[0].address_v6()]);
    (0..2).for_each(|host| ca.serve_dns_to(&hosts[host]));
    hosts[0].enter_network();
    let mut stead = hosts.up(0, IMAGES, FAST);
    let receiver = Receiver::start().add_to(&stead);
    stead.run("create rolebinding viewer --clusterrole=view --user=viewer");
    stead.apply("{apiVersion: v1, kind: ResourceQuota, metadata: {name: none}, spec: {hard: {secrets: 0}}}");
    stead.apply(WEB);
    install_beside_a_web_server(&stead, &ca, &receiver);
    wait_for_explanation(&stead, "cannot write secret/shop.example.com-tls");

    // After the second attempt, the backoff outlasts a restart.
    let state = |stead: &Stead| -> Value {
        let key = r".data.default\.shop\.example\.com-tls";
        serde_json::from_str(&stead.field("configmap/stead-traefik-orders -n kube-system", key)).unwrap()
    };
    until("the order is retried", || state(&stead)["attempts"] != 1);
    let before = state(&stead);
    stead.kill();
    ca.set_records(SITE, &[&visitor.address()]);
    stead.set_env([("HTTPS_PROXY", "http://127.0.0.1:9".to_owned()), ("NO_PROXY", own[0].clone())]);
    stead.up();
    until("the new leader has looked at the order", || state(&stead)["records"] != before["records"]);
    let retry_at: jiff::Timestamp = before["retryAt"].as_str().unwrap().parse().unwrap();
    assert!(state(&stead)["attempts"] == before["attempts"] || jiff::Timestamp::now() >= retry_at);

    stead.run("delete quota none");
    let retry = |stead: &Stead| {
        let command = || advice(stead, "ingress/shop").into_iter().find(|line| line.contains("acme-retry"));
        paste(&poll(|| command().ok_or("no advice".to_owned())));
    };
    retry(&stead);
    wait_for_explanation(&stead, "127.0.0.1:9");
    stead.kill();
    stead.set_env([("HTTPS_PROXY", String::new())]);
    stead.up();
    retry(&stead);
    wait_for_explanation(&stead, "the A record of shop.example.com points to 10.0.0.2");
    wait_for_explanation(&stead, "connection refused");

    ca.set_records(SITE, &[&own[0], &visitor.address_v6()]);
    wait_for_explanation(&stead, "the AAAA record of shop.example.com points to 2001:db8::2");
    ca.set_records(SITE, &[&own[0], &own[1]]);
    wait_for_explanation(&stead, "is served at 10.0.0.1, 2001:db8::1");
    assert_served(&ca, visitor);
    receiver.expect("resolved Stuck shop");
    for (family, address) in [("-4", visitor.address()), ("-6", visitor.address_v6())] {
        assert_eq!(ca.get(visitor, &[family, &format!("{URL}/cgi-bin/client")]).unwrap().trim(), address);
    }
    check_separation(&stead, &ca, visitor);
    let traefik = |field| stead.field("pods -n kube-system", &format!(".items[0].spec.{field}"));
    assert_eq!(["priority", "preemptionPolicy"].map(traefik), ["2000000000", "Never"]);
    stead.run("drain a --ignore-daemonsets");
    assert_served(&ca, visitor);

    assert!(stead.run_with_stdin("delete -f -", &stead.run("new ingress")).status.success());
    stead.wait("delete", "secret/stead-traefik-routes -n kube-system");
    wait_for_explanation(&stead, "has no address");
    stead.run(&format!("get {SECRET}"));
}

/// Another namespace, with its own wildcard certificate and no backend, gets only the requests that are left over.
fn check_separation(stead: &Stead, ca: &Pebble, visitor: &Host) {
    let file = ca.root_file().with_file_name("own.pem").display().to_string();
    let own =
        rcgen::generate_simple_self_signed(["*.example.com", "*.team.test"].map(str::to_owned)).unwrap();
    std::fs::write(&file, own.cert.pem() + &own.signing_key.serialize_pem()).unwrap();
    stead.run("create namespace team");
    assert!(stead.expect_failure(&format!("-n team {CREATE_INGRESS}")).contains("another namespace"));
    stead.run(&format!("-n team create secret tls own --cert '{file}' --key '{file}'"));
    stead.run("-n team create ingress rest --rule=/index.html=none:80 --rule=*.team.test/a*=none:80,tls=own");
    let code = |url: &str| {
        ca.get(
            visitor,
            &["--cacert", &file, "--connect-to", "::10.0.0.1:", "-o/dev/null", "-w%{http_code}", url],
        )
    };
    until("Traefik has the new routes", || code("https://x.team.test/a/b").as_deref() == Ok("503"));
    assert_eq!(
        ["https://x.team.test/ab", "http://any.test/index.html"].map(|url| code(url).unwrap()),
        ["404", "503"]
    );
    assert_eq!(ca.get(visitor, &[&format!("{URL}/index.html")]).unwrap(), "shop\n");

    stead.run("create ingress rest --default-backend=web:80");
    until("Traefik has the default backend", || code("http://any.test/").as_deref() == Ok("200"));
    for scheme in ["http", "https"] {
        let codes = ["", "index.html"].map(|path| code(&format!("{scheme}://x.team.test/{path}")).unwrap());
        assert_eq!(codes, ["404", "503"]);
    }
}

#[test]
#[ignore = "needs root, etcd, pebble, image traefik, local images"]
fn nightly_the_next_leader_renews_the_certificate() {
    let hosts = Hosts::new(4);
    let ca = Pebble::with_lifetime(hosts.share(3), SHORT_LIFETIME);
    (0..4).for_each(|host| ca.serve_dns_to(&hosts[host]));
    let mut servers = start_three(&hosts, IMAGES, &[]);
    let leader = healthy_leader(&servers[0]);
    let survivor = (leader + 1) % 3;
    ca.set_records(SITE, &[&hosts[survivor].address()]);
    publish(&servers[0], &ca);
    assert_served(&ca, &hosts[3]);

    hosts[leader].set_link_up(false);
    kill_daemon_and_pods(&mut servers[leader]);
    until("the Ingress has only the remaining addresses", || {
        let output =
            servers[survivor].try_run("get ingress shop -o jsonpath={.status.loadBalancer.ingress[*].ip}");
        let addresses = String::from_utf8_lossy(&output.stdout).into_owned();
        addresses.split(' ').count() == 2 && !addresses.contains(&hosts[leader].address())
    });
    wait_for_renewal(&servers[survivor], &ca, &hosts[3]);
    assert_served(&ca, &hosts[3]);
}

#[test]
#[ignore = "needs root, pebble, image traefik, local images"]
fn nightly_restores_keep_the_certificate_on_an_ipv6_only_host() {
    let (hosts, offsite) = (Hosts::ipv6_only(3), OffsiteStorage::new());
    let (ca, visitor) = (Pebble::start(hosts.share(2)), &hosts[2]);
    (0..3).for_each(|host| ca.serve_dns_to(&hosts[host]));
    ca.set_records(SITE, &[&hosts[0].address()]);
    let stead = hosts.up(0, IMAGES, &[]);
    publish(&stead, &ca);
    assert_served(&ca, visitor);
    assert_eq!(stead.field("ingress/shop", ".status.loadBalancer.ingress[*].ip"), hosts[0].address());
    let key = stored_key(&stead);
    let assert_restored = |stead: &Stead| {
        until("stead maintains the certificate", || {
            stead.run("why ingress/shop").contains("its renewal is due")
        });
        assert_served(&ca, visitor);
        assert_eq!(stored_key(stead), key);
    };
    stead.run(&offsite.backup_command("create", "--init"));
    stead.run(&format!("delete ingress/shop {SECRET}"));
    stead.run(&offsite.backup_command("restore", "--only ns/default --restore-access --yes"));
    assert_restored(&stead);

    drop(stead);
    ca.set_records(SITE, &[&hosts[1].address()]);
    let (stead, _) = Stead::start_prepared_on(&hosts.share(1), &offsite.backup_command("restore", ""));
    assert_restored(&stead);
    stead.run(&format!("delete {SECRET}"));
    stead.wait("create", SECRET);
}
