//! What an image, a volume or a name says while a container is made reaches nothing of the machine.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use runtime::{ContainerState, Mount, Runtime};

use crate::common::{Machine, state, wait_exit};

/// A folder of the machine, with a file that container runtimes replace in `/dev`.
fn precious(machine: &Machine) -> std::path::PathBuf {
    let folder = machine.path("precious");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("ptmx"), "the machine's own").unwrap();
    folder
}

#[track_caller]
fn untouched(folder: &Path) {
    let names: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, ["ptmx"]);
    assert_eq!(fs::read_to_string(folder.join("ptmx")).unwrap(), "the machine's own");
}

#[tokio::test]
async fn an_image_whose_dev_is_a_link_is_refused() {
    let machine = Machine::new();
    let folder = precious(&machine);
    fs::remove_dir(machine.path("layers/base/dev")).unwrap();
    symlink(&folder, machine.path("layers/base/dev")).unwrap();
    let runtime = machine.daemon();
    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    let refused = runtime.create_container("a-uid", machine.shell("c.0", "true")).await.unwrap_err();
    assert_eq!(
        refused.to_string(),
        "mounting the container's root file system: /dev of the image is a symbolic link"
    );
    untouched(&folder);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
async fn a_volume_in_the_place_of_the_root_makes_nothing_on_the_machine() {
    let machine = Machine::new();
    let folder = precious(&machine);
    let volume = machine.path("volume");
    fs::create_dir(&volume).unwrap();
    symlink(&folder, volume.join("dev")).unwrap();
    // Whatever the path looks like: it leads to the root.
    symlink("/", machine.path("layers/base/here")).unwrap();
    let runtime = machine.daemon();
    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    for (id, destination) in [("c.0", "/"), ("c.1", "/here")] {
        let mut config = machine.shell(id, "true");
        config.mounts =
            vec![Mount { source: volume.clone(), destination: destination.into(), ..Mount::default() }];
        let made = runtime.create_container("a-uid", config).await;
        untouched(&folder);
        assert!(made.is_err(), "{destination}");
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
async fn volumes_are_as_they_were_while_the_machine_is_shielded() {
    let machine = Machine::new();
    let (volume, file) = (machine.path("volume"), machine.path("file"));
    fs::create_dir(&volume).unwrap();
    fs::write(&file, "said\n").unwrap();
    let script =
        "cat /file && echo written > /volume/new && (echo x > /fixed/new) 2>&1; echo y > /own && cat /own";
    let mut config = machine.shell("c.0", script);
    let mount = |source: &Path, destination: &str, read_only| Mount {
        source: source.to_owned(),
        destination: destination.into(),
        read_only,
        ..Mount::default()
    };
    config.mounts =
        vec![mount(&volume, "/volume", false), mount(&volume, "/fixed", true), mount(&file, "/file", false)];
    let runtime = machine.daemon();
    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    wait_exit(&*runtime, "a-uid", "c.0").await;
    assert_eq!(machine.log("c.0"), "said\n/bin/sh: can't create /fixed/new: Read-only file system\ny\n");
    assert_eq!(fs::read_to_string(volume.join("new")).unwrap(), "written\n");
    assert!(matches!(state(&*runtime, "a-uid", "c.0").await, ContainerState::Exited { exit_code: 0, .. }));
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
async fn a_working_directory_is_none_of_the_machine_s_folders() {
    // What who makes the container has open would lead out of it (CVE-2024-21626).
    let machine = Machine::new();
    let folder = precious(&machine);
    let runtime = machine.daemon();
    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    let script = format!("cat ../../../../../../../../..{}/ptmx; true", folder.display());
    for descriptor in 0..16 {
        let mut config = machine.shell(&format!("c.{descriptor}"), &script);
        config.cwd = format!("/proc/self/fd/{descriptor}").into();
        let id = config.id.clone();
        if runtime.create_container("a-uid", config).await.is_ok()
            && runtime.start_container("a-uid", &id).await.is_ok()
        {
            wait_exit(&*runtime, "a-uid", &id).await;
            assert!(!machine.log(&id).contains("the machine's own"), "by descriptor {descriptor}");
        }
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
async fn who_breaks_out_of_the_root_finds_the_container_again() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    // Its root becomes a folder that the shell is not in: then no root stops `..` on the way up from the shell's.
    let script = "mkdir -p /jail/bin /jail/proc && busybox cp /bin/busybox /jail/bin/ && \
                  mount -t proc proc /jail/proc && busybox chroot /jail busybox ls /proc/1/cwd/../../../../; true";
    let mut config = machine.shell("c.0", script);
    config.security.privileged = true;
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    wait_exit(&*runtime, "a-uid", "c.0").await;
    assert_eq!(machine.log("c.0"), "bin\ndev\netc\njail\nproc\nroot\nsys\ntmp\n");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
async fn a_sysctl_s_name_leads_to_no_other_file() {
    const CORE_PATTERN: &str = "/proc/sys/kernel/core_pattern";
    let before = fs::read_to_string(CORE_PATTERN).unwrap();
    let machine = Machine::new();
    let runtime = machine.daemon();
    for name in ["net/../kernel/core_pattern", "net...kernel.core_pattern"] {
        let mut sandbox = machine.sandbox("a");
        sandbox.sysctls.insert(name.to_owned(), before.trim().to_owned());
        let refused = runtime.run_pod_sandbox(sandbox).await.unwrap_err().to_string();
        assert_eq!(
            refused,
            format!("setting the sysctl {name}: it belongs to the machine and not to the pod")
        );
    }
    assert_eq!(fs::read_to_string(CORE_PATTERN).unwrap(), before);
}

#[tokio::test]
async fn nobody_who_has_steads_program_open_can_change_it() {
    let machine = Machine::new();
    let runtime = machine.daemon();
    runtime.run_pod_sandbox(machine.sandbox("a")).await.unwrap();
    let shim = runtime.list_pod_sandboxes().await.unwrap()[0].pid.unwrap();
    let program = format!("/proc/{shim}/exe");
    let same = fs::metadata(&program).unwrap().permissions();
    // To write to a program that runs is refused for another reason, by most kernels.
    let refused = fs::set_permissions(&program, same).unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ReadOnlyFilesystem);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
