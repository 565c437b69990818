//! Mounts that are refused or masked, and the order in which a process joins a container.

use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use runtime::{ContainerState, ExecConfig, Mount, Runtime};

use crate::common::{TestHost, output_of, state};

fn mount(source: impl Into<PathBuf>, destination: &str) -> Mount {
    Mount { source: source.into(), destination: destination.into(), read_only: true, ..Mount::default() }
}

#[tokio::test]
#[ignore = "needs root"]
async fn volumes_cannot_replace_proc_except_for_the_files_that_runc_allows() {
    let host = TestHost::new();
    let (dir, file) = (host.path("dir"), host.path("file"));
    fs::create_dir(&dir).unwrap();
    fs::write(&file, "replaced\n").unwrap();
    symlink("/proc", host.path("layers/base/link")).unwrap();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let dirs = ["/proc", "proc", "/tmp/../proc/", "/link", "/proc/sys", "/link/self/fd", "/dev/fd"];
    let files = ["/proc/version", "/link/self/status"];
    let rejected = dirs.map(|to| mount(&dir, to)).into_iter().chain(files.map(|to| mount(&file, to)));
    for (index, mount) in rejected.enumerate() {
        let mut config = host.shell(&format!("c.{index}"), "true");
        config.mounts = vec![mount.clone()];
        let error = runtime.create_container("a-uid", config).await.unwrap_err().to_string();
        assert!(error.contains("cannot be mounted on or inside /proc"), "{mount:?}: {error}");
    }
    runtime.remove_pod_sandbox("a-uid").await.unwrap();

    let mut config = host.shell("d.0", "cat /proc/meminfo /host/proc/version");
    config.mounts = vec![
        mount("/proc", "/proc"),
        mount(&file, "/proc/meminfo"),
        mount("/proc", "/host/proc"),
        mount(&file, "/host/proc/version"),
    ];
    assert_eq!(output_of(&host, &runtime, config).await, "replaced\nreplaced\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn thermal_throttle_is_masked_for_every_cpu_unless_privileged() {
    // Virtual machines have no such counters, so a volume provides them.
    let host = TestHost::new();
    for cpu in ["cpu0", "cpu17"] {
        fs::create_dir_all(host.path(&format!("cpus/{cpu}/thermal_throttle/count"))).unwrap();
    }
    let runtime = host.daemon();
    for (id, privileged, expected) in [("c.0", false, "0\n"), ("c.1", true, "2\n")] {
        let mut config = host.shell(id, "ls -R /sys/devices/system/cpu | grep ^count | wc -l");
        config.mounts = vec![mount(host.path("cpus"), "/sys/devices/system/cpu")];
        config.security.privileged = privileged;
        assert_eq!(output_of(&host, &runtime, config).await, expected);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn exec_is_invisible_in_the_container_while_it_has_the_hosts_mounts() {
    let host = TestHost::new();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", host.container("c.0", &["sleep", "1000"])).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    let ContainerState::Running { pid, .. } = state(&*runtime, "a-uid", "c.0").await else {
        panic!("the container is not running")
    };
    // The new process reads this file from the host: a FIFO pauses it there.
    let path = host.path("pods/a-uid/containers/c.0/container.json");
    let record = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    mkfifo(&path, Mode::S_IRWXU).unwrap();
    let visible = std::thread::spawn(move || {
        let mut fifo = fs::File::options().write(true).open(&path).unwrap();
        let entries = fs::read_dir(format!("/proc/{pid}/root/proc")).unwrap().flatten();
        let pids: Vec<u32> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        fifo.write_all(&record).unwrap();
        pids
    });
    let argv = ["sh", "-c", "exit $$"].map(str::to_owned).into();
    let config = ExecConfig { argv, stdin: None, stdout: None, stderr: None, tty: false };
    assert_eq!(
        runtime.exec("a-uid", "c.0", config).await.unwrap(),
        3,
        "its PID in the container, after its supervisor's"
    );
    assert_eq!(visible.join().unwrap(), [1]);
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_fifo_as_the_command_fails_instead_of_blocking() {
    let host = TestHost::new();
    mkfifo(&host.path("layers/base/fifo"), Mode::S_IRWXU).unwrap();
    let runtime = host.daemon();
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", host.container("c.0", &["/fifo"])).await.unwrap();
    let error = runtime.start_container("a-uid", "c.0").await.unwrap_err().to_string();
    assert!(error.contains("it is not a regular file"), "{error}");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
