//! One file per verb.

mod alerts;
mod api_resources;
mod api_versions;
pub(crate) mod apply;
mod attach;
mod auth;
mod autoscale;
mod cluster_info;
pub(crate) mod completion;
mod connect;
mod cp;
mod create;
mod debug;
mod delete;
mod describe;
mod edit;
mod events;
mod exec;
mod explain;
mod get;
mod label;
mod logs;
#[cfg(target_os = "linux")]
mod moving;
mod new;
pub(crate) mod node;
mod patch;
mod port_forward;
mod proxy;
pub(crate) mod risks;
mod rollout;
mod run;
mod scale;
mod set;
pub mod status;
mod timeline;
mod top;
mod ui;
mod user;
pub(crate) mod version;
mod wait;
mod why;

use crate::data::{Env, backup, volume};
use crate::error::Error;
use crate::session::Session;

/// kubectl's verbs.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    /// Show objects
    Get(get::Get),
    /// Show objects in detail, with their events
    Describe(describe::Describe),
    /// Create or update objects from manifests
    Apply(apply::Apply),
    /// Create objects from manifests or flags
    Create(create::Create),
    /// Delete objects
    Delete(delete::Delete),
    /// Change an object in an editor
    Edit(edit::Edit),
    /// Change an object with a patch
    Patch(patch::Patch),
    /// Set or remove labels
    Label(label::Label),
    /// Set or remove annotations
    Annotate(label::Label),
    /// Set the number of replicas
    Scale(scale::Scale),
    /// Scale a workload automatically by CPU or memory usage
    Autoscale(autoscale::Autoscale),
    /// Set the images of containers
    #[command(subcommand)]
    Set(set::Set),
    /// Follow and control rollouts
    #[command(subcommand)]
    Rollout(rollout::Rollout),
    /// Print the logs of a container
    Logs(logs::Logs),
    /// Run a command in a container
    Exec(exec::Exec),
    /// Run an image in a new pod
    Run(run::Run),
    /// Add a debug container to a running pod
    Debug(debug::Debug),
    /// Attach to a running container
    Attach(attach::Attach),
    /// Copy files to and from containers
    Cp(cp::Cp),
    /// Forward local ports to a pod
    PortForward(port_forward::PortForward),
    /// Serve the API on a local port, without authentication
    Proxy(proxy::Proxy),
    /// Open the web UI
    Ui(ui::Ui),
    /// Wait until objects meet a condition
    Wait(wait::Wait),
    /// Generate the manifest of a production database or the ingress controller
    New(Box<new::New>),
    /// Open a generated database's client, or print its connection string
    Connect(connect::Connect),
    /// Move a StatefulSet with its data to or from another cluster
    #[cfg(target_os = "linux")]
    Move(moving::Move),
    /// List, snapshot, copy, expand, delete and restore volumes
    Volume(Box<volume::Volume>),
    /// Back up objects and volumes, encrypted, to a directory, S3, SFTP or a REST server, and restore them
    Backup(Box<backup::Backup>),
    /// Set up backups, snapshots and standby copies
    Protect(Box<crate::data::protect::Protect>),
    /// Show what is broken or unprotected, and the next command for each
    Status(status::Status),
    /// Get a workload's data back from a snapshot, a backup or another copy
    Restore(Box<crate::data::restore::Restore>),
    /// Create, refresh and remove copies of an application that developers can be given
    #[command(subcommand)]
    Branch(crate::data::branch::BranchCommand),
    /// Add and remove nodes
    #[command(subcommand)]
    Node(node::Node),
    /// Move the pods of a node to other nodes, together with their volumes
    Drain(node::DrainCommand),
    /// Mark nodes as unschedulable; their pods keep running
    Cordon(node::Cordon),
    /// Mark nodes as schedulable
    Uncordon(node::Cordon),
    /// Give people access to the cluster, and revoke it
    #[command(subcommand)]
    User(user::User),
    /// Explain why an object is not ready, and what to do about it
    Why(why::Why),
    /// Predict what the loss of a node or a disk would cost
    Risks(risks::Risks),
    /// Show firing alerts, and manage their receivers and silences
    Alerts(alerts::Alerts),
    /// Show what happened to an object or a namespace in the last week
    Timeline(timeline::Timeline),
    /// Show the CPU and memory usage of nodes and pods
    Top(top::Top),
    /// Show events
    Events(events::Events),
    /// List the server's API resources
    ApiResources(api_resources::ApiResources),
    /// Show the current user and check permissions
    #[command(subcommand)]
    Auth(auth::Auth),
    /// List the server's API versions
    ApiVersions(api_versions::ApiVersions),
    /// Describe the fields of a kind
    Explain(explain::Explain),
    /// Show the server's address
    ClusterInfo(cluster_info::ClusterInfo),
    /// Show the client and server versions
    Version(version::Version),
    /// Print a completion script for a shell
    Completion(completion::Completion),
}

