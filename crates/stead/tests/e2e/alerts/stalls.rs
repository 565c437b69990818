//! The alerts about pods that wait for memory or for disks. The kernel's averages take minutes to rise.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use super::FAST;
use super::pods::expect;
use super::usage::create_class;
use crate::harness::{Disk, IDLE_SCRIPT, Stead, shim_of, within};
use crate::protection::assert_contains;

/// Starts a pod with a file of 24Mi on a loop device.
fn start_with_file(stead: &Stead, name: &str, memory: &str) {
    let spec = json!({"storageClassName": "image", "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "64Mi"}}});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec});
    stead.apply(&claim.to_string());
    let container = json!({"name": "main", "image": "busybox", "command": ["sh", "-c", IDLE_SCRIPT],
        "resources": {"limits": {"memory": memory}}, "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let spec = json!({"containers": [container], "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]});
    stead.apply(
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string(),
    );
    stead.wait_for_pod_ready(name);
    stead.shell(name, "dd if=/dev/zero of=/data/f bs=1M count=24 oflag=direct");
}

/// Limits the reads from the pod's volume to 8Mi per second.
fn limit_reads(stead: &Stead, pod: &str) {
    let device = stead.shell(pod, "grep \" /data \" /proc/self/mountinfo | cut -d \" \" -f 3");
    let shim = shim_of(&stead.field(&format!("pod/{pod}"), ".metadata.uid")).expect("a shim");
    let cgroups = std::fs::read_to_string(format!("/proc/{shim}/cgroup")).unwrap();
    let cgroup =
        cgroups.split(['/', '\n']).find(|part| part.starts_with("stead-")).expect("a cgroup of stead");
    let v1 = Path::new("/sys/fs/cgroup/blkio").join(cgroup).join("shims/blkio.throttle.read_bps_device");
    let (file, key) = if v1.exists() {
        (v1, "")
    } else {
        (Path::new("/sys/fs/cgroup").join(cgroup).join("io.max"), "rbps=")
    };
    std::fs::write(file, format!("{} {key}{}", device.trim(), 8 << 20)).unwrap();
}

#[test]
#[ignore = "needs root"]
fn nightly_pods_that_wait_for_memory_or_a_disk_are_slow() {
    let root = Disk::new("256g");
    let stead = Stead::start_in(root.path(), "alerts-stalls", &["busybox"], FAST);
    create_class(&stead, "image", "backing: image");
    for (pod, memory, read) in
        [("small", "20Mi", "cat /data/f"), ("direct", "64Mi", "dd if=/data/f bs=1M iflag=direct")]
    {
        start_with_file(&stead, pod, memory);
        limit_reads(&stead, pod);
        stead.shell(pod, &format!("(while :; do {read}; done) >/dev/null 2>&1 &"));
    }
    expect(&stead, "why pod/small", "pod/small is slow: it waits for memory");
    within(Duration::from_mins(5), "the wait for the disk has lasted", || {
        stead.run("why pod/direct").contains("pod/direct is slow: it waits for disk I/O")
    });
    // It succeeds, because nothing is broken.
    assert_contains(&stead.run("status -n default --all"), "pod/direct is slow");
}
