//! Tests StorageClasses on a second disk, which is small on node a and large on node b.

use super::{consumer_pod_yaml, pvc_yaml, volume_path, wait_for_bound_volume};
use crate::harness::{Hosts, Stead, command, poll};

struct Cluster {
    server: Stead,
    worker: Stead,
    machines: Machines,
}

/// Hosts that each have their own file system at the same path.
struct Machines {
    hosts: Hosts,
    dir: tempfile::TempDir,
}

impl Machines {
    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Runs a script on a host, in the directory of the mount point `ssd`.
    fn shell(&self, host: usize, script: &str) -> String {
        let script = format!("cd \"$0\"; {script}");
        let output = command::run(self.hosts[host].command("sh").args(["-ec", &script]).arg(self.dir.path()));
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn backup(&self, verb: &str) -> String {
        format!("backup {verb} '{}' --password-file '{}'", self.path("backups"), self.path("password"))
    }
}

fn wait_for_why(stead: &Stead, object: &str, expected: &str) {
    poll(|| {
        let why = stead.run(&format!("why {object}"));
        if why.contains(expected) { Ok(()) } else { Err(format!("{expected:?} in {why}")) }
    });
}

/// Starts a pod on the PVC of the same name, and returns its file `row`.
fn read_row(stead: &Stead, name: &str) -> String {
    stead.apply(&consumer_pod_yaml(name, name));
    stead.wait_for_pod_ready(name);
    stead.shell(name, "cat /data/row")
}

impl Cluster {
    fn start() -> Self {
        let machines = Machines { hosts: Hosts::new(3), dir: tempfile::tempdir().expect("a directory") };
        machines.shell(0, "mkdir ssd device; echo swordfish > password");
        for (host, size) in ["8m", "256m", "256m"].iter().enumerate() {
            machines
                .shell(host, &format!("mount -t tmpfs -o size={size} disk device; mount --bind device ssd"));
        }
        let path = machines.path("ssd");
        let flag = format!("--volume-path={path}/");
        let server = machines.hosts.up(0, &["busybox"], &[&flag]);
        let worker = machines.hosts.join(1, &server.run("node token"), &["busybox"], &[&flag]);
        server.wait(r"jsonpath={.metadata.annotations.stead\.dev/storage}", "node/b");
        for (name, mode, parameters) in [
            ("directory", "WaitForFirstConsumer", format!("path: {path:?}")),
            ("image", "Immediate", format!("path: {path:?}, backing: image")),
            ("quota", "Immediate", format!("path: {path:?}, enforceSize: 'true'")),
            ("other", "Immediate", format!("path: {:?}", machines.path("device"))),
        ] {
            server.apply(&format!(
                "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: {name}}}, \
                 provisioner: stead.dev/local, volumeBindingMode: {mode}, parameters: {{{parameters}}}}}"
            ));
            server.apply(&pvc_yaml(name, name).replace("1Mi", "32Mi"));
        }
        Self { server, worker, machines }
    }

    fn volumes_are_placed_where_they_fit(&self) {
        let Self { server, machines, .. } = self;
        for name in ["directory", "image"] {
            server.apply(&consumer_pod_yaml(name, name));
            server.wait_for_pod_ready(name);
            server.shell(name, "echo precious > /data/row; sync /data/row");
            let path = volume_path(server, &wait_for_bound_volume(server, name));
            assert!(path.starts_with(&machines.path("ssd/stead-")), "{path}");
            assert_eq!(machines.shell(1, &format!("cat '{path}/row'")), "precious\n");
        }
        wait_for_why(server, "pvc/quota", "node/b has no project quotas");
        wait_for_why(server, "pvc/other", "add --volume-path");
        server.run("delete pvc quota other");

        // The default class fits on the idle node a, but the sources are on b.
        server.run("volume snapshot image --name before");
        assert_eq!(machines.shell(1, "grep -ao precious ssd/*/snapshot-*/blocks"), "precious\n");
        for (name, source) in [
            ("clone", "kind: PersistentVolumeClaim, name: directory"),
            ("restored", "apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: before"),
        ] {
            server.apply(
                &pvc_yaml(name, &format!("standard, dataSource: {{{source}}}")).replace("1Mi", "32Mi"),
            );
            assert_eq!(read_row(server, name), "precious\n");
        }
        server.run("delete pod,pvc clone restored");
    }