/// Runs a command. A failure to open the session only affects commands that need one.
pub(crate) async fn run(command: Command, session: Result<Session, Error>) -> Result<(), Error> {
    let (command, session) = match (command, session) {
        (Command::Version(verb), session) => return verb.run(session).await,
        (Command::New(verb), session) => return verb.run(session).await,
        (command, session) => (command, &session?),
    };
    let result = run_verb(command, session).await;
    // Print the results from before a failure too.
    session.flush_results().and(result)
}

fn plain(error: &anyhow::Error) -> Error {
    Error::plain(stead_console::format_error(error))
}

async fn run_verb(command: Command, session: &Session) -> Result<(), Error> {
    match command {
        Command::Get(verb) => verb.run(session).await,
        Command::Describe(verb) => verb.run(session).await,
        Command::Apply(verb) => verb.run(session).await,
        Command::Create(verb) => verb.run(session).await,
        Command::Delete(verb) => verb.run(session).await,
        Command::Edit(verb) => verb.run(session).await,
        Command::Patch(verb) => verb.run(session).await,
        Command::Label(verb) => verb.run(session, label::MetadataField::Labels).await,
        Command::Annotate(verb) => verb.run(session, label::MetadataField::Annotations).await,
        Command::Scale(verb) => verb.run(session).await,
        Command::Autoscale(verb) => verb.run(session).await,
        Command::Set(verb) => verb.run(session).await,
        Command::Rollout(verb) => verb.run(session).await,
        Command::Logs(verb) => verb.run(session).await,
        Command::Exec(verb) => verb.run(session).await,
        Command::Run(verb) => verb.run(session).await,
        Command::Debug(verb) => verb.run(session).await,
        Command::Attach(verb) => verb.run(session).await,
        Command::Cp(verb) => verb.run(session).await,
        Command::PortForward(verb) => verb.run(session).await,
        Command::Proxy(verb) => verb.run(session).await,
        Command::Ui(verb) => verb.run(session).await,
        Command::Wait(verb) => verb.run(session).await,
        Command::Connect(verb) => verb.run(session).await,
        #[cfg(target_os = "linux")]
        Command::Move(verb) => verb.run(session).await,
        Command::Volume(verb) => Box::pin(verb.run(&Env::for_session(session))).await.map_err(|e| plain(&e)),
        Command::Backup(verb) => Box::pin(verb.run(&Env::for_session(session))).await.map_err(|e| plain(&e)),
        Command::Protect(verb) => Box::pin(verb.run(&Env::for_session(session))).await.map_err(|e| plain(&e)),
        Command::Restore(verb) => Box::pin(verb.run(&Env::for_session(session))).await.map_err(|e| plain(&e)),
        Command::Branch(verb) => Box::pin(verb.run(&Env::for_session(session))).await.map_err(|e| plain(&e)),
        Command::Status(verb) => Box::pin(verb.run(session)).await,
        Command::Node(verb) => verb.run(session).await,
        Command::Drain(verb) => verb.run(session).await,
        Command::Cordon(verb) => verb.run(session, true).await,
        Command::Uncordon(verb) => verb.run(session, false).await,
        Command::User(verb) => verb.run(session).await,
        Command::Alerts(verb) => verb.run(session).await,
        Command::Why(verb) => verb.run(session).await,
        Command::Risks(verb) => verb.run(session).await,
        Command::Timeline(verb) => verb.run(session).await,
        Command::Top(verb) => verb.run(session).await,
        Command::Events(verb) => verb.run(session).await,
        Command::ApiResources(verb) => verb.run(session).await,
        Command::Auth(verb) => verb.run(session).await,
        Command::ApiVersions(verb) => verb.run(session).await,
        Command::Explain(verb) => verb.run(session).await,
        Command::ClusterInfo(verb) => verb.run(session).await,
        Command::Version(_) | Command::New(_) | Command::Completion(_) => Ok(()),
    }
}
