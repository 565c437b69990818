//! Commands that work on a data directory, when a kubeconfig selects the cluster.

use std::path::Path;
use std::process::Command;

use crate::harness::{Stead, command, stead_binary};

/// Runs a command in a mount namespace where `default` is the default data directory. Returns stdout or stderr.
fn run(default: &Stead, kubeconfigs: &[&Path], line: &str) -> Result<String, String> {
    let script = r#"mount -t tmpfs none /var/lib; ln -s "$0" /var/lib/stead; exec "$@""#;
    let mut program = Command::new("unshare");
    program.args(["--mount", "sh", "-ec", script]).arg(default.dir()).arg(stead_binary());
    program.args(line.split(' ')).env("KUBECONFIG", std::env::join_paths(kubeconfigs).unwrap());
    let output = command::run(&mut program);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[test]
#[ignore = "needs root, a target directory outside /var/lib"]
fn local_commands_never_act_on_another_cluster_than_the_kubeconfigs() {
    let default = Stead::start_with("default-dir", &["busybox"], &["--no-node"]);
    let other = Stead::start_with("other-dir", &[], &["--no-node"]);
    let home = tempfile::tempdir().unwrap();
    let copy = |stead: &Stead, name: &str, (from, to): (&str, &str)| {
        let path = home.path().join(name);
        std::fs::write(&path, std::fs::read_to_string(stead.kubeconfig()).unwrap().replace(from, to))
            .unwrap();
        path
    };
    let other_kubeconfig = copy(&other, "other", (": stead", ": other"));
    for line in [
        "volume ls",
        "image prune",
        "image pull 127.0.0.1:1/none",
        "backup restore none",
        "secrets rotate-key",
        "store show",
        "stop",
        "down --purge --yes",
    ] {
        let error = run(&default, &[&other_kubeconfig], line).expect_err(line);
        assert!(error.contains("run it again with --data-dir ") && error.contains("other-dir"), "{error}");
    }

    for verb in
        ["down --purge --yes", "stop", "up --restart", "image prune", "volume ls", "delete namespace none"]
    {
        let error = default.expect_failure(&format!("{verb} --kubeconfig {}", other_kubeconfig.display()));
        assert!(error.contains("--data-dir") && error.contains("--kubeconfig"), "{verb}: {error}");
        let error = run(&default, &[], &format!("{verb} --context other")).expect_err(verb);
        assert!(error.contains("context") && error.contains("other"), "{verb}: {error}");
    }

    let uses_default =
        |files: &[&Path], line| run(&default, files, line).map(|images| images.contains("busybox"));
    assert_eq!(uses_default(&[], "image ls"), Ok(true));
    assert_eq!(uses_default(&[&other.kubeconfig()], "image ls"), Ok(false));
    assert_eq!(uses_default(&[&copy(&default, "named", ("127.0.0.1", "localhost"))], "image ls"), Ok(true));
    let merged: [&Path; 2] = [&default.kubeconfig(), &other_kubeconfig];
    assert_eq!(uses_default(&merged, "image ls"), Ok(true));
    assert_eq!(uses_default(&merged, "image ls --context other"), Ok(false));
    assert!(uses_default(&merged, "image prune --context other").unwrap_err().contains("other-dir"));
    assert!(uses_default(&merged, "image ls --context typo").unwrap_err().contains("typo"));
    assert!(uses_default(&[&home.path().join("missing")], "image prune").unwrap_err().contains("--data-dir"));
    // A cluster that was restored from a backup has the same CA.
    let restored = copy(&default, "restored", ("127.0.0.1", "127.0.0.2"));
    assert!(uses_default(&[&restored], "image prune").unwrap_err().contains("on a machine of that cluster"));

    // A namespace user gets the API's permissions, even beside the data directory.
    let ann = home.path().join("ann");
    std::fs::write(&ann, default.run("user add ann --role view")).unwrap();
    assert!(run(&default, &[&ann], "image rm busybox").unwrap_err().contains("Forbidden"));

    let team_kubeconfig = copy(&default, "team", ("namespace: default", "namespace: team"));
    let error = run(&default, &[&team_kubeconfig], "volume snapshot none").unwrap_err();
    assert!(error.contains("team"), "{error}");
}
