//! Requests to servers as fencing witnesses ([`plan_core::fencing`]). They work without a leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, ready};
use futures::stream::{BoxStream, FuturesUnordered, StreamExt};
use http::Method;
use jiff::SignedDuration;
use kube::Client;
use plan_core::World;
use plan_core::fencing::witnesses::WitnessReport;
use plan_core::nodes::{SERVER, WITNESS};
use plan_core::objects::annotation;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use crate::send_json;

type Reports = BoxStream<'static, WitnessReport>;
type Connect = dyn Fn(String, bool) -> BoxFuture<'static, Option<Client>> + Send + Sync;

/// A client of all witnesses. Cheap to clone.
#[derive(Clone)]
pub struct Witnesses(Arc<Connect>);

impl Witnesses {
    /// Uses `connect` to create a client for the witness at an address. Its second argument is whether that node
    /// also serves the API.
    pub fn new(
        connect: impl Fn(String, bool) -> BoxFuture<'static, Option<Client>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(connect))
    }

    /// Records a contact of `node` with the servers `names`. Yields the responses that arrive within `limit`.
    pub fn contact(&self, world: &World, names: &BTreeSet<String>, node: &str, limit: Duration) -> Reports {
        self.send(&Method::POST, world, names, node, limit)
    }

    /// Queries the servers `names` for the last contact of `node`. Yields the responses that arrive within `limit`.
    pub fn query(&self, world: &World, names: &BTreeSet<String>, node: &str, limit: Duration) -> Reports {
        self.send(&Method::GET, world, names, node, limit)
    }

    /// Has the servers `names` stop backing `node` for a few seconds.
    pub fn withhold(&self, world: &World, names: &BTreeSet<String>, node: &str, limit: Duration) -> Reports {
        self.send(&Method::DELETE, world, names, node, limit)
    }

    fn send(
        &self,
        method: &Method,
        world: &World,
        names: &BTreeSet<String>,
        node: &str,
        limit: Duration,
    ) -> Reports {
        let started = Instant::now();
        let addresses = names.iter().filter_map(|name| {
            let meta = &world.nodes.get("", name)?.metadata;
            let server = annotation(meta, SERVER);
            Some((server.or_else(|| annotation(meta, WITNESS))?, server.is_some()))
        });
        let requests = addresses.map(|(address, is_server)| {
            let (client, method, path) =
                ((self.0)(address.to_owned(), is_server), method.clone(), format!("/contacts/{node}"));
            timeout(limit, async move {
                let response = send_json(&client.await?, method, &path, &Value::Null).await.ok()?;
                Some(WitnessReport {
                    // Another server may have the address by now.
                    witness: response["witness"].as_str()?.to_owned(),
                    silence: SignedDuration::from_millis(response["silenceMillis"].as_i64()?),
                    contact_age: response["contactAgeMillis"].as_i64().map(SignedDuration::from_millis),
                    latency: started.elapsed().try_into().ok()?,
                })
            })
        });
        requests.collect::<FuturesUnordered<_>>().filter_map(|report| ready(report.ok().flatten())).boxed()
    }
}
