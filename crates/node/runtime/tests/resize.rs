//! Tests of resizing containers and their terminals.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};

use runtime::{AttachConfig, ExecConfig, Resources, Runtime};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::common::{TestHost, code, wait_exit};

fn exec(script: &str) -> ExecConfig {
    let argv = ["sh", "-c", script].map(str::to_owned).into();
    ExecConfig { argv, stdin: None, stdout: None, stderr: None, tty: false }
}

fn resize_and_press_enter(mut terminal: &File) {
    tcsetwinsize(terminal, Winsize { ws_row: 31, ws_col: 97, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    terminal.write_all(b"\n").unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn new_limits_apply_to_a_running_container() {
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut config = host.container("c.0", &["sleep", "1000"]);
    config.resources.memory_limit = Some(32 << 20);
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
    for (limit, expected) in [(128 << 20, 0), (32 << 20, 137)] {
        let resources = Resources { memory_limit: Some(limit), ..Resources::default() };
        runtime.update_container_resources("a-uid", "c.0", resources, BTreeMap::new()).await.unwrap();
        let allocate = exec("exec dd if=/dev/zero of=/dev/null bs=48M count=1");
        assert_eq!(runtime.exec("a-uid", "c.0", allocate).await.unwrap(), expected);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn terminals_of_exec_and_attach_forward_input_and_size() {
    const SCRIPT: &str = "echo ready; read line; busybox stty size";
    let host = TestHost::new();
    let runtime = host.daemon();
    let mut config = host.shell("c.0", SCRIPT);
    (config.tty, config.stdin) = (true, true);
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", config).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();

    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let master = File::from(openpt(flags).unwrap());
    unlockpt(&master).unwrap();
    let [stdin, stdout, stderr] = [(); 3].map(|()| ioctl_tiocgptpeer(&master, flags).ok());
    let client = std::thread::spawn(move || {
        let mut lines = BufReader::new(&master).lines().map_while(Result::ok);
        assert_eq!(lines.next().unwrap(), "ready");
        resize_and_press_enter(&master);
        (lines.collect::<Vec<_>>(), master)
    });
    let config =
        ExecConfig { stdin, stdout, stderr, tty: true, ..exec(&format!("{SCRIPT}; seq 9000; exit 6")) };
    assert_eq!(runtime.exec("a-uid", "c.0", config).await.unwrap(), 6);
    let (lines, _) = client.join().unwrap();
    assert_eq!((&*lines[1], lines.len()), ("31 97", 9002));

    let config = AttachConfig { stdin: true, stdout: None, stderr: None };
    let session = runtime.attach("a-uid", "c.0", config).await.unwrap();
    resize_and_press_enter(&session.input.unwrap().into());
    assert_eq!(code(&wait_exit(&*runtime, "a-uid", "c.0").await), 0);
    assert!(host.log("c.0").ends_with("31 97\n"), "{}", host.log("c.0"));
}
