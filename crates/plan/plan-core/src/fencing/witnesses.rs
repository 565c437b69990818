//! Keeps self-fencing nodes running while the control plane is down. Each server is a *witness*: without a leader or
//! etcd, it records when a node last contacted it.
//!
//! 1. The node names its witnesses in its lease ([`FencePolicy`]).
//! 2. While renewals fail, contact with a majority of them extends its deadline as a renewal does, but only if the
//!    deadline has not passed ([`FenceDeadline`]).
//! 3. The controller marks the lease only if at least half of them had no contact during the same
//!    [`failover_timeout`] without renewals ([`FencePolicy::is_confirmed`]).
//!
//! Every majority includes one of those witnesses. So an extension either began before that period and expired within
//! it, or completed after it, when the deadline had passed.

use std::collections::BTreeSet;
use std::fmt;

use jiff::SignedDuration;

use super::failover_timeout;

/// The value of [`FENCE_AFTER`](super::FENCE_AFTER): the seconds, then the witnesses, separated by spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FencePolicy {
    /// The time without contact after which the node's pods have stopped.
    pub timeout: SignedDuration,
    /// The node names of the witnesses. Empty with a single server.
    pub witnesses: BTreeSet<String>,
}

/// A witness's response to the controller's query about a node.
#[derive(Clone, Debug)]
pub struct WitnessReport {
    /// The witness's name.
    pub witness: String,
    /// The time since the node's last contact, or since the witness started.
    pub silence: SignedDuration,
    /// The time since the node's last contact, also with an earlier process. Only the silence is safe for fencing.
    pub contact_age: Option<SignedDuration>,
    /// The time from the start of the query, which is the same for all witnesses, until this response.
    pub latency: SignedDuration,
}

impl FencePolicy {
    /// Parses the annotation's value.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let seconds = words.next()?.parse::<u32>().ok()?;
        Some(Self {
            timeout: SignedDuration::from_secs(seconds.into()),
            witnesses: words.map(str::to_owned).collect(),
        })
    }

    /// Returns the number of witnesses that must confirm that the node is out of contact.
    pub fn required_reports(&self) -> usize {
        self.witnesses.len().div_ceil(2)
    }

    /// Returns whether the reports prove that the node's pods had stopped when the query started. Its lease must have
    /// expired by then.
    pub fn is_confirmed(&self, reports: &[WitnessReport]) -> bool {
        let confirms = |witness: &&String| {
            reports.iter().any(|report| {
                report.witness == **witness
                    && report.silence >= failover_timeout(self.timeout + report.latency)
            })
        };
        self.witnesses.iter().filter(confirms).count() >= self.required_reports()
    }
}

impl fmt::Display for FencePolicy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.timeout.as_secs())?;
        self.witnesses.iter().try_for_each(|witness| write!(out, " {witness}"))
    }
}

/// The time until which a node may run pods, on its monotonic clock. Renewals must not overlap, and must be conditional
/// on the lease's version, so that a delayed one cannot restore an earlier policy.
#[derive(Clone, Debug, Default)]
pub struct FenceDeadline {
    at: SignedDuration,
    /// The policy that the lease is known to have.
    policy: Option<FencePolicy>,
}

impl FenceDeadline {
    /// Returns the deadline.
    pub fn at(&self) -> SignedDuration {
        self.at
    }

    /// Records that a renewal is about to be sent. If it changes the policy, the lease may have either one until a
    /// response arrives.
    pub fn on_renewing(&mut self, policy: Option<&FencePolicy>) {
        self.policy.take_if(|known| policy != Some(&*known));
    }

    /// Records a successful renewal of an unmarked lease, which is valid `until` its request time plus the timeout.
    pub fn on_renewed(&mut self, until: SignedDuration, policy: Option<FencePolicy>) {
        *self = Self { at: self.at.max(until), policy };
    }

    /// Returns the witnesses to contact: none unless a renewal is overdue and the deadline can still be extended.
    pub fn witnesses_due(&self, now: SignedDuration) -> BTreeSet<String> {
        let policy =
            self.policy.as_ref().filter(|policy| now < self.at && self.at - now < policy.timeout * 2 / 3);
        policy.map(|policy| policy.witnesses.clone()).unwrap_or_default()
    }

    /// Records that `responders` acknowledged a contact that began at `sent`. Returns whether that is an extension.
    pub fn on_witnessed(
        &mut self,
        sent: SignedDuration,
        now: SignedDuration,
        responders: &BTreeSet<String>,
    ) -> bool {
        let Some(FencePolicy { timeout, witnesses }) = &self.policy else { return false };
        let extends = now < self.at && witnesses.intersection(responders).count() > witnesses.len() / 2;
        if extends {
            self.at = self.at.max(sent + *timeout);
        }
        extends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_keeps_its_text() {
        for text in ["30", "30 a b c"] {
            assert_eq!(FencePolicy::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(["", "-1", "a 30"].map(FencePolicy::parse), [None, None, None]);
    }

    #[test]
    fn half_of_the_witnesses_must_report_silence_until_the_query() {
        let confirms = |policy, reports: &[(&str, i64, i64)]| {
            let reports = reports.iter().map(|&(witness, silence, latency)| WitnessReport {
                witness: witness.to_owned(),
                silence: SignedDuration::from_secs(silence),
                contact_age: None,
                latency: SignedDuration::from_secs(latency),
            });
            FencePolicy::parse(policy).unwrap().is_confirmed(&reports.collect::<Vec<_>>())
        };
        assert!(confirms("20", &[]));
        assert!(confirms("20 a b", &[("a", 30, 0)]));
        assert!(confirms("20 a b c", &[("a", 30, 0), ("b", 0, 0), ("c", 35, 4)]));
        for second in [("b", 29, 0), ("b", 34, 4), ("a", 30, 0), ("d", 30, 0)] {
            assert!(!confirms("20 a b c", &[("a", 30, 0), second]), "{second:?}");
        }
    }

    #[test]
    fn only_a_timely_majority_of_the_declared_witnesses_extends_the_deadline() {
        let extends = |renewing, now, responders: [&str; 2]| {
            let (mut deadline, secs) = (FenceDeadline::default(), SignedDuration::from_secs);
            deadline.on_renewed(secs(20), FencePolicy::parse("20 a b c"));
            deadline.on_renewing(FencePolicy::parse(renewing).as_ref());
            deadline.on_witnessed(secs(10), secs(now), &responders.map(str::to_owned).into());
            deadline.at() == secs(30)
        };
        assert!(extends("20 a b c", 19, ["a", "b"]));
        assert!(!extends("20 a b c", 20, ["a", "b"]));
        assert!(!extends("20 a b c", 19, ["a", "d"]));
        assert!(!extends("20 a b c d", 19, ["a", "b"]));
    }
}
