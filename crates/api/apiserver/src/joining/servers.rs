//! Control plane membership: listing servers and joining new ones.
//!
//! A server is a Node annotated with its API address ([`SERVER`]), so deleting the Node removes the server. A joining
//! server presents a bootstrap token whose group may `POST /servers`. The binary that holds the keys builds the
//! response ([`Admission`]).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use futures::StreamExt;
use http::{Method, StatusCode};
use plan_core::Object;
use plan_core::fencing::{AUTO_FAILOVER, AUTO_FAILOVER_DEPLOYMENTS};
use plan_core::nodes::{
    CONTROL_PLANE, ETCD_LAGGING, JOINED, LEADER, LEADER_ROLE, SERVER, SILENT, VOTER, WITNESS, WITNESS_ROLE,
};
use plan_core::servers::Handover;
use plan_core::takeover::COMPETING_EPOCHS;
use registry::nodes::node_identity;
use serde_json::{Value, json};

use crate::api::ApiServer;
use crate::api::ha_state::Admission;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::objects::codec;
use crate::objects::ownership::Author;
use crate::objects::rest::UpdateScope;
use crate::writer::Update;

/// A control plane server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    /// The name of the server's Node.
    pub name: String,
    /// The server's API address.
    pub address: SocketAddr,
    /// Whether the server's Node is ready and its host responds.
    pub is_ready: bool,
}

impl Server {
    fn from_node(node: &Value) -> Option<Self> {
        let address = node.annotation(SERVER)?.parse().ok()?;
        let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
        let is_ready = node.annotation(SILENT).is_none()
            && conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        Some(Self { name: node.name().to_owned(), address, is_ready })
    }
}

