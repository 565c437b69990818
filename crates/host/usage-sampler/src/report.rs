//! The tunnel service through which the leader requests a node's report.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use datadir::Instance;
use explain::measurements::Certificate;
use node::{DiskReport, Node, ProbeRound, ProbeTarget, UsageReport};
use node_rpc::{receive, send};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tunnel::service::{NodeServices, ServiceStream};
use volumes::FsStats;

use crate::certificates;
use crate::clock::ClockReading;

/// The time limit of a request. It also bounds the error of a clock's offset.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Request {
    pub(crate) with_certificates: bool,
    /// The other nodes' endpoints, if the node is to probe the pod network.
    pub(crate) probe_targets: Option<Vec<ProbeTarget>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Report {
    pub(crate) data_dir: String,
    pub(crate) usage: UsageReport,
    pub(crate) certificates: Option<BTreeMap<String, Certificate>>,
    pub(crate) clock: ClockReading,
    pub(crate) probes: Option<ProbeRound>,
}

/// Responds to one request.
///
/// # Errors
///
/// Fails if the stream breaks.
pub async fn serve(node: Node, mut stream: ServiceStream) -> io::Result<()> {
    let request: Request = timeout(REQUEST_TIMEOUT, receive(&mut stream)).await??;
    let (usage, probes) = tokio::join!(node.usage_report(), node.probe(request.probe_targets));
    let report = Report { probes, ..complete(usage, node.data_dir(), request.with_certificates).await };
    timeout(REQUEST_TIMEOUT, send(&mut stream, &report)).await?
}

/// Requests a node's report.
pub(crate) async fn request(nodes: &dyn NodeServices, node: &str, request: &Request) -> io::Result<Report> {
    let exchange = async {
        let mut stream = nodes.open(node, node_rpc::services::USAGE).await?;
        send(&mut stream, request).await?;
        receive(&mut stream).await
    };
    timeout(REQUEST_TIMEOUT, exchange).await?
}

/// Returns the report of a server that runs no node.
pub(crate) async fn without_node(dir: &Path, with_certificates: bool) -> Report {
    let stats = read(dir.to_owned(), FsStats::for_path).await;
    let disks =
        stats.iter().map(|stats| DiskReport { path: None, device: 0, space: (*stats).into() }).collect();
    complete(
        UsageReport { disks, is_partial: stats.is_none(), ..UsageReport::default() },
        dir,
        with_certificates,
    )
    .await
}

async fn complete(usage: UsageReport, dir: &Path, with_certificates: bool) -> Report {
    let mut certificates = None;
    if with_certificates {
        certificates =
            read(dir.to_owned(), |dir| Some(certificates::of_instance(&Instance::find(dir).ok()?))).await;
    }
    Report {
        data_dir: dir.display().to_string(),
        usage,
        certificates,
        clock: ClockReading::now(),
        probes: None,
    }
}

/// Reads from the data directory, unless an earlier read still hangs.
async fn read<T: Send + 'static>(dir: PathBuf, work: fn(&Path) -> Option<T>) -> Option<T> {
    static READER: Semaphore = Semaphore::const_new(1);
    let permit = READER.try_acquire().ok()?;
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work(&dir)
    });
    timeout(READ_TIMEOUT, task).await.ok()?.ok()?
}
