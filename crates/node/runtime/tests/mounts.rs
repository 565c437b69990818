//! Tests of image volumes and mount propagation. Needs root and busybox-static.

use std::fs;
use std::path::{Path, PathBuf};

use runtime::{Mount, Propagation, Runtime};
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};

use crate::common::{TestHost, output_of, wait_exit, wait_until};

#[tokio::test]
#[ignore = "needs root"]
async fn image_volumes_support_sub_paths_and_are_read_only_noexec() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let image = |sub_path: &str, destination: &str| Mount {
        source: sub_path.into(),
        destination: destination.into(),
        read_only: true,
        layers: host.layers(),
        ..Mount::default()
    };
    let script = "cat /all/etc/data /part/data /file; test -x /all/bin/busybox && echo from both layers; \
                  touch /all/x 2>/dev/null || echo read-only; /all/bin/busybox true 2>/dev/null || echo no program";
    let mut config = host.shell("c.0", script);
    config.mounts = vec![image("", "/all"), image("etc", "/part"), image("etc/data", "/file")];
    let data = "not a program\n".repeat(3);
    let output = output_of(&host, &runtime, config).await;
    assert_eq!(output, format!("{data}from both layers\nread-only\nno program\n"));

    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let mut config = host.shell("c.1", "true");
    config.mounts = vec![image("models/small", "/model")];
    let error = runtime.create_container("a-uid", config).await.unwrap_err().to_string();
    assert!(error.contains("models/small in the image: No such file"), "{error}");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

/// A mount that is unmounted on drop.
struct MountGuard(PathBuf);

impl MountGuard {
    fn tmpfs(path: PathBuf) -> Self {
        rustix::mount::mount("tmpfs", &path, "tmpfs", MountFlags::empty(), Some(c"size=64k")).unwrap();
        Self(path)
    }

    /// Creates a bind mount with shared propagation.
    fn shared(path: PathBuf) -> Self {
        fs::create_dir_all(path.join("below")).unwrap();
        mount_bind(&path, &path).unwrap();
        let mounted = Self(path);
        mount_change(&mounted.0, MountPropagationFlags::PRIVATE).unwrap();
        mount_change(&mounted.0, MountPropagationFlags::SHARED).unwrap();
        mounted
    }
}

impl Drop for MountGuard {
    fn drop(&mut self) {
        unmount(&self.0, UnmountFlags::DETACH).unwrap();
    }
}

fn volume(source: &Path, propagation: Propagation) -> Mount {
    Mount { source: source.to_owned(), destination: "/volume".into(), propagation, ..Mount::default() }
}

#[tokio::test]
#[ignore = "needs root"]
async fn submounts_are_writable_unless_recursive_read_only() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let source = host.path("volume");
    fs::create_dir_all(source.join("below")).unwrap();
    let _below = MountGuard::tmpfs(source.join("below"));
    let script =
        "touch /volume/x 2>/dev/null && echo above; touch /volume/below/x 2>/dev/null && echo below; true";
    for (id, recursive_read_only, expected) in [("c.0", false, "below\n"), ("c.1", true, "")] {
        let mut config = host.shell(id, script);
        let private = volume(&source, Propagation::Private);
        config.mounts = vec![Mount { read_only: true, recursive_read_only, ..private }];
        assert_eq!(output_of(&host, &runtime, config).await, expected);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn host_mounts_propagate_only_with_host_to_container() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let shared = MountGuard::shared(host.path("volume"));
    fs::create_dir(host.path("flag")).unwrap();
    let script = "until test -e /flag/go; do sleep 0.01; done; ls /volume/below";
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let cases = [("c.0", Propagation::Private, ""), ("c.1", Propagation::HostToContainer, "late\n")];
    for (id, propagation, _) in cases {
        let mut config = host.shell(id, script);
        let flag = Mount { source: host.path("flag"), destination: "/flag".into(), ..Mount::default() };
        config.mounts = vec![volume(&shared.0, propagation), flag];
        runtime.create_container("a-uid", config).await.unwrap();
        runtime.start_container("a-uid", id).await.unwrap();
    }
    let later = MountGuard::tmpfs(shared.0.join("below"));
    fs::write(later.0.join("late"), "").unwrap();
    fs::write(host.path("flag/go"), "").unwrap();
    for (id, _, expected) in cases {
        wait_exit(&*runtime, "a-uid", id).await;
        assert_eq!(host.log(id), expected, "{id}");
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn mounts_in_private_volume_do_not_propagate() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let shared = MountGuard::shared(host.path("volume"));
    let script = "mount -t tmpfs -o size=64k tmpfs /volume/below && touch /volume/below/made; \
                  grep -c -e shared: -e master: /proc/self/mountinfo; true";
    let mut config = host.shell("c.0", script);
    config.security.privileged = true;
    config.mounts = vec![volume(&shared.0, Propagation::Private)];
    assert_eq!(output_of(&host, &runtime, config).await, "0\n");
    assert!(!shared.0.join("below/made").exists());
}

#[tokio::test]
#[ignore = "needs root"]
async fn host_to_container_works_on_private_host_mount() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let private = MountGuard::shared(host.path("volume"));
    mount_change(&private.0, MountPropagationFlags::PRIVATE).unwrap();
    let mut config = host.shell("c.0", "ls /volume");
    config.mounts = vec![volume(&private.0, Propagation::HostToContainer)];
    assert_eq!(output_of(&host, &runtime, config).await, "below\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn bidirectional_mounts_propagate_to_host() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let shared = MountGuard::shared(host.path("volume"));
    let script = "mount -t tmpfs -o size=64k tmpfs /volume/below && echo 1 > /volume/below/made; \
                  until test -e /volume/go; do sleep 0.01; done; umount /volume/below";
    let mut config = host.shell("c.0", script);
    config.security.privileged = true;
    config.mounts = vec![volume(&shared.0, Propagation::Bidirectional)];
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    wait_until("it is mounted", || shared.0.join("below/made").exists()).await;
    fs::write(shared.0.join("go"), "").unwrap();
    wait_exit(&*runtime, "a-uid", "c.0").await;
    assert_eq!(host.log("c.0"), "");
    assert!(!shared.0.join("below/made").exists(), "it is gone here too");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
