//! Tests the client without a cluster. Because this test exists, cargo also builds the binary for the end-to-end tests.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// Returns stdout on success, and stderr otherwise.
fn run(home: &Path, kubeconfig: &str, line: &str) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_stead-client"));
    command.env_clear().env("HOME", home).env("KUBECONFIG", kubeconfig).current_dir(home);
    let output = command.args(line.split(' ')).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Writes a kubeconfig whose server refuses connections, and has the file's name in its URL.
fn write_kubeconfig(home: &Path, name: &str) {
    let text = format!(
        "current-context: c
contexts: [{{name: c, context: {{cluster: c}}}}]
clusters: [{{name: c, cluster: {{server: 'http://127.0.0.1:0/{name}'}}}}]"
    );
    fs::create_dir_all(home.join(".kube")).unwrap();
    fs::write(home.join(name), text).unwrap();
}

#[test]
fn kubeconfig_is_found_as_by_kubectl() {
    let home = tempfile::tempdir().unwrap();
    let check = |variable, line, expected: &str| {
        let error = run(home.path(), variable, line).unwrap_err();
        assert!(error.contains(expected) && !error.contains("stead up"), "{line}: {error}");
    };
    check("", "get pods", ".kube/config: create a kubeconfig with `stead user add`");
    assert!(run(home.path(), "", "new postgres shop").unwrap().contains("kind: StatefulSet"));
    for name in [".kube/config", "first", "second"] {
        write_kubeconfig(home.path(), name);
    }
    check("", "get pods", "/.kube/config refused");
    check("", "backup ls", "/.kube/config refused");
    check("missing:first:second", "get pods", "/first refused");
    check("first", "get pods --kubeconfig second", "/second refused");
    check("missing:absent", "get pods", "none of the files in KUBECONFIG exists");
}

#[test]
fn only_its_owner_can_read_a_saved_manifest() {
    let home = tempfile::tempdir().unwrap();
    let file = fs::File::create(home.path().join("shop.yaml")).unwrap();
    file.set_permissions(fs::Permissions::from_mode(0o644)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_stead-client"));
    command.env_clear().env("HOME", home.path()).args(["new", "postgres", "shop", "--offline"]);
    assert!(command.stdout(file.try_clone().unwrap()).status().unwrap().success());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn host_commands_say_where_to_run_them() {
    let home = tempfile::tempdir().unwrap();
    write_kubeconfig(home.path(), ".kube/config");
    for (line, place) in [
        ("up --detach", "on the Linux machine"),
        ("-n shop down --help", "on the Linux machine"),
        ("certificate ls", "on a server"),
        ("volume rm pvc-1", "on that node"),
        ("backup restore /mnt/backups", "on its new server"),
    ] {
        let error = run(home.path(), "", line).unwrap_err();
        assert!(error.contains(place) && error.lines().count() == 1, "{line}: {error}");
    }
    let help = run(home.path(), "", "--help").unwrap();
    assert!(
        help.contains("\n  backup ") && !help.contains("\n  up ") && !help.contains("--data-dir"),
        "{help}"
    );
}
