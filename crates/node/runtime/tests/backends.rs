//! Contract tests that run against every runtime backend.

use std::sync::Arc;

use runtime::fake::{Fake, Script};
use runtime::{ContainerState, Error, ExecConfig, Runtime};

use crate::common::{TestHost, code, state, wait_exit};

/// A fake that understands the few scripts below.
fn fake() -> Arc<Fake> {
    let fake = Fake::new();
    fake.script(|config| {
        let command = config.argv.last().cloned().unwrap_or_default();
        Script {
            bad_command: (command == "/no/such")
                .then(|| "exec: \"/no/such\": stat /no/such: no such file or directory".to_owned()),
            exits_with: command.strip_prefix("exit ").and_then(|code| code.parse().ok()),
            ..Script::default()
        }
    });
    fake.on_exec(|_, exec| exec.argv.last().and_then(|a| a.strip_prefix("exit ")?.parse().ok()).unwrap_or(0));
    fake
}

/// Runs one scenario over each backend.
macro_rules! contract {
    ($($name:ident),* $(,)?) => {
        mod fake_backend {
            $(#[tokio::test] #[ignore = "needs root"] async fn $name() {
                let machine = super::TestHost::new();
                super::$name(&machine, &*super::fake()).await;
            })*
        }
        mod real_backend {
            $(#[tokio::test] #[ignore = "needs root"] async fn $name() {
                let machine = super::TestHost::new();
                let runtime = machine.daemon();
                super::$name(&machine, &*runtime).await;
                for sandbox in super::Runtime::list_pod_sandboxes(&*runtime).await.unwrap() {
                    super::Runtime::remove_pod_sandbox(&*runtime, &sandbox.config.id).await.unwrap();
                }
                assert_eq!(machine.shims(), Vec::<i32>::new());
                assert_eq!(machine.cgroups(), Vec::<std::path::PathBuf>::new());
            })*
        }
    };
}

contract!(
    sandbox_is_listed_with_its_config,
    verbs_may_be_repeated,
    missing_object_is_not_found,
    a_container_goes_from_created_to_running_to_exited,
    a_container_that_ends_by_itself_keeps_its_code,
    an_exited_container_can_neither_start_nor_exec,
    a_running_container_is_not_removed,
    a_command_that_does_not_exist_is_the_commands_fault,
    exec_returns_the_commands_code,
    a_stopped_sandbox_has_no_process_and_its_containers_have_ended,
    change_notifies_subscribers,
);

const FOREVER: &str = "while true; do sleep 1000; done";

fn exec(script: &str) -> ExecConfig {
    let argv = ["/bin/sh", "-c", script].map(str::to_owned).to_vec();
    ExecConfig { argv, stdin: None, stdout: None, stderr: None, tty: false }
}

async fn running(host: &TestHost, runtime: &dyn Runtime, script: &str) {
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", host.shell("c.0", script)).await.unwrap();
    runtime.start_container("a-uid", "c.0").await.unwrap();
}

async fn sandbox_is_listed_with_its_config(host: &TestHost, runtime: &dyn Runtime) {
    assert!(runtime.list_pod_sandboxes().await.unwrap().is_empty());
    let created = runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    assert!(created.pid.is_some());
    assert_eq!(created.config, host.sandbox("a"));
    assert_eq!(runtime.list_pod_sandboxes().await.unwrap(), [created]);
}

async fn verbs_may_be_repeated(host: &TestHost, runtime: &dyn Runtime) {
    let first = runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    assert_eq!(runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap(), first);
    for _ in 0..2 {
        runtime.create_container("a-uid", host.shell("c.0", FOREVER)).await.unwrap();
    }
    for _ in 0..2 {
        runtime.start_container("a-uid", "c.0").await.unwrap();
    }
    for _ in 0..2 {
        runtime.signal_container("a-uid", "c.0", libc::SIGKILL).await.unwrap();
    }
    wait_exit(runtime, "a-uid", "c.0").await;
    for _ in 0..2 {
        runtime.remove_container("a-uid", "c.0").await.unwrap();
    }
    assert!(runtime.containers("a-uid").await.unwrap().is_empty());
    for _ in 0..2 {
        runtime.stop_pod_sandbox("a-uid").await.unwrap();
    }
    for _ in 0..2 {
        runtime.remove_pod_sandbox("a-uid").await.unwrap();
    }
    assert!(runtime.list_pod_sandboxes().await.unwrap().is_empty());
}

async fn missing_object_is_not_found(host: &TestHost, runtime: &dyn Runtime) {
    let missing = runtime.containers("nothing").await.unwrap_err();
    assert_eq!(missing.to_string(), "sandbox nothing not found");
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    let missing = runtime.start_container("a-uid", "c.0").await.unwrap_err();
    assert_eq!(missing.to_string(), "container c.0 not found");
}

