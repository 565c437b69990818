//! Connects the metrics of this process's components to the API server that exposes them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use apiserver::metrics::{MetricsSource, Usage, UsageSample};
use cluster::kubelet::process_metrics;
use futures::future::BoxFuture;
use informers::Informers;
use serde_json::Value;

use crate::node_link::NodeLink;

/// The components that produce metrics.
pub(crate) struct Metrics {
    /// The controllers' caches. Weak to avoid a cycle: they reference the API server, which owns this struct.
    pub(crate) informers: Weak<Informers>,
    /// Controller metrics.
    pub(crate) controllers: Arc<controllers::Metrics>,
    /// DNS metrics, if this process serves DNS.
    pub(crate) dns: Option<Arc<dns::Metrics>>,
    /// Metrics of the local node.
    pub(crate) node: Option<NodeMetrics>,
}

/// The metrics of a node and its pods.
pub(crate) struct NodeMetrics(pub(crate) NodeLink);

impl MetricsSource for Metrics {
    fn text(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let informers = self.informers.upgrade();
            let mut text = informers.map_or_else(String::new, |informers| {
                let world = informers.snapshot();
                self.controllers.encode(&world)
                    + &alerts::encode_metrics(&world)
                    + &storage_controller::encode_metrics(&world, jiff::Timestamp::now())
            });
            text.extend(self.dns.iter().map(|dns| dns.encode()));
            match &self.node {
                Some(node) => text + &node.text().await,
                None => text + &process_metrics(None),
            }
        })
    }

    fn nodes(&self) -> BoxFuture<'_, BTreeMap<String, UsageSample>> {
        Box::pin(async move {
            match &self.node {
                Some(node) => node.nodes().await,
                None => BTreeMap::new(),
            }
        })
    }

    fn pods(&self) -> BoxFuture<'_, BTreeMap<(String, String), UsageSample>> {
        Box::pin(async move {
            match &self.node {
                Some(node) => node.pods().await,
                None => BTreeMap::new(),
            }
        })
    }

    fn summary<'a>(&'a self, node: &'a str, with_disk: bool) -> BoxFuture<'a, Option<Value>> {
        Box::pin(async move { self.node.as_ref()?.summary(node, with_disk).await })
    }
}

impl MetricsSource for NodeMetrics {
    fn text(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            match self.0.get() {
                Some(node) => node.metrics().await + &process_metrics(Some(&node)),
                None => String::new(),
            }
        })
    }

    fn nodes(&self) -> BoxFuture<'_, BTreeMap<String, UsageSample>> {
        Box::pin(async move {
            match self.0.get() {
                Some(node) => [(node.name().to_owned(), convert_usage(node.usage().await))].into(),
                None => BTreeMap::new(),
            }
        })
    }

    fn pods(&self) -> BoxFuture<'_, BTreeMap<(String, String), UsageSample>> {
        Box::pin(async move {
            let Some(node) = self.0.get() else { return BTreeMap::new() };
            node.pods_usage().await.into_iter().map(|(pod, sample)| (pod, convert_usage(sample))).collect()
        })
    }

    fn summary<'a>(&'a self, node: &'a str, with_disk: bool) -> BoxFuture<'a, Option<Value>> {
        Box::pin(async move {
            let local = self.0.get().filter(|local| local.name() == node)?;
            Some(local.summary(with_disk).await)
        })
    }
}

fn convert_usage(sample: node::UsageMetrics) -> UsageSample {
    let node::UsageMetrics { timestamp, window, usage } = sample;
    let usage =
        usage.into_iter().map(|(name, (cpu_nanocores, memory))| (name, Usage { cpu_nanocores, memory }));
    UsageSample { timestamp, window, usage: usage.collect() }
}
