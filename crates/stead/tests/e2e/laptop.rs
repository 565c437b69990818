//! Tests the client-only build, on another host than the cluster.

use std::fs;
use std::path::Path;

use crate::browser::restore_in_browser;
use crate::harness::{Hosts, IDLE_SCRIPT, Pebble, Stead, example, images, poll, root};

const LAPTOP: usize = 1;

/// Installs the client on the laptop, with the kubeconfig of a new user in `~/.kube/config`.
pub(crate) fn laptop(hosts: &Hosts, server: &Stead, user: &str) -> Stead {
    let client = Path::new(env!("CARGO_BIN_EXE_stead")).with_file_name("stead-client");
    assert!(client.exists(), "{} is missing: run `cargo xtask test`", client.display());
    hosts[LAPTOP].install(&client);
    let mut laptop = hosts.connect(LAPTOP, &server.run(&format!("user add {user}")));
    let home = laptop.dir().to_owned();
    fs::create_dir(home.join(".kube")).unwrap();
    fs::rename(laptop.kubeconfig(), home.join(".kube/config")).unwrap();
    laptop.set_env([("HOME", home.display().to_string())]);
    assert_contains(&laptop.run("version"), "Build: client only\nServer Version: ");
    laptop
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is not in: {text}");
}

/// Returns the example application with another image.
fn storefront(image: &str) -> String {
    let example = fs::read_to_string(example("https/app.yaml")).unwrap();
    assert_contains(&example, "image: postgres:17");
    example.replace("image: postgres:17", &format!("image: {image}"))
}

#[test]
#[ignore = "needs root, Chromium, pebble, image timescaledb-ha, image traefik, local images"]
fn nightly_site_on_an_ipv6_only_host_is_published_and_restored_from_a_laptop() {
    let hosts = Hosts::ipv6_only(2);
    let ca = Pebble::start(hosts.share(LAPTOP));
    ca.serve_dns_to(&hosts[0]);
    ca.serve_dns_to(&hosts[LAPTOP]);
    ca.set_records("shop.example.com", &[&hosts[0].address_v6()]);
    let server = hosts.start(0, &format!("stead up --listen {}", hosts[0].endpoint(6443)), &[]);
    let laptop = laptop(&hosts, &server, "ann --role cluster-admin -A");

    // The server has no images, and reaches no registry.
    for (image, flags) in [("myapp", " --name storefront:1"), ("timescaledb-ha", ""), ("traefik", "")] {
        print!("{}", laptop.run(&format!("image import '{}'{flags}", images::archive(image).display())));
    }
    laptop.run("new postgres shop --apply");
    laptop.run(&format!("new ingress --apply {}", ca.flags()));
    laptop.apply(&storefront("storefront:1"));
    laptop.run("create ingress storefront --rule=shop.example.com/*=storefront:80");
    laptop.run("rollout status deployment/storefront");

    let fetch = || ca.get(&hosts[LAPTOP], &["--fail-with-body", "https://shop.example.com"]);
    assert_contains(&poll(fetch), "Visit ");
    laptop.wait(
        &format!("jsonpath={{.status.loadBalancer.ingress[0].ip}}={}", hosts[0].address_v6()),
        "ingress/storefront",
    );
    let sql = |query: &str| format!("connect shop -- -qAt -c '{query}'");
    let visits = laptop.run(&sql("TABLE visits"));
    assert!(visits.starts_with("1\n"), "{visits}");
    let backups = tempfile::tempdir_in(root()).unwrap();
    laptop.run(&format!("backup create --init '{}'", backups.path().display()));

    laptop.run(&sql("DROP TABLE visits"));
    assert_contains(&laptop.expect_failure(&sql("TABLE visits")), "does not exist");
    assert_contains(&fetch().unwrap_err(), "503");

    let ui = laptop.follow("ui --no-browser --listen=127.0.0.1:0");
    restore_in_browser(&hosts[LAPTOP], &ui.line(), "default", "data-shop-0");
    assert_contains(&poll(fetch), "Visit ");
    let restored = laptop.run(&sql("TABLE visits ORDER BY id"));
    assert!(restored.starts_with(&visits) && restored.len() > visits.len(), "{restored}");
    laptop.run("rollout status sts/shop");
    assert_contains(&laptop.run("why sts/shop"), "healthy");
    assert_contains(&laptop.run("risks"), "shop");
}

#[test]
#[ignore = "needs root"]
fn client_backs_up_and_copies_volumes_through_the_api() {
    let hosts = Hosts::new(2);
    let backups = tempfile::tempdir_in(root()).unwrap();
    let server = hosts.up(0, &["busybox"], &[]);
    let mut admin = laptop(&hosts, &server, "ann --role cluster-admin -A");
    admin.apply(&format!(
        r#"{{apiVersion: v1, kind: List, items: [
          {{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data}},
            spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}}},
          {{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{
            containers: [{{name: c, image: busybox, command: [sh, -c, "{IDLE_SCRIPT}"]}}],
            volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]}}}}]}}"#
    ));
    admin.wait_for_pod_ready("p");
    assert_contains(&admin.expect_failure("backup create --init backups"), "the absolute path");
    let created = admin.run(&format!("backup create --init '{}'", backups.path().display()));
    assert_contains(&created, "Write it down");
    assert_contains(&admin.expect_failure("backup ls /other"), "is not a repository of this cluster");
    admin.set_env([("STEAD_BACKUP_PASSWORD", "other".to_owned())]);
    assert_contains(&admin.expect_failure("backup create"), "wrong password");
    drop(admin);

    let user = laptop(&hosts, &server, "bob --role edit");
    user.run("volume snapshot data --name first");
    let copies = user.run("volume copies data");
    assert!(copies.contains("\nbackup ") && copies.contains("\nsnapshot "), "{copies}");
    user.run("volume restore first restored");
    user.run("volume clone data cloned");
    user.run("volume resize data 2Mi");
    assert_eq!(user.field("pvc restored cloned", ".items[*].spec.dataSource.name"), "first data");
    assert_eq!(user.field("pvc data", ".spec.resources.requests.storage"), "2Mi");
}