/// Handles `POST /servers` (a join request) and `POST /servers/TASK` (a control-plane-wide task).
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
    let body =
        body.map_err(|error| Status::bad_request(format!("the request body is not valid JSON: {error}")))?;
    let response = match task {
        Some(ApiServer::DRAIN_TASK) => drain(api, &body).await?,
        Some(ApiServer::WITNESS_TASK) => {
            // The response gives access to etcd, so a node cannot make itself a witness.
            if let Some(node) = node_identity(request.user.subject())
                && (body["name"] != node || api.witness().await?.as_deref() != Some(node))
            {
                return Err(Status::forbidden("nodes", node, "it has not joined with --witness"));
            }
            admission.admit_witness(api, body).await?
        }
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

    /// `POST /servers/witness` joins a witness, and renews its credentials.
    pub const WITNESS_TASK: &str = "witness";

    /// Sets the handler for server join requests. Only the first call has an effect.
    pub fn set_server_admission(&self, admission: Arc<dyn Admission>) {
        let _ = self.ha_state().admission.set(admission);
    }

    /// Stops serving and closes all connections immediately, even mid-response.
    pub fn abort_connections(&self) {
        self.ha_state().abort.cancel();
        self.end_streams();
    }

    /// Registers a node as a server, creating its Node if needed. Returns the Node's UID.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn enrol_server(&self, server: &Server) -> Result<String, Status> {
        let Server { name, address, .. } = server;
        let node = json!({"apiVersion": "v1", "kind": "Node", "spec": {}, "metadata": {"name": name,
            "labels": {"kubernetes.io/hostname": name, CONTROL_PLANE: ""},
            "annotations": {SERVER: address.to_string(), JOINED: "server"}}});
        let change = |old: &Value| {
            let mut new = old.clone();
            new["metadata"]["labels"][CONTROL_PLANE] = "".into();
            new["metadata"]["annotations"][SERVER] = address.to_string().into();
            set_metadata_entry(&mut new["metadata"], "annotations", COMPETING_EPOCHS, None);
            if new.annotation(JOINED).is_none() {
                new["metadata"]["annotations"][JOINED] = "server".into();
            }
            new
        };
        self.upsert_system_object(node, change).await?;
        Ok(codec::decode(&self.storage().read(&node_target(name)).await?)?.uid().to_owned())
    }

    /// Registers an existing node as the witness. `lag` is the value of `plan_core::nodes::ETCD_LAGGING`.
    ///
    /// # Errors
    ///
    /// Fails on a store error, and if the Node is missing or a server.
    pub async fn enrol_witness(
        &self,
        name: &str,
        address: SocketAddr,
        lag: Option<&str>,
    ) -> Result<(), Status> {
        let change = |old: &Value, _: &mut Vec<String>| {
            if old.annotation(SERVER).is_some() {
                return Err(Status::bad_request(format!(
                    "node {name} is a server, and cannot also be a witness"
                )));
            }
            let mut new = old.clone();
            let meta = &mut new["metadata"];
            set_metadata_entry(meta, "labels", WITNESS_ROLE, Some(""));
            set_metadata_entry(meta, "annotations", WITNESS, Some(&address.to_string()));
            set_metadata_entry(meta, "annotations", ETCD_LAGGING, lag);
            let mut taints = old["spec"]["taints"].as_array().cloned().unwrap_or_default();
            if taints.iter().all(|taint| taint["key"] != WITNESS_ROLE) {
                taints.push(json!({"key": WITNESS_ROLE, "effect": "NoSchedule"}));
                new["spec"]["taints"] = taints.into();
            }
            Ok(new)
        };
        let target = node_target(name);
        let author = &Author::Server;
        let warnings = &mut Vec::new();
        let update = Update { target: &target, scope: UpdateScope::Main, dry_run: false, author, warnings };
        self.writer().update(update, change).await.map(drop)
    }

    /// Turns on automatic failover for as long as the named witness votes.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn enable_auto_failover(&self, witness: &str) -> Result<(), Status> {
        self.annotate_node(witness, AUTO_FAILOVER_DEPLOYMENTS, Some("true")).await?;
        self.annotate_node(witness, AUTO_FAILOVER, Some("true")).await
    }

    /// Creates the StorageClass `standby`, unless it exists.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn create_standby_class(&self) -> Result<(), Status> {
        self.upsert_system_object(registry::bootstrap::standby_class(), Value::clone).await
    }

    /// Returns the servers that should give up or take a vote.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn vote_handover(&self) -> Result<Handover, Status> {
        let nodes = self.reader().list_objects(&registry::storage_prefix(&registry::NODE)).await?;
        let servers = nodes.iter().filter(|node| node.annotation(SERVER).is_some());
        let servers = servers.filter_map(|node| match Object::read(("v1", "Node"), Value::clone(node)) {
            Ok(Object::Node(node)) => Some(Arc::unwrap_or_clone(node)),
            _ => None,
        });
        Ok(Handover::from_nodes(&servers.collect::<Vec<_>>()))
    }

    /// Returns the name of the witness, if the cluster has one.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn witness(&self) -> Result<Option<String>, Status> {
        let nodes = self.reader().list_objects(&registry::storage_prefix(&registry::NODE)).await?;
        Ok(nodes.iter().find(|node| node.annotation(WITNESS).is_some()).map(|node| node.name().to_owned()))
    }

    /// Records the leader and the store's location (`plan_core::nodes::LEADER`) on the Nodes, and the voting members
    /// (`plan_core::nodes::VOTER`) if they are known.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn publish_leader(
        &self,
        leader: &str,
        store_location: &str,
        voters: Option<&BTreeSet<String>>,
    ) -> Result<(), Status> {
        let mut names: Vec<String> = self.peers().await?.into_iter().map(|server| server.name).collect();
        names.extend(self.witness().await?);
        // Update the new leader first, so that readers always find one.
        names.sort_by_key(|name| name != leader);
        for name in names {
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

    /// Records a server's current API address on its Node.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn publish_address(&self, name: &str, address: SocketAddr) -> Result<(), Status> {
        self.annotate_node(name, SERVER, Some(&address.to_string())).await
    }

    /// Makes the last remaining server standalone, so that it can no longer be removed.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn retire_server(&self, name: &str) -> Result<(), Status> {
        let change = |meta: &mut Value| {
            [LEADER, JOINED, VOTER]
                .into_iter()
                .for_each(|key| set_metadata_entry(meta, "annotations", key, None));
            set_metadata_entry(meta, "labels", LEADER_ROLE, None);
        };
        self.change_node(name, change).await
    }

    /// Sets or removes an annotation on a Node.
    async fn annotate_node(&self, name: &str, key: &str, value: Option<&str>) -> Result<(), Status> {
        self.change_node(name, |meta| set_metadata_entry(meta, "annotations", key, value)).await
    }

    /// Updates a Node's metadata. A missing Node is ignored.
    async fn change_node(&self, name: &str, change: impl Fn(&mut Value) + Send + Sync) -> Result<(), Status> {
        let change = |old: &Value, _: &mut Vec<String>| {
            let mut new = old.clone();
            change(&mut new["metadata"]);
            Ok(new)
        };
        let target = node_target(name);
        let author = &Author::Server;
        let warnings = &mut Vec::new();
        let update = Update { target: &target, scope: UpdateScope::Main, dry_run: false, author, warnings };
        match self.writer().update(update, change).await {
            Err(status) if status.reason != "NotFound" => Err(status),
            _ => Ok(()),
        }
    }

    /// Returns all servers, sorted by name.
    ///
    /// # Errors
    ///
    /// Fails on a store error.
    pub async fn peers(&self) -> Result<Vec<Server>, Status> {
        let nodes = self.reader().list_objects(&registry::storage_prefix(&registry::NODE)).await?;
        let mut servers: Vec<Server> = nodes.iter().filter_map(|node| Server::from_node(node)).collect();
        servers.sort();
        Ok(servers)
    }

    /// Waits for a change to any Node after `revision`.
    pub async fn node_changed(&self, revision: store::Revision) {
        if let Ok(mut changes) = self.store().watch(&registry::storage_prefix(&registry::NODE), revision) {
            changes.next().await;
        }
    }

    /// Returns the store's latest revision.
    pub fn revision(&self) -> store::Revision {
        self.store().revision()
    }
}

/// Sets or removes a label or annotation.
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
