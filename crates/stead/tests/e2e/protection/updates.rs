//! `rollout undo --with-data` and `rollout rehearse`.

use serde_json::json;

use super::{add_editor, assert_contains, deploy, expect_log, findings, manifest, require_snapshots};
use crate::harness::{Stead, example, until};

#[test]
#[ignore = "needs root"]
fn editor_undoes_a_crashed_update_with_its_data_and_configuration() {
    let stead = Stead::start("undo-data", &["busybox"]);
    add_editor(&stead);
    for workload in ["sts/db", "deploy/app"] {
        let undo = format!("--as=ann rollout undo {workload} --with-data");
        deploy(&stead, workload, "1");
        assert_contains(&stead.expect_failure(&undo), "has no snapshot from before its last change");
        require_snapshots(&stead, workload);
        stead.apply(&manifest(workload, "bad").to_string());
        until("the crash is reported", || {
            findings(&stead, "--as=ann").iter().any(|line| line.starts_with("broken"))
        });
        assert_contains(&stead.run(&format!("rollout history {workload}")), "-r1 (");

        assert_contains(&stead.expect_failure(&undo), "confirm with --yes");
        assert_contains(&stead.run(&format!("{undo} --yes")), "are lost");
        expect_log(&stead, workload, "1-1-1");

        deploy(&stead, workload, "2");
        stead.run(&format!("{undo} --yes"));
        expect_log(&stead, workload, "1-1-1");
        let replaced = stead
            .field("restores --sort-by=.status.lastTransitionTime", ".items[-1].status.volumes[0].stagedAs");
        let refusal = stead.expect_failure(&format!("restore {workload} --from {replaced} --yes"));
        assert_contains(&refusal, "has changed the version");
        stead.run(&format!("--as=ann restore {workload} --undo --yes"));
        expect_log(&stead, workload, "1-1-1 2-2-2");
        stead.run(&format!("rollout status {workload}"));
    }
}

#[test]
#[ignore = "needs root"]
fn no_version_starts_on_the_data_of_another_with_a_partition_or_on_delete() {
    let stead = Stead::start("undo-partition", &["busybox"]);
    let partition = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 1}});
    for (name, strategy) in
        [("part", partition), ("manual", json!({"type": "OnDelete", "rollingUpdate": null}))]
    {
        let workload = format!("sts/{name}");
        deploy(&stead, &workload, "1");
        stead.run(&format!("scale {workload} --replicas=2"));
        stead.run(&format!("rollout status {workload}"));
        require_snapshots(&stead, &workload);
        deploy(&stead, &workload, "2");
        // The pods below the partition now return with the second version.
        stead.run(&format!(
            "patch {workload} --type=merge -p '{}'",
            json!({"spec": {"updateStrategy": strategy}})
        ));
        stead.apply(&manifest(&workload, "3").to_string());
        let generation = stead.field(&workload, ".metadata.generation");
        stead.wait(&format!("jsonpath={{.status.observedGeneration}}={generation}"), &workload);
        stead.run(&format!("delete pod {name}-1 --ignore-not-found"));
        expect_log(&stead, &format!("{name}-1"), "1-1-1 2-2-2 3-3-3");

        for (revision, log) in [(2, "1-1-1 2-2-2"), (1, "1-1-1")] {
            stead.run(&format!("rollout undo {workload} --with-data --to-revision={revision} --yes"));
            (0..2).for_each(|ordinal| expect_log(&stead, &format!("{name}-{ordinal}"), log));
        }
    }
}

#[test]
#[ignore = "needs root"]
fn update_and_undo_continue_after_a_kill_in_each_phase() {
    let mut stead = Stead::start("undo-kills", &["busybox"]);
    deploy(&stead, "sts/db", "1");
    require_snapshots(&stead, "sts/db");
    for phase in ["Staging", "Stopping", "Replacing", "Starting"] {
        stead.apply(&manifest("sts/db", phase).to_string());
        stead.kill();
        stead.up();
        expect_log(&stead, "db-0", &format!("1-1-1 {phase}-{phase}-{phase}"));

        let snapshot =
            stead.field("groupsnapshots --sort-by=.status.revision.number", ".items[-1].metadata.name");
        let name = phase.to_lowercase();
        let changes = stead.follow("get restores --watch");
        let restore = json!({"apiVersion": "stead.dev/v1", "kind": "Restore", "metadata": {"name": name},
            "spec": {"only": ["sts/db"], "groupSnapshot": snapshot}});
        stead.apply(&restore.to_string());
        // The watch may have begun after that phase.
        let is_reached =
            |line: &str| line.starts_with(&name) && (line.contains(phase) || line.contains("Completed"));
        while !is_reached(&changes.line()) {}
        stead.kill();
        stead.up();
        stead.wait("jsonpath={.status.phase}=Completed", &format!("restore/{name}"));
        expect_log(&stead, "db-0", "1-1-1");
    }
}

#[test]
#[ignore = "needs root, image postgres"]
fn rehearsal_of_a_major_version_fails_while_the_original_serves() {
    let stead = Stead::start("rehearse-update", &["postgres"]);
    add_editor(&stead);
    stead.apply_example("postgres/credentials.yaml");
    stead.apply_example("postgres/fast-ssd.yaml");
    let set = std::fs::read_to_string(example("postgres/postgres.yaml")).expect("a file");
    stead.apply(&set.replace("postgres:17", "postgres:14").replace("replicas: 3", "replicas: 1"));
    stead.wait_for_pod_ready("postgres-0");
    stead.shell("postgres-0", "until pg_isready -h 127.0.0.1; do sleep 0.1; done");
    let started = || stead.shell("postgres-0", "psql -U postgres -Atc \"select pg_postmaster_start_time()\"");
    let before = started();

    let output = stead.try_run("--as=ann rollout rehearse sts/postgres --image postgres=postgres:15");
    assert_eq!(output.status.code(), Some(1));
    assert_contains(
        &String::from_utf8_lossy(&output.stderr),
        "failed with postgres:15, but the unchanged copy works",
    );
    assert_contains(&String::from_utf8_lossy(&output.stdout), "the data was written by PostgreSQL 14");
    assert_eq!(started(), before);
    assert_eq!(stead.run("get groupsnapshots,restores -o name"), "");
    let timeline = stead.run("timeline pvc/data-postgres-0");
    assert!(!timeline.contains("Stopping") && !timeline.contains("Replacing"), "{timeline}");
}

#[test]
#[ignore = "needs root"]
fn rehearsal_succeeds_or_is_inconclusive() {
    let stead = Stead::start("rehearse-results", &["busybox"]);
    deploy(&stead, "deploy/app", "1");
    stead.shell("deploy/app", "touch /data/current");
    assert_contains(
        &stead.expect_failure("rollout rehearse deploy/app --image x=busybox"),
        "has no container \"x\"",
    );
    let rehearse = "rollout rehearse deploy/app --image main=busybox:latest --command";
    assert_contains(&stead.run(&format!("{rehearse} 'rm /data/current'")), "the rehearsal succeeded");
    assert_contains(
        &stead.expect_failure(&format!("{rehearse} false")),
        "inconclusive, because the unchanged copy fails too",
    );
    stead.shell("deploy/app", "test -e /data/current");
}