    fn backups_restore_in_place(&self) {
        let Self { server, machines, .. } = self;
        server.run(&(machines.backup("create") + " --init"));
        server.shell("directory", "echo damaged > /data/row");
        server.run("delete pod directory image");
        server.run("backup restore --only pvc/directory --yes");
        assert_eq!(
            machines.shell(1, "cat ssd/*/pvc-*/data/row ssd/*/.trash/*/data/row"),
            "precious\ndamaged\n"
        );
    }

    fn everything_waits_for_an_unmounted_disk(&mut self) {
        let Self { server, worker, machines } = self;
        let deleted = wait_for_bound_volume(server, "directory");
        worker.down();
        machines.shell(1, "umount ssd");
        worker.up();
        server.apply(&consumer_pod_yaml("image", "image"));
        server.apply(&pvc_yaml("late", "image").replace("1Mi", "32Mi"));
        server.run("delete pvc/directory vs/before --wait=false");
        for object in ["pod/image", "pvc/image", "pvc/late", &format!("pv/{deleted}")] {
            wait_for_why(server, object, "ssd is not mounted");
        }
        let mount_failures = server.events("pod/image", "FailedMount");
        while !mount_failures.line().contains("ssd is not mounted") {}
        assert!(server.event(&format!("pv/{deleted}"), "VolumeFailedDelete").contains("is not mounted"));
        server.wait("jsonpath={.status.error.message}", "vsc --all");
        assert!(worker.run("volume ls").contains("Unmounted"));
        assert!(server.expect_failure("backup create").contains("missing: PVC default/image"));
        assert_eq!(machines.shell(1, "ls -A ssd"), "");

        machines.shell(1, "mount --bind device ssd");
        assert_eq!(read_row(server, "image"), "precious\n");
        wait_for_bound_volume(server, "late");
        server.wait("delete", &format!("pv/{deleted} vs/before"));
        assert_eq!(machines.shell(1, &format!("cat ssd/*/.trash/{deleted}@*/data/row")), "precious\n");
    }

    fn missing_data_is_not_recreated(&self) {
        let Self { server, machines, .. } = self;
        let path = volume_path(server, &wait_for_bound_volume(server, "late"));
        machines.shell(1, &format!("rmdir '{path}'"));
        server.apply(&consumer_pod_yaml("late", "late"));
        wait_for_why(server, "pod/late", "its data is missing");
    }
}

/// Restores the cluster on host c, whose `--volume-path` comes from the backup, and then purges it.
fn recover(machines: &Machines) {
    let (mut stead, _) = Stead::start_prepared_on(&machines.hosts.share(2), &machines.backup("restore"));
    assert_eq!(read_row(&stead, "image"), "precious\n");
    // The last backup lacks the data of that volume, but knows that another PVC was deleted.
    assert!(stead.expect_failure("get pvc directory").contains("not found"));
    let volume = wait_for_bound_volume(&stead, "image");
    stead.run("delete pod,pvc image");
    stead.wait("delete", &format!("pv/{volume}"));
    stead.run(&format!("volume undelete {volume}"));
    assert_eq!(read_row(&stead, "image"), "precious\n");
    let disk = stead.field(&format!("pv {volume}"), r".metadata.annotations.stead\.dev/disk");
    assert_eq!(disk, machines.path("ssd"));
    machines.shell(2, "touch ssd/unrelated");
    stead.stop_with("down --purge --yes");
    assert_eq!(machines.shell(2, "ls -A ssd"), "unrelated\n");

    // A machine without the disk keeps the volumes in its data directory.
    machines.shell(2, "umount ssd; rmdir ssd");
    let output = stead.try_run(&machines.backup("restore"));
    let warnings = String::from_utf8_lossy(&output.stderr);
    assert!(warnings.contains("PVC default/image is restored into the data directory"), "{warnings}");
    stead.up();
    assert_eq!(read_row(&stead, "image"), "precious\n");
}

#[test]
#[ignore = "needs root"]
fn volumes_on_another_disk_survive_an_unmount_and_a_disaster() {
    let mut cluster = Cluster::start();
    cluster.volumes_are_placed_where_they_fit();
    cluster.backups_restore_in_place();
    cluster.everything_waits_for_an_unmounted_disk();
    cluster.missing_data_is_not_recreated();
    drop((cluster.worker, cluster.server));
    recover(&cluster.machines);
}
