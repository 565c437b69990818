//! Tests container environments, termination, restarts and graceful shutdown.

use serde_json::json;

use crate::harness::{IDLE_SCRIPT, Stead, kill_daemon_and_pods};

/// Returns the manifest of a pod that runs `script`. `container` and `spec` are extra fields in flow YAML.
fn pod(name: &str, script: &str, container: &str, spec: &str) -> String {
    let command = format!("command: [sh, -c, {script:?}]");
    let extra_fields = |text: &str| if text.is_empty() { String::new() } else { format!(", {text}") };
    format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{terminationGracePeriodSeconds: 1, \
         containers: [{{name: main, image: busybox, {command}{}}}]{}}}}}\n",
        extra_fields(container),
        extra_fields(spec)
    )
}

fn container_status(stead: &Stead, pod: &str, path: &str) -> String {
    stead.field(&format!("pod {pod}"), &format!(".status.containerStatuses[0].{path}"))
}

/// Waits until a field of the first container's status has a value.
fn wait_for_container_status(stead: &Stead, pod: &str, path: &str, value: &str) {
    stead.wait(&format!("jsonpath={{.status.containerStatuses[0].{path}}}={value}"), &format!("pod/{pod}"));
}

const SETTINGS: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {color: blue, app.conf: "one=1\n"}
---
apiVersion: v1
kind: Secret
metadata: {name: keys}
stringData: {password: hunter2}
"#;

/// Returns a pod that uses every way of passing data to a container.
fn pod_with_all_inputs(host_path: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: seer, labels: {{app: seer}}}}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {{fsGroup: 2000}}
  initContainers:
  - {{name: first, image: busybox, command: [sh, -c, "echo first >> /work/order"], volumeMounts: [{{name: work, mountPath: /work}}]}}
  - {{name: second, image: busybox, command: [sh, -c, "echo second >> /work/order"], volumeMounts: [{{name: work, mountPath: /work}}]}}
  containers:
  - name: main
    image: busybox
    workingDir: /tmp
    command: [sh, -c, "pwd; echo \"$@\"; sleep 1000000", sh]
    args: ["$(GREETING)", "$(UNKNOWN)", "$$(NAME)"]
    envFrom: [{{prefix: S_, configMapRef: {{name: settings}}}}, {{secretRef: {{name: keys}}}}]
    env:
    - {{name: NAME, valueFrom: {{fieldRef: {{fieldPath: metadata.name}}}}}}
    - {{name: COLOR, valueFrom: {{configMapKeyRef: {{name: settings, key: color}}}}}}
    - {{name: IP, valueFrom: {{fieldRef: {{fieldPath: status.podIP}}}}}}
    - {{name: MEMORY, valueFrom: {{resourceFieldRef: {{resource: limits.memory, divisor: 1Mi}}}}}}
    - {{name: GREETING, value: "hello-$(NAME)"}}
    resources: {{limits: {{memory: 64Mi, cpu: 500m}}}}
    volumeMounts:
    - {{name: work, mountPath: /work}}
    - {{name: conf, mountPath: /conf}}
    - {{name: conf, mountPath: /one.conf, subPath: app.conf}}
    - {{name: work, mountPath: /mine, subPathExpr: "of/$(NAME)"}}
    - {{name: keys, mountPath: /keys}}
    - {{name: info, mountPath: /info}}
    - {{name: host, mountPath: /host}}
  volumes:
  - {{name: work, emptyDir: {{}}}}
  - {{name: conf, configMap: {{name: settings, defaultMode: 0440}}}}
  - {{name: keys, secret: {{secretName: keys, items: [{{key: password, path: db/pw, mode: 0400}}]}}}}
  - {{name: info, downwardAPI: {{items: [{{path: labels, fieldRef: {{fieldPath: metadata.labels}}}}]}}}}
  - {{name: host, hostPath: {{path: {host_path}, type: DirectoryOrCreate}}}}
"#
    )
}

