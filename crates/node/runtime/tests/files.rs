//! Tests of container file systems and mounts. Needs root and busybox-static.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use runtime::{Mount, Runtime};

use crate::common::{TestHost, output_of, wait_exit};

fn mount(host: &TestHost, source: &str, destination: &str, read_only: bool) -> Mount {
    Mount { source: host.path(source), destination: destination.into(), read_only, ..Mount::default() }
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_root_can_be_read_only_and_volumes_are_mounted() {
    let host = TestHost::new();
    let runtime = host.daemon();
    fs::create_dir(host.path("volume")).unwrap();
    fs::write(host.path("hosts"), "127.0.0.1 localhost\n").unwrap();
    let script = "touch /x 2>/dev/null || echo root is read-only; echo row > /data/deep/row && echo kept; \
                  touch /ro/x 2>/dev/null || echo volume is read-only; cat /etc/hosts";
    let mut config = host.shell("c.0", script);
    config.security.read_only_root = true;
    config.mounts = vec![
        mount(&host, "volume", "/data/deep", false),
        mount(&host, "volume", "/ro", true),
        mount(&host, "hosts", "/etc/hosts", true),
    ];
    let output = output_of(&host, &runtime, config).await;
    assert_eq!(output, "root is read-only\nkept\nvolume is read-only\n127.0.0.1 localhost\n");
    assert_eq!(fs::read_to_string(host.path("volume/row")).unwrap(), "row\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn image_volume_dirs_are_writable_and_pod_volumes_take_precedence() {
    let host = TestHost::new();
    let runtime = host.daemon();
    fs::create_dir(host.path("volume")).unwrap();
    let script = "touch /x 2>/dev/null || echo root is read-only; cat /etc/data; echo new > /etc/data && cat /etc/data; \
                  echo row > /new/row && echo written; echo kept > /var/lib/db/data/row; cat /data/row";
    let mut config = host.shell("c.0", script);
    config.security.read_only_root = true;
    config.mounts =
        vec![mount(&host, "volume", "/var/lib/db", false), mount(&host, "volume", "/data", false)];
    config.image_volumes = ["/etc", "/new", "/var/lib/db/data", "/data"].map(Into::into).into();
    fs::create_dir(host.path("volume/data")).unwrap();
    fs::write(host.path("volume/row"), "the pod's\n").unwrap();
    let output = output_of(&host, &runtime, config).await;
    assert_eq!(output, "root is read-only\nnot a program\nnew\nwritten\nthe pod's\n");
    assert_eq!(fs::read_to_string(host.path("volume/data/row")).unwrap(), "kept\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn mount_error_names_path_and_cause() {
    let host = TestHost::new();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    fs::create_dir(host.path("config")).unwrap();
    fs::write(host.path("file"), "").unwrap();
    let nested = [mount(&host, "config", "/tmp/my", true), mount(&host, "config", "/tmp/my/tls", true)];
    let cases = [
        (
            nested.to_vec(),
            "mounting a volume on /tmp/my/tls: /tmp/my is a read-only volume in which there is no tls to mount it on; \
             choose a mountPath outside of /tmp/my",
        ),
        (
            vec![mount(&host, "file", "/etc", true)],
            "mounting a volume on /etc: cannot mount a file onto a directory (see subPath)",
        ),
    ];
    for (index, (mounts, expected)) in cases.into_iter().enumerate() {
        let mut config = host.shell(&format!("c.{index}"), "true");
        config.mounts = mounts;
        let error = runtime.create_container("a-uid", config).await.unwrap_err();
        assert_eq!(error.to_string(), expected);
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn crlf_script_error_names_line_endings() {
    let host = TestHost::new();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let script = host.path("run.sh");
    fs::write(&script, "#!/bin/sh\r\necho hello\r\n").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let mut config = host.container("c.0", &["/scripts/run.sh"]);
    config.mounts = vec![mount(&host, "run.sh", "/scripts/run.sh", true)];
    runtime.create_container("a-uid", config).await.unwrap();
    let error = runtime.start_container("a-uid", "c.0").await.unwrap_err().to_string();
    let expected = "exec: \"/scripts/run.sh\": no such file or directory: its first line names the interpreter \"/bin/sh\" \
                    but ends with CRLF";
    assert!(error.starts_with(expected), "{error}");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_containers_of_a_pod_share_memory_and_those_of_others_do_not() {
    let host = TestHost::new();
    let runtime = host.daemon();
    for pod in ["a", "b"] {
        runtime.run_pod_sandbox(host.sandbox(pod)).await.unwrap();
    }
    let run_script = async |pod: &str, id: &str, script: &str| {
        runtime.create_container(pod, host.shell(id, script)).await.unwrap();
        runtime.start_container(pod, id).await.unwrap();
        wait_exit(&*runtime, pod, id).await;
        host.log(id)
    };
    run_script("a-uid", "first.0", "echo first > /dev/shm/x").await;
    assert_eq!(run_script("a-uid", "second.0", "cat /dev/shm/x").await, "first\n");
    assert_eq!(run_script("b-uid", "other.0", "ls /dev/shm").await, "");
    for pod in ["a-uid", "b-uid"] {
        runtime.remove_pod_sandbox(pod).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn writes_to_the_root_do_not_reach_the_image() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let script = "echo changed > /etc/data; rm /etc/passwd; cat /etc/data";
    assert_eq!(output_of(&host, &runtime, host.shell("c.0", script)).await, "changed\n");
    assert_eq!(output_of(&host, &runtime, host.shell("d.0", "cat /etc/data")).await, "not a program\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn root_overlay_is_volatile() {
    let host = TestHost::new();
    let config = host.shell(
        "c.0",
        "echo kept > /own && sync /own && cat /own; grep ' / / .* - overlay ' /proc/self/mountinfo",
    );
    let output = output_of(&host, &host.daemon(), config).await;
    assert!(output.starts_with("kept\n") && output.contains("volatile"), "{output}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn unprivileged_container_has_default_mounts() {
    let host = TestHost::new();
    let runtime = host.daemon();
    fs::create_dir(host.path("volume")).unwrap();
    let mut config = host.shell("c.0", "cat /proc/self/mountinfo");
    config.mounts = vec![mount(&host, "volume", "/data", true)];
    let output = output_of(&host, &runtime, config).await;
    let mounts: std::collections::BTreeMap<&str, String> = output
        .lines()
        .map(|line| {
            let (left, right) = line.split_once(" - ").unwrap();
            let fields: Vec<&str> = left.split(' ').collect();
            // No optional fields: every mount has private propagation.
            assert_eq!(fields.len(), 6, "{line}");
            (fields[4], format!("{} {}", right.split(' ').next().unwrap(), fields[5]))
        })
        .collect();
    let flags = "nosuid,nodev,noexec,relatime";
    for (mount_point, expected) in [
        ("/", "overlay rw,relatime".to_owned()),
        ("/dev", "tmpfs rw,nosuid".to_owned()),
        ("/dev/mqueue", format!("mqueue rw,{flags}")),
        ("/dev/pts", "devpts rw,nosuid,noexec,relatime".to_owned()),
        ("/dev/shm", format!("tmpfs rw,{flags}")),
        ("/proc", format!("proc rw,{flags}")),
        ("/proc/sys", format!("proc ro,{flags}")),
        ("/proc/interrupts", "tmpfs rw,nosuid".to_owned()),
        ("/sys", format!("sysfs ro,{flags}")),
        ("/sys/firmware", "tmpfs ro,relatime".to_owned()),
    ] {
        assert_eq!(mounts.get(mount_point), Some(&expected), "{mount_point}: {output}");
    }
    assert!(mounts["/data"].contains(" ro,") && mounts["/sys/fs/cgroup"].contains(" ro,"), "{output}");
    let known = ["/", "/data", "/dev", "/proc", "/sys"];
    let prefixes = ["/dev/", "/proc/", "/sys/"];
    let is_known = |mount_point: &str| {
        known.contains(&mount_point) || prefixes.iter().any(|top| mount_point.starts_with(top))
    };
    assert!(mounts.keys().all(|mount_point| is_known(mount_point)), "{output}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn volume_replaces_default_mount() {
    let host = TestHost::new();
    let runtime = host.daemon();
    for dir in ["memory", "devices"] {
        fs::create_dir(host.path(dir)).unwrap();
    }
    fs::write(host.path("devices/mine"), "").unwrap();
    let mut config = host.shell("c.0", "echo kept > /dev/shm/x; ls /dev/pts; cat /proc/interrupts");
    config.mounts = vec![mount(&host, "memory", "/dev/shm", false)];
    assert_eq!(output_of(&host, &runtime, config).await, "ptmx\n");
    assert_eq!(fs::read_to_string(host.path("memory/x")).unwrap(), "kept\n");
    let mut config = host.shell("d.0", "ls /dev; cat /proc/interrupts");
    config.mounts = vec![mount(&host, "devices", "/dev", true)];
    assert_eq!(output_of(&host, &runtime, config).await, "mine\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn image_volume_allows_renames_and_never_covers_a_pod_volume() {
    let host = TestHost::new();
    for dir in ["volume/data", "layers/top/srv/data", "layers/top/cache/old", "layers/top/var"] {
        fs::create_dir_all(host.path(dir)).unwrap();
    }
    std::os::unix::fs::symlink("/srv", host.path("layers/top/var/db")).unwrap();
    // After EXDEV, mv would copy the directory and delete the working directory.
    let script = "cd /cache/old; busybox mv /cache/old /cache/new; busybox readlink /proc/self/cwd; \
                  echo kept > /var/db/data/row";
    let mut config = host.shell("c.0", script);
    config.security.read_only_root = true;
    config.mounts = vec![mount(&host, "volume", "/srv", false)];
    config.image_volumes = ["/cache", "/var/db/data"].map(Into::into).into();
    assert_eq!(output_of(&host, &host.daemon(), config).await, "/cache/new\n");
    assert_eq!(fs::read_to_string(host.path("volume/data/row")).unwrap(), "kept\n");
}
