//! A server's view of the election, and its encoding in etcd.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::timeout::ElectionTimeout;
use super::{Candidate, GRACE_PERIOD};
use crate::etcd::messages::KeyValue;
use crate::etcd::ownership::KeyLayout;

/// The election state as last observed in etcd.
#[derive(Clone, Debug, Default)]
pub(super) struct ElectionState {
    /// Whether the state has been read at least once.
    pub(super) is_synced: bool,
    /// The revision up to which the state is current.
    pub(super) revision: i64,
    pub(super) leader: Option<Leader>,
    pub(super) timeout: ElectionTimeout,
    /// Whether a probe of etcd after a missed heartbeat is still unanswered.
    pub(super) is_probing_etcd: bool,
    /// The candidates' addresses, by name.
    pub(super) admitted: BTreeMap<String, String>,
    pub(super) membership: Membership,
    /// The redirect that the last leader wrote when it migrated the state.
    pub(super) redirect: Option<Bytes>,
}

/// The data that servers exchange about the members of the managed etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// The pending requests for a member, as peer URLs by server name.
    pub join_requests: BTreeMap<String, String>,
    /// Changes whenever the membership data does.
    pub revision: i64,
}

/// The leader as of the last write of the leader key.
#[derive(Clone, Debug)]
pub(super) struct Leader {
    pub(super) candidate: Candidate,
    /// The revision of that write.
    pub(super) revision: i64,
    /// The time at which this server observed the write, which is after it happened.
    observed_at: Instant,
}

impl ElectionState {
    /// Returns how much longer a candidate must wait for a heartbeat before it may take over.
    pub(super) fn time_until_takeover(&self) -> Duration {
        let remaining = self.leader.as_ref().map_or(Duration::ZERO, |leader| {
            self.timeout.current().saturating_sub(leader.observed_at.elapsed())
        });
        if self.is_probing_etcd { remaining.max(GRACE_PERIOD) } else { remaining }
    }

    /// Applies the update or deletion of a key.
    pub(super) fn apply(
        &mut self,
        keys: &KeyLayout,
        is_deleted: bool,
        entry: &KeyValue,
        observed_at: Instant,
    ) {
        self.revision = self.revision.max(entry.revision);
        let text = String::from_utf8_lossy(&entry.value);
        if *entry.key == *keys.leader {
            let leader = parse_leader(&text).map(|candidate| Leader {
                candidate,
                revision: entry.revision,
                observed_at,
            });
            let leader = leader.filter(|_| !is_deleted);
            self.update_timeout(leader.as_ref());
            self.leader = leader;
        } else if *entry.key == *keys.moved {
            self.redirect = (!is_deleted).then(|| entry.value.clone());
        } else if let Some(name) = entry.key.strip_prefix(&keys.server("")) {
            match is_deleted {
                true => self.admitted.remove(name),
                false => self.admitted.insert(name.to_owned(), text.into()),
            };
        } else if let Some(name) = entry.key.strip_prefix(&keys.join_request("")) {
            let Membership { join_requests, revision } = &mut self.membership;
            *revision = entry.revision.max(*revision);
            match is_deleted || name.is_empty() {
                true => join_requests.remove(name),
                false => join_requests.insert(name.to_owned(), text.into()),
            };
        }
    }

    fn update_timeout(&mut self, next: Option<&Leader>) {
        let (Some(old), Some(new)) = (&self.leader, next) else { return };
        if old.candidate.name != new.candidate.name {
            self.timeout.on_takeover(new.observed_at);
        } else if old.revision != new.revision {
            self.timeout.on_heartbeat(new.observed_at);
        }
    }

