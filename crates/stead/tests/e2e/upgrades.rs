//! Tests that stead opens the data directories of earlier releases without loss. [`machines`] tests clusters with mixed
//! releases.

mod machines;
mod outdated;
mod pair;
mod releases;
mod samples;
mod stored_03dbe7ab;

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Command;
use std::time::SystemTime;

use futures::StreamExt;
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Api;
use kube::api::{PostParams, WatchEvent, WatchParams};
use kube::config::Kubeconfig;
use serde_json::Value;

use crate::harness::{Stead, client_of, command, images, root, stead_binary};

/// The last revision that clients of the old stead may have seen.
const LAST_REVISION: &str = "100104";
/// The contents of the `dir` and `img` volumes at shutdown: one line per start, with the time, the hostname and a
/// Secret's value. The zeros come from killing that stead with all its pods, as in a power failure.
const START_LOGS: [(&str, &str); 5] = [
    ("dir-0", "1797899924 dir-0 swordfish-7ebfe0a\n1797899937 dir-0 swordfish-7ebfe0a\n"),
    ("dir-2", "1797899924 dir-2 swordfish-7ebfe0a\n1797899937 dir-2 swordfish-7ebfe0a\n"),
    (
        "dir-3",
        "1797899924 dir-3 swordfish-7ebfe0a\n1797899928 dir-3 swordfish-7ebfe0a\n1797899937 dir-3 swordfish-7ebfe0a\n",
    ),
    ("dir-4", "1797899928 dir-4 swordfish-7ebfe0a\n1797899937 dir-4 swordfish-7ebfe0a\n"),
    ("img-0", "1797899924 img-0\n\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"),
];
/// A volume in the trash, and its deletion time in Unix seconds.
const TRASHED_VOLUME: (&str, u64) = ("pvc-9ecb5af8-627b-4a8d-870a-adf17abcd18d", 1_797_899_930);

#[test]
#[ignore = "needs root"]
fn data_directory_of_7ebfe0a_opens_without_loss() {
    let dir = unpack("7ebfe0a");
    let data = dir.path().join("down/data");
    refresh_trash_timestamp(&data);
    import_busybox(&data);

    // Start as a user would, without specifying address ranges or names.
    let stead = Stead::resume("upgrade-7ebfe0a", &data);
    assert_objects_kept(&stead, "7ebfe0a");
    assert_watches_resume(&stead);
    assert_pod_data_kept(&stead);
    assert_volumes_restorable(&stead);
    assert_tokens_and_rbac_kept(&stead);
}

fn fixture(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/datadir-{release}"))
}

fn unpack(release: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir_in(root()).expect("a folder");
    let archive = fixture(release).join("data.tar.gz");
    let unpacked = Command::new("tar").arg("-xzSf").arg(archive).arg("-C").arg(dir.path()).status();
    assert!(unpacked.expect("tar runs").success());
    dir
}

/// The fixtures contain no images.
pub(crate) fn import_busybox(data: &Path) {
    let mut import = Command::new(stead_binary());
    import.arg("--data-dir").arg(data).args(["image", "import"]).arg(images::archive("busybox"));
    let output = command::run(&mut import);
    assert!(output.status.success(), "{output:?}");
}

/// Compares the objects with what the release itself returned for them.
fn assert_objects_kept(stead: &Stead, release: &str) {
    let objects = std::fs::read_to_string(fixture(release).join("objects.jsonl")).expect("objects");
    for line in objects.lines() {
        let mut before: Value = serde_json::from_str(line).expect("an object");
        if before["kind"] == "CronJob" {
            // That release stored CronJobs without running them. Now the CronJob runs, so its status changes.
            before["metadata"].as_object_mut().expect("metadata").remove("resourceVersion");
        }
        let (kind, meta) = (before["kind"].as_str().expect("a kind"), &before["metadata"]);
        let namespace = meta["namespace"].as_str().unwrap_or("default");
        let name = meta["name"].as_str().expect("a name");
        let current = stead.run(&format!("get {} {name} -n {namespace} -o json", kind.to_lowercase()));
        let current: Value = serde_json::from_str(&current).expect("an object");
        assert_superset(&current, &before, &format!("{kind} {name}"));
    }
}

/// Resets the trashed volume's deletion time to now, because the one-day retention in the archive has expired.
fn refresh_trash_timestamp(data: &Path) {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("a clock").as_secs();
    let in_trash = |since: u64| data.join(format!("volumes/.trash/{}@{since}", TRASHED_VOLUME.0));
    std::fs::rename(in_trash(TRASHED_VOLUME.1), in_trash(now)).expect("a volume in the trash");
}

/// Asserts that `current` contains everything in `before`. A later version may add fields.
fn assert_superset(current: &Value, before: &Value, path: &str) {
    match (current, before) {
        (Value::Object(current), Value::Object(before)) => {
            for (field, before) in before {
                let current = current.get(field).unwrap_or(&Value::Null);
                assert_superset(current, before, &format!("{path}.{field}"));
            }
        }
        (Value::Array(current), Value::Array(before)) => {
            assert_eq!(current.len(), before.len(), "{path}");
            for (index, (current, before)) in current.iter().zip(before).enumerate() {
                assert_superset(current, before, &format!("{path}[{index}]"));
            }
        }
        (current, before) => assert_eq!(current, before, "{path}"),
    }
}

