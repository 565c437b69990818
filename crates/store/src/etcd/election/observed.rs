//! What a server knows of the election, and how that stands in etcd.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::{Candidate, ELECTION_TIMEOUT, GRACE_PERIOD};
use crate::etcd::messages::KeyValue;
use crate::etcd::ownership::KeyLayout;

/// What etcd said last.
#[derive(Clone, Debug, Default)]
pub(super) struct ElectionState {
    /// It has said something.
    pub(super) is_synced: bool,
    /// All up to here is known.
    pub(super) revision: i64,
    pub(super) leader: Option<Leader>,
    /// It has been asked why the leader says nothing, and has not answered yet.
    pub(super) is_probing_etcd: bool,
    /// Who may lead: addresses by name.
    pub(super) admitted: BTreeMap<String, String>,
    pub(super) membership: Membership,
    /// What the last leader has left for the others when it went elsewhere with the state.
    pub(super) redirect: Option<Bytes>,
}

/// What the servers tell each other about the members of an etcd that they run themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Who wants to run a member: by the server's name, where the others will reach it.
    pub join_requests: BTreeMap<String, String>,
    /// Another number after each change.
    pub revision: i64,
}

/// Who led when the key was last written.
#[derive(Clone, Debug)]
pub(super) struct Leader {
    pub(super) candidate: Candidate,
    /// That write.
    pub(super) revision: i64,
    /// When this server heard of it, which is after it was made.
    observed_at: Instant,
}

impl ElectionState {
    /// How long another server has to wait for news of the leader before it may lead.
    pub(super) fn time_until_takeover(&self) -> Duration {
        let remaining = self
            .leader
            .as_ref()
            .map_or(Duration::ZERO, |leader| ELECTION_TIMEOUT.saturating_sub(leader.observed_at.elapsed()));
        if self.is_probing_etcd { remaining.max(GRACE_PERIOD) } else { remaining }
    }

    /// Notes what became of a key.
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
            self.leader = leader.filter(|_| !is_deleted);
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

    /// Takes what was read as a whole, unless more is known. What was heard before keeps its time.
    pub(super) fn replace(&mut self, mut fetched: Self) -> bool {
        if self.is_synced && fetched.revision < self.revision {
            return false;
        }
        if let (Some(new), Some(old)) = (&mut fetched.leader, &self.leader)
            && new.revision == old.revision
        {
            let grace_start =
                Instant::now().checked_sub(ELECTION_TIMEOUT - GRACE_PERIOD).filter(|_| self.is_probing_etcd);
            new.observed_at =
                grace_start.map_or(old.observed_at, |grace_start| old.observed_at.max(grace_start));
        }
        // A wish that is gone has left no revision to read.
        let known = &self.membership;
        if fetched.membership.join_requests == known.join_requests {
            fetched.membership.revision = fetched.membership.revision.max(known.revision);
        } else {
            fetched.membership.revision = fetched.revision;
        }
        *self = fetched;
        true
    }
}

/// What a leader puts into the key, after the write that it saw there.
pub(super) fn encode_leader(candidate: &Candidate, after: i64) -> String {
    format!("name {}\naddress {}\nafter {after}\n", candidate.name, candidate.address)
}

fn parse_leader(text: &str) -> Option<Candidate> {
    let field = |name| text.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
    Some(Candidate { name: field("name ")?, address: field("address ")? })
}

/// Tells who leads, for ever: nobody, once nothing new was heard for so long that another one may.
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
        // Where etcd has answered all the time, nobody waits longer.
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
