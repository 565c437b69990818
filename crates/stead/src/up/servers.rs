//! A server that is one of several. One of them leads: it alone uses the state, answers, and runs the controllers. The
//! others stand by: they pass connections on to it ([`listener`](super::listener)), and one takes over when it is gone.
//!
//! The node of each runs as on any machine that has joined, whoever leads, so that no pod notices a change.

use std::convert::Infallible;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use apimachinery::status::Status;
use apiserver::pki::Pki;
use apiserver::{ApiServer, Server};
use client::Clients;
use network::Ipv4Cidr;
use planner::nodes::WITH_SERVERS;
use store::{Candidate, OpenEtcdError};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::admission::{Leader, Peers};
use super::api::{self, Ways};
use super::keys::{self, Keeper};
use super::listener::Switch;
use super::machine::{self, OwnApi};
use super::seek::Seeker;
use super::{Next, Running, Up, apply_files, catch_up, parts, reach, say_ready};
use crate::files;
use crate::instance::Instance;
use crate::join::{self, Membership};
use crate::node_link::NodeLink;
use crate::settings::InForce;
use crate::state::{Reached, State};

/// How often what the leader publishes is looked after, and certificates.
const LOOK_AGAIN: Duration = Duration::from_secs(10);
/// How long the others may need this server's etcd after they have removed it.
const RELEASED_WITHIN: Duration = Duration::from_secs(60);
/// The pause of a server that could not lead, in which another one may.
const AFTER_FAILURE: Duration = Duration::from_secs(3);

/// What has become of this server, as far as the leader's state says it.
enum Verdict {
    /// Somebody has removed it.
    Removed,
    /// Somebody has removed the last one: it has been made a server again.
    Again,
    /// All others were removed.
    Alone,
}

impl Verdict {
    fn accept(&self, instance: &Instance) -> Result<Next> {
        match self {
            Self::Removed => Ok(Next::Removed { at_start: false }),
            Self::Again => Ok(Next::Again),
            Self::Alone => instance.become_alone().map(|()| Next::Again),
        }
    }
}

/// Runs until this server is removed.
pub(super) async fn run(up: &Up, asked: &InForce, instance: &Instance, running: &Running) -> Result<Next> {
    let settings = &asked.settings;
    let name = parts::node_name(settings.node_name.as_deref(), instance)?;
    let listener = apiserver::bind(settings.listen).await?;
    let address = listener.local_addr()?;
    let me = Server { name: name.clone(), address: reach::outward(address)?, is_ready: true };
    let candidate = Candidate { name: name.clone(), address: me.address.to_string() };
    let reached = Reached::reach(instance, candidate.clone()).await?;
    let reached = Arc::new(reached.context("the state is in a file of this machine")?);
    let _ = running.reached.set(Arc::clone(&reached));
    let switch = Switch::new(&name, reached.leader(), &instance.kubeconfig(), running.clients.stop.clone());
    running.server.spawn(switch.clone().listen(listener, running.server.stop.clone()));

    let services = instance.service_cidr()?.unwrap_or(settings.service_cidr);
    let names = api::server_names(settings.pod_cidr, services, address.ip())?;
    let pki = Arc::new(Pki::load_or_create(&instance.dir.join("pki"), &names)?);
    let here = api::reachable(address);
    let admin = Admin { pki: Arc::clone(&pki), file: instance.kubeconfig(), url: format!("https://{here}") };
    admin.write()?;
    let ((tell, mut verdict), (give_up, mut obstacle)) = (mpsc::channel(1), mpsc::channel(1));
    let candidacy = Candidacy { instance: instance.clone(), me, services, names, pki, switch, tell, give_up };
    let (switch, stop) = (candidacy.switch.clone(), running.server.stop.clone());
    let shared = Arc::clone(&reached);
    running.server.spawn(async move {
        let _withdrawn = candidacy.switch.candidacy();
        candidacy.run(&shared, &stop).await;
    });

    let seeker = Seeker::new(instance, candidate, &admin.file, reached.several());
    running.clients.spawn_until_stop(seeker.seek());

    let membership = Membership::of_server(instance, here).await?;
    membership.reissue_if_expired(&admin.pki)?;
    let node = async {
        begin(&switch, &mut obstacle).await?;
        if membership.check().await.is_err() && membership.removed.is_cancelled() {
            return Ok(Next::Removed { at_start: true });
        }
        let own = OwnApi { address, clients: admin.clients(&membership).await?, answers: switch.answers() };
        machine::start(asked, instance, running, &membership, Some(own)).await?;
        let client = join::admin(&admin.file, &membership.servers).await?;
        running.clients.spawn_until_stop(keys::follow(instance.clone(), name.clone(), client.clone()));
        asked.remember(instance)?;
        catch_up::start(Arc::clone(&reached), (client, name.clone()), running, up.in_background).await;
        stay(up, running, &admin, &membership, &switch).await;
        Ok::<_, anyhow::Error>(Next::Removed { at_start: false })
    };
    let next = tokio::select! {
        ended = node => ended?,
        never = admin.renew(&membership) => match never {},
        Some(verdict) = verdict.recv() => verdict.accept(instance)?,
    };
    if let Next::Removed { .. } = next {
        let released = tokio::time::timeout(RELEASED_WITHIN, reached.released()).await;
        released
            .context("the others have removed this server, and still need its etcd: start it again")??;
    }
    Ok(next)
}