#[test]
#[ignore = "needs root"]
fn container_gets_env_volumes_and_limits_from_spec() {
    let dir = tempfile::tempdir().unwrap();
    let host = dir.path().join("host");
    let stead = Stead::start("pods-see", &["busybox"]);
    stead.apply(SETTINGS);
    stead.apply(&pod_with_all_inputs(&host.display().to_string()));
    stead.wait("condition=Ready", "pod/seer");

    assert_eq!(stead.run("logs seer"), "/tmp\nhello-seer $(UNKNOWN) $(NAME)\n");
    let ip = stead.field("pod seer", ".status.podIP");
    assert_eq!(
        stead.shell("seer", "echo $COLOR $S_color $password $MEMORY $IP").trim(),
        format!("blue blue hunter2 64 {ip}")
    );
    assert_eq!(stead.shell("seer", "cat /work/order"), "first\nsecond\n", "init containers run in order");
    assert_eq!(
        stead.shell("seer", "cat /conf/app.conf /one.conf /keys/db/pw /info/labels"),
        "one=1\none=1\nhunter2app=\"seer\""
    );
    // fsGroup makes owner-only files readable by the group.
    assert_eq!(
        stead.shell("seer", "stat -Lc %a-%g /conf/color /keys/db/pw /work"),
        "440-2000\n440-2000\n2777-2000\n"
    );
    // The primary group is also a supplementary group, so a process cannot drop it (CVE-2023-25173).
    assert_eq!(stead.shell("seer", "id -G"), "0 2000\n");
    for read_only_path in ["/conf/new", "/keys/new", "/info/new"] {
        let error = stead.expect_failure(&format!("exec seer -- touch {read_only_path}"));
        assert!(error.contains("Read-only file system"), "{error}");
    }
    stead.shell("seer", "echo found > /host/here; echo mine > /mine/x");
    assert_eq!(std::fs::read_to_string(host.join("here")).unwrap(), "found\n");
    assert_eq!(stead.shell("seer", "cat /work/of/seer/x"), "mine\n");
    let limits = "for f in memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us memory.max cpu.max; do \
                  cat /sys/fs/cgroup/$f 2>/dev/null; done; true";
    let limits = stead.shell("seer", limits);
    assert!(["67108864\n50000\n", "67108864\n50000 100000\n"].contains(&limits.as_str()), "{limits}");

    // ConfigMap and downward API volumes are updated without a restart.
    stead.run(r#"patch configmap settings --type=merge -p '{"data":{"color":"red"}}'"#);
    stead.run("label pod seer app=changed --overwrite");
    stead.shell("seer", "until grep -q red /conf/color && grep -q changed /info/labels; do sleep 0.05; done");
}

#[test]
#[ignore = "needs root"]
fn security_context_is_enforced() {
    let stead = Stead::start("pods-may", &["busybox"]);
    let locked = "securityContext: {runAsUser: 1234, runAsGroup: 5678, readOnlyRootFilesystem: true, \
                  allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}";
    stead.apply(&pod("plain", IDLE_SCRIPT, "", ""));
    stead.apply(&pod("locked", IDLE_SCRIPT, locked, ""));
    stead.apply(&pod("free", IDLE_SCRIPT, "securityContext: {privileged: true}", ""));
    stead.apply(&pod("nobody", IDLE_SCRIPT, "", "securityContext: {runAsNonRoot: true}"));
    for ready in ["plain", "locked", "free"] {
        stead.wait("condition=Ready", &format!("pod/{ready}"));
    }
    let thp_status = stead.shell("plain", "cat /proc/1/status /proc/self/status | grep THP_enabled");
    assert_eq!(
        thp_status, "THP_enabled:\t1\nTHP_enabled:\t1\n",
        "that stead does without them is no pod's affair"
    );
    let status = |pod: &str, field: &str| {
        let script = format!("grep {field}: /proc/self/status | tr -d \" \\t\" | cut -d: -f2");
        stead.shell(pod, &script).trim().to_owned()
    };
    assert_eq!(
        (status("plain", "Seccomp"), status("plain", "CapEff")),
        ("2".into(), "00000000a80425fb".into())
    );
    assert_eq!(status("locked", "CapEff"), "0000000000000000");
    assert_eq!(status("locked", "NoNewPrivs"), "1");
    assert_eq!(status("free", "Seccomp"), "0");

    assert_eq!(stead.shell("locked", "echo $(id -u) $(id -g)").trim(), "1234 5678");
    let error = stead.expect_failure("exec locked -- touch /new");
    assert!(error.contains("Read-only file system"), "{error}");
    assert_eq!(stead.shell("plain", "cat /proc/keys | wc -l; ls /sys/firmware | wc -l"), "0\n0\n", "masked");
    let error = stead.expect_failure("exec plain -- sh -c 'echo 1 > /proc/sys/kernel/panic'");
    assert!(error.contains("Read-only file system"), "{error}");
    let error = stead.expect_failure("exec plain -- mount -t tmpfs none /mnt");
    assert!(error.contains("ermi"), "{error}");

    let uid = stead.field("pod nobody", ".metadata.uid");
    assert_eq!(
        stead.event("pod/nobody", "Failed"),
        format!(
            "Error: container has runAsNonRoot and image will run as root (pod: \"nobody_default({uid})\", container: main)"
        )
    );
    assert_eq!(container_status(&stead, "nobody", "state.waiting.reason"), "CreateContainerConfigError");
    assert_eq!(container_status(&stead, "nobody", "restartCount"), "0");
}

#[test]
#[ignore = "needs root"]
fn termination_reason_is_reported_and_restart_policy_applies() {
    let stead = Stead::start("pods-end", &["busybox"]);
    let never = "restartPolicy: Never";
    stead.apply(&pod("done", "echo said; exit 0", "", never));
    stead.apply(&pod("failed", "echo why > /dev/termination-log; exit 3", "", never));
    stead.apply(&pod("greedy", "tail /dev/zero", "resources: {limits: {memory: 16Mi}}", never));
    stead.apply(&pod(
        "wordy",
        "echo last words; exit 1",
        "terminationMessagePolicy: FallbackToLogsOnError",
        never,
    ));
    stead.apply(
        &pod("absent", "exit 0", "", "restartPolicy: Never").replace("[sh, -c", "[/no/such/program, -c"),
    );
    for (name, phase, reason, code) in [
        ("done", "Succeeded", "Completed", "0"),
        ("failed", "Failed", "Error", "3"),
        ("greedy", "Failed", "OOMKilled", "137"),
        ("wordy", "Failed", "Error", "1"),
        ("absent", "Failed", "StartError", "128"),
    ] {
        stead.wait(&format!("jsonpath={{.status.phase}}={phase}"), &format!("pod/{name}"));
        assert_eq!(container_status(&stead, name, "state.terminated.reason"), reason, "{name}");
        assert_eq!(container_status(&stead, name, "state.terminated.exitCode"), code, "{name}");
        assert_eq!(container_status(&stead, name, "restartCount"), "0", "{name}");
    }
    assert_eq!(container_status(&stead, "failed", "state.terminated.message").trim(), "why");
    assert_eq!(container_status(&stead, "wordy", "state.terminated.message").trim(), "last words");
    let message = container_status(&stead, "absent", "state.terminated.message");
    assert!(message.contains("/no/such/program"), "{message}");
    assert_eq!(stead.run("logs done"), "said\n", "what has ended keeps its log");

    // Fails on the first run and succeeds on the second.
    let fail_once_script =
        "if [ -e /work/x ]; then echo second; exit 0; fi; touch /work/x; echo first; exit 7";
    let volume = "volumeMounts: [{name: work, mountPath: /work}]";
    let retried = "restartPolicy: OnFailure, volumes: [{name: work, emptyDir: {}}]";
    stead.apply(&pod("retried", fail_once_script, volume, retried));
    stead.wait("jsonpath={.status.phase}=Succeeded", "pod/retried");
    assert_eq!(container_status(&stead, "retried", "restartCount"), "1");
    assert_eq!(container_status(&stead, "retried", "lastState.terminated.exitCode"), "7");
    assert_eq!(stead.run("logs retried"), "second\n");
    assert_eq!(stead.run("logs retried --previous"), "first\n");

    stead.apply(&pod("crashing", "echo once more; exit 1", "", ""));
    wait_for_container_status(&stead, "crashing", "state.waiting.reason", "CrashLoopBackOff");
    assert!(stead.run("get pod crashing").contains("CrashLoopBackOff"));
    let event = stead.event("pod/crashing", "BackOff");
    assert!(
        event.starts_with("Back-off restarting failed container main in pod crashing_default("),
        "{event}"
    );

    // `logs -f` prints all output and exits with the container.
    stead.apply(&pod("talker", "for i in 1 2 3; do echo $i; sleep 0.2; done", "", never));
    stead.wait("jsonpath={.status.containerStatuses[0].state.running.startedAt}", "pod/talker");
    assert_eq!(stead.follow("logs -f talker").remaining_lines(), ["1", "2", "3"]);
}

#[test]
#[ignore = "needs root"]
fn probes_control_readiness_and_restarts() {
    let stead = Stead::start("pods-probes", &["busybox"]);
    let probe =
        |kind: &str, handler: &str| format!("{kind}: {{periodSeconds: 1, failureThreshold: 1, {handler}}}");
    let serve = &format!("mkdir /www; echo hello > /www/index.html; httpd -p 8080 -h /www; {IDLE_SCRIPT}");
    let exec = probe("readinessProbe", "exec: {command: [cat, /tmp/ready]}");
    stead.apply(&pod("by-exec", IDLE_SCRIPT, &exec, ""));
    stead.apply(&pod(
        "by-http",
        serve,
        &probe("readinessProbe", "httpGet: {port: 8080, path: /index.html}"),
        "",
    ));
    stead.apply(&pod(
        "by-tcp",
        serve,
        &format!(
            "ports: [{{name: web, containerPort: 8080}}], {}",
            probe("readinessProbe", "tcpSocket: {port: web}")
        ),
        "",
    ));
    for pod in ["by-http", "by-tcp"] {
        stead.wait("condition=Ready", &format!("pod/{pod}"));
    }
    let event = stead.event("pod/by-exec", "Unhealthy");
    assert!(event.starts_with("Readiness probe failed: ") && event.contains("/tmp/ready"), "{event}");
    stead.wait("condition=Ready=false", "pod/by-exec");
    stead.shell("by-exec", "touch /tmp/ready");
    stead.wait("condition=Ready", "pod/by-exec");
    stead.shell("by-exec", "rm /tmp/ready");
    stead.wait("condition=Ready=false", "pod/by-exec");
    assert_eq!(container_status(&stead, "by-exec", "restartCount"), "0", "readiness ends nothing");

    // The probe passes until a file exists. Requiring a file that the script creates would race with the first probe.
    let liveness_probe = probe("livenessProbe", "exec: {command: [test, '!', -e, /tmp/dead]}");
    stead.apply(&pod("mortal", IDLE_SCRIPT, &liveness_probe, ""));
    stead.wait("condition=Ready", "pod/mortal");
    stead.shell("mortal", "touch /tmp/dead");
    wait_for_container_status(&stead, "mortal", "restartCount", "1");
    stead.wait("condition=Ready", "pod/mortal");
    let event = stead.event("pod/mortal", "Killing");
    assert!(event.starts_with("Container main failed liveness probe, will be restarted"), "{event}");

    // No other probe runs until the startup probe succeeds, and that one may fail many times.
    let slow = format!(
        "startupProbe: {{periodSeconds: 1, failureThreshold: 60, exec: {{command: [test, -e, /tmp/up]}}}}, {}",
        probe("livenessProbe", "exec: {command: [test, -e, /tmp/up]}")
    );
    stead.apply(&pod("slow", IDLE_SCRIPT, &slow, ""));
    assert!(stead.event("pod/slow", "Unhealthy").starts_with("Startup probe failed: "));
    assert_eq!(container_status(&stead, "slow", "started"), "false");
    stead.shell("slow", "touch /tmp/up");
    stead.wait("condition=Ready", "pod/slow");
    assert_eq!(container_status(&stead, "slow", "restartCount"), "0");
}

#[test]
#[ignore = "needs root"]
fn pod_gets_sigterm_before_sigkill() {
    let dir = tempfile::tempdir().unwrap();
    let host = dir.path().join("host");
    let stead = Stead::start("pods-stop", &["busybox"]);
    let shared =
        format!("volumes: [{{name: out, hostPath: {{path: {}, type: DirectoryOrCreate}}}}]", host.display());
    let mount = "volumeMounts: [{name: out, mountPath: /out}]";
    let graceful_script = "trap 'echo term >> /out/gentle; exit 0' TERM; echo listens; sleep 1000000 & wait";
    let hook = "lifecycle: {preStop: {exec: {command: [sh, -c, \"echo hook >> /out/gentle\"]}}}";
    stead.apply(&pod("gentle", graceful_script, &format!("{mount}, {hook}"), &shared));
    let ignore_term_script =
        "trap 'echo term >> /out/deaf' TERM; echo listens; sleep 1000000 & while :; do wait; done";
    stead.apply(&pod("deaf", ignore_term_script, mount, &shared));
    let long_grace = ignore_term_script.replace("deaf", "patient");
    let grace = "terminationGracePeriodSeconds: 1";
    let long_grace =
        pod("patient", &long_grace, mount, &shared).replace(grace, "terminationGracePeriodSeconds: 3600");
    stead.apply(&long_grace);
    for ready in ["gentle", "deaf", "patient"] {
        stead.wait("condition=Ready", &format!("pod/{ready}"));
        stead.expect_first_log_line(ready, "listens");
    }
    let read = |name: &str| std::fs::read_to_string(host.join(name)).unwrap();
    stead.run("delete pod gentle");
    assert_eq!(read("gentle"), "hook\nterm\n");
    // The container ignores SIGTERM and is killed after its grace period.
    stead.run("delete pod deaf");
    assert_eq!(read("deaf"), "term\n");
    // A second delete shortens the one-hour grace period.
    stead.run("delete pod patient --wait=false");
    stead.run("delete pod patient --grace-period=1");
    assert_eq!(read("patient"), "term\n");
}

#[test]
#[ignore = "needs root"]
fn exec_forwards_streams_and_exit_codes() {
    let stead = Stead::start("pods-exec", &["busybox"]);
    let hook = "lifecycle: {postStart: {exec: {command: [sh, -c, \"echo hooked > /tmp/hook\"]}}}";
    stead.apply(&pod("box", IDLE_SCRIPT, hook, ""));
    stead.wait("condition=Ready", "pod/box");
    assert_eq!(stead.shell("box", "cat /tmp/hook"), "hooked\n", "ready only after the postStart hook");
    let output = stead.try_run("exec box -- sh -c 'echo out; echo err >&2; exit 42'");
    assert_eq!(output.status.code(), Some(42));
    assert_eq!(String::from_utf8_lossy(&output.stdout), "out\n");
    assert!(String::from_utf8_lossy(&output.stderr).starts_with("err\n"));
    let output = stead.run_with_stdin("exec -i box -- sh -c 'cat; echo end'", "typed\n");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "typed\nend\n");
    assert!(stead.expect_failure("exec box -- /no/such/program").contains("/no/such/program"));
    assert!(stead.expect_failure("exec box -c other -- true").contains("other"));
}

