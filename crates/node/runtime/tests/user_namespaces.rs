//! Pods with a user namespace.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};

use runtime::{ContainerConfig, IdRange, Mount, PidNamespaceMode, Runtime, SandboxConfig};

use crate::common::{TestHost, code, wait_exit};

const RANGE: IdRange = IdRange { first: 0x7000_0000 };

fn sandbox(host: &TestHost) -> SandboxConfig {
    SandboxConfig { user_namespace: Some(RANGE), ..host.sandbox("a") }
}

/// Runs a container to its successful end, and returns the words of its output.
async fn output(host: &TestHost, sandbox: SandboxConfig, container: ContainerConfig) -> String {
    let (runtime, id) = (host.daemon(), container.id.clone());
    runtime.run_pod_sandbox(sandbox).await.unwrap();
    runtime.create_container("a-uid", container).await.unwrap();
    runtime.start_container("a-uid", &id).await.unwrap();
    let exited = wait_exit(&*runtime, "a-uid", &id).await;
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
    assert_eq!(code(&exited), 0, "{}", host.log(&id));
    host.log(&id).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test]
#[ignore = "needs root"]
async fn files_have_the_same_owners_inside_and_on_disk() {
    let host = TestHost::new();
    fs::create_dir(host.path("volume")).unwrap();
    for path in ["volume", "layers/top/etc/data"] {
        chown(host.path(path), Some(1000), Some(7)).unwrap();
    }
    let script = "set -e; cat /proc/self/uid_map /proc/self/gid_map; echo >> /etc/data; touch /v/new; \
                  stat -c %u:%g /etc/data /v /v/image/etc/data $(busybox readlink /proc/1/fd/0); \
                  stat -c %u:%g / /bin /dev /dev/null /dev/shm /dev/mqueue /new/dir | grep -c ^0:0";
    let mut container = ContainerConfig { tty: true, cwd: "/new/dir".into(), ..host.shell("c.0", script) };
    (container.security.uid, container.security.gid) = (1000, 65535);
    container.mounts = vec![
        Mount { source: host.path("volume"), destination: "/v".into(), ..Mount::default() },
        Mount { layers: host.layers(), destination: "/v/image".into(), ..Mount::default() },
    ];
    let map = format!("0 {} 65536", RANGE.first);
    assert_eq!(
        output(&host, sandbox(&host), container).await,
        format!("{map} {map} 1000:7 1000:7 1000:7 1000:5 7")
    );
    let owner = |path| fs::metadata(host.path(path)).map(|meta| (meta.uid(), meta.gid())).unwrap();
    assert_eq!(["volume", "volume/new", "volume/image"].map(owner), [(1000, 7), (1000, 65535), (0, 0)]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn capabilities_and_sysctls_apply_to_the_pods_namespaces() {
    let host = TestHost::new();
    let sysctls =
        [("kernel.shm_rmid_forced", "1"), ("fs.mqueue.msg_max", "20"), ("net.ipv4.tcp_fin_timeout", "9")];
    let sysctls = sysctls.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let sandbox = SandboxConfig { sysctls, pid_namespace: PidNamespaceMode::Pod, ..sandbox(&host) };
    let script = "set -e; hostname b; ip link set lo mtu 1400; mount -t tmpfs tmpfs /tmp; cd /proc/sys; \
                  cat kernel/shm_rmid_forced fs/mqueue/msg_max net/ipv4/tcp_fin_timeout net/ipv4/ping_group_range \
                  /proc/1/comm > /dev/stdout; exec 2> /dev/null; mknod /tmp/null c 1 3 || echo no-devices; \
                  umount /proc/interrupts || echo masked; mount -o remount,bind,rw / || echo read-only";
    let mut container = host.shell("c.0", script);
    container.security.capabilities.extend(["CAP_SYS_ADMIN", "CAP_NET_ADMIN"].map(str::to_owned));
    container.security.read_only_root = true;
    assert_eq!(output(&host, sandbox, container).await, "1 20 9 0 65535 pause no-devices masked read-only");
}

#[tokio::test]
#[ignore = "needs root"]
async fn unmasked_and_privileged_containers_can_nest_containers() {
    let host = TestHost::new();
    let script = "unshare -Urpf --mount-proc echo nested 2> /dev/null; mknod /tmp/null c 1 3 2> /dev/null || echo no-devices";
    for (id, unmasked_proc, privileged, expected) in [
        ("a.0", false, false, "no-devices"),
        ("b.0", true, false, "nested no-devices"),
        ("c.0", false, true, "nested no-devices"),
    ] {
        let mut container = host.shell(id, script);
        let security = &mut container.security;
        (security.unmasked_proc, security.privileged, security.seccomp_default) =
            (unmasked_proc, privileged, false);
        assert_eq!(output(&host, sandbox(&host), container).await, expected, "{id}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_container_whose_app_armor_profile_cannot_be_applied_is_not_created() {
    let host = TestHost::new();
    let (runtime, mut container) = (host.daemon(), host.shell("c.0", "true"));
    container.security.app_armor_profile = Some("missing".to_owned());
    runtime.run_pod_sandbox(sandbox(&host)).await.unwrap();
    let error = runtime.create_container("a-uid", container).await.unwrap_err().to_string();
    assert!(error.starts_with("applying AppArmor profile \"missing\""), "{error}");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
