//! Updates, undos and rehearsals of applications with several workloads.

use std::io::{ErrorKind, Write};
use std::os::unix::net::UnixListener;

use serde_json::{Value, json};

use super::{
    add_editor, assert_contains, container_of, expect_log, healthy_status, manifest, output_of,
    require_snapshots, with_script, workload_of,
};
use crate::harness::{IDLE_SCRIPT, Stead, until};

/// Returns a Deployment without volumes.
fn stateless(name: &str, version: &str) -> Value {
    let mut list = with_script(manifest(&format!("deploy/{name}"), version), "mkdir -p /data");
    container_of(&mut list)["volumeMounts"] = json!([]);
    workload_of(&mut list)["spec"]["template"]["spec"]["volumes"] = json!([]);
    list["items"].as_array_mut().expect("a list").retain(|item| item["kind"] != "PersistentVolumeClaim");
    list
}

/// Adds a web server for `/data`, and its Service.
fn server(list: Value) -> Value {
    let mut list = with_script(list, "mkdir -p /data && httpd -p 8000 -h /data");
    let name = workload_of(&mut list)["metadata"]["name"].clone();
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"selector": {"app": name}, "ports": [{"port": 8000}]}});
    list["items"].as_array_mut().expect("a list").insert(0, service);
    list
}

/// Makes the pod wait for a [`server`].
fn client(list: Value, host: &str) -> Value {
    with_script(
        list,
        &format!("until timeout 2 wget -q -O /dev/null http://{host}:8000/log; do sleep 0.2; done"),
    )
}

fn roll_out(stead: &Stead, mut list: Value) {
    stead.apply(&list.to_string());
    let name = workload_of(&mut list)["metadata"]["name"].as_str().expect("a name").to_owned();
    stead.run(&format!("rollout status {name} --timeout=3m"));
}

#[test]
#[ignore = "needs root"]
fn undo_restores_a_related_database_only_on_request() {
    let stead = Stead::start("undo-related", &["busybox"]);
    add_editor(&stead);
    let crash = "! wget -q -O /dev/null http://db:8000/migrated || exit 1";
    roll_out(&stead, server(manifest("sts/db", "1")));
    roll_out(&stead, client(stateless("report", "1"), "db"));
    roll_out(&stead, client(with_script(manifest("deploy/app", "1"), crash), "db"));
    require_snapshots(&stead, "deploy/app");
    roll_out(&stead, client(manifest("deploy/app", "2"), "db"));
    stead.shell("db", "touch /data/migrated");
    let reporter = || stead.field("pods -l app=report", ".items[*].metadata.uid");
    let before = reporter();

    let refusal = stead.expect_failure("--as=ann restore app --yes");
    assert_contains(&refusal, "may have migrated statefulset/db, so the old version of deployment/app");
    assert_contains(&refusal, "--yes --accept MigratedDatabase");
    stead.run("--as=ann restore app --keep-objects --dry-run");

    let undo = "--as=ann rollout undo app --with-data";
    assert_contains(&stead.expect_failure(&format!("{undo} --include report")), "has no PVC");
    let refusal = stead.expect_failure(&format!("{undo} --yes"));
    for text in [
        "nothing was changed: the update may have migrated statefulset/db (the configuration of deployment/app names",
        "--yes --include sts/db  # restores that data too; deployment/report uses statefulset/db",
        "--yes --alone",
    ] {
        assert_contains(&refusal, text);
    }
    assert_eq!(stead.run("get restores -o name"), "");
    expect_log(&stead, "deploy/app", "1-1-1 2-2-2");
    let error = stead.expect_failure(&format!("{undo} --yes --alone --timeout=5s"));
    assert_contains(&error, "the data was restored, but deployment/app is not Ready");
    stead.shell("db", "test -e /data/migrated");
    assert_eq!(reporter(), before);

    let command = error.rsplit('`').nth(1).and_then(|command| command.split_once(" rollout "));
    let output = output_of(&stead, &format!("--as=ann rollout {} --yes", command.expect("a command").1));
    assert_contains(&output, "deployment/report is stopped too");
    assert_contains(&output, "deployment/app is Ready");
    stead.shell("db", "test ! -e /data/migrated");
    expect_log(&stead, "deploy/app", "1-1-1");
    assert_ne!(reporter(), before);
    let output = output_of(&stead, "--as=ann restore app --undo --yes");
    assert_contains(&output, "deployment/report is stopped too");
    assert_contains(&output, "deployment/app starts whichever image has the tag busybox now");

    stead.run("delete sts/db");
    let undo = "rollout undo app --with-data --to-revision 1 --yes";
    assert_contains(&stead.expect_failure(undo), "statefulset/db was deleted after the update");
    // Without its database, the application never becomes Ready.
    std::thread::scope(|scope| {
        let restores = || stead.field("restores", ".items[*].status.phase").matches("Completed").count();
        let before = restores();
        let undo = scope.spawn(|| stead.expect_failure(&format!("{undo} --alone")));
        until("the data is restored", || restores() > before);
        stead.run("delete deploy/app");
        assert_contains(&undo.join().expect("an error"), "deployment/app is not Ready: it was deleted");
    });
}

