//! Tests third-party clients against stead. `cargo xtask test` downloads them and sets `STEAD_CLIENTS` to their
//! directory.

mod connections;
mod ingress;
mod java;
mod kubectl;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::harness::TestNamespace;

/// Returns the directory of the third-party clients.
pub(crate) fn clients_dir() -> PathBuf {
    let dir = std::env::var_os("STEAD_CLIENTS");
    dir.expect("STEAD_CLIENTS names the clients' folder: run the tests with `cargo xtask test`").into()
}

/// Returns the path of a third-party binary.
pub(crate) fn client_binary(name: &str) -> PathBuf {
    let binary = clients_dir().join("bin").join(name);
    assert!(binary.exists(), "{} is missing: run `cargo xtask setup`", binary.display());
    binary
}

/// Returns every kubectl version, including the distribution's if it has one.
fn kubectls() -> Vec<PathBuf> {
    let packaged = Some(clients_dir().join("bin/kubectl-debian")).filter(|binary| binary.exists());
    packaged.into_iter().chain(["kubectl-1.32", "kubectl-1.36"].map(client_binary)).collect()
}

fn name_of(binary: &Path) -> String {
    binary.file_name().expect("a name").to_string_lossy().into_owned()
}

/// Runs `script` with an interpreter against the test's namespace, and returns its stdout.
fn run_script(fixture: &TestNamespace, binary: PathBuf, args: &[&str], script: &str) -> String {
    let mut command = Command::new(binary);
    command.args(args).arg("-").arg(fixture.namespace()).current_dir(clients_dir().join("node"));
    let output = fixture.run_with_stdin(command, script);
    successful_stdout(&output)
}

pub(crate) fn successful_stdout(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

#[test]
#[ignore = "needs root"]
fn python_client_creates_watches_patches_execs_and_deletes() {
    let fixture = TestNamespace::new("client-python");
    let text = run_script(&fixture, clients_dir().join("python/bin/python"), &[], include_str!("python.py"));
    insta::assert_snapshot!(text, @r#"
    release v1.36.0
    made db with 2 replicas, by py
    again: 409 AlreadyExists
    absent: 404 NotFound
    wrong: 422 Invalid
    pods ['db-0', 'db-1'] True
    pages db-0 db-1 1
    patched python
    dry run 5 3
    exec db-0
    exec got a line
    exit 3
    forwarded db-1 None
    log True
    conflict
    forced blue
    maps ['d']
    left []
    "#);
}

#[test]
#[ignore = "needs root"]
fn javascript_client_creates_watches_patches_execs_and_deletes() {
    let fixture = TestNamespace::new("client-javascript");
    let text = run_script(&fixture, "node".into(), &["--input-type=module"], include_str!("javascript.mjs"));
    insta::assert_snapshot!(text, @r#"
    made db with 2 replicas
    again: 409 AlreadyExists
    absent: 404 NotFound
    pods db-0 db-1
    patched javascript
    conflict: 409 Conflict
    forced blue
    exec db-0 Success 0
    exec got a line Failure 3
    forwarded db-0
    left 0
    "#);
}

#[test]
#[ignore = "needs root, x86-64"]
fn helm_installs_tests_upgrades_rolls_back_and_uninstalls() {
    let binary = client_binary("helm");
    let fixture = TestNamespace::new("client-helm");
    let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/clients/chart");
    let state = tempfile::tempdir().expect("a folder");
    let helm = |line: &str| {
        let mut command = Command::new(&binary);
        command.args(line.split(' ')).args(["--namespace", fixture.namespace()]).env("HOME", state.path());
        command.current_dir(chart);
        successful_stdout(&fixture.run_with_stdin(command, ""))
    };
    let colour = || fixture.run("get configmap db -o jsonpath={.data.colour}");
    helm("install db . --wait --timeout 60s");
    let tested = helm("test db --logs --timeout 60s");
    assert!(tested.contains("Phase:          Succeeded") && tested.contains("red"), "{tested}");
    helm("upgrade db . --set replicas=2,colour=blue --wait --timeout 60s");
    assert_eq!(
        (colour().as_str(), fixture.run("get sts db -o jsonpath={.status.readyReplicas}").as_str()),
        ("blue", "2")
    );
    helm("rollback db 1 --wait --timeout 60s");
    assert_eq!(colour(), "red");
    let history = helm("history db -o json");
    assert_eq!(history.matches("\"revision\"").count(), 3, "{history}");
    helm("uninstall db --wait --timeout 60s");
    assert_eq!(fixture.run("get sts,svc,configmap -o name"), "configmap/kube-root-ca.crt\n");
}

#[test]
#[ignore = "needs root, x86-64"]
fn helm_waits_for_the_jobs_of_its_hooks_and_for_a_daemon_set() {
    let binary = client_binary("helm");
    let fixture = TestNamespace::new("client-hooks");
    let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/clients/hooks");
    let state = tempfile::tempdir().expect("a folder");
    let mut command = Command::new(&binary);
    command.args([
        "install",
        "web",
        chart,
        "--wait",
        "--timeout",
        "120s",
        "--namespace",
        fixture.namespace(),
    ]);
    command.env("HOME", state.path());
    let output = successful_stdout(&fixture.run_with_stdin(command, ""));
    assert!(output.contains("STATUS: deployed"), "{output}");
    assert_eq!(fixture.run("get ds web-agent -o jsonpath={.status.numberAvailable}"), "1");
    // The pre-install hook's Job stays until the next run. The post-install hook's Job was deleted on success.
    assert_eq!(fixture.run("get jobs -o name"), "job.batch/web-before\n");
    assert_eq!(fixture.run("logs job/web-before"), "ready to begin\n");
}
