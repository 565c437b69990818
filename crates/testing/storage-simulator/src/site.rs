//! One cluster: its machines, their pods, and the server's processes.

use std::collections::BTreeMap;
use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use apimachinery::inject::Clock;
use apiserver::{ApiServer, UserInfo};
use futures::FutureExt;
use informers::{Clients, Informers};
use node_storage::FrozenPod;
use parking_lot::{Mutex, MutexGuard};
use storage_plan::protection::Usage;
use store::{Memory, Page, Store};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use volumes::Volumes;

use crate::agent::Agent;
use crate::clock;
use crate::disk::{self, Write};
use crate::harm::exempt;
use crate::network::Link;
use crate::script::{NODES, SERVERS, Set};
use crate::sim::Sim;

/// A running pod.
pub(crate) struct Writer {
    pub(crate) uid: String,
    pub(crate) files: Vec<PathBuf>,
    pub(crate) last: Write,
    /// Each freeze holds a receiver, and ends when the pod does.
    freezes: watch::Sender<()>,
}

impl Writer {
    pub(crate) fn new(uid: &str, files: Vec<PathBuf>, last: Write) -> Self {
        Self { uid: uid.to_owned(), files, last, freezes: watch::Sender::new(()) }
    }

    pub(crate) fn freeze(&self) -> FrozenPod {
        let mut freeze = self.freezes.subscribe();
        Box::pin(async move { drop(freeze.changed().await) })
    }
}

#[derive(Default)]
pub(crate) struct Machine {
    /// `None` if the machine does not exist.
    pub(crate) disk: Option<Volumes>,
    pub(crate) has_power: bool,
    pub(crate) agent: Option<Arc<Agent>>,
    pub(crate) pods: BTreeMap<Set, Writer>,
    /// The UIDs of stopped pods whose sandboxes still have the volumes, until these times.
    pub(crate) sandboxes: BTreeMap<Set, (String, Instant)>,
    /// The time for which a sandbox outlasts its containers.
    pub(crate) sandbox_delay: Duration,
    /// The time at which the pods are killed, unless the lease is renewed.
    pub(crate) fence: Option<Instant>,
    /// Whether the disk has ever failed. Only then is it probed, because each probe starts a thread.
    pub(crate) has_suspect_disk: bool,
}

#[derive(Default)]
pub(crate) struct Server {
    pub(crate) store: Arc<Memory>,
    pub(crate) api: Option<ApiServer>,
    /// The leader's cache, once it has synced.
    pub(crate) cache: Option<Arc<Informers>>,
    /// The index of the leader in [`SERVERS`].
    pub(crate) leader: usize,
    /// The other server's copy of the state, unless it is current.
    pub(crate) outdated: Option<Page>,
}

impl Server {
    pub(crate) fn read_state(&self) -> Page {
        let page = self.store.list("", None, 0, None).now_or_never();
        page.expect("a store in memory never waits").expect("a store in memory never fails")
    }
}

pub(crate) struct Site {
    pub(crate) sim: Arc<Sim>,
    /// Whether this is a second cluster, whose writes may be lost.
    pub(crate) is_drill: bool,
    /// The measurements for the leader's protection, which does nothing without them.
    pub(crate) usage: watch::Sender<Usage>,
    machines: BTreeMap<&'static str, Mutex<Machine>>,
    server: Mutex<Server>,
}

impl Site {
    pub(crate) fn new(sim: &Arc<Sim>, is_drill: bool) -> Arc<Self> {
        let machines = NODES.map(|node| (node, Mutex::default())).into();
        Arc::new(Self {
            sim: Arc::clone(sim),
            is_drill,
            usage: watch::Sender::default(),
            machines,
            server: Mutex::default(),
        })
    }

