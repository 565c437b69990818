//! Restores and uploads of databases, in pods that are not root and have other mounts within their volume.

use serde_json::{Value, json};

use super::local_shell;
use crate::harness::{Stead, root};
use crate::laptop::assert_contains;
use crate::volumes::pvc_yaml;

/// Returns a Deployment with the PVC of its name as the volume `data`, and the ConfigMap `settings`.
fn deployment(name: &str, container: &Value) -> String {
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}},
        {"name": "settings", "configMap": {"name": "settings"}}]);
    let pod = json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], "volumes": volumes}});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": pod}})
    .to_string()
}

#[test]
#[ignore = "needs root"]
fn databases_return_whole_and_uploads_belong_to_the_pod() {
    let dir = tempfile::tempdir_in(root()).unwrap();
    let local = dir.path().display().to_string();
    let stead = Stead::start("volumes-files-databases", &["busybox", "postgres"]);
    stead.run("create configmap settings --from-literal=app.ini=configured");
    for claim in ["app", "pg", "wal"] {
        stead.apply(&pvc_yaml(claim, "").replace("1Mi", "200Mi"));
    }
    let postgres = json!({"name": "main", "image": "postgres:17", "env": [{"name": "POSTGRES_PASSWORD", "value": "example"}],
        "readinessProbe": {"exec": {"command": ["pg_isready", "-h", "127.0.0.1"]}, "periodSeconds": 1, "timeoutSeconds": 10},
        "volumeMounts": [{"name": "data", "mountPath": "/var/lib/postgresql/data"}]});
    stead.apply(&deployment("pg", &postgres));

    local_shell(
        dir.path(),
        "mkdir -m 700 early split; echo 1 | tee split/PG_VERSION early/a late a.db a.db-wal; chmod 600 early/a late",
    );
    stead.run(&format!("volume cp '{local}/early' app:/"));
    let app = json!({"name": "main", "image": "busybox", "command": ["sh", "-c", super::SCRIPT],
        "securityContext": {"runAsUser": 1234, "runAsGroup": 5678},
        "volumeMounts": [{"name": "data", "mountPath": "/data"},
            {"name": "settings", "mountPath": "/data/early/app.ini", "subPath": "app.ini"}]});
    let mut app: Value = serde_json::from_str(&deployment("app", &app)).unwrap();
    let pod = &mut app["spec"]["template"]["spec"];
    pod["volumes"]
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "wal", "persistentVolumeClaim": {"claimName": "wal"}}));
    pod["containers"][0]["volumeMounts"]
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "wal", "mountPath": "/data/split/pg_wal"}));
    stead.apply(&app.to_string());
    stead.run("rollout status deploy/app");
    stead.run(&format!("volume cp '{local}/late' app:/"));
    stead.run(&format!("volume cp '{local}/split' app:/"));
    stead.run(&format!("volume cp '{local}/late' app:/own --keep-owners"));
    let owners =
        stead.shell("deploy/app", "cd /data; cat early/a late | xargs; stat -c %u:%g early late own | xargs");
    assert_eq!(owners, "1 1\n1234:5678 1234:5678 0:0\n");

    restores_the_copy_that_differs(&stead);
    copies_a_database_file_with_its_log(&stead, dir.path());
    asks_which_copy_of_a_busy_directory(&stead);
    restores_postgres(&stead);
}

