//! The connections of a process to the API and the nodes, which count the steps and inject their faults.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use apiserver::UserInfo;
use futures::future::{BoxFuture, FutureExt};
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use node_rpc::services;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tower::Service;
use tunnel::node_streams::NodeStreams;
use tunnel::service::{NodeServices, ServiceStream};

use crate::clock;
use crate::script::{Fault, Set};
use crate::site::Site;

/// More than any exchange needs, so that a relay never waits to write.
const STREAM_BYTES: usize = 1 << 20;
const POWER_CUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) site: Arc<Site>,
    /// Cancelled when the process dies.
    pub(crate) process: CancellationToken,
}

impl Link {
    /// Starts a task that dies with the process.
    pub(crate) fn spawn<T: 'static>(&self, task: impl Future<Output = T> + Send + 'static) {
        let (process, task) = (self.process.clone(), task.map(drop).boxed());
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = process.cancelled() => {}
                () = task => {}
            }
        });
    }

    pub(crate) fn admin(&self) -> kube::Client {
        self.client(UserInfo::internal("admin"), false)
    }

    /// Returns an API client. With `has_steps`, each write takes a tick and may have a fault.
    pub(crate) fn client(&self, user: UserInfo, has_steps: bool) -> kube::Client {
        let link = self.clone();
        let send = move |request| link.clone().send(user.clone(), has_steps, request).boxed();
        kube::Client::new(tower::service_fn(send), "default")
    }

    async fn send(
        self,
        user: UserInfo,
        has_steps: bool,
        request: Request<kube::client::Body>,
    ) -> io::Result<Response<apiserver::Body>> {
        let (parts, body) = request.into_parts();
        let (body, path) = (body.collect().await.map_err(io::Error::other)?.to_bytes(), parts.uri.path());
        let is_step = has_steps
            && parts.method != Method::GET
            && !path.contains("/events")
            && !path.ends_with("reviews");
        if is_step {
            sleep(clock::TICK).await;
        }
        if self.process.is_cancelled() {
            return pending().await;
        }
        let leader = self.site.leader();
        let begin =
            || self.begin_step(leader, &format!("{} {path}", parts.method), &String::from_utf8_lossy(&body));
        let fault = if is_step { begin()? } else { None };
        let api = self.site.server().api.clone().ok_or(ErrorKind::ConnectionRefused)?;
        let Ok(response) = api.service(user).call(Request::from_parts(parts, Full::new(body))).await;
        self.end_step(fault, leader).map(|()| response)
    }

    /// Lets the pods write, as they may between any two steps. Returns the fault that follows the step.
    fn begin_step(&self, receiver: &str, step: &str, content: &str) -> io::Result<Option<Fault>> {
        let sim = &self.site.sim;
        let label = format!("{step} {content:.200}");
        self.site.write();
        self.site.write_unscheduled();
        let writes = sim.oracle().writes();
        sim.report().add_step(step, writes);
        sim.is_dirty.store(true, Ordering::Relaxed);
        sim.report().detail(&format!("    {label}"));
        let mut next = sim.fault.lock();
        if matches!(*next, Some((Fault::Outage(_, text), _)) if !label.contains(text)) {
            return Ok(None);
        }
        let Some((fault, _)) = next.take_if(|(_, steps)| *steps == 0 && !self.site.is_drill) else {
            next.iter_mut().for_each(|(_, steps)| *steps = steps.saturating_sub(1));
            return Ok(None);
        };
        sim.report().trace(&format!("  {fault:?} at {label}"));
        sim.report().faults += 1;
        drop(next);
        match fault {
            Fault::LostRequest => return Err(ErrorKind::ConnectionReset.into()),
            Fault::Damage(role, harm) => sim.require(self.site.harm(Set::Db, role, harm)),
            Fault::FullDisk => self.site.fill_disk(receiver),
            Fault::Outage(node, _) => {
                self.site.power_off(node);
                sim.oracle().on_failure(node);
                self.process.cancel();
                return Err(ErrorKind::ConnectionReset.into());
            }
            _ => return Ok(Some(fault)),
        }
        Ok(None)
    }

    fn end_step(&self, fault: Option<Fault>, receiver: &'static str) -> io::Result<()> {
        match fault {
            None => return Ok(()),
            Some(Fault::LeaderCrash) => self.process.cancel(),
            Some(Fault::PowerCut) => {
                let site = Arc::clone(&self.site);
                site.power_off(receiver);
                site.sim.oracle().on_failure(receiver);
                tokio::spawn(sleep(POWER_CUT).map(move |()| site.boot(receiver)));
            }
            Some(Fault::RevertedDisk) => {
                self.site.power_off(receiver);
                self.site.sim.oracle().on_failure(receiver);
                *self.site.sim.reverted.lock() = Some(receiver);
            }
            Some(
                Fault::LostResponse
                | Fault::LostRequest
                | Fault::Damage(..)
                | Fault::FullDisk
                | Fault::Outage(..),
            ) => {}
        }
        Err(ErrorKind::ConnectionReset.into())
    }

    /// Forwards a stream. A step is all that the leader sends before the node responds.
    async fn relay(
        self,
        name: &'static str,
        service: String,
        [mut leader, mut node]: [DuplexStream; 2],
    ) -> io::Result<()> {
        let (mut step, mut request, mut response) =
            (None, Vec::with_capacity(4096), Vec::with_capacity(4096));
        loop {
            tokio::select! {
                biased;
                read = node.read_buf(&mut response) => {
                    self.end_step(step.take().flatten(), name)?;
                    if read? == 0 {
                        return Ok(());
                    }
                    leader.write_all(&response).await?;
                    response.clear();
                }
                read = leader.read_buf(&mut request) => {
                    if read? == 0 {
                        return Ok(());
                    }
                    if step.is_none() {
                        let text = request.iter().take(160).filter(|byte| byte.is_ascii_graphic());
                        let text: String = text.copied().map(char::from).collect();
                        step = Some(self.begin_step(name, &format!("{service} on {name}:"), &text)?);
                        self.site.sim.oracle().is_standby_verified |=
                            service == services::REPLICA_CHECK || text.contains(r#"{"Describe":"Content"}"#);
                    }
                    node.write_all(&request).await?;
                    request.clear();
                }
            }
        }
    }
}

impl NodeServices for Link {
    fn open<'a>(&'a self, node: &'a str, service: &'a str) -> BoxFuture<'a, io::Result<ServiceStream>> {
        Box::pin(async move {
            let agent =
                self.site.agent(node).filter(|agent| agent.is_registered()).ok_or(ErrorKind::NotConnected)?;
            let ((leader, from_leader), (to_node, served)) = (duplex(STREAM_BYTES), duplex(STREAM_BYTES));
            let relay = self.clone().relay(agent.name, service.to_owned(), [from_leader, to_node]);
            self.spawn(agent.link.process.clone().run_until_cancelled_owned(relay));
            agent.link.spawn(Arc::clone(&agent).serve(service.to_owned(), Box::pin(served)));
            Ok(Box::pin(leader) as ServiceStream)
        })
    }

    fn streams(&self, _node: &str) -> io::Result<Arc<dyn NodeStreams>> {
        Err(ErrorKind::Unsupported.into())
    }

    fn is_local(&self, node: &str) -> bool {
        node == self.site.leader()
    }
}
