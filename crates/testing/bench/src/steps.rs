//! Pod startup timings as observed through a watch.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, Result};
use futures::TryStreamExt;
use kube::Client;
use kube::core::WatchEvent;
use tokio::task::JoinHandle;

use crate::partial_pod::{PartialPod, watch_pods};
use crate::report::{Goal, Report, Unit};

/// The times at which a pod was created, bound to a node and Ready.
type PodTimeline = [Option<Instant>; 3];

/// Records the time at which each pod of a StatefulSet reaches each startup step.
pub(crate) struct StartupSteps {
    watching: JoinHandle<Result<Vec<PodTimeline>>>,
}

impl StartupSteps {
    /// Starts watching the pods of a workload from [`crate::workloads`]. Call before any of them exist.
    pub(crate) async fn watch(client: &Client, replicas: i32) -> Result<Self> {
        let mut events = watch_pods(client, "labelSelector=app%3Db").await?;
        let expected = usize::try_from(replicas)?;
        let watching = async move {
            let mut pods: BTreeMap<usize, PodTimeline> = BTreeMap::new();
            while let Some(event) = events.try_next().await? {
                let (WatchEvent::Added(pod) | WatchEvent::Modified(pod)) = event else { continue };
                let Some(ordinal) = ordinal(&pod) else { continue };
                let reached = [true, pod.spec.node_name.is_some(), pod.status.is_ready()];
                for (timestamp, _) in pods
                    .entry(ordinal)
                    .or_default()
                    .iter_mut()
                    .zip(reached)
                    .filter(|(_, is_reached)| *is_reached)
                {
                    timestamp.get_or_insert_with(Instant::now);
                }
                if pods.len() == expected && pods.values().all(|steps| steps[2].is_some()) {
                    break;
                }
            }
            Ok(pods.into_values().collect())
        };
        Ok(Self { watching: tokio::spawn(watching) })
    }

    /// Waits until all pods are Ready and records the median of each step. `label` prefixes the rows; `ready_goal` is
    /// the goal from bound to Ready.
    pub(crate) async fn finish(self, label: &str, ready_goal: Goal, report: &mut Report) -> Result<()> {
        let pods = self.watching.await??;
        let steps: [(&str, Goal, Vec<f64>); 3] = [
            (
                "it is made → it is bound to a node",
                Goal::NONE,
                pods.iter().filter_map(|timestamp| seconds_between(timestamp[0], timestamp[1])).collect(),
            ),
            (
                "it is bound → it is Ready",
                ready_goal,
                pods.iter().filter_map(|timestamp| seconds_between(timestamp[1], timestamp[2])).collect(),
            ),
            (
                "it is Ready → the next one is made",
                Goal::NONE,
                pods.windows(2).filter_map(|pair| seconds_between(pair[0][2], pair[1][0])).collect(),
            ),
        ];
        for (step, goal, mut times) in steps {
            times.sort_by(f64::total_cmp);
            let median = times.get(times.len() / 2).context("no pod was seen")?;
            let row = report.row(format!("  {label}: {step}"), Unit::Milliseconds, goal);
            report.add(row, median * 1e3);
        }
        Ok(())
    }
}

fn seconds_between(from: Option<Instant>, to: Option<Instant>) -> Option<f64> {
    from.zip(to).map(|(from, to)| to.saturating_duration_since(from).as_secs_f64())
}

fn ordinal(pod: &PartialPod) -> Option<usize> {
    pod.metadata.name.rsplit_once('-')?.1.parse().ok()
}
