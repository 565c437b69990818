//! `/exec` in a pod and `/attach` to one of its containers, over a WebSocket (KEP-4006) or SPDY.

use apimachinery::status::Status;
use serde_json::{Value, json};
use tunnel::node_streams::{ContainerRef, ExecOptions, StreamOptions};

use crate::api::ApiServer;
use crate::container;
use crate::endpoints::query::Query;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::codec;
use crate::streaming::{self, Protocols, Upgrade};

/// The supported subprotocols. In both lists, the names without a version are v1.
const WEBSOCKET_PROTOCOLS: &[&str] = &[
    "v5.channel.k8s.io",
    "v4.channel.k8s.io",
    "v4.base64.channel.k8s.io",
    "channel.k8s.io",
    "base64.channel.k8s.io",
];
const SPDY_PROTOCOLS: &[&str] =
    &["v4.channel.k8s.io", "v3.channel.k8s.io", "v2.channel.k8s.io", "channel.k8s.io"];

pub(crate) async fn exec(api: &ApiServer, request: Request, target: &Target) -> Result<ApiResponse, Status> {
    api.authorizer().authorize_stream(&request.user, target).await?;
    let options = exec_options(&request.query)?;
    let streams = options.streams;
    let container = running_container(api, &request, target).await?;
    let mut options_json = admission_options(streams, &container);
    options_json["command"] = options.command.clone().into();
    api.admission().admit_connection(&request, target, "PodExecOptions", options_json).await?;
    let upgrade = Upgrade::from_request(
        request,
        &Protocols { operation: "exec", websocket: WEBSOCKET_PROTOCOLS, spdy: SPDY_PROTOCOLS },
    )?;
    let shutdown = api.shutdown_token().clone();
    let api = api.clone();
    // Start the session after the handshake: clients treat an earlier error as missing WebSocket support.
    let session = async move { api.nodes().node(&container.node)?.exec(&container, options).await };
    Ok(streaming::command(upgrade, streams, session, shutdown))
}

pub(crate) async fn attach(
    api: &ApiServer,
    request: Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    api.authorizer().authorize_stream(&request.user, target).await?;
    let streams = stream_options(&request.query)?;
    let container = running_container(api, &request, target).await?;
    api.admission()
        .admit_connection(&request, target, "PodAttachOptions", admission_options(streams, &container))
        .await?;
    let upgrade = Upgrade::from_request(
        request,
        &Protocols { operation: "attach", websocket: WEBSOCKET_PROTOCOLS, spdy: SPDY_PROTOCOLS },
    )?;
    let shutdown = api.shutdown_token().clone();
    let api = api.clone();
    let session = async move { api.nodes().node(&container.node)?.attach(&container, streams).await };
    Ok(streaming::command(upgrade, streams, session, shutdown))
}

/// Returns the options object that is sent to admission webhooks.
fn admission_options(streams: StreamOptions, container: &ContainerRef) -> Value {
    let StreamOptions { stdin, stdout, stderr, tty } = streams;
    let mut options = json!({"container": container.container});
    for (name, _) in
        [("stdin", stdin), ("stdout", stdout), ("stderr", stderr), ("tty", tty)].iter().filter(|o| o.1)
    {
        options[*name] = true.into();
    }
    options
}

/// Resolves the requested container. Fails if the pod is not scheduled.
async fn running_container(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ContainerRef, Status> {
    let pod: Value = codec::decode(&api.storage().read(target).await?)?;
    let container = container::choose(&pod, request.query.get("container"))?;
    container::require_scheduled(container)
}

/// Reads `core/v1.PodExecOptions` (upstream: `ValidatePodExecOptions` and its defaults).
fn exec_options(query: &Query) -> Result<ExecOptions, Status> {
    let command: Vec<String> = query.all("command").map(str::to_owned).collect();
    if command.is_empty() {
        return Err(Status::bad_request("command: Required value: name the command to run"));
    }
    Ok(ExecOptions { command, streams: stream_options(query)? })
}

/// Reads `core/v1.PodAttachOptions` (upstream: `remotecommand.NewOptions`).
fn stream_options(query: &Query) -> Result<StreamOptions, Status> {
    let flag = |name| query.flag(name);
    let options = StreamOptions {
        stdin: flag("stdin"),
        stdout: flag("stdout"),
        stderr: flag("stderr"),
        tty: flag("tty"),
    };
    if !(options.stdin || options.stdout || options.stderr) {
        return Err(Status::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }
    // A TTY merges stderr into stdout.
    Ok(StreamOptions { stderr: options.stderr && !options.tty, ..options })
}
