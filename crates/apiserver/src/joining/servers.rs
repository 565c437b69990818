//! Several servers of one state: which there are, and how another one comes in.
//!
//! A server is a Node with an annotation that says where its API is ([`SERVER`]): whoever deletes the Node has removed
//! the server. Who asks to come in shows a bootstrap token whose group may `POST /servers`; what it is given, the
//! program says that holds the keys ([`Admission`]).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use futures::StreamExt;
use futures::future::BoxFuture;
use http::{Method, StatusCode};
use planner::nodes::{CONTROL_PLANE, JOINED, LEADER, LEADER_ROLE, SERVER, VOTER};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::api::{ApiServer, Request};
use crate::connections::drain::OpenConnections;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::objects::codec;
use crate::objects::ownership::Author;
use crate::objects::rest::UpdateScope;
use crate::objects::storage::Update;

/// One of the servers of a state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    /// Its node's name.
    pub name: String,
    /// Where its API is.
    pub address: SocketAddr,
    /// Whether its machine was heard of lately.
    pub is_ready: bool,
}

impl Server {
    fn from_node(node: &Value) -> Option<Self> {
        let address = node.annotation(SERVER)?.parse().ok()?;
        let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
        let is_ready =
            conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        Some(Self { name: node.name().to_owned(), address, is_ready })
    }
}

/// Decides whether another server may come in, and what it is given then.
pub trait Admission: Send + Sync {
    /// The answer for a server that says of itself what `body` has.
    ///
    /// # Errors
    /// With the sentence that the person reads who wants it in.
    fn admit<'a>(&'a self, api: &'a ApiServer, body: Value) -> BoxFuture<'a, Result<Value, Status>>;

    /// The answer to what is asked of all servers together, at `/servers/TASK`. Only those may ask who may do anything.
    ///
    /// # Errors
    /// With the sentence that the person reads who asks.
    fn run_task<'a>(&'a self, task: &'a str, body: Value) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async move {
            let _ = (task, body);
            Err(Status::no_such_path())
        })
    }
}

/// What a server that may be one of several has besides.
#[derive(Default)]
pub(crate) struct HaState {
    admission: OnceLock<Arc<dyn Admission>>,
    /// Ends all connections at once.
    pub(crate) abort: CancellationToken,
    /// Lets another server drain a connection that it forwards to this one.
    pub(crate) connections: OpenConnections,
}

/// `POST /servers`: another server wants to come in; `POST /servers/TASK`: something is asked of all.
pub(crate) async fn admit(
    api: &ApiServer,
    request: Request,
    task: Option<&str>,
) -> Result<ApiResponse, Status> {
    if request.method != Method::POST {
        return Err(Status::method_not_allowed());
    }
    let admission = api.ha_state().admission.get().ok_or_else(Status::no_such_path)?;
    let body = serde_json::from_slice::<Value>(&request.body);
    let body = body.map_err(|error| Status::bad_request(format!("this is no JSON: {error}")))?;
    let response = match task {
        Some(ApiServer::DRAIN_TASK) => drain(api, &body).await?,
        Some(task) => admission.run_task(task, body).await?,
        None => admission.admit(api, body).await?,
    };
    Ok(respond::json_value(StatusCode::OK, &response))
}

async fn drain(api: &ApiServer, body: &Value) -> Result<Value, Status> {
    let peer = &body["peer"];
    let invalid = || Status::bad_request(format!("peer is {peer}: it must be an IP address and a port"));
    let peer = peer.as_str().and_then(|peer| peer.parse().ok()).ok_or_else(invalid)?;
    api.ha_state().connections.drain(peer).await;
    Ok(json!({}))
}

impl ApiServer {
    /// `POST /servers/drain` with `{"peer": "IP:PORT"}` drains the connection from that address, and responds when
    /// every request on it has a response. A stopping server calls it for each connection that it forwards.
    pub const DRAIN_TASK: &str = "drain";

    /// Who lets other servers in. The first to say so stays.
    pub fn set_server_admission(&self, admission: Arc<dyn Admission>) {
        let _ = self.ha_state().admission.set(admission);
    }

    /// Answers nobody any more: all connections end, in the middle of a word if need be.
    pub fn abort_connections(&self) {
        self.ha_state().abort.cancel();
        self.end_streams();
    }

