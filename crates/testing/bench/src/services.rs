//! Measures the CPU cost per Service, which should not grow with their number.

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, Client};
use serde_json::json;

use crate::SETTLE_DELAY;
use crate::daemon::Daemon;
use crate::report::{Goal, Report, Unit};
use crate::stateful_sets::StatefulSetRun;
use crate::usage::Usage;
use crate::workloads::Workload;

/// The number of Services per batch.
const SERVICES: usize = 1000;

/// Sequentially creates two batches of 1,000 Services that select one pod.
pub(crate) async fn measure(daemon: &Daemon, runs: u32, report: &mut Report) -> Result<()> {
    let goal = Goal::target(0.5);
    let rows = [
        report.row(format!("{SERVICES} Services in front of a pod: stead's CPU"), Unit::Seconds, goal),
        report.row(format!("  {SERVICES} more of them"), Unit::Seconds, Goal::NONE),
    ];
    let client = daemon.client().await?;
    for run in 1..=runs {
        eprintln!("Services, {run} of {runs}");
        let namespace = format!("services-{run}");
        let set = StatefulSetRun::create(&client, &namespace, &Workload::minimal(1, false)).await?;
        for (batch, row) in rows.into_iter().enumerate() {
            let before = Usage::sample(&[daemon.pid()?])?;
            create(&client, &namespace, batch).await?;
            // The kernel's rules are updated after the responses, and no event signals completion.
            tokio::time::sleep(SETTLE_DELAY).await;
            report.add(row, (Usage::sample(&[daemon.pid()?])?.cpu - before.cpu).as_secs_f64());
            let slices: Api<EndpointSlice> = Api::namespaced(client.clone(), &namespace);
            let slice_count = slices.list_metadata(&ListParams::default()).await?.items.len();
            ensure!(
                slice_count >= (batch + 1) * SERVICES,
                "only {slice_count} Services have endpoints after {SETTLE_DELAY:?}"
            );
        }
        let services: Api<Service> = Api::namespaced(client.clone(), &namespace);
        services.delete_collection(&DeleteParams::default(), &ListParams::default()).await?;
        set.remove().await?;
    }
    Ok(())
}

/// Creates one batch of Services.
async fn create(client: &Client, namespace: &str, batch: usize) -> Result<()> {
    let services: Api<Service> = Api::namespaced(client.clone(), namespace);
    for number in 0..SERVICES {
        let service = serde_json::from_value(json!({
            "metadata": {"name": format!("s-{batch}-{number}")},
            "spec": {"selector": {"app": "b"}, "ports": [{"port": 80}]},
        }))?;
        services.create(&PostParams::default(), &service).await?;
    }
    Ok(())
}
