//! Changes the number of a generated database's members while a client writes.

use crate::examples::Writer;
use crate::harness::{Stead, until};

/// A database, and a client that writes to it.
pub(super) struct Scaling<'a> {
    pub(super) stead: &'a Stead,
    pub(super) writer: &'a Writer<'a>,
    pub(super) app: &'a str,
    pub(super) name: &'a str,
}

impl Scaling<'_> {
    /// Adds members, and checks that no write fails. At first no node accepts them, and `meanwhile` runs.
    pub(super) fn grow(&self, replicas: usize, meanwhile: impl FnOnce()) {
        let pending = format!("pod/{}-{}", self.name, replicas - 1);
        self.assert_no_failures(|| {
            self.stead.run("cordon -l kubernetes.io/hostname");
            self.stead.run(&format!("{} --wait=false", self.command(replicas)));
            self.stead.wait("create", &pending);
            self.stead.wait("condition=PodScheduled=false", &pending);
        });
        meanwhile();
        self.assert_no_failures(|| {
            self.stead.run("uncordon -l kubernetes.io/hostname");
            self.scale(replicas);
        });
    }

    /// Removes members, and returns the number of failed writes.
    pub(super) fn shrink(&self, replicas: usize) -> usize {
        self.failures_during(|| self.scale(replicas))
    }

    fn command(&self, replicas: usize) -> String {
        format!("new {} {} --replicas {replicas} --apply", self.app, self.name)
    }

    /// Also checks that the first member, which always remains, does not restart.
    fn scale(&self, replicas: usize) {
        let first = || self.stead.field(&format!("pod/{}-0", self.name), ".metadata.uid");
        let before = first();
        self.stead.run(&self.command(replicas));
        until("the set has no other pods", || {
            self.stead.field(&format!("sts/{}", self.name), ".status.replicas") == replicas.to_string()
        });
        assert_eq!(first(), before, "scaling has restarted a member");
    }

    #[track_caller]
    fn assert_no_failures(&self, action: impl FnOnce()) {
        assert_eq!(self.failures_during(action), 0, "writes to {} have failed", self.app);
    }

    fn failures_during(&self, action: impl FnOnce()) -> usize {
        let wait_for_writes = || self.writer.wait_for_ack_after(self.writer.wait_for_ack_after(0) + 3);
        wait_for_writes();
        let before = self.writer.failed_attempts();
        action();
        wait_for_writes();
        let failures = self.writer.failed_attempts() - before;
        println!(
            "measured: {failures} failed writes; longest pause so far {:.1?}",
            self.writer.longest_ack_gap()
        );
        failures
    }
}