#[test]
#[ignore = "needs root"]
fn image_change_restarts_container() {
    let stead = Stead::start("pods-image", &["busybox"]);
    stead.apply(&pod("one", IDLE_SCRIPT, "", ""));
    stead.wait("condition=Ready", "pod/one");
    stead.run("set image pod/one main=docker.io/library/busybox:latest");
    wait_for_container_status(&stead, "one", "restartCount", "1");
    stead.wait("condition=Ready", "pod/one");
    assert!(stead.event("pod/one", "Killing").contains("definition changed, will be restarted"));
}

#[test]
#[ignore = "needs root"]
fn files_in_an_empty_dir_keep_their_modes_through_a_restart_of_the_node() {
    let mut stead = Stead::start("empty-dir-modes", &["busybox"]);
    let script = format!("[ -e /keys/key ] || (umask 077; touch /keys/key); {IDLE_SCRIPT}");
    let container = json!({"name": "main", "image": "busybox", "imagePullPolicy": "Never",
        "command": ["sh", "-c", script], "volumeMounts": [{"name": "keys", "mountPath": "/keys"}],
        "readinessProbe": {"exec": {"command": ["cat", "/keys/key"]}, "periodSeconds": 1, "timeoutSeconds": 30}});
    let spec = json!({"securityContext": {"fsGroup": 26}, "containers": [container],
        "volumes": [{"name": "keys", "emptyDir": {}}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "keys"}, "spec": spec});
    stead.apply(&pod.to_string());
    stead.wait_for_pod_ready("keys");
    kill_daemon_and_pods(&mut stead);
    stead.up();
    stead.wait("jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/keys");
    stead.wait_for_pod_ready("keys");
    assert_eq!(stead.shell("keys", "stat -c %a:%g /keys/key"), "600:26\n");
}
