//! The client that writes during one case.

use std::sync::Arc;

use super::cluster::Cluster;
use crate::examples::logs::Logs;
use crate::harness::poll;

/// A pod that uses a new number for every attempt, so that a retry cannot hide a lost write.
pub(super) struct Workload {
    logs: Arc<Logs>,
    uid: String,
}

impl Workload {
    pub(super) fn start(cluster: &Cluster<'_>, case: usize) -> Self {
        let (functions, write, first) =
            (&cluster.entry.functions, &cluster.entry.write, (case + 1) * 100_000);
        let script = format!(
            "{functions}\nwrite_once() {{\n{write}\n}}\ntrap exit TERM\nn={first}\nwhile :; do n=$((n + 1))\n\
             if write_once >/dev/null; then echo acknowledged $n; sleep 0.1; else sleep 0.5; fi; done"
        );
        cluster.start_client("writer", &script);
        Self { logs: Arc::clone(&cluster.logs), uid: cluster.uid("writer") }
    }

    fn acknowledged(&self) -> Vec<u64> {
        let logs = self.logs.of_pod(&self.uid);
        let lines = logs.iter().flat_map(|(_, text)| text.lines());
        lines.filter_map(|line| line.strip_prefix("acknowledged ")?.parse().ok()).collect()
    }

    /// Waits for several more acknowledgements, and returns all so far.
    pub(super) fn wait_for_writes(&self) -> Vec<u64> {
        let target = self.acknowledged().len() + 5;
        poll(|| Some(self.acknowledged()).filter(|all| all.len() >= target).ok_or("writes fail".to_owned()))
    }

    /// Stops writing, and returns the acknowledged numbers.
    pub(super) fn finish(self, cluster: &Cluster<'_>) -> Vec<u64> {
        cluster.stead.run("delete pod writer");
        self.acknowledged()
    }
}