/// Waits until a server answers. An error says that this one never will, and that no other one does.
async fn begin(switch: &Switch, obstacle: &mut mpsc::Receiver<anyhow::Error>) -> Result<()> {
    tokio::select! {
        () = switch.somebody_answers() => Ok(()),
        Some(why) = obstacle.recv() => Err(why),
    }
}

/// Says that this server is ready, and looks after its certificates until it is removed.
async fn stay(up: &Up, running: &Running, admin: &Admin, membership: &Membership, switch: &Switch) {
    if !up.in_background
        && let Err(error) = apply_files(&up.files, &admin.file).await
    {
        tracing::error!("{error:#}");
    }
    say_ready(
        up.in_background,
        running,
        &admin.url,
        &format!("{} (kubeconfig {})", admin.url, admin.file.display()),
    );
    tokio::select! {
        () = membership.renew() => {}
        () = membership.removed.cancelled() => {}
    }
    if *switch.answers().borrow() {
        // Who leads sees for itself what has become of it.
        std::future::pending::<()>().await;
    }
}

/// The admin's kubeconfig of this server.
struct Admin {
    pki: Arc<Pki>,
    file: PathBuf,
    url: String,
}

impl Admin {
    fn write(&self) -> Result<()> {
        files::replace(&self.file, &self.pki.kubeconfig(&self.url, "stead"), 0o600)
    }

    /// Looks after the certificates, for ever: the clock may have been set.
    async fn renew(&self, membership: &Membership) -> Infallible {
        loop {
            tokio::time::sleep(LOOK_AGAIN).await;
            let renewed = self.pki.renew_if_needed().map_err(anyhow::Error::from).and_then(|_| self.write());
            let renewed = renewed.and_then(|()| membership.reissue_if_expired(&self.pki));
            renewed.unwrap_or_else(|error| tracing::warn!("cannot renew the certificates: {error:#}"));
        }
    }

    /// Asks as the node what the node asks, and as others what they do where a server is alone.
    async fn clients(&self, membership: &Membership) -> Result<Clients> {
        let admin = join::admin(&self.file, &membership.servers).await?;
        let (node, client) = (format!("system:node:{}", membership.node), membership.client.clone());
        Ok(Clients::new(
            move |user| if user == node { client.clone() } else { join::acting_as(&admin, user) },
        ))
    }
}

/// One that leads whenever it can.
struct Candidacy {
    instance: Instance,
    me: Server,
    services: Ipv4Cidr,
    /// What clients call this server by.
    names: Vec<String>,
    pki: Arc<Pki>,
    switch: Switch,
    tell: mpsc::Sender<Verdict>,
    /// Told why this server will never lead, while nobody else does.
    give_up: mpsc::Sender<anyhow::Error>,
}

/// Why a server leads no longer.
enum Ended {
    /// It was told to stop.
    Stopped,
    /// Another one may lead: this one could not say in time that it still does.
    Lost(anyhow::Error),
    Judged(Verdict),
    Failed(anyhow::Error),
}

impl Candidacy {
    async fn run(self, reached: &Reached, stop: &CancellationToken) {
        loop {
            let state = match stop.run_until_cancelled(reached.lead()).await {
                None => return,
                Some(Ok(state)) => state,
                Some(Err(error)) => {
                    self.fail(error, stop).await;
                    continue;
                }
            };
            tracing::info!("this server leads");
            let running = Running::default();
            let ended = tokio::select! {
                biased;
                lost = state.lost() => Ended::Lost(lost),
                () = stop.cancelled() => Ended::Stopped,
                ended = self.lead(&state, &running) => ended.map_or_else(Ended::Failed, Ended::Judged),
            };
            self.switch.end_here();
            if let Ended::Lost(why) = ended {
                tracing::warn!("this server leads no longer: {why:#}");
                // Somebody else may write by now, so that nothing of what is known here may be told.
                if let Some((api, _)) = running.api.get() {
                    api.abort_connections();
                }
                // What waits for an answer of etcd may take long, and can write nothing any more.
                running.clients.stop.cancel();
                running.server.stop.cancel();
                tokio::spawn(async move { end(&running, &state).await });
                continue;
            }
            end(&running, &state).await;
            match ended {
                Ended::Failed(error) => self.fail(error, stop).await,
                Ended::Judged(verdict) => return drop(self.tell.send(verdict).await),
                Ended::Stopped | Ended::Lost(_) => return,
            }
        }
    }

    /// Another server may be able to do what this one cannot.
    async fn fail(&self, error: anyhow::Error, stop: &CancellationToken) {
        tracing::error!("this server cannot lead: {error:#}");
        stop.run_until_cancelled(tokio::time::sleep(AFTER_FAILURE)).await;
        // What is in etcd is not for this server, for instance because a newer one has written it.
        if error.is::<OpenEtcdError>() && !self.switch.is_answered() {
            let _ = self.give_up.try_send(error);
        }
    }

