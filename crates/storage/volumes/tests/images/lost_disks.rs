//! Tests disks that are unmounted while pods use them. A bind mount stands for a container's.

use std::process::Command;

use plan_core::storage::disk_failure::DiskError;
use volumes::{LostDisks, PodMount};

use super::*;

/// A node with a volume on a second disk, which a pod has mounted.
struct Node {
    dir: PathBuf,
    volumes: Volumes,
    lost: LostDisks,
    mounts: Vec<PodMount>,
}

fn shell(dir: &Path, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

impl Node {
    fn start(dir: &Path, fs_type: &str) -> Self {
        shell(dir, &format!("mkdir -p ssd pod/data; truncate -s 300m image; mkfs.{fs_type} -q image"));
        shell(dir, "mount -o loop image ssd");
        let (volumes, disk) = (Volumes::open(&dir.join("volumes")).unwrap(), dir.join("ssd"));
        volumes.allow_disks(std::slice::from_ref(&disk)).unwrap();
        let spec = VolumeSpec { backing: Backing::Directory, disk: Some(disk), ..image("pvc-1", 1, None) };
        let data = volumes.provision(&spec).unwrap();
        shell(dir, &format!("mount --bind {} pod/data; sync -f ssd", data.display()));
        let mount =
            PodMount { disk: spec.disk, root: dir.join("pod"), path: "/data".into(), is_writable: true };
        Self { dir: dir.to_owned(), volumes, lost: LostDisks::new(dir.join("lost")), mounts: vec![mount] }
    }

    fn probe(&mut self) -> Option<DiskError> {
        let mut lost = self.lost.probe(&self.volumes, &self.mounts);
        let error = lost.remove(&Some(self.dir.join("ssd")));
        assert!(lost.is_empty(), "{lost:?}");
        error
    }

    fn restart(&mut self) {
        self.lost = LostDisks::new(self.dir.join("lost"));
    }

    fn stop_pod(&mut self) {
        shell(&self.dir, "umount --lazy pod/data");
        self.mounts.clear();
    }
}

#[test]
#[ignore = "needs root"]
fn disk_that_was_unmounted_while_stead_was_stopped_has_failed_if_its_pods_get_errors() {
    for (fs_type, fault, expected) in [
        ("ext4", "xfs_io -x -c shutdown ssd", Some(DiskError::Io)),
        ("xfs", "xfs_io -x -c shutdown ssd", Some(DiskError::Io)),
        ("ext4", "mount -o remount,ro ssd", Some(DiskError::ReadOnly)),
        ("ext4", "true", None),
    ] {
        in_mount_namespace(|dir| {
            let mut node = Node::start(dir, fs_type);
            shell(dir, &format!("{fault}; umount ssd"));
            assert!(node.volumes.probe_writes().is_empty(), "the host sees an empty mount point");
            assert_eq!(node.probe(), expected, "{fs_type}: {fault}");
            assert_eq!(fs::read_dir(dir.join("ssd")).unwrap().count(), 0);
        });
    }
}

#[test]
#[ignore = "needs root"]
fn failure_outlasts_the_pod_and_a_restart_but_not_a_reboot() {
    in_mount_namespace(|dir| {
        let mut node = Node::start(dir, "ext4");
        assert_eq!(node.probe(), None);
        shell(dir, "xfs_io -x -c shutdown ssd; umount ssd");
        node.stop_pod();
        assert_eq!([node.probe(), node.probe()], [Some(DiskError::Io); 2]);
        node.restart();
        assert_eq!(node.probe(), Some(DiskError::Io));
        fs::remove_file(dir.join("lost")).unwrap();
        node.restart();
        assert_eq!(node.probe(), None, "after a reboot the disk may merely be late");
    });
}

#[test]
#[ignore = "needs root"]
fn failure_ends_when_the_disk_is_back_and_no_pod_has_the_failed_mount() {
    in_mount_namespace(|dir| {
        let mut node = Node::start(dir, "ext4");
        shell(dir, "xfs_io -x -c shutdown ssd; umount ssd");
        assert_eq!(node.probe(), Some(DiskError::Io));
        shell(dir, "cp image replugged; mount -o loop replugged ssd");
        assert_eq!(node.probe(), Some(DiskError::Io));
        node.stop_pod();
        assert_eq!(node.probe(), None);
        shell(dir, "umount ssd");
        node.restart();
        assert_eq!(node.probe(), None);
    });
}

#[test]
#[ignore = "needs root"]
fn disk_that_is_unmounted_after_its_pod_has_stopped_is_released() {
    in_mount_namespace(|dir| {
        let mut node = Node::start(dir, "ext4");
        assert_eq!(node.probe(), None);
        node.stop_pod();
        shell(dir, "umount ssd");
        assert_eq!(node.probe(), None);
        shell(dir, "timeout 60 sh -c 'while losetup -j image | grep -q .; do :; done'");
    });
}
