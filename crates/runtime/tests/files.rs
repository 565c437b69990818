//! What containers find in their file system, and what becomes of what they write. Needs root and busybox-static.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use runtime::{Mount, Runtime};

use crate::common::{Machine, says, wait_exit};

fn mount(machine: &Machine, source: &str, destination: &str, read_only: bool) -> Mount {
    Mount { source: machine.path(source), destination: destination.into(), read_only, ..Mount::default() }
}

#[tokio::test]
async fn the_root_can_be_read_only_and_volumes_are_mounted() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    fs::create_dir(machine.path("volume")).unwrap();
    fs::write(machine.path("hosts"), "127.0.0.1 localhost\n").unwrap();
    let script = "touch /x 2>/dev/null || echo root is read-only; echo row > /data/deep/row && echo kept; \
                  touch /ro/x 2>/dev/null || echo volume is read-only; cat /etc/hosts";
    let mut config = machine.shell("c.0", script);
    config.security.read_only_root = true;
    config.mounts = vec![
        mount(&machine, "volume", "/data/deep", false),
        mount(&machine, "volume", "/ro", true),
        mount(&machine, "hosts", "/etc/hosts", true),
    ];
    let said = says(&machine, &runtime, config).await;
    assert_eq!(said, "root is read-only\nkept\nvolume is read-only\n127.0.0.1 localhost\n");
    assert_eq!(fs::read_to_string(machine.path("volume/row")).unwrap(), "row\n");
}

#[tokio::test]
async fn what_an_image_calls_volumes_can_be_written_to_and_the_pods_own_go_first() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    fs::create_dir(machine.path("volume")).unwrap();
    let script = "touch /x 2>/dev/null || echo root is read-only; cat /etc/data; echo new > /etc/data && cat /etc/data; \
                  echo row > /new/row && echo written; echo kept > /var/lib/db/data/row; cat /data/row";
    let mut config = machine.shell("c.0", script);
    config.security.read_only_root = true;
    config.mounts =
        vec![mount(&machine, "volume", "/var/lib/db", false), mount(&machine, "volume", "/data", false)];
    config.image_volumes = ["/etc", "/new", "/var/lib/db/data", "/data"].map(Into::into).into();
    fs::create_dir(machine.path("volume/data")).unwrap();
    fs::write(machine.path("volume/row"), "the pod's\n").unwrap();
    let said = says(&machine, &runtime, config).await;
    assert_eq!(said, "root is read-only\nnot a program\nnew\nwritten\nthe pod's\n");
    assert_eq!(fs::read_to_string(machine.path("volume/data/row")).unwrap(), "kept\n");
}

#[tokio::test]
async fn what_cannot_be_mounted_is_named_with_the_cause() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    fs::create_dir(machine.path("config")).unwrap();
    fs::write(machine.path("file"), "").unwrap();
    let nested = [mount(&machine, "config", "/tmp/my", true), mount(&machine, "config", "/tmp/my/tls", true)];
    let cases = [
        (
            nested.to_vec(),
            "mounting a volume on /tmp/my/tls: /tmp/my is a read-only volume in which there is no tls to mount it on; \
             choose a mountPath outside of /tmp/my",
        ),
        (
            vec![mount(&machine, "file", "/etc", true)],
            "mounting a volume on /etc: that is a folder, and the volume has a file to put there (see subPath)",
        ),
    ];
    for (index, (mounts, expected)) in cases.into_iter().enumerate() {
        let mut config = machine.shell(&format!("c.{index}"), "true");
        config.mounts = mounts;
        let refused = runtime.create_container("a-uid", config).await.unwrap_err();
        assert_eq!(refused.to_string(), expected);
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
async fn a_script_with_the_line_ends_of_windows_says_so() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    let script = machine.path("run.sh");
    fs::write(&script, "#!/bin/sh\r\necho hello\r\n").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let mut config = machine.container("c.0", &["/scripts/run.sh"]);
    config.mounts = vec![mount(&machine, "run.sh", "/scripts/run.sh", true)];
    runtime.create_container("a-uid", config).await.unwrap();
    let refused = runtime.start_container("a-uid", "c.0").await.unwrap_err().to_string();
    let expected = "exec: \"/scripts/run.sh\": no such file or directory: its first line names the interpreter \"/bin/sh\" \
                    and ends as on Windows (CR LF)";
    assert!(refused.starts_with(expected), "{refused}");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
async fn the_containers_of_a_pod_share_memory_and_those_of_others_do_not() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    for pod in ["a", "b"] {
        runtime.run_pod_sandbox(machine.sandbox(pod)).await.unwrap();
    }
    let says = async |pod: &str, id: &str, script: &str| {
        runtime.create_container(pod, machine.shell(id, script)).await.unwrap();
        runtime.start_container(pod, id).await.unwrap();
        wait_exit(&*runtime, pod, id).await;
        machine.log(id)
    };
    says("a-uid", "first.0", "echo first > /dev/shm/x").await;
    assert_eq!(says("a-uid", "second.0", "cat /dev/shm/x").await, "first\n");
    assert_eq!(says("b-uid", "other.0", "ls /dev/shm").await, "");
    for pod in ["a-uid", "b-uid"] {
        runtime.remove_pod_sandbox(pod).await.unwrap();
    }
}