async fn a_container_goes_from_created_to_running_to_exited(host: &TestHost, runtime: &dyn Runtime) {
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", host.shell("c.0", FOREVER)).await.unwrap();
    assert_eq!(state(runtime, "a-uid", "c.0").await, ContainerState::Created);
    runtime.start_container("a-uid", "c.0").await.unwrap();
    let ContainerState::Running { started_at: since, pid } = state(runtime, "a-uid", "c.0").await else {
        panic!("it does not run");
    };
    assert!(pid > 1);
    runtime.signal_container("a-uid", "c.0", libc::SIGKILL).await.unwrap();
    match wait_exit(runtime, "a-uid", "c.0").await {
        ContainerState::Exited { started_at, finished_at, exit_code, signal, oom_killed, message } => {
            assert_eq!((exit_code, signal, oom_killed, message.as_str()), (137, Some(9), false, ""));
            assert_eq!(started_at, since);
            assert!(finished_at >= started_at);
        }
        other => panic!("{other:?}"),
    }
}

async fn a_container_that_ends_by_itself_keeps_its_code(host: &TestHost, runtime: &dyn Runtime) {
    running(host, runtime, "exit 42").await;
    assert_eq!(code(&wait_exit(runtime, "a-uid", "c.0").await), 42);
}

async fn an_exited_container_can_neither_start_nor_exec(host: &TestHost, runtime: &dyn Runtime) {
    running(host, runtime, "exit 0").await;
    wait_exit(runtime, "a-uid", "c.0").await;
    let again = runtime.start_container("a-uid", "c.0").await.unwrap_err();
    assert_eq!(again.to_string(), "container c.0 is exited");
    assert!(matches!(again, Error::WrongState { .. }));
    let exec = runtime.exec("a-uid", "c.0", exec("exit 0")).await.unwrap_err();
    assert_eq!(exec.to_string(), "container c.0 is exited");
}

async fn a_running_container_is_not_removed(host: &TestHost, runtime: &dyn Runtime) {
    running(host, runtime, FOREVER).await;
    let error = runtime.remove_container("a-uid", "c.0").await.unwrap_err();
    assert_eq!(error.to_string(), "container c.0 is running");
    assert!(matches!(state(runtime, "a-uid", "c.0").await, ContainerState::Running { .. }));
}

async fn a_command_that_does_not_exist_is_the_commands_fault(host: &TestHost, runtime: &dyn Runtime) {
    runtime.run_pod_sandbox(host.sandbox("a")).await.unwrap();
    runtime.create_container("a-uid", host.container("c.0", &["/no/such"])).await.unwrap();
    let error = runtime.start_container("a-uid", "c.0").await.unwrap_err();
    assert!(matches!(error, Error::BadCommand(_)));
    assert_eq!(error.to_string(), r#"exec: "/no/such": stat /no/such: no such file or directory"#);
    let ContainerState::Exited { exit_code, message, .. } = wait_exit(runtime, "a-uid", "c.0").await else {
        panic!("it has not ended");
    };
    assert_eq!((exit_code, message), (128, error.to_string()));
}

async fn exec_returns_the_commands_code(host: &TestHost, runtime: &dyn Runtime) {
    running(host, runtime, FOREVER).await;
    assert_eq!(runtime.exec("a-uid", "c.0", exec("exit 5")).await.unwrap(), 5);
    assert_eq!(runtime.exec("a-uid", "c.0", exec("exit 0")).await.unwrap(), 0);
}

async fn a_stopped_sandbox_has_no_process_and_its_containers_have_ended(
    host: &TestHost,
    runtime: &dyn Runtime,
) {
    running(host, runtime, FOREVER).await;
    runtime.create_container("a-uid", host.shell("never.0", FOREVER)).await.unwrap();
    runtime.stop_pod_sandbox("a-uid").await.unwrap();
    assert_eq!(runtime.list_pod_sandboxes().await.unwrap()[0].pid, None);
    for id in ["c.0", "never.0"] {
        assert_eq!(code(&state(runtime, "a-uid", id).await), 137, "{id}");
    }
    assert!(runtime.create_container("a-uid", host.shell("late.0", FOREVER)).await.is_err());
    assert!(runtime.run_pod_sandbox(host.sandbox("a")).await.is_err(), "it must be removed first");
}

async fn change_notifies_subscribers(host: &TestHost, runtime: &dyn Runtime) {
    running(host, runtime, FOREVER).await;
    let mut events = runtime.events();
    runtime.signal_container("a-uid", "c.0", libc::SIGKILL).await.unwrap();
    assert_eq!(events.recv().await.unwrap().sandbox, "a-uid");
}
