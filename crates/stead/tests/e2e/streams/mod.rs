//! Tests exec, attach, port-forward, cp, proxy and ephemeral containers, using stead's CLI, kubectl (over WebSockets
//! and SPDY) and kube-rs.

#![expect(clippy::needless_pass_by_value, reason = "json! literals read best as they are")]

mod attach;
mod debug;
mod exec;
mod logs;
mod port_forward;
mod proxy;

use std::process::Output;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::harness::{Client, StreamingCommand, TestNamespace, command, is_ready};

/// A client and its streaming protocol.
#[derive(Clone, Copy, Debug)]
struct StreamClient {
    client: Client,
    /// Whether to use SPDY, which is kubectl's fallback and the only protocol of older versions.
    spdy: bool,
}

impl StreamClient {
    /// Returns every combination available on this host.
    fn all() -> Vec<Self> {
        let variants = |client| match client {
            Client::Stead => vec![Self { client, spdy: false }],
            Client::Kubectl => vec![Self { client, spdy: false }, Self { client, spdy: true }],
        };
        Client::all().into_iter().flat_map(variants).collect()
    }

    fn command(self, fixture: &TestNamespace, line: &str) -> std::process::Command {
        let mut command = fixture.client_command(self.client, line);
        for name in ["KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "KUBECTL_PORT_FORWARD_WEBSOCKETS"] {
            command.env(name, if self.spdy { "false" } else { "true" });
        }
        command
    }

    /// Runs a command line with `input` on stdin and returns its output.
    fn run_with_stdin(self, fixture: &TestNamespace, line: &str, input: &[u8]) -> Output {
        command::run_with_stdin(&mut self.command(fixture, line), input)
    }

    fn follow(self, fixture: &TestNamespace, line: &str) -> StreamingCommand {
        StreamingCommand::new(line, self.command(fixture, line))
    }
}

/// Returns a single-container pod, with `extra_fields` merged into the container.
fn pod(name: &str, script: &str, extra_fields: Value) -> Value {
    let mut container = json!({"name": "main", "image": "busybox", "imagePullPolicy": "Never",
        "command": ["sh", "-c", script]});
    container
        .as_object_mut()
        .expect("an object")
        .extend(extra_fields.as_object().expect("an object").clone());
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"terminationGracePeriodSeconds": 0, "restartPolicy": "Never", "containers": [container]}})
}

/// A script that sleeps until it is killed.
const IDLE_SCRIPT: &str = "while :; do sleep 1000; done";

fn start(fixture: &TestNamespace, pod: Value) {
    let name = pod["metadata"]["name"].as_str().expect("a name").to_owned();
    fixture.create::<Pod>(pod);
    fixture.watch_object_until(&name, "it is ready", is_ready);
}

/// Returns pseudo-random bytes, so that corruption or reordering is detected.
fn pseudo_random_bytes(size: usize) -> Vec<u8> {
    let mut state = 1_u32;
    let mut next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    };
    (0..size).map(|_| next()).collect()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