#[tokio::test]
async fn writes_to_the_root_do_not_reach_the_image() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    let script = "echo changed > /etc/data; rm /etc/passwd; cat /etc/data";
    assert_eq!(says(&machine, &runtime, machine.shell("c.0", script)).await, "changed\n");
    assert_eq!(says(&machine, &runtime, machine.shell("d.0", "cat /etc/data")).await, "not a program\n");
}

#[tokio::test]
async fn nobody_waits_for_the_disk_on_behalf_of_a_root_that_goes_with_its_container() {
    let machine = Machine::new();
    let config = machine.shell(
        "c.0",
        "echo kept > /own && sync /own && cat /own; grep ' / / .* - overlay ' /proc/self/mountinfo",
    );
    let said = says(&machine, &machine.daemon(), config).await;
    assert!(said.starts_with("kept\n") && said.contains("volatile"), "{said}");
}

#[tokio::test]
async fn an_ordinary_container_finds_these_mounts() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    fs::create_dir(machine.path("volume")).unwrap();
    let mut config = machine.shell("c.0", "cat /proc/self/mountinfo");
    config.mounts = vec![mount(&machine, "volume", "/data", true)];
    let said = says(&machine, &runtime, config).await;
    let found: std::collections::BTreeMap<&str, String> = said
        .lines()
        .map(|line| {
            let (left, right) = line.split_once(" - ").unwrap();
            let fields: Vec<&str> = left.split(' ').collect();
            // Nobody is told of what is mounted here, and nobody tells it.
            assert_eq!(fields.len(), 6, "{line}");
            (fields[4], format!("{} {}", right.split(' ').next().unwrap(), fields[5]))
        })
        .collect();
    let inert = "nosuid,nodev,noexec,relatime";
    for (place, expected) in [
        ("/", "overlay rw,relatime".to_owned()),
        ("/dev", "tmpfs rw,nosuid".to_owned()),
        ("/dev/mqueue", format!("mqueue rw,{inert}")),
        ("/dev/pts", "devpts rw,nosuid,noexec,relatime".to_owned()),
        ("/dev/shm", format!("tmpfs rw,{inert}")),
        ("/proc", format!("proc rw,{inert}")),
        ("/proc/sys", format!("proc ro,{inert}")),
        ("/proc/interrupts", "tmpfs rw,nosuid".to_owned()),
        ("/sys", format!("sysfs ro,{inert}")),
        ("/sys/firmware", "tmpfs ro,relatime".to_owned()),
    ] {
        assert_eq!(found.get(place), Some(&expected), "{place}: {said}");
    }
    assert!(found["/data"].contains(" ro,") && found["/sys/fs/cgroup"].contains(" ro,"), "{said}");
    let known = ["/", "/data", "/dev", "/proc", "/sys"];
    let below = ["/dev/", "/proc/", "/sys/"];
    let is_known = |place: &str| known.contains(&place) || below.iter().any(|top| place.starts_with(top));
    assert!(found.keys().all(|place| is_known(place)), "{said}");
}

#[tokio::test]
async fn a_volume_takes_the_place_of_what_every_container_has() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    for folder in ["memory", "devices"] {
        fs::create_dir(machine.path(folder)).unwrap();
    }
    fs::write(machine.path("devices/mine"), "").unwrap();
    let mut config = machine.shell("c.0", "echo kept > /dev/shm/x; ls /dev/pts; cat /proc/interrupts");
    config.mounts = vec![mount(&machine, "memory", "/dev/shm", false)];
    assert_eq!(says(&machine, &runtime, config).await, "ptmx\n");
    assert_eq!(fs::read_to_string(machine.path("memory/x")).unwrap(), "kept\n");
    let mut config = machine.shell("d.0", "ls /dev; cat /proc/interrupts");
    config.mounts = vec![mount(&machine, "devices", "/dev", true)];
    assert_eq!(says(&machine, &runtime, config).await, "mine\n");
}