    /// Starts what one server has for all, and keeps it current.
    async fn lead(&self, state: &Arc<State>, running: &Running) -> Result<Verdict> {
        let link = NodeLink::default();
        let (api, sealed) =
            api::open(&self.instance, self.services, (state, &self.pki), running, &link).await?;
        api::look_after_others(&api, &self.pki, running);
        if let Some(verdict) = self.find_itself(&api).await? {
            return Ok(verdict);
        }
        let peers = Arc::new(Peers::new(&api).await.map_err(refused)?);
        self.rename(&api.peers().await.map_err(refused)?)?;
        // Whoever waits for another key is told to ask the next leader.
        let stop = running.clients.stop.clone();
        let keys = Arc::new(Keeper::new(&self.me.name, sealed, peers.names(), stop));
        api.set_server_admission(Arc::new(Leader {
            instance: self.instance.clone(),
            keys: Arc::clone(&keys),
            peers: Arc::clone(&peers),
            state: Arc::downgrade(state),
        }));
        let (server, pki, stop) = (api.clone(), Arc::clone(&self.pki), running.server.stop.clone());
        let accepted = self.switch.answer_here();
        running.server.spawn(async move { server.serve(accepted, &pki, stop.cancelled()).await });
        running.server.spawn_until_stop(async move { keys.keep().await });
        parts::start_controllers_for(&api, self.me.name.clone(), running);
        // Clients wait for none of what follows.
        tokio::select! {
            verdict = self.follow(&api, &peers, state) => verdict,
            () = state.look_after_members(peers.names()) => {
                api.retire_server(&self.me.name).await.map_err(refused)?;
                Ok(Verdict::Alone)
            }
        }
    }

    /// Publishes which servers there are, and how they are reached, until this is none of them.
    async fn follow(&self, api: &ApiServer, peers: &Peers, state: &State) -> Result<Verdict> {
        let mut voters = state.voters();
        loop {
            let seen = api.revision();
            if let Some(verdict) = self.find_itself(api).await? {
                return Ok(verdict);
            }
            let voting = voters.borrow_and_update().clone();
            let place = if state.is_with_servers() { WITH_SERVERS } else { "elsewhere" };
            // Until etcd has said who votes, what the former leader has published holds.
            let known = Some(&voting).filter(|voting| !voting.is_empty() || place != WITH_SERVERS);
            api.publish_leader(&self.me.name, place, known).await.map_err(refused)?;
            let servers = peers.look(api).await.map_err(refused)?;
            if let Err(error) = self.publish(api, &servers).await {
                tracing::warn!("cannot publish where the servers are: {error:#}");
            }
            let changed = async {
                tokio::select! {
                    () = api.node_changed(seen) => {}
                    Ok(()) = voters.changed() => {}
                }
            };
            let _ = tokio::time::timeout(LOOK_AGAIN, changed).await;
        }
    }

    /// Whether somebody has removed this server. The last one cannot be removed: nobody else could let it in again.
    async fn find_itself(&self, api: &ApiServer) -> Result<Option<Verdict>> {
        let servers = api.peers().await.map_err(refused)?;
        let found = servers.iter().find(|server| server.name == self.me.name);
        match found {
            Some(found) if found.address == self.me.address => Ok(None),
            Some(_) => api.enrol_server(&self.me).await.map(|_| None).map_err(refused),
            None if servers.is_empty() => {
                join::enrol(api, &self.me, &self.instance).await.map(|()| Some(Verdict::Again))
            }
            None => Ok(Some(Verdict::Removed)),
        }
    }

    /// Clients find the leader by the address of any server.
    fn rename(&self, servers: &[Server]) -> Result<()> {
        let names = servers.iter().flat_map(|server| [server.name.clone(), server.address.ip().to_string()]);
        Ok(self.pki.set_server_names(&self.names.iter().cloned().chain(names).collect::<Vec<_>>())?)
    }

    async fn publish(&self, api: &ApiServer, servers: &[Server]) -> Result<()> {
        self.rename(servers)?;
        let port = self.me.address.port();
        // A Service has one port for all; who has another one is found by its own address.
        let is_found = |server: &&Server| {
            server.address.port() == port && (server.is_ready || server.name == self.me.name)
        };
        let address = |server: &Server| match server.address.ip() {
            IpAddr::V4(ip) => Some(ip),
            IpAddr::V6(_) => None,
        };
        let api_at = servers.iter().filter(is_found).filter_map(address).collect();
        let dns = self.instance.pod_cidr()?.map(Ipv4Cidr::gateway);
        api::publish(api, &self.pki, &Ways { api: api_at, port, dns }).await.map_err(refused)
    }
}

/// Ends what a leader has, and its term.
async fn end(running: &Running, state: &State) {
    let ended = running.end().await.and(state.close().await);
    ended.unwrap_or_else(|error| tracing::warn!("the end of this server's term: {error:#}"));
}

fn refused(status: Status) -> anyhow::Error {
    anyhow!(status.message)
}
