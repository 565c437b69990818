//! The end-to-end test harness: starts stead instances and runs commands against them.

pub(crate) mod command;
mod disk;
mod faults;
mod hosts;
pub(crate) mod images;
mod pebble;
mod poll;
mod power;
mod processes;
mod qcow2;
pub(crate) mod runbook;
mod stead;
mod streaming_command;
mod test_namespace;
mod timeline;
mod transcript;
mod vm;
mod wall_clock;

pub(crate) use disk::Disk;
pub(crate) use faults::{CpuLimit, PacketLoss, Suspended};
pub(crate) use hosts::{Host, Hosts};
pub(crate) use pebble::Pebble;
pub(crate) use poll::{poll, poll_for, throttle, until, within};
pub(crate) use power::{Instance, kill_daemon_and_pods, sandbox_records};
pub(crate) use processes::{children_of, etcd_of, find_process, shim_of};
pub(crate) use stead::{Client, Stead, example, root, split_args};
pub(crate) use streaming_command::StreamingCommand;
pub(crate) use test_namespace::{Objects, TestNamespace, client_of};
pub(crate) use timeline::Timeline;
pub(crate) use transcript::output_matches;
pub(crate) use vm::VirtualMachine;
pub(crate) use wall_clock::WallClock;

use std::path::PathBuf;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{Pod, PodCondition};

/// The default timeout for any wait, in seconds.
pub(crate) const TIMEOUT_SECS: u64 = 180;

/// A shell script that idles until SIGTERM. It blocks instead of polling, to leave the CPU to other tests.
pub(crate) const IDLE_SCRIPT: &str = "trap 'exit 0' TERM; sleep 1000000 & wait";

/// Returns the path of the binary under test, whose file name is `stead`. xtask sets the variable for `--program`.
pub(crate) fn stead_binary() -> &'static str {
    static PROGRAM: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("STEAD_TEST_PROGRAM").ok());
    PROGRAM.as_deref().unwrap_or(env!("CARGO_BIN_EXE_stead"))
}

/// Returns the binary of the previous release under `cargo xtask upgrade`, and otherwise the one under test.
pub(crate) fn older_binary() -> PathBuf {
    std::env::var_os("STEAD_TEST_OLDER").map_or_else(|| stead_binary().into(), PathBuf::from)
}

/// A condition of a pod.
pub(crate) fn condition<'p>(pod: &'p Pod, kind: &str) -> Option<&'p PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|c| c.type_ == kind)
}

/// Returns whether a pod is Ready and not terminating.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && condition(pod, "Ready").is_some_and(|c| c.status == "True")
}
