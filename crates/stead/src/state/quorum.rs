//! Which servers have a vote in an etcd that they run themselves: the leader sees to that, one step after the other.
//!
//! Two voters would be worse than one: the loss of either stops all writes. So their number is odd, and who is over
//! learns along. etcd has one learner at a time.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use store::{Candidate, Member, Members};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::State;
use super::member::urls;
use super::record::StoreRecord;
use super::shared_store::StoreConnection;

/// How long to wait before what has failed is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// How long the first other server may take to come.
const JOIN_TIMEOUT: Duration = Duration::from_mins(10);

/// What to do next.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Add one that is reached there, as a learner.
    Add(String),
    Promote(u64),
    Remove(u64),
}

/// What is left to do.
enum ReconcileOutcome {
    /// Something was done: there may be more.
    Changed,
    Settled,
    /// It is not known yet.
    Wait,
    /// Nobody else shares the state any more.
    Standalone,
}

/// One that shares the state.
#[derive(Clone, Debug)]
struct Server {
    name: String,
    /// Where its member is reached.
    peer: String,
    /// It waits for being added.
    wants_to_join: bool,
}

impl Server {
    fn matches(&self, member: &Member) -> bool {
        member.name == self.name || member.peer_urls.contains(&self.peer)
    }
}

/// The next step towards as many voters as there should be; `leader` leads.
fn next_step(members: &[Member], servers: &[Server], leader: &str) -> Option<Step> {
    let orphans = members.iter().filter(|member| !servers.iter().any(|server| server.matches(member)));
    // Those who have no vote are missed by nobody.
    if let Some(orphan) = orphans.min_by_key(|member| !member.is_learner) {
        let votes = members.iter().filter(|member| !member.is_learner).count();
        if orphan.is_learner || votes > 1 {
            return Some(Step::Remove(orphan.id));
        }
        // With the last vote the state would go: somebody else gets one first.
        let successor = members.iter().find(|member| member.is_learner && !member.name.is_empty());
        return successor.map(|successor| Step::Promote(successor.id));
    }
    let is_member = |server: &Server| members.iter().any(|member| server.matches(member));
    let present = servers.iter().filter(|server| server.wants_to_join || is_member(server)).count();
    let target_voters = present.saturating_sub(1) | 1;
    let (learners, voters): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.is_learner);
    if voters.len() > target_voters {
        return voters.iter().find(|member| member.name != leader).map(|member| Step::Remove(member.id));
    }
    match learners.first() {
        Some(learner) if voters.len() < target_voters && !learner.name.is_empty() => {
            Some(Step::Promote(learner.id))
        }
        Some(_) => None,
        None => {
            let new = servers.iter().find(|server| server.wants_to_join && !is_member(server));
            new.map(|server| Step::Add(server.peer.clone()))
        }
    }
}

impl State {
    /// Which servers have a vote in an etcd that they run; none until that is known, or where it is somebody else's.
    pub(crate) fn voters(&self) -> watch::Receiver<BTreeSet<String>> {
        let empty = || watch::Sender::default().subscribe();
        self.shared.as_ref().map_or_else(empty, |shared_state| shared_state.voters.subscribe())
    }

