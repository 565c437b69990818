//! Tests bash completion, with object names from a running stead.

use std::process::Command;

use crate::harness::{IDLE_SCRIPT, Stead, command, stead_binary};

/// Simulates pressing Tab at the end of `line` after `source <(stead completion bash)`. Returns the candidates and
/// stderr. Bash also splits words at `=` and `:`.
fn completions(stead: &Stead, line: &str) -> (Vec<String>, String) {
    let script = r#"
        PATH=${STEAD%/*}:$PATH
        source <("$STEAD" completion bash)
        # Only a shell with a terminal has completions under way.
        compopt() { echo "($*)"; }
        COMP_LINE=$1 COMP_POINT=${#1}
        _stead stead "${1##*[ =:]}"
        printf '%s\n' "${COMPREPLY[@]}""#;
    let mut bash = Command::new("bash");
    bash.env("STEAD", stead_binary()).env("KUBECONFIG", stead.kubeconfig());
    let output = command::run(bash.args(["-c", script, "bash", line]));
    let stdout = String::from_utf8(output.stdout).expect("text");
    let candidates = stdout.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
    (candidates, String::from_utf8(output.stderr).expect("text"))
}

#[test]
#[ignore = "needs root"]
fn bash_completes_object_names_and_is_silent_when_stead_is_down() {
    let mut stead = Stead::start("completion", &["busybox"]);
    stead.run("create namespace shop");
    for (namespace, name) in [("default", "db-0"), ("default", "db-1"), ("shop", "web-0")] {
        stead.apply(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, namespace: {namespace}}}, spec: {{\
             terminationGracePeriodSeconds: 0, containers: [{{name: main, image: busybox, command: [sh, -c, {IDLE_SCRIPT:?}]}}, \
             {{name: metrics, image: busybox, command: [sh, -c, {IDLE_SCRIPT:?}]}}]}}}}\n"
        ));
    }
    let check = |line: &str, expected: &[&str]| {
        assert_eq!(
            completions(&stead, line),
            (expected.iter().map(|w| (*w).to_owned()).collect(), String::new()),
            "{line}"
        );
    };
    check("stead image im", &["import"]);
    check("stead get po", &["poddisruptionbudgets", "pods", "podtemplates"]);
    check("stead logs d", &["db-0", "db-1"]);
    check("stead logs db-0 -c m", &["main", "metrics"]);
    check("stead describe pod/db-", &["pod/db-0", "pod/db-1"]);
    check("stead -n shop exec ", &["web-0"]);
    check("stead get --namespace=sh", &["shop"]);
    check("stead cp db-1", &["(-o nospace)", "db-1:"]);
    check("stead apply -f ex", &["(-o default)"]);
    check("stead logs nothing-", &[]);
    stead.stop();
    let while_stopped = completions(&stead, "stead logs d");
    stead.up();
    assert_eq!(while_stopped, (Vec::new(), String::new()));
}