#[test]
#[ignore = "needs root, x86-64, image gitea"]
fn nightly_upload_gets_the_user_of_the_image_while_no_pod_runs() {
    let dir = tempfile::tempdir_in(root()).unwrap();
    let stead = Stead::start("volumes-files-image-user", &["gitea"]);
    stead.apply(&pvc_yaml("git", ""));
    let container = json!({"name": "main", "image": "gitea/gitea:1.25.5-rootless", "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let mut workload: Value = serde_json::from_str(&deployment("git", &container)).unwrap();
    workload["spec"]["replicas"] = json!(0);
    stead.apply(&workload.to_string());
    stead.run("rollout status deploy/git");
    local_shell(dir.path(), "touch file");
    stead.run(&format!("volume cp '{}/file' git:/", dir.path().display()));
    assert_eq!(stead.run("volume files git:/file -o jsonpath='{.items[0].uid}'"), "1000");
}

fn restores_the_copy_that_differs(stead: &Stead) {
    let shell = |script: &str| stead.shell("deploy/app", &format!("cd /data; {script}"));
    stead.run("volume snapshot deploy/app --name good");
    shell("echo 2 > early/a");
    stead.run("volume snapshot deploy/app --name damaged");
    assert_contains(
        &stead.expect_failure("restore app --path /data/late --yes"),
        "no missing or different file",
    );
    assert_contains(&stead.run("restore app --path /data/early --yes"), "from snapshot good");
    assert_eq!(shell("cat early/a early/app.ini"), "1\nconfigured");
    assert_contains(
        &stead.expect_failure("restore app --path /data/early --yes"),
        "has already been restored",
    );
    stead.run("restore app --undo --yes");
    assert_eq!(shell("cat early/a early/app.ini"), "2\nconfigured");
    shell("echo 2 > split/PG_VERSION");
    assert_contains(
        &stead.expect_failure("restore app --path /data/split --yes"),
        "has data in another place",
    );
}

/// The directory also has a mount point and a database, whose files must not count as deleted ones.
fn asks_which_copy_of_a_busy_directory(stead: &Stead) {
    let shell = |script: &str| stead.shell("deploy/app", &format!("cd /data/early; {script}"));
    let restore = "restore app --path /data/early --yes";
    shell("echo 1 | tee a gone c.db c.db-wal");
    stead.run("volume snapshot deploy/app --name complete");
    shell("rm gone c.db-wal");
    assert_contains(&stead.run(&format!("{restore} --dry-run")), "from snapshot complete");
    stead.run("volume snapshot deploy/app --name incomplete");
    shell("echo edited > a");
    let refusal = stead.expect_failure(restore);
    for expected in ["lacks 1 file of snapshot complete", "--from complete", "--from incomplete"] {
        assert_contains(&refusal, expected);
    }
    assert_eq!(shell("cat a; ls | xargs"), "edited\na app.ini c.db\n");
    for flag in ["--at 0s", "--from incomplete"] {
        assert_contains(&stead.run(&format!("{restore} {flag} --dry-run")), "from snapshot incomplete");
    }
    stead.run(&format!("{restore} --from complete"));
    assert_eq!(shell("cat a gone"), "1\n1\n");
}

fn copies_a_database_file_with_its_log(stead: &Stead, dir: &std::path::Path) {
    let local = dir.display();
    let files = || stead.shell("deploy/app", "cd /data; grep . b.db* | xargs");
    stead.run(&format!("volume cp '{local}/a.db' app:/b.db"));
    let uploaded = "b.db:1 b.db-wal:1\n";
    assert_eq!(files(), uploaded);
    stead.run("volume snapshot deploy/app --name with-log");
    stead.shell("deploy/app", "cd /data; echo 2 | tee b.db-wal b.db-shm");
    let newer = files();
    assert_contains(&stead.expect_failure("restore app --path /data/b.db-wal --yes"), "is only a part");
    stead.run("restore app --path /data/b.db --yes");
    assert_eq!(files(), uploaded);
    stead.run("restore app --undo --yes");
    assert_eq!(files(), newer);

    let download = format!("volume cp app:/b.db '{local}/c.db' --from with-log");
    stead.run(&download);
    assert_eq!(local_shell(dir, "grep . c.db* | xargs"), "c.db:1 c.db-wal:1\n");
    assert_contains(&stead.expect_failure(&download), "has data of a database");
    stead.run(&format!("volume cp '{local}/late' app:/b.db"));
    assert_eq!(stead.shell("deploy/app", "ls /data/b.db*"), "/data/b.db\n");
    stead.run("restore pvc/app --path /b.db --undo --yes");
    assert_eq!(files(), newer);

    // Only the copy shows that the path is a part of a database.
    stead.shell("deploy/app", "rm /data/b.db*");
    assert_contains(&stead.expect_failure("restore app --path /data/b.db-wal --yes"), "is only a part");
}

fn restores_postgres(stead: &Stead) {
    let sql = |query: &str| stead.shell("deploy/pg", &format!("psql -U postgres -qAtc \"{query}\""));
    let while_stopped = |command: &str| {
        let pod = stead.field("pods -l app=pg", ".items[0].metadata.name");
        stead.run("scale deploy/pg --replicas=0");
        stead.wait("delete", &format!("pod/{pod}"));
        stead.run(command);
        stead.run("scale deploy/pg --replicas=1");
        stead.run("rollout status deploy/pg");
    };
    stead.run("rollout status deploy/pg");
    sql("create table t (id int primary key); insert into t select generate_series(1, 50)");
    stead.run("volume snapshot deploy/pg --name fifty");
    sql("delete from t where id > 3; create table later (); select pg_switch_wal()");
    sql("vacuum t");
    let restore = "restore pg --path /var/lib/postgresql/data --from fifty --yes";
    let in_use = stead.expect_failure(restore);
    assert_contains(&in_use, "is in use by a process");
    assert_contains(&in_use, "scale deploy/pg --replicas=0");
    let part = stead.expect_failure(&restore.replace("/data", "/data/base"));
    assert_contains(&part, r#""/var/lib/postgresql/data/base" is only a part"#);
    assert_contains(&part, "restore pg --path /var/lib/postgresql/data --from fifty");
    let state = "set enable_seqscan = off; select count(id), (select count(*) from pg_stat_user_tables) from t where id > 0";
    while_stopped(restore);
    assert_eq!(sql(state), "50|1\n");
    while_stopped("restore pg --undo --yes");
    assert_eq!(sql(state), "3|2\n");
}