#[test]
#[ignore = "needs root"]
fn undo_reverts_all_members_to_a_snapshot_from_before_the_hooks() {
    let stead = Stead::start("undo-members", &["busybox"]);
    let cron_job = |version: &str| {
        let container =
            json!({"name": "main", "image": "busybox", "args": ["wget", "http://db:8000/", version]});
        let template = json!({"spec": {"restartPolicy": "Never", "containers": [container]}});
        let spec = json!({"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": template}}});
        json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "cleanup"}, "spec": spec})
            .to_string()
    };
    roll_out(&stead, server(manifest("sts/db", "1")));
    roll_out(&stead, client(stateless("app", "1"), "db"));
    stead.apply(&cron_job("1"));
    let status = healthy_status(&stead, "--all");
    let label = status
        .lines()
        .filter(|line| line.contains("consistency-group="))
        .find_map(|line| line.split_once(" label "));
    stead.run(&format!("label {}", label.unwrap_or_else(|| panic!("no advice in {status}")).1));
    assert!(!healthy_status(&stead, "--all").contains("consistency"));
    require_snapshots(&stead, "deploy/app");

    stead.run("volume snapshot db --before-update");
    stead.shell("db", "touch /data/migrated");
    stead.apply(&cron_job("2"));
    roll_out(&stead, client(stateless("app", "2"), "db"));
    let output = output_of(&stead, "rollout undo app --with-data --yes");
    for change in
        ["pvc/data-db-0: its pods are stopped", "deployment/app: reverted", "cronjob/cleanup: reverted"]
    {
        assert_contains(&output, change);
    }
    stead.shell("db", "test ! -e /data/migrated");
    expect_log(&stead, "deploy/app", "1-1-1");
    assert_eq!(
        stead.field("cronjob/cleanup", ".spec.jobTemplate.spec.template.spec.containers[0].args[2]"),
        "1"
    );

    // That snapshot does not precede the hooks of the next update.
    stead.shell("db", "touch /data/later");
    roll_out(&stead, client(stateless("app", "3"), "db"));
    output_of(&stead, "rollout undo app --with-data --yes");
    stead.shell("db", "test -e /data/later");
    output_of(&stead, "restore app --undo --dry-run");
}

