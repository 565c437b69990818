//! Tests `stead volume files`, `stead volume cp` and `stead restore --path`.

mod databases;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::{Hosts, Stead, command, poll, root};
use crate::laptop::{assert_contains, laptop};

/// Keeps a pod from terminating while `/hold` exists, so that an operation holds its PVC.
const SCRIPT: &str = "trap 'while [ -e /hold ]; do sleep 0.2; done; exit 0' TERM; sleep 1000000 & wait";
/// Lists what a copy must keep of the current directory.
const DESCRIBE: &str =
    "stat -c \"%n %u:%g %a %Y %h\" docs docs/a docs/same link; readlink link; cat docs/a; md5sum big";

/// Returns `sts/web` with two replicas, or `deploy/web` with the PVC `web`.
fn workload(kind: &str, mounts: &Value) -> String {
    let container =
        json!({"name": "main", "image": "busybox", "command": ["sh", "-c", SCRIPT], "volumeMounts": mounts});
    let mut spec = json!({"selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}},
        "spec": {"terminationGracePeriodSeconds": 300, "containers": [container]}}});
    if kind == "StatefulSet" {
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}});
        spec["replicas"] = json!(2);
        spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
    } else {
        spec["strategy"] = json!({"type": "Recreate"});
        spec["template"]["spec"]["volumes"] =
            json!([{"name": "data", "persistentVolumeClaim": {"claimName": "web"}}]);
    }
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "web"}, "spec": spec}).to_string()
}

