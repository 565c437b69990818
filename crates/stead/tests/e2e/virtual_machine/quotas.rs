//! Project quotas, which need a kernel with quota support.

use crate::harness::{Stead, until};

/// The flags of `stead up` for the disks.
pub(super) const FLAGS: &str = "--volume-path=/disks/xfs --volume-path=/disks/ext4";
/// Creates the disks in the guest. They appear at their paths only once they are mounted.
pub(super) const CREATE_DISKS: &str = "
modprobe -a xfs quota_v2
mkdir -p /new/xfs /new/ext4
cd /new
truncate -s 300M xfs.img ext4.img
mkfs.xfs -q xfs.img
mkfs.ext4 -q -I 256 -O quota,project ext4.img
mount -t xfs -o loop,prjquota xfs.img xfs
mount -t ext4 -o loop,prjquota ext4.img ext4
ln -s /new /disks";

const CLAIMS: &str = r#"
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: FS}, provisioner: stead.dev/local,
 parameters: {path: /disks/FS, enforceSize: "true"}, allowVolumeExpansion: true}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: FS},
 spec: {storageClassName: FS, accessModes: [ReadWriteOnce], resources: {requests: {storage: 4Mi}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: FS-clone},
 spec: {storageClassName: FS, accessModes: [ReadWriteOnce], resources: {requests: {storage: 4Mi}},
  dataSource: {kind: PersistentVolumeClaim, name: FS}}}
---
"#;

const POD: &str = r"
apiVersion: v1
kind: Pod
metadata: {name: quota}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: busybox
    command: [sleep, infinity]
    volumeMounts:
    - {name: a, mountPath: /v/xfs}
    - {name: b, mountPath: /v/xfs-clone}
    - {name: c, mountPath: /v/ext4}
    - {name: d, mountPath: /v/ext4-clone}
  volumes:
  - {name: a, persistentVolumeClaim: {claimName: xfs}}
  - {name: b, persistentVolumeClaim: {claimName: xfs-clone}}
  - {name: c, persistentVolumeClaim: {claimName: ext4}}
  - {name: d, persistentVolumeClaim: {claimName: ext4-clone}}
";

pub(super) fn limit_each_volume_and_grow(stead: &Stead) {
    stead.apply(&(CLAIMS.replace("FS", "xfs") + &CLAIMS.replace("FS", "ext4") + POD));
    stead.wait("condition=Ready", "pod/quota");
    // Returns the volumes that have space for a file of 3 MiB.
    let write = |file: &str| {
        let write =
            format!("mkdir -p $v/d; if dd if=/dev/zero of=$v/d/{file} bs=1M count=3; then echo $v; fi");
        stead.shell("quota", &format!("cd /v; for v in *; do {write}; done"))
    };
    assert_eq!(write("first"), "ext4\next4-clone\nxfs\nxfs-clone\n");
    until("each volume reports its own 3 MiB", || {
        let metrics = stead.run("get --raw /metrics");
        let used = metrics.lines().filter(|line| line.starts_with("kubelet_volume_stats_used_bytes"));
        used.filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok())
            .filter(|bytes| bytes >> 20 == 3)
            .count()
            == 4
    });
    assert_eq!(write("second"), "");
    for claim in ["xfs", "ext4"] {
        let patch = r#"{"spec":{"resources":{"requests":{"storage":"8Mi"}}}}"#;
        stead.run(&format!("patch pvc {claim} -p '{patch}'"));
    }
    stead.wait("jsonpath={.status.capacity.storage}=8Mi", "pvc/xfs pvc/ext4");
    assert_eq!(write("second"), "ext4\nxfs\n");
    assert_eq!(write("third"), "");
    assert_eq!(stead.shell("quota", "df -k /v/xfs /v/ext4 | grep -cw 8192"), "2\n");
    assert_uploads_count_towards_the_quota(stead);
    stead.run("delete pod quota");
}

/// An upload is staged outside the volume's directory, and no rename crosses projects.
fn assert_uploads_count_towards_the_quota(stead: &Stead) {
    stead.shell("quota", "rm -r /v/xfs/d /v/ext4/d");
    let dir = tempfile::tempdir().expect("a directory");
    let [small, large] = [("small", 4), ("large", 9 << 20)].map(|(name, bytes)| {
        let path = dir.path().join(name);
        std::fs::write(&path, vec![b'x'; bytes]).expect("a file");
        path.display().to_string()
    });
    for claim in ["xfs", "ext4"] {
        stead.run(&format!("volume cp {small} {claim}:new/file"));
        assert_eq!(stead.shell("quota", &format!("cat /v/{claim}/new/file")), "xxxx");
        stead.expect_failure(&format!("volume cp {large} {claim}:large"));
    }
}
