//! Images as volumes, and who sees what is mounted below a volume. Needs root and busybox-static.

use std::fs;
use std::path::{Path, PathBuf};

use runtime::{Mount, Propagation, Runtime};
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};

use crate::common::{Machine, says, until, wait_exit};

#[tokio::test]
async fn an_image_can_be_mounted_as_a_whole_or_in_part_and_nobody_writes_or_runs_it() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    let image = |part: &str, destination: &str| Mount {
        source: part.into(),
        destination: destination.into(),
        read_only: true,
        layers: machine.layers(),
        ..Mount::default()
    };
    let script = "cat /all/etc/data /part/data /file; test -x /all/bin/busybox && echo from both layers; \
                  touch /all/x 2>/dev/null || echo read-only; /all/bin/busybox true 2>/dev/null || echo no program";
    let mut config = machine.shell("c.0", script);
    config.mounts = vec![image("", "/all"), image("etc", "/part"), image("etc/data", "/file")];
    let data = "not a program\n".repeat(3);
    let said = says(&machine, &runtime, config).await;
    assert_eq!(said, format!("{data}from both layers\nread-only\nno program\n"));

    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    let mut config = machine.shell("c.1", "true");
    config.mounts = vec![image("models/small", "/model")];
    let refused = runtime.create_container("a-uid", config).await.unwrap_err().to_string();
    assert!(refused.contains("models/small in the image: No such file"), "{refused}");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

/// Something that is mounted for a test.
struct Mounted(PathBuf);

impl Mounted {
    fn memory(path: PathBuf) -> Self {
        rustix::mount::mount("tmpfs", &path, "tmpfs", MountFlags::empty(), Some(c"size=64k")).unwrap();
        Self(path)
    }

    /// A folder whose mounts are told to others.
    fn shared(path: PathBuf) -> Self {
        fs::create_dir_all(path.join("below")).unwrap();
        mount_bind(&path, &path).unwrap();
        let mounted = Self(path);
        mount_change(&mounted.0, MountPropagationFlags::PRIVATE).unwrap();
        mount_change(&mounted.0, MountPropagationFlags::SHARED).unwrap();
        mounted
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        unmount(&self.0, UnmountFlags::DETACH).unwrap();
    }
}

fn volume(source: &Path, propagation: Propagation) -> Mount {
    Mount { source: source.to_owned(), destination: "/volume".into(), propagation, ..Mount::default() }
}

#[tokio::test]
async fn what_is_mounted_below_a_read_only_volume_can_be_written_unless_all_is_read_only() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    let source = machine.path("volume");
    fs::create_dir_all(source.join("below")).unwrap();
    let _below = Mounted::memory(source.join("below"));
    let script =
        "touch /volume/x 2>/dev/null && echo above; touch /volume/below/x 2>/dev/null && echo below; true";
    for (id, recursive_read_only, expected) in [("c.0", false, "below\n"), ("c.1", true, "")] {
        let mut config = machine.shell(id, script);
        let private = volume(&source, Propagation::Private);
        config.mounts = vec![Mount { read_only: true, recursive_read_only, ..private }];
        assert_eq!(says(&machine, &runtime, config).await, expected);
    }
}

#[tokio::test]
async fn a_container_sees_what_the_machine_mounts_later_only_where_it_asks_for_that() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    let shared = Mounted::shared(machine.path("volume"));
    fs::create_dir(machine.path("flag")).unwrap();
    let script = "until test -e /flag/go; do sleep 0.01; done; ls /volume/below";
    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    let cases = [("c.0", Propagation::Private, ""), ("c.1", Propagation::HostToContainer, "late\n")];
    for (id, propagation, _) in cases {
        let mut config = machine.shell(id, script);
        let flag = Mount { source: machine.path("flag"), destination: "/flag".into(), ..Mount::default() };
        config.mounts = vec![volume(&shared.0, propagation), flag];
        runtime.create_container("a-uid", config).await.unwrap();
        runtime.start_container("a-uid", id).await.unwrap();
    }
    let later = Mounted::memory(shared.0.join("below"));
    fs::write(later.0.join("late"), "").unwrap();
    fs::write(machine.path("flag/go"), "").unwrap();
    for (id, _, expected) in cases {
        wait_exit(&*runtime, "a-uid", id).await;
        assert_eq!(machine.log(id), expected, "{id}");
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
async fn what_is_mounted_in_a_private_volume_stays_in_the_container() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    let shared = Mounted::shared(machine.path("volume"));
    let script = "mount -t tmpfs -o size=64k tmpfs /volume/below && touch /volume/below/made; \
                  grep -c -e shared: -e master: /proc/self/mountinfo; true";
    let mut config = machine.shell("c.0", script);
    config.security.privileged = true;
    config.mounts = vec![volume(&shared.0, Propagation::Private)];
    assert_eq!(says(&machine, &runtime, config).await, "0\n");
    assert!(!shared.0.join("below/made").exists());
}

#[tokio::test]
async fn a_volume_whose_later_mounts_nobody_is_told_of_serves_all_the_same() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    let own = Mounted::shared(machine.path("volume"));
    mount_change(&own.0, MountPropagationFlags::PRIVATE).unwrap();
    let mut config = machine.shell("c.0", "ls /volume");
    config.mounts = vec![volume(&own.0, Propagation::HostToContainer)];
    assert_eq!(says(&machine, &runtime, config).await, "below\n");
}

#[tokio::test]
async fn the_machine_sees_what_a_container_mounts_where_both_share_that() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    let shared = Mounted::shared(machine.path("volume"));
    let script = "mount -t tmpfs -o size=64k tmpfs /volume/below && echo 1 > /volume/below/made; \
                  until test -e /volume/go; do sleep 0.01; done; umount /volume/below";
    let mut config = machine.shell("c.0", script);
    config.security.privileged = true;
    config.mounts = vec![volume(&shared.0, Propagation::Bidirectional)];
    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    until("it is mounted", || shared.0.join("below/made").exists()).await;
    fs::write(shared.0.join("go"), "").unwrap();
    wait_exit(&*runtime, "a-uid", "c.0").await;
    assert_eq!(machine.log("c.0"), "");
    assert!(!shared.0.join("below/made").exists(), "it is gone here too");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