#[test]
#[ignore = "needs root"]
fn undo_names_the_other_users_of_a_claim_and_spares_a_standalone_one() {
    let stead = Stead::start("undo-library", &["busybox"]);
    stead.apply(
        "{apiVersion: v1, kind: PersistentVolumeClaim, \
         metadata: {name: library, annotations: {stead.dev/exclude-from-backup: 'true'}}, \
         spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}",
    );
    let deploy = |name: &str, version: &str| {
        let mut list = manifest(&format!("deploy/{name}"), version);
        let mounts = container_of(&mut list)["volumeMounts"].as_array_mut().expect("a list");
        mounts.push(json!({"name": "library", "mountPath": "/library"}));
        let volumes = workload_of(&mut list)["spec"]["template"]["spec"]["volumes"].as_array_mut();
        volumes
            .expect("a list")
            .push(json!({"name": "library", "persistentVolumeClaim": {"claimName": "library"}}));
        roll_out(&stead, list);
    };
    deploy("music", "1");
    deploy("films", "1");
    require_snapshots(&stead, "deploy/music");
    deploy("music", "2");
    stead.shell("films", "touch /library/new /data/new");
    let plan = output_of(&stead, "rollout undo music --with-data --accept OtherWorkload --dry-run=server");
    assert_contains(&plan, "pvc/library: ");
    assert_contains(&plan, "pvc/films: ");
    let plan = stead.expect_failure("rollout undo music --with-data --yes");
    for text in ["deployment/films is restored too, because it shares pvc/library", "--accept OtherWorkload"]
    {
        assert_contains(&plan, text);
    }

    stead.run("annotate pvc library stead.dev/standalone=true");
    let pod = stead.field("pods -l app=films", ".items[*].metadata.uid");
    let output = output_of(&stead, "rollout undo music --with-data --yes");
    assert_contains(&output, "pvc/library is standalone, and keeps its data");
    expect_log(&stead, "deploy/music", "1-1-1");
    stead.shell("films", "test -e /library/new && test -e /data/new");
    assert_eq!(stead.field("pods -l app=films", ".items[*].metadata.uid"), pod);
}

#[test]
#[ignore = "needs root"]
fn rehearsal_copies_a_cache_and_says_what_it_could_not_prove() {
    let stead = Stead::start("rehearse-related", &["busybox"]);
    roll_out(&stead, server(stateless("cache", "1")));
    roll_out(&stead, server(manifest("sts/db", "1")));
    let mut app = client(manifest("deploy/app", "1"), "cache");
    container_of(&mut app)["env"] = json!([{"name": "DB_HOST", "value": "db"}]);
    roll_out(&stead, app);

    let output = output_of(&stead, "rollout rehearse app --image main=busybox:latest");
    assert_contains(&output, "the rehearsal succeeded");
    assert_contains(&output, "could not prove that deployment/app works with statefulset/db");
    assert!(!output.contains("deployment/cache") && !output.contains("probe"), "{output}");
}

#[test]
#[ignore = "needs root, image curl"]
fn rehearsal_cannot_reach_a_socket_of_the_host() {
    let stead = Stead::start("rehearse-socket", &["curl"]);
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("settings"), "readable").expect("a file");
    let listener = UnixListener::bind(dir.path().join("db.sock")).expect("a socket");
    listener.set_nonblocking(true).expect("a mode");
    let image = "curlimages/curl:8.10.1";
    let mut app = manifest("deploy/app", "1");
    let mounts = [
        json!({"name": "data", "mountPath": "/data"}),
        json!({"name": "host", "mountPath": "/host", "readOnly": true}),
    ];
    *container_of(&mut app) =
        json!({"name": "main", "image": image, "command": ["sh", "-c", IDLE_SCRIPT], "volumeMounts": mounts});
    let volumes = workload_of(&mut app)["spec"]["template"]["spec"]["volumes"].as_array_mut();
    volumes.expect("a list").push(json!({"name": "host", "hostPath": {"path": dir.path()}}));
    roll_out(&stead, app);
    let connect = "curl -s -m 60 --unix-socket /host/db.sock http://db/";
    std::thread::scope(|scope| {
        scope.spawn(|| stead.shell("app", connect));
        let mut connection = None;
        until("the original connects", || {
            connection = listener.accept().ok();
            connection.is_some()
        });
        let (mut stream, _) = connection.expect("a connection");
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").expect("a response");
        // Closing the stream before curl has sent its request would fail that.
        std::io::copy(&mut stream, &mut std::io::sink()).expect("the request");
    });

    let command = format!("grep -q readable /host/settings && ! {connect}");
    let output =
        output_of(&stead, &format!("rollout rehearse app --image main={image} --command '{command}'"));
    assert_contains(&output, "cannot connect to the host's sockets");
    assert_eq!(listener.accept().map(drop).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
}
