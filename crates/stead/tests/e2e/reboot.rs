//! Tests a host reboot while pods are writing: processes, mounts, network interfaces and in-memory data are lost.

use std::fs;
use std::path::{Path, PathBuf};

use network::Network;
use nix::mount::{MntFlags, umount2};

use crate::harness::{Instance, Stead, kill_daemon_and_pods, sandbox_records, until};

/// Kills stead and removes everything that a reboot would remove.
pub(crate) fn simulate_power_loss(stead: &mut Stead) {
    let instance = kill_daemon_and_pods(stead).expect("it has pods");
    discard_runtime_state(stead, &instance);
}

/// Removes everything that a reboot would remove, after the processes have been killed.
pub(crate) fn discard_runtime_state(stead: &Stead, instance: &Instance) {
    let mounts = fs::read_to_string("/proc/self/mountinfo").expect("mounts");
    let mount_points = mounts
        .lines()
        .rev()
        .filter_map(|line| line.split(' ').nth(4))
        .map(|mount_point| PathBuf::from(mount_point.replace(r"\040", " ")));
    for mount_point in mount_points.filter(|mount_point| mount_point.starts_with(stead.dir())) {
        umount2(&mount_point, MntFlags::MNT_DETACH).expect("unmounted");
    }
    let id = instance.run_dir.file_name().and_then(|name| name.to_str()).expect("an id");
    Network::remove(id, Path::new("/run/stead/sysctls")).expect("links and rules are gone");
    fs::remove_dir_all(&instance.run_dir).expect("sockets are gone");
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("a boot");
    for file in sandbox_records(stead) {
        let record = fs::read_to_string(&file).expect("a record");
        fs::write(&file, record.replace(boot.trim(), "another-boot")).expect("a record");
    }
}

#[test]
#[ignore = "needs root"]
fn pod_resolves_names_although_its_unsynced_files_are_empty() {
    let mut stead = Stead::start("reboot-empty-files", &["busybox"]);
    stead.run("run idle --image=busybox -- sleep 1000000");
    stead.wait_for_pod_ready("idle");
    let etc = stead.dir().join("pods").join(stead.field("pod/idle", ".metadata.uid")).join("etc");
    simulate_power_loss(&mut stead);
    let etc_files = ["hosts", "hostname", "resolv.conf"].map(|name| etc.join(name));
    for file in sandbox_records(&stead).into_iter().chain(etc_files) {
        fs::write(file, "").expect("an empty file");
    }
    stead.up();
    // The pod's status cannot show the restart if it was not yet stored either.
    until("the pod runs again", || stead.try_run("exec idle -- true").status.success());
    assert!(stead.shell("idle", "cat /etc/hosts").contains("idle"));
    stead.shell("idle", "nslookup -type=a kubernetes.default.svc.cluster.local");
    stead.run("delete pod idle --grace-period=1");
}

#[test]
#[ignore = "needs root"]
fn stateful_set_keeps_identity_and_data_after_reboot_during_writes() {
    let mut stead = Stead::start("reboot", &["busybox"]);
    // Writes to a directory volume, an image volume and a tmpfs, resuming after the last row.
    let script = "mkdir -p /plain/rows /own/rows; n=$(ls /plain/rows | wc -l); test -e /memory/mark && exit 9; \
                  touch /memory/mark; while :; do echo $n > /own/rows/$n && echo $n > /plain/rows/$n; n=$((n+1)); sleep 0.01; done";
    let template = |name: &str, class: &str| {
        format!(
            "{{metadata: {{name: {name}}}, spec: {{accessModes: [ReadWriteOnce]{class}, \
             resources: {{requests: {{storage: 64Mi}}}}}}}}"
        )
    };
    stead.apply(&format!(
        "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: own}}, \
         provisioner: stead.dev/local, parameters: {{backing: image, fsType: ext4}}}}\n---\n\
         {{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: db}}, spec: {{replicas: 2, serviceName: db, \
         selector: {{matchLabels: {{app: db}}}}, volumeClaimTemplates: [{}, {}], template: {{metadata: {{labels: {{app: db}}}}, \
         spec: {{terminationGracePeriodSeconds: 1, volumes: [{{name: memory, emptyDir: {{medium: Memory}}}}], \
         containers: [{{name: main, image: busybox, command: [sh, -c, {script:?}], \
         readinessProbe: {{exec: {{command: [test, -e, /plain/rows/20]}}, periodSeconds: 1}}, volumeMounts: [\
         {{name: plain, mountPath: /plain}}, {{name: own, mountPath: /own}}, {{name: memory, mountPath: /memory}}]}}]}}}}}}}}\n",
        template("plain", ""),
        template("own", ", storageClassName: own"),
    ));
    let pods = ["db-0", "db-1"];
    let ready = |stead: &Stead| {
        for pod in pods {
            stead.wait("create", &format!("pod/{pod}"));
            stead.wait("condition=Ready", &format!("pod/{pod}"));
        }
    };
    let rows = |stead: &Stead, pod: &str, volume: &str| -> usize {
        let output = stead.shell(pod, &format!("ls /{volume}/rows | wc -l"));
        output.trim().parse().expect("a number")
    };
    ready(&stead);
    let claims = stead.field("pvc", ".items[*].metadata.uid");
    let uids = stead.field("pods", ".items[*].metadata.uid");
    let before = pods.map(|pod| rows(&stead, pod, "plain"));
    simulate_power_loss(&mut stead);
    stead.up();
    for pod in pods {
        let restarts = "jsonpath={.status.containerStatuses[0].restartCount}=1";
        stead.wait(restarts, &format!("pod/{pod}"));
    }
    ready(&stead);
    assert_eq!(stead.field("pods", ".items[*].metadata.uid"), uids, "the same pods");
    assert_eq!(stead.field("pvc", ".items[*].metadata.uid"), claims, "the same claims");
    for (pod, before) in pods.into_iter().zip(before) {
        assert!(rows(&stead, pod, "plain") >= before, "{pod} has lost rows");
        // A row may be in one volume but not yet in the other. It is then rewritten with the same contents.
        let verify_script = "for v in plain own; do for n in $(seq 0 20); do test $(cat /$v/rows/$n) = $n || echo $v $n; done; done";
        assert_eq!(stead.shell(pod, verify_script), "");
    }
}
