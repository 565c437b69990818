//! Runs `docs/apps/own-application.md` on two servers and a witness.

use std::time::Duration;

use serde_json::{Value, json};

use super::Node;
use super::production::guide_with_bucket;
use super::witness::{join_witness, wait_for_fencing};
use crate::clients::clients_dir;
use crate::harness::{Hosts, command, example, poll, until, within};
use crate::protection::expect_findings;

/// Sends a request to Gitea's API from a node, and returns the response.
fn request(node: &Node, path: &str, body: Option<&Value>) -> Result<String, String> {
    let address = node.field("service/gitea -n git", ".spec.clusterIP");
    let mut curl = node.program("curl");
    curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "-m", "60", "-u", "ann:change-me-now"]);
    curl.args(body.iter().flat_map(|body| ["--json".to_owned(), body.to_string()]));
    let output = command::run(curl.arg(format!("http://{address}:3000/api/v1/{path}")));
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!("{path}: {output:?}"))
    }
}

/// Creates a repository, which is a row in the database and a directory in the volume.
fn create_repository(node: &Node, name: &str) {
    let repository = json!({"name": name, "auto_init": true, "readme": "Default"});
    poll(|| request(node, "user", None));
    request(node, "user/repos", Some(&repository)).unwrap();
}

/// Checks the version, and that the rows, the files and the API all have exactly these repositories.
#[track_caller]
fn assert_consistent(node: &Node, version: &str, repositories: &[&str]) {
    let running = poll(|| request(node, "version", None));
    assert!(running.contains(version), "{running}");
    let rows =
        node.run("exec db -n git -- psql -U postgres -Atc 'select name from repository order by name'");
    assert_eq!(Vec::from_iter(rows.lines()), repositories);
    let files = node.run("exec gitea -n git -- ls /var/lib/gitea/repositories/ann");
    assert_eq!(Vec::from_iter(files.lines().map(|file| file.trim_end_matches(".git"))), repositories);
    for name in repositories {
        let readme = poll(|| request(node, &format!("repos/ann/{name}/raw/README.md"), None));
        assert!(readme.starts_with(&format!("# {name}")), "{readme}");
    }
}

#[test]
#[ignore = "needs root, x86-64, image gitea, image redis"]
fn nightly_gitea_is_updated_undone_restored_and_fails_over_with_its_rows_and_files() {
    let hosts = Hosts::new(4);
    let storage = tempfile::tempdir().expect("a directory");
    let (_bucket, guide) = guide_with_bucket("apps/own-application.md", &hosts, storage.path());
    let helm = clients_dir().join("kubectl-1.36/helm/helm");
    let guide = guide
        .replace("$ helm", &format!("$ HOME=$PWD '{}'", helm.display()))
        .replace("git docs/apps/gitea", &format!("git '{}'", example("../docs/apps/gitea").display()));
    let mut a = Node(hosts.up(0, &["gitea", "postgres", "redis"], &["--links=routes"]));
    guide.run(&a, "1. Install");
    create_repository(&a, "first");
    // The images exist only on the first server, which keeps the pods.
    let b = Node(hosts.join(1, &a.run("node token"), &[], &["--control-plane"]));
    a.wait_for_output("store show", "2 of 2 are healthy");
    let _c = join_witness(&hosts, &a, &["--auto-failover"]);
    guide.run(&a, "2. Protect");
    a.run("create job now --from=cronjob/vacuum -n git");
    a.wait("condition=Complete", "job/now -n git");
    assert_consistent(&a, "1.25.4", &["first"]);

    guide.run(&a, "3. Update");
    create_repository(&a, "lost");
    assert_consistent(&a, "1.25.5", &["first", "lost"]);
    guide.run(&a, "4. Undo the update");
    assert_consistent(&a, "1.25.4", &["first"]);

    create_repository(&a, "second");
    guide.run(&a, "5. Restore the deleted application");
    assert_consistent(&a, "1.25.4", &["first", "second"]);

    create_repository(&a, "third");
    let written = jiff::Timestamp::now();
    // The first syncs after the restore are separate, and no copies of different instants are promoted automatically.
    until("one sync of the group has the last write", || {
        let times = a.field("standbycopies -n git", ".items[*].status.syncTime");
        times.split_once(' ').is_some_and(|(one, other)| {
            one == other && one.parse().is_ok_and(|time: jiff::Timestamp| time > written)
        })
    });
    b.wait_for_output("image ls", "redis");
    wait_for_fencing(&a, "30 a b c");
    expect_findings(&a, "-n git", &[]);
    guide.run(&a, "6. Lose a machine");
    assert_eq!(a.field("pods -n git -l 'app in (db,gitea)'", ".items[*].spec.nodeName"), "a a");
    a.power_off(&hosts, 0);
    within(Duration::from_secs(300), "the application has failed over", || {
        b.try_run("get pods -n git -l app -o jsonpath={.items[*].spec.nodeName}").stdout == b"b b b"
    });
    assert_consistent(&b, "1.25.4", &["first", "second", "third"]);
}
