//! Reruns other tests in a mount namespace with only cgroup v2 at /sys/fs/cgroup. Tests of limits are skipped, because
//! the controllers may all be bound to v1; device tests are included.

use std::process::Command;

#[test]
#[ignore = "needs root"]
fn tests_pass_with_only_cgroup_v2() {
    let script = "mount --make-rprivate / && umount -l /sys/fs/cgroup && \
                  mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec \"$@\"";
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", script, "sh"])
        .arg(std::env::current_exe().unwrap())
        .arg("--include-ignored")
        .args(["backends::", "namespaces::", "containers::", "recovery::", "--skip", "limits"])
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(stdout.contains("test recovery::") && stdout.contains(" 0 ignored;"), "{stdout}");
}