/// Asserts that revisions are not reused, and that a watch resumes from the old stead's last revision.
fn assert_watches_resume(stead: &Stead) {
    let new_revision =
        stead.run("create configmap later --from-literal=a=b -o jsonpath={.metadata.resourceVersion}");
    let number = |revision: &str| revision.parse::<u64>().expect("a revision");
    assert!(number(&new_revision) > number(LAST_REVISION), "{new_revision}");
    let first = with_admin_client(stead, async |client| {
        let all: Api<ConfigMap> = Api::namespaced(client, "default");
        let events = all.watch(&WatchParams::default(), LAST_REVISION).await.expect("a watch");
        pin!(events).next().await.expect("an event")
    });
    let Ok(WatchEvent::Added(map)) = first else { panic!("{first:?}") };
    assert_eq!(map.metadata.name.as_deref(), Some("later"));
}

fn assert_pod_data_kept(stead: &Stead) {
    for (pod, before) in START_LOGS {
        stead.wait("condition=Ready", &format!("pod/{pod}"));
        let count = before.matches('\n').count() + 1;
        let current = stead.shell(
            pod,
            &format!("until [ $(wc -l < /d/starts) -ge {count} ]; do sleep 0.1; done; cat /d/starts"),
        );
        let new = current.strip_prefix(before).unwrap_or_else(|| panic!("{pod}: {current:?}"));
        let suffix = before.lines().next().and_then(|line| line.split_once(' ')).expect("a line").1;
        assert!(new.lines().count() == 1 && new.trim_end_matches('\n').ends_with(suffix), "{pod}: {new:?}");
    }
    stead.wait("condition=Ready", "pod -l app=web");
    let response = stead.shell("dir-0", "until wget -qO- http://vip; do sleep 0.1; done");
    assert!(response.starts_with("web-8495896786-"), "{response}");
    // The paused rollout resumes, and the pods keep their data.
    stead.run("rollout resume sts/dir");
    stead.run("rollout status sts/dir --timeout=180s");
    assert_eq!(stead.field("pod dir-3", ".spec.containers[0].image"), "busybox:latest");
    assert!(stead.shell("dir-3", "cat /d/starts").starts_with(START_LOGS[2].1));
}

/// Asserts that volumes can be restored from a snapshot and from the trash.
fn assert_volumes_restorable(stead: &Stead) {
    stead.run(&format!("volume undelete {}", TRASHED_VOLUME.0));
    for (claim, file, expect) in
        [("gone", "x", "from-trash"), ("d-restored-0", "starts", "1797899924 dir-0 swordfish-7ebfe0a")]
    {
        stead.apply(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {claim}}}, spec: {{terminationGracePeriodSeconds: 1, \
             containers: [{{name: main, image: busybox, command: [sleep, infinity], volumeMounts: [{{name: d, mountPath: /d}}]}}], \
             volumes: [{{name: d, persistentVolumeClaim: {{claimName: {claim}}}}}]}}}}\n"
        ));
        stead.wait("condition=Ready", &format!("pod/{claim}"));
        assert_eq!(stead.shell(claim, &format!("cat /d/{file}")).trim_end(), expect);
    }
}

/// Asserts that tokens issued by the old stead are still valid and that permissions are unchanged.
fn assert_tokens_and_rbac_kept(stead: &Stead) {
    let review = with_admin_client(stead, async |client| {
        let secrets: Api<Secret> = Api::namespaced(client, "two");
        let data = secrets.get("tok").await.expect("a token").data.expect("data");
        let mut kubeconfig = Kubeconfig::read_from(stead.kubeconfig()).expect("stead's kubeconfig");
        let info = kubeconfig.auth_infos[0].auth_info.as_mut().expect("a user");
        (info.client_certificate_data, info.client_key_data) = (None, None);
        info.token = Some(String::from_utf8(data["token"].0.clone()).expect("text").into());
        let reviews: Api<SelfSubjectReview> = Api::all(client_of(kubeconfig).await);
        reviews.create(&PostParams::default(), &SelfSubjectReview::default()).await.expect("an answer")
    });
    let user = review.status.and_then(|status| status.user_info).and_then(|user| user.username);
    assert_eq!(user.as_deref(), Some("system:serviceaccount:two:default"));
    assert_eq!(stead.run("auth can-i list pods --as ann"), "yes\n");
    stead.expect_failure("auth can-i delete pods --as ann");
}

/// Runs `request` with an admin API client.
fn with_admin_client<T>(stead: &Stead, request: impl AsyncFnOnce(kube::Client) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let kubeconfig = Kubeconfig::read_from(stead.kubeconfig()).expect("stead's kubeconfig");
        request(client_of(kubeconfig).await).await
    })
}
