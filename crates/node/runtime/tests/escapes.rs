//! Tests that malicious images, volumes and names cannot reach the host during container creation.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use runtime::{ContainerState, Mount, Runtime};

use crate::common::{TestHost, state, wait_exit};

/// Creates a host directory with a file that container runtimes replace in `/dev`.
fn canary_dir(host: &TestHost) -> std::path::PathBuf {
    let dir = host.path("precious");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("ptmx"), "the machine's own").unwrap();
    dir
}

#[track_caller]
fn assert_untouched(dir: &Path) {
    let names: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, ["ptmx"]);
    assert_eq!(fs::read_to_string(dir.join("ptmx")).unwrap(), "the machine's own");
}

#[tokio::test]
#[ignore = "needs root"]
async fn image_with_dev_symlink_is_rejected() {
    let host = TestHost::new();
    let dir = canary_dir(&host);
    fs::remove_dir(host.path("layers/base/dev")).unwrap();
    symlink(&dir, host.path("layers/base/dev")).unwrap();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let error = runtime.create_container("a-uid", host.shell("c.0", "true")).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "mounting the container's root file system: /dev of the image is a symbolic link"
    );
    assert_untouched(&dir);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn volume_over_root_creates_nothing_on_host() {
    let host = TestHost::new();
    let dir = canary_dir(&host);
    let volume = host.path("volume");
    fs::create_dir(&volume).unwrap();
    symlink(&dir, volume.join("dev")).unwrap();
    // A symlink to the root must be rejected too.
    symlink("/", host.path("layers/base/here")).unwrap();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    for (id, destination) in [("c.0", "/"), ("c.1", "/here")] {
        let mut config = host.shell(id, "true");
        config.mounts =
            vec![Mount { source: volume.clone(), destination: destination.into(), ..Mount::default() }];
        let created = runtime.create_container("a-uid", config).await;
        assert_untouched(&dir);
        assert!(created.is_err(), "{destination}");
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn host_isolation_preserves_volume_access() {
    let host = TestHost::new();
    let (volume, file) = (host.path("volume"), host.path("file"));
    fs::create_dir(&volume).unwrap();
    fs::write(&file, "said\n").unwrap();
    let script =
        "cat /file && echo written > /volume/new && (echo x > /fixed/new) 2>&1; echo y > /own && cat /own";
    let mut config = host.shell("c.0", script);
    let mount = |source: &Path, destination: &str, read_only| Mount {
        source: source.to_owned(),
        destination: destination.into(),
        read_only,
        ..Mount::default()
    };
    config.mounts =
        vec![mount(&volume, "/volume", false), mount(&volume, "/fixed", true), mount(&file, "/file", false)];
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    wait_exit(&*runtime, "a-uid", "c.0").await;
    assert_eq!(host.log("c.0"), "said\n/bin/sh: can't create /fixed/new: Read-only file system\ny\n");
    assert_eq!(fs::read_to_string(volume.join("new")).unwrap(), "written\n");
    assert!(matches!(state(&*runtime, "a-uid", "c.0").await, ContainerState::Exited { exit_code: 0, .. }));
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn working_directory_cannot_escape_to_host() {
    // The worker's open descriptors could lead out of the container (CVE-2024-21626).
    let host = TestHost::new();
    let dir = canary_dir(&host);
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let script = format!("cat ../../../../../../../../..{}/ptmx; true", dir.display());
    for descriptor in 0..16 {
        let mut config = host.shell(&format!("c.{descriptor}"), &script);
        config.cwd = format!("/proc/self/fd/{descriptor}").into();
        let id = config.id.clone();
        if runtime.create_container("a-uid", config).await.is_ok()
            && runtime.start_container("a-uid", &id).await.is_ok()
        {
            wait_exit(&*runtime, "a-uid", &id).await;
            assert!(!host.log(&id).contains("the machine's own"), "by descriptor {descriptor}");
        }
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn chroot_escape_stays_in_container() {
    let host = TestHost::new();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    // Chroot into a directory that the shell is outside of, so that the new root does not stop `..`.
    let script = "mkdir -p /jail/bin /jail/proc && busybox cp /bin/busybox /jail/bin/ && \
                  mount -t proc proc /jail/proc && busybox chroot /jail busybox ls /proc/1/cwd/../../../../; true";
    let mut config = host.shell("c.0", script);
    config.security.privileged = true;
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    wait_exit(&*runtime, "a-uid", "c.0").await;
    assert_eq!(host.log("c.0"), "bin\ndev\netc\njail\nproc\nroot\nsys\ntmp\n");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn sysctl_path_traversal_is_rejected() {
    const CORE_PATTERN: &str = "/proc/sys/kernel/core_pattern";
    let before = fs::read_to_string(CORE_PATTERN).unwrap();
    let host = TestHost::new();
    let runtime = host.daemon();
    for name in ["net/../kernel/core_pattern", "net...kernel.core_pattern"] {
        let mut sandbox = host.sandbox("a");
        sandbox.sysctls.insert(name.to_owned(), before.trim().to_owned());
        let error = runtime.run_pod_sandbox(sandbox).await.unwrap_err().to_string();
        assert_eq!(
            error,
            format!("setting the sysctl {name}: it is not namespaced and would affect the host")
        );
    }
    assert_eq!(fs::read_to_string(CORE_PATTERN).unwrap(), before);
}

#[tokio::test]
#[ignore = "needs root"]
async fn shim_binary_is_read_only() {
    let host = TestHost::new();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let shim = runtime.list_pod_sandboxes().await.unwrap()[0].pid.unwrap();
    let program = format!("/proc/{shim}/exe");
    let permissions = fs::metadata(&program).unwrap().permissions();
    // Use chmod, because most kernels reject writes to a running binary anyway.
    let error = fs::set_permissions(&program, permissions).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ReadOnlyFilesystem);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
