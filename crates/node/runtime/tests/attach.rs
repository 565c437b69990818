//! Tests of attach and port forwarding. Requires root and busybox-static.

use std::fs;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;

use runtime::native::NativeRuntime;
use runtime::{AttachConfig, ContainerConfig, Error, Runtime};

use crate::common::{TestHost, code, wait_exit};

fn pipe() -> (fs::File, OwnedFd) {
    let (read, write) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).unwrap();
    (read.into(), write)
}

/// Starts sandbox `a` with container `c.0`.
async fn running(host: &TestHost, runtime: &NativeRuntime, config: ContainerConfig) {
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
}

async fn read_all(mut from: fs::File) -> String {
    let read = tokio::task::spawn_blocking(move || {
        let mut output = String::new();
        from.read_to_string(&mut output).map(|_| output)
    });
    read.await.unwrap().unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn attach_forwards_stdin_and_output_is_still_logged() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut config = host.shell("c.0", "read line; echo got $line; echo oops >&2; cat; exit 4");
    (config.stdin, config.stdin_once) = (true, true);
    running(&host, &runtime, config).await;
    let ((out, out_write), (err, err_write)) = (pipe(), pipe());
    let attachment = AttachConfig { stdin: true, stdout: Some(out_write), stderr: Some(err_write) };
    let attachment = runtime.attach("a-uid", "c.0", attachment).await.unwrap();
    let mut input = fs::File::from(attachment.input.unwrap());
    input.write_all(b"hello\nthe rest\n").unwrap();
    // With `stdin_once`, stdin closes when the first client detaches.
    drop((input, attachment.exited));
    let exited = wait_exit(&*runtime, "a-uid", "c.0").await;
    assert_eq!(code(&exited), 4);
    assert!(host.log("c.0").contains("got hello") && host.log("c.0").contains("the rest"));
    drop((out, err));
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn slow_attach_reader_receives_all_output() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut config = host.shell("c.0", "read go; head -c 300000 /dev/zero | tr '\\0' x; echo end");
    config.stdin = true;
    running(&host, &runtime, config).await;
    let (out, out_write) = pipe();
    let attachment = AttachConfig { stdin: true, stdout: Some(out_write), stderr: None };
    let attachment = runtime.attach("a-uid", "c.0", attachment).await.unwrap();
    fs::File::from(attachment.input.unwrap()).write_all(b"go\n").unwrap();
    let output = read_all(out).await;
    assert_eq!((output.len(), output.ends_with("xend\n")), (300_004, true));
    attachment.exited.await;
    let late = AttachConfig { stdin: false, stdout: None, stderr: None };
    let late = runtime.attach("a-uid", "c.0", late).await.err();
    assert!(matches!(late, Some(Error::WrongState { .. })), "{late:?}");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn attach_has_no_input_without_container_stdin() {
    let host = TestHost::new();
    let runtime = host.daemon();
    running(&host, &runtime, host.shell("c.0", "cat; while true; do sleep 1000; done")).await;
    let attachment = AttachConfig { stdin: true, stdout: None, stderr: None };
    assert!(runtime.attach("a-uid", "c.0", attachment).await.unwrap().input.is_none());
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn port_forward_reaches_pod_loopback() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let script = "echo hello > /tmp/f; echo ready; exec httpd -f -p 127.0.0.1:8080 -h /tmp";
    running(&host, &runtime, host.shell("c.0", script)).await;
    let response = tokio::task::spawn_blocking({
        let runtime = runtime.clone();
        move || {
            let connect = async {
                loop {
                    match runtime.port_forward("a-uid", 8080).await {
                        Ok(connection) => return connection,
                        // Retry until the server listens.
                        Err(_) => tokio::task::yield_now().await,
                    }
                }
            };
            let mut connection = tokio::runtime::Handle::current().block_on(connect);
            connection.write_all(b"GET /f HTTP/1.0\r\n\r\n").unwrap();
            let mut response = String::new();
            connection.read_to_string(&mut response).unwrap();
            response
        }
    });
    assert!(response.await.unwrap().ends_with("\r\n\r\nhello\n"));
    let error = runtime.port_forward("a-uid", 9).await.unwrap_err().to_string();
    assert!(error.contains("port 9") && error.contains("refused"), "{error}");
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn container_sharing_pid_namespace_exits_independently() {
    let host = TestHost::new();
    let runtime = host.daemon();
    running(&host, &runtime, host.shell("c.0", "echo marked > /tmp/mark; while true; do sleep 1000; done"))
        .await;
    let mut config = host.shell("d.0", "until cat /proc/1/root/tmp/mark; do :; done");
    config.pid_namespace_target = Some("c.0".to_owned());
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "d.0").await.unwrap();
    let exited = wait_exit(&*runtime, "a-uid", "d.0").await;
    assert_eq!(code(&exited), 0, "{}", host.log("d.0"));
    assert!(host.log("d.0").contains("marked"));
    let all = runtime.containers("a-uid").await.unwrap();
    let other = all.iter().find(|container| container.config.id == "c.0").unwrap();
    assert!(matches!(other.state, runtime::ContainerState::Running { .. }));
    runtime.remove_pod_sandbox("a-uid").await.unwrap();
}
