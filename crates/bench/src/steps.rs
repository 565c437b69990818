//! When pods were how far, as a watch told it.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, Result};
use futures::TryStreamExt;
use kube::Client;
use kube::core::WatchEvent;
use tokio::task::JoinHandle;

use crate::report::{Goal, Report, Unit};
use crate::seen::{Seen, watch_pods};

/// A pod's way: it is made, it is bound to a node, it runs and is Ready.
type Way = [Option<Instant>; 3];

/// Notes when a watch tells of the steps of each pod of a set.
pub(crate) struct Steps {
    watching: JoinHandle<Result<Vec<Way>>>,
}

impl Steps {
    /// Begins to watch for the pods of a set of [`crate::shapes`], of which there are none yet.
    pub(crate) async fn watch(client: &Client, replicas: i32) -> Result<Self> {
        let mut events = watch_pods(client, "labelSelector=app%3Db").await?;
        let wanted = usize::try_from(replicas)?;
        let watching = async move {
            let mut pods: BTreeMap<usize, Way> = BTreeMap::new();
            while let Some(event) = events.try_next().await? {
                let (WatchEvent::Added(pod) | WatchEvent::Modified(pod)) = event else { continue };
                let Some(ordinal) = ordinal(&pod) else { continue };
                let reached = [true, pod.spec.node_name.is_some(), pod.status.is_ready()];
                for (at, _) in pods.entry(ordinal).or_default().iter_mut().zip(reached).filter(|(_, is)| *is)
                {
                    at.get_or_insert_with(Instant::now);
                }
                if pods.len() == wanted && pods.values().all(|steps| steps[2].is_some()) {
                    break;
                }
            }
            Ok(pods.into_values().collect())
        };
        Ok(Self { watching: tokio::spawn(watching) })
    }

    /// The median of each step, once all pods have taken all of them. `whose` names them; `start` is the goal
    /// from bound to Ready.
    pub(crate) async fn finish(self, whose: &str, start: Goal, report: &mut Report) -> Result<()> {
        let pods = self.watching.await??;
        let steps: [(&str, Goal, Vec<f64>); 3] = [
            (
                "it is made → it is bound to a node",
                Goal::NONE,
                pods.iter().filter_map(|at| between(at[0], at[1])).collect(),
            ),
            (
                "it is bound → it is Ready",
                start,
                pods.iter().filter_map(|at| between(at[1], at[2])).collect(),
            ),
            (
                "it is Ready → the next one is made",
                Goal::NONE,
                pods.windows(2).filter_map(|two| between(two[0][2], two[1][0])).collect(),
            ),
        ];
        for (step, goal, mut times) in steps {
            times.sort_by(f64::total_cmp);
            let median = times.get(times.len() / 2).context("no pod was seen")?;
            let row = report.row(format!("  {whose}: {step}"), Unit::Milliseconds, goal);
            report.add(row, median * 1e3);
        }
        Ok(())
    }
}

fn between(from: Option<Instant>, to: Option<Instant>) -> Option<f64> {
    from.zip(to).map(|(from, to)| to.saturating_duration_since(from).as_secs_f64())
}

fn ordinal(pod: &Seen) -> Option<usize> {
    pod.metadata.name.rsplit_once('-')?.1.parse().ok()
}
