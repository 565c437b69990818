//! Tests that need a virtual machine: a kernel with only cgroup v2, AppArmor, project quotas, and power loss.

mod huge_pages;
mod isolation;
mod quotas;

use crate::harness::{Hosts, Stead, StreamingCommand, VirtualMachine};
use crate::{lifecycle, resize, runtime_classes};

/// A workload that appends lines to an image volume and logs each once it is synced.
const LEDGER: &str = r#"
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: image}, provisioner: stead.dev/local,
 parameters: {backing: image}, allowVolumeExpansion: true}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  serviceName: ledger
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: ledger
        image: busybox
        command:
        - sh
        - -c
        - n=$(cat /image/lines | wc -l); echo kept $n;
          while n=$((n + 1)); do echo $n >> /image/lines && sync /image/lines && echo synced $n; sleep 0.05; done
        volumeMounts: [{name: image, mountPath: /image}]
  volumeClaimTemplates:
  - metadata: {name: image}
    spec: {storageClassName: image, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
"#;

/// The number at the end of the next line that begins with `prefix`.
fn number_after(log: &StreamingCommand, prefix: &str) -> u64 {
    loop {
        if let Some(number) = log.line().strip_prefix(prefix) {
            return number.trim().parse().expect("a number");
        }
    }
}

#[test]
#[ignore = "needs root, QEMU"]
fn cgroup_v2_limits_apply_and_synced_data_survives_power_loss() {
    let hosts = Hosts::new(1);
    let socket = hosts.vm_port();
    let up_command =
        format!("up --listen={}:6443 --pod-cidr={} {}", socket.address(), socket.pod_cidr(), quotas::FLAGS);
    let programs = ["mkfs.xfs", "runc", "crun"];
    let mut vm = VirtualMachine::with_packages(socket, &programs, &["apparmor"], &["busybox"], &up_command);
    let (console, kubeconfig) = vm.boot();
    let mut stead = hosts.connect(0, &kubeconfig);
    vm.shell(&hosts, quotas::CREATE_DISKS);
    // The later pods of this boot run under the default AppArmor profile.
    isolation::check(&stead, |script| vm.shell(&hosts, script));
    runtime_classes::assert_runtimes_confine_containers(&stead);
    lifecycle::assert_oom_kills_reported(&stead, true);
    lifecycle::assert_pid_limits(&stead);
    resize::assert_resize_works(&mut stead, |_| ());
    huge_pages::are_scheduled_and_limited(&stead);
    quotas::limit_each_volume_and_grow(&stead);
    assert_ledger_survives_power_loss(&mut vm, console, &stead);
}

#[test]
#[ignore = "needs root, QEMU"]
fn synced_data_survives_power_loss() {
    let hosts = Hosts::new(1);
    let socket = hosts.vm_port();
    let up_command = format!("up --listen={}:6443 --pod-cidr={}", socket.address(), socket.pod_cidr());
    let mut vm = VirtualMachine::new(socket, &[], &["busybox"], &up_command);
    let (console, kubeconfig) = vm.boot();
    assert_ledger_survives_power_loss(&mut vm, console, &hosts.connect(0, &kubeconfig));
}

/// Starts a writer, expands its volume and creates objects, and then cuts the power.
fn assert_ledger_survives_power_loss(vm: &mut VirtualMachine, console: StreamingCommand, stead: &Stead) {
    stead.apply(LEDGER);
    stead.wait("create", "pod/ledger-0");
    stead.wait("condition=Ready", "pod/ledger-0");
    stead.run(r#"patch pvc image-ledger-0 -p '{"spec":{"resources":{"requests":{"storage":"128Mi"}}}}'"#);
    stead.wait("jsonpath={.status.capacity.storage}=128Mi", "pvc/image-ledger-0");
    let size = stead.shell("ledger-0", "df -k /image | tail -n 1 | tr -s \" \" | cut -d \" \" -f 2");
    assert!(size.trim().parse::<u64>().expect("a size") > 100 << 10, "the file system has grown: {size}");

    let log = stead.follow("logs -f ledger-0 --tail=1");
    let written: Vec<String> = (0..5).map(|number| format!("configmap/written-{number}")).collect();
    for object in &written {
        stead.run(&format!("create {}", object.replace('/', " ")));
    }
    let synced = number_after(&log, "synced");
    let node = stead.field("pod ledger-0", ".spec.nodeName");
    let metrics = stead.run(&format!("get --raw /api/v1/nodes/{node}/proxy/metrics/cadvisor"));
    for name in [
        "container_cpu_usage_seconds_total",
        "container_memory_working_set_bytes",
        "container_fs_writes_bytes_total",
    ] {
        let mut samples = metrics.lines().filter_map(|line| crate::kubelet::sample(line, name, "\"ledger\""));
        assert!(samples.any(|value| value > 0.0), "{name} in {metrics}");
    }
    drop((console, log));

    let (_console, _) = vm.boot();
    assert_eq!(stead.run(&format!("get {} -o name", written.join(" "))).lines().collect::<Vec<_>>(), written);
    stead.wait("jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/ledger-0");
    let log = stead.follow("logs -f ledger-0");
    let kept = number_after(&log, "kept");
    assert!(kept >= synced, "{synced} lines were synced, and {kept} are there");
    assert_eq!(number_after(&log, "synced"), kept + 1, "it keeps running");
}