    pub(crate) fn machine(&self, node: &str) -> MutexGuard<'_, Machine> {
        self.machines[node].lock()
    }

    pub(crate) fn server(&self) -> MutexGuard<'_, Server> {
        self.server.lock()
    }

    pub(crate) fn leader(&self) -> &'static str {
        SERVERS[self.server().leader]
    }

    /// Returns the server that does not lead.
    pub(crate) fn follower(&self) -> &'static str {
        SERVERS[1 - self.server().leader]
    }

    pub(crate) fn agent(&self, node: &str) -> Option<Arc<Agent>> {
        self.machine(node).agent.clone()
    }

    pub(crate) fn data_dir(&self, node: &str) -> PathBuf {
        self.sim.dir.join(if self.is_drill { "drill" } else { node })
    }

    pub(crate) fn clock(&self, node: &str) -> Clock {
        clock::wall(self.data_dir(node))
    }

    /// Returns the node on which a set's pod runs.
    pub(crate) fn node_of(&self, set: Set) -> Option<&'static str> {
        NODES.into_iter().find(|node| self.machine(node).pods.contains_key(&set))
    }

    /// Returns whether a set's pod runs, and can write.
    pub(crate) fn is_serving(&self, set: Set) -> bool {
        self.node_of(set).is_some_and(|node| !self.is_read_only(node))
    }

    /// Adds a machine, which keeps any data in its directory.
    pub(crate) fn install(&self, node: &str) -> Result<()> {
        std::fs::create_dir_all(self.data_dir(node).join("pki"))?;
        self.set_clock(node, 0);
        self.machine(node).disk = Some(Volumes::open(&self.data_dir(node).join("volumes"))?);
        Ok(())
    }

    /// Starts stead, unless it runs or the machine does not exist.
    pub(crate) fn boot(self: &Arc<Self>, node: &'static str) {
        let mut machine = self.machine(node);
        if machine.agent.is_some() {
            return;
        }
        let Some(disk) = &mut machine.disk else { return };
        // A new process knows only what is on the disk.
        *disk = Volumes::open(disk.dir()).expect("the volumes can be opened");
        let volumes = disk.clone();
        let link = Link { site: Arc::clone(self), process: CancellationToken::new() };
        if node == self.leader() {
            link.spawn(serve(link.clone()));
        }
        machine.agent = Some(Agent::start(link, node, volumes));
        machine.has_power = true;
    }

    /// Stops stead. The pods keep running.
    pub(crate) fn kill(&self, node: &str) {
        if let Some(agent) = self.machine(node).agent.take() {
            agent.link.process.cancel();
        }
        if node == self.leader() {
            let mut server = self.server();
            server.cache = None;
            server.api.take().iter().for_each(ApiServer::end_streams);
        } else if node == self.follower() {
            let mut server = self.server();
            server.outdated = server.outdated.take().or_else(|| Some(server.read_state()));
        }
        self.sim.is_dirty.store(true, Ordering::Relaxed);
    }

    pub(crate) fn power_off(&self, node: &str) {
        self.kill(node);
        let mut machine = self.machine(node);
        machine.has_power = false;
        machine.pods.clear();
    }

    /// Powers all machines off.
    pub(crate) fn stop(&self) {
        NODES.into_iter().for_each(|node| self.power_off(node));
    }

    /// Lets a pod that bypasses the scheduler start, write and end on each node that allows it.
    pub(crate) fn write_unscheduled(&self) {
        let Some(set) = self.sim.unscheduled.lock().filter(|set| self.node_of(*set).is_none()) else {
            return;
        };
        for agent in NODES.into_iter().filter_map(|node| self.agent(node)) {
            if agent.start_writer(set, "unscheduled").is_ok() {
                self.machine(agent.name).pods.remove(&set);
            }
        }
    }

    /// Lets each pod that is not frozen write to all of its volumes.
    pub(crate) fn write(&self) {
        if self.sim.is_idle.load(Ordering::Relaxed) {
            return;
        }
        for node in NODES.into_iter().filter(|node| !self.is_read_only(node)) {
            for (set, pod) in &mut self.machine(node).pods {
                if pod.freezes.receiver_count() > 0 {
                    continue;
                }
                pod.last = self.sim.oracle().after(pod.last);
                let written = exempt(|| pod.files.iter().try_for_each(|file| disk::append(file, pod.last)));
                self.sim.require(anyhow::Context::context(written, "a running pod has lost its volume"));
                if !self.is_drill {
                    self.sim.oracle().acknowledge(*set, pod.last);
                }
            }
        }
    }
}

/// Runs the API server, and restarts the controllers whenever they crash.
async fn serve(link: Link) {
    let site = &link.site;
    let store = Arc::clone(&site.server().store);
    let api = ApiServer::new(apiserver::Config {
        store,
        service_cidr: "10.43.0.0/16".to_owned(),
        streams: Arc::new(apiserver::node_streams::NoStreams),
        tokens: Arc::new(apiserver::TokenKey::generate().expect("a key")),
        clock: site.clock(site.leader()),
        random: site.sim.random.clone(),
    });
    site.sim.require(api.bootstrap().await.map(drop).map_err(|status| anyhow::anyhow!("{}", status.message)));
    site.server().api = Some(api);
    loop {
        let term = Link { site: Arc::clone(site), process: link.process.child_token() };
        term.spawn(lead(term.clone()));
        term.process.cancelled().await;
        site.server().cache = None;
        sleep(clock::TICK).await;
    }
}

async fn lead(term: Link) {
    let node = term.site.leader();
    let informers = Informers::new(term.admin(), term.site.clock(node));
    term.spawn(Arc::clone(&informers).run(pending()));
    let clients = |has_steps| {
        let term = term.clone();
        Clients::new(move |user| term.client(UserInfo::component(user), has_steps))
    };
    let context = storage_controller::Context::new(
        clients(true),
        Arc::clone(&informers),
        Arc::new(term.clone()),
        term.site.data_dir(node),
        node.to_owned(),
        Box::new(|| "{}".to_owned()),
        term.site.clock(node),
    );
    // Blocking threads end through this token, after the tasks have been dropped.
    let stop = CancellationToken::new();
    let _stop_threads = stop.clone().drop_guard();
    let publish = async {
        informers.synced().await;
        term.site.server().cache = Some(Arc::clone(&informers));
    };
    let planners = &planner::ALL_PLANNERS;
    let clients = clients(false);
    let metrics = Arc::default();
    let planning = controllers::run(
        planners,
        &clients,
        Arc::clone(&informers),
        node,
        term.site.clock(node),
        &metrics,
        pending(),
    );
    let protection = storage_controller::protection::run(Arc::clone(&context), term.site.usage.subscribe());
    tokio::join!(biased; publish, planning, storage_controller::run(context, stop), protection);
}