    /// Replaces the state with a full read, unless that is older. An unchanged heartbeat keeps its observation time.
    pub(super) fn replace(&mut self, mut fetched: Self) -> bool {
        if self.is_synced && fetched.revision < self.revision {
            return false;
        }
        if let (Some(new), Some(old)) = (&mut fetched.leader, &self.leader)
            && new.revision == old.revision
        {
            let grace_start = Instant::now()
                .checked_sub(self.timeout.current().saturating_sub(GRACE_PERIOD))
                .filter(|_| self.is_probing_etcd);
            new.observed_at =
                grace_start.map_or(old.observed_at, |grace_start| old.observed_at.max(grace_start));
        }
        // A deleted request leaves no revision to read.
        let known = &self.membership;
        if fetched.membership.join_requests == known.join_requests {
            fetched.membership.revision = fetched.membership.revision.max(known.revision);
        } else {
            fetched.membership.revision = fetched.revision;
        }
        self.update_timeout(fetched.leader.as_ref());
        *self = Self { timeout: self.timeout, ..fetched };
        true
    }
}

/// Encodes the value of the leader key. `after` is the last revision that the candidate has observed.
pub(super) fn encode_leader(candidate: &Candidate, after: i64) -> String {
    format!("name {}\naddress {}\nafter {after}\n", candidate.name, candidate.address)
}

fn parse_leader(text: &str) -> Option<Candidate> {
    let field = |name| text.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
    Some(Candidate { name: field("name ")?, address: field("address ")? })
}

/// Publishes the leader and membership. The leader becomes `None` once the election timeout expires.
pub(super) async fn publish(
    mut state: watch::Receiver<ElectionState>,
    published: &watch::Sender<Option<Candidate>>,
    membership: &watch::Sender<Membership>,
) {
    loop {
        let (leader, remaining) = {
            let state = state.borrow_and_update();
            membership.send_if_modified(|published| {
                let is_new = *published != state.membership;
                published.clone_from(&state.membership);
                is_new
            });
            let remaining = Some(state.time_until_takeover())
                .filter(|remaining| state.leader.is_some() && !remaining.is_zero());
            (remaining.and(state.leader.as_ref()).map(|leader| leader.candidate.clone()), remaining)
        };
        published.send_if_modified(|published| {
            let is_new = *published != leader;
            *published = leader;
            is_new
        });
        let is_closed = match remaining {
            Some(remaining) => {
                timeout(remaining, state.changed()).await.is_ok_and(|changed| changed.is_err())
            }
            None => state.changed().await.is_err(),
        };
        if is_closed {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ELECTION_TIMEOUT;

    #[test]
    fn leader_does_not_expire_while_etcd_is_unresponsive() {
        let observed_at =
            Instant::now().checked_sub(2 * ELECTION_TIMEOUT).expect("the machine runs for a while");
        let candidate = Candidate { name: "a".into(), address: "10.0.0.1:6443".into() };
        let published = ElectionState {
            is_synced: true,
            leader: Some(Leader { candidate, revision: 7, observed_at }),
            ..ElectionState::default()
        };
        assert_eq!(published.time_until_takeover(), Duration::ZERO);
        let mut state = ElectionState { is_probing_etcd: true, ..published.clone() };
        assert_eq!(state.time_until_takeover(), GRACE_PERIOD);
        assert!(state.replace(published.clone()));
        assert!(
            !state.time_until_takeover().is_zero() && state.time_until_takeover() <= GRACE_PERIOD,
            "now it can speak, or is gone"
        );
        // Without an etcd outage there is no extra grace period.
        let mut state = published.clone();
        state.replace(published);
        assert_eq!(state.time_until_takeover(), Duration::ZERO);
    }

    #[test]
    fn leader_record_is_compatible_across_releases() {
        let candidate = Candidate { name: "a".into(), address: "10.0.0.1:6443".into() };
        let first = "name a\naddress 10.0.0.1:6443\nafter 7\n";
        assert_eq!(encode_leader(&candidate, 7), first, "as the first release with several servers reads it");
        assert_eq!(parse_leader(&format!("new {{}}\n{first}")), Some(candidate));
        assert_eq!(parse_leader("address 10.0.0.1:6443\n"), None);
    }
}