    /// Makes a node one of the servers; its object is made if it is missing. Answers with the object's uid.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn enrol_server(&self, server: &Server) -> Result<String, Status> {
        let Server { name, address, .. } = server;
        let node = json!({"apiVersion": "v1", "kind": "Node", "spec": {}, "metadata": {"name": name,
            "labels": {"kubernetes.io/hostname": name, CONTROL_PLANE: ""},
            "annotations": {SERVER: address.to_string(), JOINED: "server"}}});
        let change = |old: &Value| {
            let mut new = old.clone();
            new["metadata"]["labels"][CONTROL_PLANE] = "".into();
            new["metadata"]["annotations"][SERVER] = address.to_string().into();
            if new.annotation(JOINED).is_none() {
                new["metadata"]["annotations"][JOINED] = "server".into();
            }
            new
        };
        self.upsert_system_object(node, change).await?;
        Ok(codec::decode(&self.read(&node_target(name)).await?)?.uid().to_owned())
    }

    /// Says which server leads, where the state is (`planner::nodes::LEADER`), and who has a vote there
    /// (`planner::nodes::VOTER`), if that is known.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn publish_leader(
        &self,
        leader: &str,
        store_location: &str,
        voters: Option<&BTreeSet<String>>,
    ) -> Result<(), Status> {
        let mut servers = self.peers().await?;
        // There is one at any time, for whoever looks meanwhile.
        servers.sort_by_key(|server| server.name != leader);
        for Server { name, .. } in servers {
            let is_leader = name == leader;
            let is_voter = voters.map(|voters| voters.contains(&name));
            let change = |meta: &mut Value| {
                set_metadata_entry(meta, "annotations", LEADER, is_leader.then_some(store_location));
                set_metadata_entry(meta, "labels", LEADER_ROLE, is_leader.then_some(""));
                if let Some(is_voter) = is_voter {
                    set_metadata_entry(meta, "annotations", VOTER, is_voter.then_some("true"));
                }
            };
            self.change_node(&name, change).await?;
        }
        Ok(())
    }

    /// Says where the API of a node is now.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn publish_address(&self, name: &str, address: SocketAddr) -> Result<(), Status> {
        self.annotate_node(name, SERVER, Some(&address.to_string())).await
    }

    /// The last server is no machine among others any more: nobody can remove it.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn retire_server(&self, name: &str) -> Result<(), Status> {
        let change = |meta: &mut Value| {
            [LEADER, JOINED, VOTER]
                .into_iter()
                .for_each(|key| set_metadata_entry(meta, "annotations", key, None));
            set_metadata_entry(meta, "labels", LEADER_ROLE, None);
        };
        self.change_node(name, change).await
    }

    /// Gives a node an annotation, or takes it away.
    async fn annotate_node(&self, name: &str, key: &str, value: Option<&str>) -> Result<(), Status> {
        self.change_node(name, |meta| set_metadata_entry(meta, "annotations", key, value)).await
    }

    /// Changes the metadata of a node. One that is gone needs no change.
    async fn change_node(&self, name: &str, change: impl Fn(&mut Value) + Send + Sync) -> Result<(), Status> {
        let change = |old: &Value, _: &mut Vec<String>| {
            let mut new = old.clone();
            change(&mut new["metadata"]);
            Ok(new)
        };
        let (target, author, warnings) = (node_target(name), &Author::Server, &mut Vec::new());
        let update = Update { target: &target, scope: UpdateScope::Main, dry_run: false, author, warnings };
        match self.update(update, change).await {
            Err(status) if status.reason != "NotFound" => Err(status),
            _ => Ok(()),
        }
    }

    /// The servers that there are, by name.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn peers(&self) -> Result<Vec<Server>, Status> {
        let nodes = self.list_objects(&registry::storage_prefix(&registry::NODE)).await?;
        let mut servers: Vec<Server> = nodes.iter().filter_map(|node| Server::from_node(node)).collect();
        servers.sort();
        Ok(servers)
    }

    /// Waits until something has changed about a node since `revision`.
    pub async fn node_changed(&self, revision: store::Revision) {
        if let Ok(mut changes) = self.store().watch(&registry::storage_prefix(&registry::NODE), revision) {
            changes.next().await;
        }
    }

    /// The newest revision of the state.
    pub fn revision(&self) -> store::Revision {
        self.store().revision()
    }
}

/// Puts a value into a map of the metadata, or takes it away.
fn set_metadata_entry(meta: &mut Value, map: &str, key: &str, value: Option<&str>) {
    match (meta[map].as_object_mut(), value) {
        (Some(entries), Some(value)) => drop(entries.insert(key.to_owned(), value.into())),
        (Some(entries), None) => drop(entries.remove(key)),
        (None, Some(value)) => meta[map] = json!({key: value}),
        (None, None) => {}
    }
}

fn node_target(name: &str) -> Target {
    Target { kind: &registry::NODE, namespace: String::new(), name: name.to_owned(), subresource: None }
}
