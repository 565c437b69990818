//! Serves `risks` from the leader's cache, so that a namespace's users need no access to Nodes and PVs.

use std::sync::Weak;
use std::time::Duration;

use apimachinery::status::Status;
use apiserver::history::{HistoryQuery, HistorySource};
use informers::Informers;
use risks::{Loss, Scope};

/// The time for which a request waits for the cache of a new leader.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// The reference is weak, because the informers' client refers to the API server.
pub(super) struct RiskReports(pub(super) Weak<Informers>);

impl HistorySource for RiskReports {
    fn read(&self, query: &HistoryQuery) -> Result<Vec<u8>, Status> {
        let informers =
            self.0.upgrade().ok_or_else(|| Status::internal("the server is no longer the leader"))?;
        let synced = tokio::time::timeout(SYNC_TIMEOUT, informers.synced());
        if tokio::runtime::Handle::current().block_on(synced).is_err() {
            return Err(Status::internal("the leader is still loading the cluster's state: try again"));
        }
        let world = informers.snapshot();
        let scope = Scope { namespace: &query.namespace, kind: &query.kind, name: &query.name };
        let option = |key: &str| query.options.get(key).map(String::as_str);
        let report = match (option("lose"), option("drain")) {
            _ if option("backups") == Some("true") => risks::backup_states(&world, scope, query.now),
            (None, None) => risks::survey(&world, scope, query.now),
            (Some(loss), None) => {
                let loss = Loss::parse(&world, loss).map_err(Status::bad_request)?;
                risks::predict(&world, &[loss], scope, query.now)
            }
            (None, Some(node)) if world.nodes.get("", node).is_none() => {
                return Err(Status::not_found("nodes", node));
            }
            (None, Some(node)) => risks::worsened_by_drain(
                &world,
                node,
                option("leaveVolumes") == Some("true"),
                scope,
                query.now,
            ),
            (Some(_), Some(_)) => {
                return Err(Status::bad_request("lose cannot be combined with drain: remove one"));
            }
        };
        serde_json::to_vec(&report).map_err(Status::internal)
    }
}
