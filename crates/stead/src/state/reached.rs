//! A state that several servers share: reached by all of them, and opened by the one that leads.
//!
//! What is here lives as long as the process, through all changes of who leads and of where the state is
//! ([`several`](super::several)): the election, and this server's member of an etcd that the servers run themselves.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use store::{Candidate, Election, Etcd, EtcdOptions, Members, Movable, OpenEtcdError};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;

use super::flags::Place;
use super::member::{Beginning, OwnMember};
use super::record::{Kept, Record, Shared};
use super::several::Several;
use super::{Opened, State, options};
use crate::instance::Instance;

/// How long before somebody looks again.
const AGAIN: Duration = Duration::from_millis(200);

/// See the module. Dropped, it ends in the background.
pub(crate) struct Reached {
    several: Arc<Several>,
    following: JoinHandle<()>,
}

/// A place of the state, and what this server has there.
pub(super) struct Parts {
    pub(super) instance: Instance,
    pub(super) me: Candidate,
    pub(super) kept: Kept,
    pub(super) options: EtcdOptions,
    pub(super) election: Arc<Election>,
    /// Only where the servers run etcd themselves.
    pub(super) own: Option<OwnMember>,
}

impl Parts {
    /// Reaches a state. A member of the servers' own etcd begins as `beginning` says.
    pub(super) async fn reach(
        instance: &Instance,
        me: &Candidate,
        kept: Kept,
        beginning: Beginning,
    ) -> Result<Self> {
        let (options, own) = match &kept.spot.place {
            Place::Embedded => anyhow::bail!("the state is in a file of this machine"),
            Place::Own => {
                let address: SocketAddr =
                    me.address.parse().with_context(|| format!("{} is no address", me.address))?;
                let place = (&*me.name, address.ip());
                let (options, own) = OwnMember::start(instance, place, &kept, beginning).await?;
                (options, Some(own))
            }
            Place::Etcd(endpoints) => (options(instance, &kept, endpoints.clone())?, None),
        };
        let election = Arc::new(Election::new(&options, me.clone())?);
        Ok(Self { instance: instance.clone(), me: me.clone(), kept, options, election, own })
    }

    /// Looks after this server's member from now on, if it has one.
    pub(super) fn keep_member(&self) -> Result<()> {
        if let Some(own) = &self.own {
            own.keep(Arc::clone(&self.election), Members::new(&self.options)?);
        }
        Ok(())
    }
}

impl Reached {
    /// Reaches the state of this data directory as one of several servers. The first of them admits itself. `None`
    /// where the state is a file: that is this machine's alone.
    pub(crate) async fn reach(instance: &Instance, me: Candidate) -> Result<Option<Self>> {
        let record = Record::read(instance)?.unwrap_or_default();
        if record.state.spot.place == Place::Embedded {
            return Ok(None);
        }
        let parts = Parts::reach(instance, &me, record.state.clone(), Beginning::of(&record)).await?;
        if record.shared.is_none() {
            // Others may be there if this data directory is an old copy.
            if parts.election.admitted().await?.is_empty() {
                parts.election.admit(&me).await?;
            }
            let member = parts.own.as_ref().and_then(|own| own.first);
            Record::change(instance, |record| record.shared = Some(Shared { member, ..Shared::default() }))?;
        }
        parts.keep_member()?;
        let several = Arc::new(Several::new(parts));
        let following = tokio::spawn(Arc::clone(&several).follow());
        Ok(Some(Self { several, following }))
    }

    /// Who leads; `None` while nobody does, as far as this server knows.
    pub(crate) fn leader(&self) -> watch::Receiver<Option<Candidate>> {
        self.several.leader()
    }

    /// Ends this server's etcd, if it has one, and waits for that. The state is closed.
    pub(crate) async fn end(&self) {
        self.following.abort();
        self.several.end().await;
    }

    /// Whether this server fails to do its part in an etcd that the servers run, so that no other one may be stopped.
    pub(crate) async fn is_behind(&self) -> Result<bool> {
        let (parts, moved) = self.several.current();
        let Some(own) = &parts.own else { return Ok(false) };
        tokio::select! {
            is_behind = own.is_behind(&parts.options) => is_behind,
            () = moved => Ok(false),
        }
    }

    /// What moves with the state.
    pub(crate) fn several(&self) -> &Arc<Several> {
        &self.several
    }

    /// Waits until the others, who have removed this server, need nothing of it any more: it may have had the only vote
    /// of an etcd that the servers run.
    pub(crate) async fn released(&self) -> Result<()> {
        let parts = self.several.now();
        if parts.own.is_none() {
            return Ok(());
        }
        let members = Members::new(&parts.options)?;
        loop {
            let is_there = |list: Vec<store::Member>| list.iter().any(|member| member.name == parts.me.name);
            if members.list().await.is_ok_and(|list| !is_there(list)) {
                return Ok(());
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Waits until this server leads, and opens the state.
    pub(crate) async fn lead(&self) -> Result<Arc<State>> {
        loop {
            let (parts, changed) = self.several.current();
            let led = tokio::select! {
                biased;
                () = changed => continue,
                led = parts.election.lead() => led,
            };
            let term = match led {
                Err(OpenEtcdError::NotAdmitted { name }) => {
                    if self.several.is_elsewhere(&parts).await {
                        continue;
                    }
                    return Err(anyhow!(
                        "{name} was removed from the servers that share the state: before it can join again, {}",
                        parts.instance.purge_advice()
                    ));
                }
                term => term?,
            };
            let store = match Etcd::open_for(&parts.options, &term).await {
                Ok(store) => Arc::new(store),
                Err(error) => {
                    term.resign().await;
                    match error {
                        OpenEtcdError::Unreachable { .. } | OpenEtcdError::NotLeading => {
                            tracing::warn!("this server was to lead, and cannot yet: {error}");
                            continue;
                        }
                        error => return Err(error.into()),
                    }
                }
            };
            let opened = Opened::Etcd { store, term: Some(term), _own: None };
            let store = Arc::new(Movable::new(opened.store()));
            let taken = opened.taken();
            let shared = Some(Arc::clone(&self.several));
            let state = Arc::new(State { store, lost: Arc::default(), opened: Mutex::new(opened), shared });
            state.notice_loss(taken);
            return Ok(state);
        }
    }
}

impl Drop for Reached {
    fn drop(&mut self) {
        self.following.abort();
        self.several.forget_former();
    }
}

/// Whether other servers go on with a state that lives outside this machine. One that the servers keep themselves is
/// not asked: nothing of it is elsewhere.
pub(super) async fn has_others(instance: &Instance, kept: &Kept) -> Result<bool> {
    let Place::Etcd(endpoints) = &kept.spot.place else { return Ok(true) };
    let me = Candidate { name: String::new(), address: String::new() };
    let election = Election::new(&options(instance, kept, endpoints.clone())?, me)?;
    Ok(election.admitted().await?.len() > 1)
}

#[cfg(test)]
mod tests;