fn local_shell(dir: &Path, script: &str) -> String {
    let output = command::run(Command::new("sh").args(["-ec", script]).current_dir(dir));
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Creates `dir/site` with every kind of entry, and returns its description.
fn create_site(dir: &Path) -> String {
    let create = "mkdir -p site/docs; cd site; echo first > docs/a; ln docs/a docs/same; ln -s docs/a link; \
        head -c 1000000 /dev/urandom > big; truncate -s 3000000 big; mkfifo fifo; touch tool; chmod 4755 tool; \
        chown -hR 1000:2000 docs link; chmod 640 docs/a; chmod 750 docs; touch -hd @1000000000 docs docs/a link";
    local_shell(dir, &format!("{create}; {DESCRIBE}"))
}

fn backup_id(stead: &Stead, claim: &str) -> String {
    copy_names(stead, claim, "backup").remove(0)
}

fn copy_names(stead: &Stead, claim: &str, role: &str) -> Vec<String> {
    let list: Value = serde_json::from_str(&stead.run(&format!("volume copies {claim} -o json"))).unwrap();
    let items = list["items"].as_array().unwrap().iter().filter(|item| item["role"] == role);
    items.map(|item| item["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
#[ignore = "needs root"]
fn namespace_user_copies_and_restores_the_files_of_a_worker_from_a_laptop() {
    let hosts = Hosts::new(3);
    let dir = tempfile::tempdir_in(root()).unwrap();
    let backups = tempfile::tempdir_in(root()).unwrap();
    let server = hosts.up(0, &["busybox"], &["--links=vxlan"]);
    let _worker = hosts.join(2, &server.run("node token"), &["busybox"], &[]);
    server.wait("condition=Ready", "node/c");
    server.run("cordon a");
    let user = laptop(&hosts, &server, "bob --role edit");
    let local = dir.path().display();

    // The first replica's volume is loaded before its pod exists.
    let site = create_site(dir.path());
    user.apply(&super::pvc_yaml("data-web-0", ""));
    let upload = user.try_run(&format!("volume cp '{local}/site/.' data-web-0:/"));
    assert!(upload.status.success(), "{upload:?}");
    assert_contains(&String::from_utf8_lossy(&upload.stderr), "FIFOs");
    user.apply(&workload("StatefulSet", &json!([{"name": "data", "mountPath": "/data"}])));
    user.run("rollout status sts/web");
    assert_eq!(user.shell("web-0", &format!("cd /data; {DESCRIBE}")), site);
    assert_eq!(user.shell("web-0", "ls /data | xargs; stat -c %a /data/tool"), "big docs link tool\n755\n");
    user.run(&format!("volume cp '{local}/site/docs' data-web-1:/"));
    user.shell("web-1", "echo other > /data/docs/a");

    server.run(&format!("backup create --init '{}'", backups.path().display()));
    user.shell("web-0", "echo second > /data/docs/b");
    user.run("volume snapshot sts/web --name before");
    for pod in ["web-0", "web-1"] {
        user.shell(pod, "cd /data; rm -rf docs/a docs/same big link; echo third > docs/b; echo new > docs/c");
    }
    user.run("volume snapshot sts/web --name after");

    lists_and_downloads(&user, dir.path(), &site);
    restores_and_undoes(&user, &site);
    repeats_copies(&user, dir.path());
    access_is_checked_and_audited(&server);

    server.run("uncordon a");
    let upload = format!("volume cp '{local}/site/big' data-web-0:/");
    assert_contains(&refusal_during(&server, "web-0", "volume move data-web-0 --to a", &upload), "holds it");
}

fn lists_and_downloads(user: &Stead, dir: &Path, site: &str) {
    let backup = backup_id(user, "data-web-0");
    let names = |arguments: &str| user.run(&format!("volume files data-web-0:/docs -o name {arguments}"));
    assert_eq!(names(""), "b\nc\n");
    assert_eq!(names("--at 0s"), "b\nc\n");
    assert_eq!(names("--from before"), "a\nb\nsame\n");
    assert_eq!(names(&format!("--from {backup}")), "a\nsame\n");
    assert_contains(&user.run("volume files data-web-0 --from before"), "link -> docs/a");
    let listed = user.run("volume files pvc/data-web-0:docs/a --from before -o json");
    let file = json!({"name": "a", "path": "/docs/a", "type": "file", "size": 6, "mode": "0640", "uid": 1000,
        "gid": 2000, "modified": "2001-09-09T01:46:40Z"});
    assert_eq!(serde_json::from_str::<Value>(&listed).unwrap(), json!({"items": [file]}));

    let local = dir.display();
    user.run(&format!("volume cp data-web-0:/ '{local}/restored' --from {backup}"));
    assert_eq!(local_shell(&dir.join("restored"), DESCRIBE), site);
    user.run(&format!("volume cp data-web-0:/big '{local}' --from before"));
    assert!(fs::read(dir.join("big")).unwrap() == fs::read(dir.join("site/big")).unwrap());
    user.run(&format!("volume cp data-web-0:/docs '{local}'"));
    user.run(&format!("volume cp data-web-1:/docs/. '{local}/docs' --from before"));
    assert_eq!(local_shell(&dir.join("docs"), "cat a b c"), "other\nthird\nnew\n");
}

fn restores_and_undoes(user: &Stead, site: &str) {
    let pods = || user.field("pods", ".items[*].metadata.uid") + &user.field("pods", "..restartCount");
    let docs = || ["web-0", "web-1"].map(|pod| user.shell(pod, "cat /data/docs/[abc] | xargs")).concat();
    let running = pods();
    let damaged = docs();
    assert_eq!(damaged, "third new\nthird new\n");

    // The newest snapshot lacks the file.
    let plan = user.run("restore web --path /data/docs/a --dry-run");
    assert_contains(&plan, "missing in the newer snapshot after");
    assert_contains(&plan, "from snapshot before");
    assert_contains(&user.expect_failure("restore web --path /data/docs/a"), "confirm with --yes");
    assert_contains(&user.expect_failure("restore web --path /data/docs/a --from after --yes"), "is not in");
    assert_eq!(docs(), damaged);
    user.run("restore web --path /data/docs/a --yes");
    assert_eq!(docs(), "first third new\nother third new\n");

    let output = user.try_run("restore sts/web --path /data --from before --yes");
    assert!(output.status.success(), "{output:?}");
    assert_contains(&String::from_utf8_lossy(&output.stderr), "restore sts/web --path /data --from after");
    let restored = "first second new\nother third new\n";
    assert_eq!(docs(), restored);
    // The directory's time is that of its last change.
    let without_directory = |text: &str| text.split_once('\n').unwrap().1.to_owned();
    assert_eq!(
        without_directory(&user.shell("web-0", &format!("cd /data; {DESCRIBE}"))),
        without_directory(site)
    );
    user.run("restore web --undo --yes");
    assert_eq!(docs(), "first third new\nother third new\n");
    user.run("restore web --path /data/docs/a --undo --yes");
    assert_eq!(docs(), damaged);

    let backup = backup_id(user, "data-web-1");
    user.run(&format!("restore pvc/data-web-1 --path docs/a --from {backup} --yes"));
    assert_eq!(docs(), "third new\nother third new\n");
    user.run("restore --undo --yes");
    assert_eq!(docs(), damaged);
    assert_eq!(pods(), running);
}

/// A second copy in either direction finds a change that has kept the size and the time.
fn repeats_copies(user: &Stead, dir: &Path) {
    let local = dir.display();
    let upload = format!("volume cp '{local}/site/big' data-web-1:/");
    let download = format!("volume cp data-web-1:/big '{local}/big'");
    user.run(&upload);
    assert!(!user.run(&upload).contains("replacing"));
    local_shell(dir, "echo changed | dd of=site/big bs=1 seek=300000 conv=notrunc; touch -r big site/big");
    assert_contains(&user.run(&upload), "replacing 1 file");
    user.run(&download);
    local_shell(dir, "cmp big site/big");
}

fn access_is_checked_and_audited(server: &Stead) {
    for (name, restriction) in [("one-pod", "--resource-name=web-0"), ("all-pods", "")] {
        server.run(&format!("create role {name} --verb=create,get --resource=pods/exec {restriction}"));
        server.run(&format!("create rolebinding {name} --role={name} --user={name}"));
    }
    server.run("create rolebinding view --clusterrole=view --user=viewer --user=one-pod --user=all-pods");
    for user in ["viewer", "one-pod"] {
        assert_contains(&server.expect_failure(&format!("volume files data-web-0 --as={user}")), "pods/exec");
    }
    poll(|| {
        let output = server.try_run("volume files data-web-0 --as=all-pods");
        output.status.success().then_some(()).ok_or_else(|| format!("{output:?}"))
    });
    assert_contains(
        &server.expect_failure("volume files data-web-0 --from before --as=all-pods"),
        "restores",
    );
    assert_contains(
        &server.expect_failure("volume files data-web-0 -n kube-system --as=all-pods"),
        "pods/exec",
    );

    poll(|| {
        let log = fs::read_to_string(server.dir().join("audit/audit.log")).unwrap();
        let is_download = |line: &str| {
            let parts = ["stead-user-bob", "volumefiles/data-web-0?operation=download&path=big&copy="];
            parts.iter().all(|part| line.contains(part))
        };
        log.lines()
            .any(is_download)
            .then_some(())
            .ok_or_else(|| "the download is not in the audit log".to_owned())
    });
}

#[test]
#[ignore = "needs root, image redis, image curl"]
fn unsafe_writes_are_refused_and_the_trash_is_read() {
    let dir = tempfile::tempdir_in(root()).unwrap();
    let local = dir.path().display();
    let stead = Stead::start("volumes-files", &["busybox", "curl", "redis"]);
    stead.run("new redis cache --replicas 1 --apply");
    local_shell(dir.path(), "mkdir -p app outside; echo one | tee app/open app/row single outside/secret");
    stead.apply(&super::pvc_yaml("web", ""));
    stead.run(&format!("volume cp '{local}/app' web:/"));
    stead.run(&format!("volume cp '{local}/single' web:/etc/"));
    let mounts = json!([{"name": "data", "mountPath": "/srv", "subPath": "app"},
        {"name": "data", "mountPath": "/etc/single", "subPath": "etc/single"}]);
    stead.apply(&workload("Deployment", &mounts));
    stead.run("rollout status deploy/web");
    stead.run("volume snapshot deploy/web --name first");
    stead.run("volume snapshot sts/cache");
    let shell = |script: &str| stead.shell("deploy/web", script);
    shell(&format!(
        "cd /srv; echo two | tee open row /etc/single; ln -s {local}/outside out; mknod -m 666 pipe p"
    ));
    shell("cd /srv; touch tool; chmod 6755 tool");
    let holder = stead.follow("exec deploy/web -- sh -c 'exec 3</srv/open; echo opened; exec sleep 1000000'");
    assert_eq!(holder.line(), "opened");

    requests_are_refused(&stead, &local.to_string());
    assert_eq!(shell("cat /srv/open /srv/row /etc/single | xargs"), "two two two\n");
    assert_eq!(local_shell(dir.path(), "ls outside; cat outside/secret"), "secret\none\n");
    stead.run("restore deploy/web --path /srv/row --at 0s --yes");
    assert_eq!(shell("cat /srv/row; echo edited > /srv/row"), "one\n");
    stead.run("restore web --path /srv/row --yes");
    for (flags, expected) in [("--path /srv/row", "edited\n"), ("--path /srv/row", "two\n"), ("", "edited\n")]
    {
        stead.run(&format!("restore web {flags} --undo --yes"));
        assert_eq!(shell("cat /srv/row"), expected, "{flags}");
    }
    shell("echo three > /srv/row");
    let pod = stead.field("pods -l app=web", ".items[0].metadata.name");
    let upload = format!("volume cp '{local}/single' web:/");
    assert_contains(&refusal_during(&stead, &pod, "restore web --from first --yes", &upload), "holds it");

    // The undo takes the later restore of the whole volume, and not that of the path.
    stead.run("restore web --undo --yes");
    stead.run("delete deploy/web pvc/web");
    let trashed = poll(|| {
        let names = copy_names(&stead, "web", "trash");
        names
            .into_iter()
            .find(|name| !name.contains('.') && name.starts_with("pvc-"))
            .ok_or("no volume".to_owned())
    });
    stead.run(&format!("volume cp web:/app '{local}/trash' --from {trashed}"));
    assert_eq!(local_shell(&dir.path().join("trash"), "ls | xargs; cat row"), "open out row tool\nthree\n");
    assert_eq!(fs::metadata(dir.path().join("trash/tool")).unwrap().mode() & 0o7777, 0o755);
    let through_link = format!("volume cp web:/app/row '{local}/trash/out' --from {trashed}");
    assert_contains(&stead.expect_failure(&through_link), "is a symbolic link");
}

fn requests_are_refused(stead: &Stead, local: &str) {
    for (line, expected) in [
        ("restore web --path /srv --yes", "is open"),
        ("restore web --path /srv/open --dry-run", "is open"),
        ("volume cp 'LOCAL/app/.' web:/app", "is open"),
        ("restore web --path /etc/single --yes", "subPath"),
        ("volume cp 'LOCAL/single' web:/etc", "subPath"),
        ("restore cache --path /data --yes", "database"),
        ("volume cp 'LOCAL/single' data-cache-0:/", "database"),
        ("volume cp 'LOCAL/single' web:/app/out/secret", "symbolic links are not followed"),
        ("volume cp web:/app/out/secret 'LOCAL/stolen'", "symbolic links are not followed"),
        ("volume cp 'LOCAL/app/.' web:/app/row", "directory"),
        ("volume files web:/app/../..", "has `..`"),
        ("volume files web:/missing", "does not exist"),
        ("volume files missing", "missing"),
        ("volume files web --from cache", "cache"),
        ("volume cp 'LOCAL/single' web:/ --from first", "read-only"),
        ("restore web --path /tmp/row --yes", "is not in a PVC of deploy/web"),
        ("restore web --path /srv/missing --yes", "is not in snapshot first"),
        ("restore web --path /srv/row --undo --yes", "there is no restore"),
    ] {
        assert_contains(&stead.expect_failure(&line.replace("LOCAL", local)), expected);
    }
}

/// Runs a command that must fail while an operation waits for a pod to stop, and returns its stderr.
fn refusal_during(stead: &Stead, pod: &str, operation: &str, refused: &str) -> String {
    stead.shell(pod, "touch /hold");
    std::thread::scope(|scope| {
        let operation = scope.spawn(|| stead.run(operation));
        stead.wait("jsonpath={.metadata.deletionTimestamp}", &format!("pod/{pod}"));
        let output = stead.try_run(refused);
        // The container may end before the command's exit code is reported.
        stead.try_run(&format!("exec {pod} -- rm /hold"));
        operation.join().unwrap();
        assert!(!output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    })
}
