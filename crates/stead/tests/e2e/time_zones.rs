//! Times at a terminal and in a script, on a machine whose zone is not UTC. Tokyo is nine hours ahead all year.

use serde_json::json;

use crate::guides::Guide;
use crate::harness::Stead;

/// A user's text that has both forms in which stead writes times.
const TEXT: &str = "at 2020-01-02 04:00:00 UTC and 2020-01-02T04:00:00Z";

fn shell(stead: &Stead, script: &str) -> String {
    Guide::open("operate/history.md").shell(stead, &format!("export TZ=Asia/Tokyo; {script}"))
}

#[track_caller]
fn expect_at_terminal(stead: &Stead, line: &str, expected: &str) {
    let output = shell(stead, &format!("script -qec \"stead {line}\" /dev/null"));
    assert!(output.contains(expected), "{line}: {output}");
}

#[test]
#[ignore = "needs root"]
fn terminal_has_local_times_and_script_needs_an_offset() {
    let stead = Stead::start("time-zones", &["busybox"]);
    for (line, expected) in [
        ("timeline --since '2020-01-02 13:00'", "--since is 2020-01-02 13:00:00 JST"),
        ("timeline --since 2020-01-02T04:00Z", "--since is 2020-01-02 13:00:00 JST"),
        ("timeline --since '2020-01-02 13:00' -o json", "--since is 2020-01-02 04:00:00 UTC"),
    ] {
        expect_at_terminal(&stead, line, expected);
    }
    for (line, expected) in [
        ("stead timeline --since '2020-01-02 13:00+09:00'", "--since is 2020-01-02 04:00:00 UTC"),
        ("! stead restore db --at '2020-01-02 13:00' --yes", "write 2020-01-02T13:00:00+09:00 or"),
        ("! stead restore db --at 2999-01-02T13:00Z --yes", "in the future"),
    ] {
        let output = shell(&stead, line);
        assert!(output.contains(expected), "{line}: {output}");
    }
    check_text_of_users_is_unchanged(&stead);
}

fn check_text_of_users_is_unchanged(stead: &Stead) {
    stead.run(&format!("create configmap notes '--from-literal=a={TEXT}'"));
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Mi"}}});
    let script = r#"echo "$TEXT"; touch "/data/$TEXT" /ready; sleep infinity"#;
    let container = json!({"name": "main", "image": "busybox", "command": ["sh", "-c", script],
        "env": [{"name": "TEXT", "value": TEXT}], "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "readinessProbe": {"exec": {"command": ["test", "-e", "/ready"]}, "periodSeconds": 1}});
    let pod = json!({"terminationGracePeriodSeconds": 0, "containers": [container],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "app"}}]});
    for (kind, spec) in [("PersistentVolumeClaim", claim), ("Pod", pod)] {
        let metadata = json!({"name": "app", "annotations": {"note": format!("note {TEXT}")}});
        stead.apply(
            &json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}).to_string(),
        );
    }
    stead.wait("condition=Ready", "pod/app");
    for line in [
        "logs app",
        "logs app --since 1h --timestamps --prefix",
        "exec app -- env",
        "get configmap notes -o yaml",
        "get configmap notes -o json",
        "get configmap notes -o 'jsonpath={.data.a}'",
        "get configmap notes -o custom-columns=A:.data.a",
        "describe configmap notes",
        "volume files app:/",
    ] {
        expect_at_terminal(stead, line, TEXT);
    }
    for expected in [&format!("note {TEXT}"), &format!("TEXT:  {TEXT}"), " +0900"] {
        expect_at_terminal(stead, "describe pod app", expected);
    }
    expect_at_terminal(stead, "volume files app:/", " JST   ");
    expect_at_terminal(stead, "timeline pod/app", " JST  ");
}