    /// Whether the servers keep the state themselves.
    pub(crate) fn uses_managed_etcd(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared_state| shared_state.active().local_member.is_some())
    }

    /// Keeps those who may lead, and etcd's members where the servers run it, as the servers are: `servers` has all
    /// their names, each before it is [admitted](Self::admit). Who is missing there is shut out.
    ///
    /// It ends when all others were removed: the state is this server's alone then, and is to be closed and opened as
    /// such ([`State::open`]).
    pub(crate) async fn reconcile_members(&self, mut servers: watch::Receiver<Vec<String>>) {
        let Some(shared_state) = &self.shared else { return std::future::pending().await };
        let started = Instant::now();
        let mut seen_names = BTreeSet::new();
        // A former leader may have changed something and told nobody.
        let mut has_announced = false;
        loop {
            let (shared, moved) = shared_state.watch_active();
            tokio::pin!(moved);
            has_announced |= shared.local_member.is_none();
            let mut changes = shared.election.membership();
            changes.mark_unchanged();
            let names: BTreeSet<String> = servers.borrow_and_update().iter().cloned().collect();
            seen_names.extend(names.iter().cloned());
            let is_early = started.elapsed() < JOIN_TIMEOUT;
            let is_expected = |name: &str| names.contains(name);
            let is_last = names.len() == 1 && (seen_names.len() > 1 || !is_early);
            let reconcile = async {
                match names.contains(&shared.candidate.name) {
                    true => shared.reconcile(is_expected, is_last, &shared_state.voters).await,
                    // A list without this server is one that nobody has made yet.
                    false => Ok(ReconcileOutcome::Wait),
                }
            };
            let outcome = tokio::select! {
                biased;
                // Nothing is to be changed any more in the former place.
                () = &mut moved => Ok(ReconcileOutcome::Changed),
                outcome = reconcile => outcome,
            };
            let delay = match outcome {
                Ok(ReconcileOutcome::Changed) => {
                    has_announced = shared.local_member.is_none();
                    continue;
                }
                Ok(ReconcileOutcome::Settled) if !has_announced => {
                    has_announced = shared.election.notify_membership_change().await.is_ok();
                    if has_announced { continue } else { RETRY_INTERVAL }
                }
                Ok(ReconcileOutcome::Settled | ReconcileOutcome::Wait) => JOIN_TIMEOUT,
                Ok(ReconcileOutcome::Standalone) => return,
                Err(error) => {
                    // It may have been done all the same.
                    has_announced = shared.local_member.is_none();
                    tracing::debug!("etcd's members stay as they are for now: {error:#}");
                    RETRY_INTERVAL
                }
            };
            let changed = async {
                tokio::select! {
                    biased;
                    Ok(()) = servers.changed() => {}
                    Ok(()) = changes.changed() => {}
                    () = &mut moved => has_announced = false,
                    else => std::future::pending().await,
                }
            };
            let _ = timeout(delay, changed).await;
        }
    }
}

impl StoreConnection {
    /// Does one step.
    async fn reconcile(
        &self,
        is_expected: impl Fn(&str) -> bool,
        is_last: bool,
        voters: &watch::Sender<BTreeSet<String>>,
    ) -> Result<ReconcileOutcome> {
        let admitted = self.election.admitted().await?;
        // The state is leaving this place.
        if !admitted.iter().any(|server| server.name == self.candidate.name) {
            return Ok(ReconcileOutcome::Wait);
        }
        if let Some(removed) = admitted.iter().find(|server| !is_expected(&server.name)) {
            tracing::info!("{} is no server any more", removed.name);
            self.election.remove_candidate(&removed.name).await?;
            return Ok(ReconcileOutcome::Changed);
        }
        if self.local_member.is_some() && self.change_members(&admitted, voters).await? {
            return Ok(ReconcileOutcome::Changed);
        }
        if !is_last || admitted.len() > 1 {
            return Ok(ReconcileOutcome::Settled);
        }
        StoreRecord::update(&self.instance, |record| record.shared = None)?;
        self.election.remove_candidate(&self.candidate.name).await?;
        Ok(ReconcileOutcome::Standalone)
    }

