//! Tests that a move overwrites no data that is in no other place, and that a copy cannot reach the original.

use super::{busybox_set, hold, kill_after, move_command};
use crate::harness::{Stead, until};

/// The pod at the destination.
const MOVED: &str = "db-0 -n new";

/// Starts one replica that serves its volume over HTTP, with the row `source`.
fn start(name: &str) -> Stead {
    let stead = Stead::start(name, &["busybox"]);
    stead.apply(
        "{apiVersion: v1, kind: Secret, metadata: {name: db, annotations: {stead.dev/template: 'app: redis'}}, \
         stringData: {password: leaked}}",
    );
    let set = busybox_set().replace("replicas: 2", "replicas: 1").replace("date +", "httpd -h /data; date +");
    stead.apply(&set.replace("configMapRef", "secretRef"));
    stead.wait("condition=Available", "sts/db");
    stead.shell("db-0", "echo source > /data/rows");
    stead
}

/// Interrupts an undo after it has overwritten the source, and then returns without the destination's writes.
fn abandon_undo(stead: &Stead, command: &str) -> String {
    hold(stead, MOVED, true);
    kill_after(stead, &format!("{command} --undo"), "stopping statefulset/db");
    hold(stead, MOVED, false);
    stead.run(&format!("{command} --undo --keep-source-data"))
}

#[test]
#[ignore = "needs root"]
fn writes_that_an_undo_leaves_at_the_destination_are_not_overwritten() {
    let stead = start("move-kept");
    let command = move_command("db", "--to", &stead, "--to-namespace new");
    stead.run(&command);
    stead.shell(MOVED, "echo destination >> /data/rows");
    let output = abandon_undo(&stead, &command);
    assert!(output.contains("restoring pvc/data-db-0 from volumesnapshot/"), "{output}");
    assert_eq!(stead.shell("db-0", "cat /data/rows"), "source\n");

    let error = stead.expect_failure(&command);
    assert!(error.contains("writes that the source lacks") && error.contains("--overwrite"), "{error}");
    stead.run("delete sts db -n new");
    assert!(stead.expect_failure(&command).contains("writes that the source lacks"));

    // Without snapshots, data is saved in PVCs.
    stead.run("delete volumesnapshotclass --all");
    let output = stead.run(&format!("{command} --overwrite"));
    assert_eq!(stead.shell(MOVED, "cat /data/rows"), "source\n");
    let saved =
        output.lines().find_map(|line| line.strip_prefix("pvc/")?.split_once(" has the previous data"));
    stead.apply(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: reader, namespace: new}}, spec: {{restartPolicy: Never, \
         containers: [{{name: c, image: busybox, command: [tail, -n1, /data/rows], \
         volumeMounts: [{{name: data, mountPath: /data}}]}}], \
         volumes: [{{name: data, persistentVolumeClaim: {{claimName: {}}}}}]}}}}",
        saved.unwrap_or_else(|| panic!("nothing was saved: {output}")).0
    ));
    stead.wait("jsonpath={.status.phase}=Succeeded", "pod/reader -n new");
    stead.expect_first_log_line("reader -n new", "destination");

    stead.shell(MOVED, "echo again >> /data/rows");
    let output = abandon_undo(&stead, &command);
    assert!(output.contains("restoring pvc/data-db-0 from pvc/"), "{output}");
    assert_eq!(stead.shell("db-0", "cat /data/rows"), "source\n");
}

#[test]
#[ignore = "needs root"]
fn undo_returns_new_replicas_and_passwords_and_a_copy_is_isolated() {
    let stead = start("move-changed");
    let command = move_command("db", "--to", &stead, "--to-namespace new");
    stead.run("annotate sts/db argocd.argoproj.io/tracking-id=shop:apps/StatefulSet:default/db");
    let error = stead.expect_failure(&command);
    assert!(
        error.contains("Argo CD may manage statefulset/db") && error.contains("--gitops-paused"),
        "{error}"
    );
    stead.run(&format!("{command} --gitops-paused"));

    stead.run(r#"patch secret db -n new -p '{"stringData":{"password":"changed"}}'"#);
    stead.run("scale sts/db -n new --replicas=2");
    stead.wait("jsonpath={.status.readyReplicas}=2", "sts/db -n new");
    stead.shell("db-1 -n new", "echo added > /data/rows");
    let undo = format!("{command} --undo");
    kill_after(&stead, &undo, "stopping statefulset/db");
    stead.run(&undo);
    assert_eq!(stead.shell("db-1", "cat /data/rows; echo $password"), "added\nchanged\n");
    assert_eq!(stead.run("get pods -n new -o name"), "");

    stead.run("create namespace used");
    stead.run(&move_command("db", "--to", &stead, "--to-namespace used --copy"));
    let reaches = |pod: &str| {
        let address = stead.field(&format!("pod {pod}"), ".status.podIP");
        stead
            .try_run(&format!("exec db-1 -n used -- timeout 2 wget -qO- http://{address}/rows"))
            .status
            .success()
    };
    until("the copy reaches its own pods", || reaches("db-0 -n used"));
    assert!(!reaches("db-0"), "the copy reaches the original");
    stead.run("delete networkpolicy stead-isolation-db -n used");
    until("the copy is no longer isolated", || reaches("db-0"));
}