    /// Does one step with etcd's members, if one is needed.
    async fn change_members(
        &self,
        admitted: &[Candidate],
        voters_tx: &watch::Sender<BTreeSet<String>>,
    ) -> Result<bool> {
        let members = Members::new(&self.options)?;
        let join_requests = self.election.join_requests().await?;
        let servers = admitted.iter().filter_map(|server| {
            let address: SocketAddr = server.address.parse().ok()?;
            let [_, peer] = urls(address.ip());
            Some(Server {
                name: server.name.clone(),
                peer,
                wants_to_join: join_requests.contains_key(&server.name),
            })
        });
        let (list, servers) = (members.list().await?, servers.collect::<Vec<_>>());
        let votes = |server: &&Server| list.iter().any(|member| !member.is_learner && server.matches(member));
        let voters = servers.iter().filter(votes).map(|server| server.name.clone()).collect();
        voters_tx.send_if_modified(|current| std::mem::replace(current, voters) != *current);
        let Some(step) = next_step(&list, &servers, &self.candidate.name) else {
            return Ok(false);
        };
        match &step {
            Step::Add(peer) => members.add_learner(peer).await?,
            Step::Promote(id) => members.promote(*id).await?,
            Step::Remove(id) => members.remove(*id).await?,
        }
        // Not before: who has not caught up yet is refused a vote, and asked again soon.
        tracing::info!("etcd's members: {step:?}");
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, is_learner: bool) -> Member {
        let peer_urls = vec![format!("https://{}:2380", if name.is_empty() { "new" } else { name })];
        Member { id, name: name.to_owned(), peer_urls, client_urls: Vec::new(), is_learner }
    }

    /// Carries out what is planned until nothing is, and tells how the members were after each step: voters are written
    /// large. A removed member wishes to come back; a new one starts at once.
    fn simulate(members: &mut Vec<Member>, servers: &[&str]) -> String {
        let mut history = Vec::new();
        loop {
            let wants_to_join = |name: &str| !members.iter().any(|member| member.name == name);
            let servers: Vec<Server> = servers
                .iter()
                .map(|name| Server {
                    name: (*name).to_owned(),
                    peer: format!("https://{name}:2380"),
                    wants_to_join: wants_to_join(name),
                })
                .collect();
            match next_step(members, &servers, "a") {
                None => break,
                Some(Step::Add(peer)) => {
                    let id = 1 + members.iter().map(|member| member.id).max().unwrap_or(0);
                    let name = peer.trim_start_matches("https://").trim_end_matches(":2380");
                    members.push(member(id, name, true));
                }
                Some(Step::Promote(id)) => {
                    members.iter_mut().find(|member| member.id == id).expect("it is there").is_learner =
                        false;
                }
                Some(Step::Remove(id)) => members.retain(|member| member.id != id),
            }
            let name = |member: &Member| match member.is_learner {
                true => member.name.clone(),
                false => member.name.to_uppercase(),
            };
            history.push(members.iter().map(name).collect::<String>());
        }
        history.join(" ")
    }

    #[test]
    fn voter_count_stays_odd_as_servers_join_and_leave() {
        let mut members = vec![member(1, "a", false)];
        assert_eq!(simulate(&mut members, &["a"]), "");
        assert_eq!(simulate(&mut members, &["a", "b"]), "Ab");
        assert_eq!(simulate(&mut members, &["a", "b", "c"]), "AB ABc ABC");
        assert_eq!(simulate(&mut members, &["a", "b", "c", "d"]), "ABCd");
        assert_eq!(simulate(&mut members, &["a", "b", "d"]), "ABd ABD");
        assert_eq!(simulate(&mut members, &["a", "d"]), "AD A Ad");
        assert_eq!(simulate(&mut members, &["a"]), "A");
        let mut members = vec![member(1, "b", false), member(2, "a", true)];
        assert_eq!(simulate(&mut members, &["a"]), "BA A");
    }

    #[test]
    fn unstarted_learner_blocks_further_changes() {
        let members = [member(1, "a", false), member(2, "", true)];
        let server = |name: &str, peer: &str| Server {
            name: name.to_owned(),
            peer: format!("https://{peer}:2380"),
            wants_to_join: false,
        };
        let servers =
            [server("a", "a"), server("b", "new"), Server { wants_to_join: true, ..server("c", "c") }];
        assert_eq!(next_step(&members, &servers, "a"), None);
        // It was removed before it ever came.
        assert_eq!(next_step(&members, &servers[..1], "a"), Some(Step::Remove(2)));
    }
}
