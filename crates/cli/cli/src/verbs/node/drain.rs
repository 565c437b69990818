//! `node drain`: cordons a node, moves its volumes with their pods, and evicts the other pods like `kubectl drain`.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use futures::future::try_join_all;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use plan_core::nodes::REBOOT_DEADLINE;
use serde_json::{Value, json};
use stead_api::change::ChangePlan;
use stead_console::{Consent, gate};
use storage_plan::node_removal::{is_tied_to_node, pod_data_hazard};
use storage_plan::restore::hazards::DATA_OUTSIDE_VOLUMES;

use super::off::is_ready;
use super::volumes::{NodeVolumes, fetch_world, move_away};
use super::vote::wait_for_handover;
use super::{cordon, reboot};
use crate::api::{PatchType, Url};
use crate::error::Error;
use crate::output::DryRun;
use crate::resource::Resource;
use crate::selection::FetchedObject;
use crate::session::Session;
use crate::verbs::delete::wait_until_deleted;
use crate::verbs::risks::warn_about_drain;

/// The retry interval for an eviction that a PodDisruptionBudget blocks (`kubectl drain`: 5 s).
const EVICTION_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Flags of `node drain`.
#[derive(Clone, Debug, clap::Args)]
pub struct DrainCommand {
    #[command(flatten)]
    drain: Drain,
    /// Prepare a short reboot: copy no data, and suspend rebuilds and promotions for this long (default: 30m)
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "30m")]
    #[arg(value_parser = reboot::parse_duration)]
    reboot: Option<SignedDuration>,
    /// With --reboot, evict nothing: the shutdown stops the pods, regardless of PodDisruptionBudgets
    #[arg(long, requires = "reboot")]
    leave_pods: bool,
    /// Run the checks, print the volumes and pods that would leave, and change nothing
    #[arg(long, value_name = "WHERE", num_args = 0..=1, require_equals = true, hide_possible_values = true)]
    #[arg(default_value = "none", default_missing_value = "client")]
    dry_run: DryRun,
    /// kubectl's flags for what a drain always does.
    #[arg(long = "ignore-daemonsets", alias = "delete-emptydir-data", hide = true)]
    _kubectl_defaults: bool,
}

impl DrainCommand {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let (name, (url, node)) = (&self.drain.name, self.drain.find_node(session).await?);
        if self.dry_run != DryRun::None {
            return self.print_plan(session, &node).await;
        }
        let Some(duration) = self.reboot else {
            self.drain.drain(session, &url, &node, None).await?;
            let returns = if self.drain.leave_volumes { "" } else { ", and returns its replicas" };
            return session.println(format!(
                "node/{name} drained: `stead node uncordon {name}` lets it take pods again{returns}"
            ));
        };
        if self.leave_pods {
            warn_about_drain(session, name, true).await?;
        } else {
            reboot::check_budgets(session, name).await?;
            let drain = Drain { leave_volumes: true, ..self.drain.clone() };
            drain.drain(session, &url, &node, Some(&reboot::deadline(duration))).await?;
        }
        // The evictions may have taken any time.
        let deadline = reboot::deadline(duration);
        session.api.patch(&url, PatchType::Merge, &cordon_patch(Some(&deadline))).await?;
        if self.leave_pods {
            wait_for_handover(session, name).await?;
        }
        session.println(format!(
            "node/{name} drained: reboot it, and run `stead node uncordon {name}` before {deadline}"
        ))
    }

    async fn print_plan(&self, session: &Session, node: &Value) -> Result<(), Error> {
        let name = &self.drain.name;
        let drain =
            Drain { leave_volumes: self.drain.leave_volumes || self.reboot.is_some(), ..self.drain.clone() };
        let mut plan = vec![format!("this cordons node {name}")];
        if self.leave_pods {
            warn_about_drain(session, name, true).await?;
        } else {
            if self.reboot.is_some() {
                reboot::check_budgets(session, name).await?;
            }
            let pods = drain.check(session, node).await?;
            if !drain.leave_volumes {
                let claims = NodeVolumes::fetch(session, name).await?.movable;
                plan.extend(claims.iter().map(|(namespace, claim)| {
                    format!("pvc/{namespace}/{claim}: moved, if another node can take it")
                }));
            }
            let evicted = pods.iter().filter(|pod| !is_daemon(pod));
            plan.extend(evicted.map(|pod| format!("pod/{}: evicted", namespaced_name(pod))));
        }
        session.println(plan.join("\n  "))
    }
}

/// The flags that `node drain` and `node remove` share.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Drain {
    /// The node's name
    pub(super) name: String,
    /// Do not move the node's volumes; their data stays on that machine
    #[arg(long)]
    pub(super) leave_volumes: bool,
    /// Also delete pods that have no controller
    #[arg(long)]
    force: bool,
    /// Continue despite this hazard; a command that stops for one prints its name
    #[arg(long, value_name = "HAZARD", value_delimiter = ',')]
    accept: Vec<String>,
    /// Whether the node leaves the cluster, so that no pod returns to it.
    #[arg(skip)]
    pub(super) is_removal: bool,
}

impl Drain {
    pub(super) fn accepts(&self, hazard: &str) -> bool {
        self.accept.iter().any(|accepted| accepted == hazard)
    }

    pub(super) async fn find_node(&self, session: &Session) -> Result<(Url, Value), Error> {
        let url = session.resource("nodes").await?.url("", &self.name);
        let node = session.api.find(&url).await?;
        Ok((url, node.ok_or_else(|| Error::plain(format!("there is no node {}", self.name)))?))
    }

    /// Rejects a drain that would lose or strand something, prints its risks, and returns the node's pods.
    async fn check(&self, session: &Session, node: &Value) -> Result<Vec<Value>, Error> {
        if !self.leave_volumes {
            NodeVolumes::fetch(session, &self.name).await?.check(&self.name, is_ready(node))?;
        }
        let pods = self.pods(session).await?;
        reject_unready_node(node, &pods)?;
        self.reject_unmanaged_pods(&pods)?;
        if !self.accepts(DATA_OUTSIDE_VOLUMES) {
            self.check_pod_data(session, &pods).await?;
        }
        warn_about_drain(session, &self.name, self.leave_volumes).await?;
        Ok(pods)
    }

    async fn check_pod_data(&self, session: &Session, pods: &[Value]) -> Result<(), Error> {
        let world = fetch_world(session, &["Node", "PersistentVolume", "PersistentVolumeClaim"]).await?;
        let pods: Vec<Pod> = pods.iter().filter_map(|pod| codec::Codec::read(pod.into()).ok()).collect();
        let returns = |pod: &Pod| !self.is_removal && is_tied_to_node(&world, pod, self.leave_volumes);
        let hazards = Vec::from_iter(pod_data_hazard(&pods, returns));
        pass_gate(session, &ChangePlan { hazards, ..ChangePlan::default() })
    }

    /// Leaves only the pods of DaemonSets on the node.
    pub(super) async fn drain(
        &self,
        session: &Session,
        url: &Url,
        node: &Value,
        reboot_deadline: Option<&str>,
    ) -> Result<(), Error> {
        let pods = self.check(session, node).await?;
        session.api.patch(url, PatchType::Merge, &cordon_patch(reboot_deadline)).await?;
        session.println(format!("node/{} cordoned", self.name))?;
        wait_for_handover(session, &self.name).await?;
        if !self.leave_volumes {
            // A volume does not move while a pod without a controller uses it.
            evict(session, pods.into_iter().filter(|pod| controller(pod).is_none()).collect()).await?;
            self.move_volumes(session, url, node).await?;
        }
        let owners = by_owner(self.pods(session).await?.into_iter().filter(|pod| !is_daemon(pod)).collect());
        try_join_all(owners.into_values().map(|pods| evict(session, pods))).await.map(drop)
    }

    /// Moves volumes until none is left, because one may have been provisioned just before the cordon.
    async fn move_volumes(&self, session: &Session, url: &Url, node: &Value) -> Result<(), Error> {
        let name = &self.name;
        loop {
            let volumes = NodeVolumes::fetch(session, name).await?;
            volumes.check(name, is_ready(node))?;
            match (volumes.movable.len(), volumes.unclaimed) {
                (0, count) if count == 0 || self.is_removal => return Ok(()),
                (0, count) => {
                    return session.println(format!(
                        "snapshots and volumes without a PVC stay on node {name}, and need it for a restore: {count}"
                    ));
                }
                _ => {}
            }
            let Err(error) = move_away(session, name, &volumes.movable).await else { continue };
            // The pods of the remaining volumes could not be replaced on a cordoned node.
            if node["spec"]["unschedulable"] != true {
                session.api.patch(url, PatchType::Merge, &cordon::patch(false)).await?;
                session.println(format!("node/{name} uncordoned"))?;
            }
            return Err(error);
        }
    }

    pub(super) async fn pods(&self, session: &Session) -> Result<Vec<Value>, Error> {
        let url = Url::new("/api/v1/pods").with("fieldSelector", format!("spec.nodeName={}", self.name));
        let mut list = session.api.get(&url).await?;
        Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    fn reject_unmanaged_pods(&self, pods: &[Value]) -> Result<(), Error> {
        let is_orphan = |pod: &&Value| controller(pod).is_none() && !is_finished(pod);
        let orphans: Vec<String> = pods.iter().filter(is_orphan).map(namespaced_name).collect();
        if self.force || orphans.is_empty() {
            return Ok(());
        }
        let orphans = orphans.join(", ");
        Err(Error::plain(format!(
            "these pods have no controller and will not be recreated: {orphans}; delete them, or add --force"
        )))
    }
}

/// Passes the gate for a command that, like `kubectl drain`, never asks.
pub(super) fn pass_gate(session: &Session, plan: &ChangePlan) -> Result<(), Error> {
    gate(&session.out, plan, Consent::Given).map_err(|error| Error::plain(error.to_string()))
}

/// Returns the patch that cordons a node, and begins or ends its planned reboot. It is one write, because a cordon
/// alone relocates standby copies.
fn cordon_patch(reboot_deadline: Option<&str>) -> Value {
    let mut patch = cordon::patch(true);
    patch["metadata"]["annotations"][REBOOT_DEADLINE] = reboot_deadline.into();
    patch
}

/// Rejects an unready node that has pods, because only the node can confirm their termination.
fn reject_unready_node(node: &Value, pods: &[Value]) -> Result<(), Error> {
    if is_ready(node) || pods.is_empty() {
        return Ok(());
    }
    let (name, pods) = (node.name(), pods.iter().map(namespaced_name).collect::<Vec<_>>().join(", "));
    Err(Error::plain(format!(
        "node {name} is not Ready, so it cannot confirm the termination of these pods: {pods}; start stead \
         on it, or see `stead why node/{name}` if it is permanently lost"
    )))
}

/// Groups pods by controller, highest ordinal first, as in a scale-down.
fn by_owner(mut pods: Vec<Value>) -> BTreeMap<String, Vec<Value>> {
    pods.sort_by(|a, b| (b.name().len(), b.name()).cmp(&(a.name().len(), a.name())));
    let mut owners = BTreeMap::<String, Vec<Value>>::new();
    for pod in pods {
        let owner = controller(&pod).map_or_else(|| pod.uid().to_owned(), |owner| owner["uid"].to_string());
        owners.entry(owner).or_default().push(pod);
    }
    owners
}

/// Evicts the pods one at a time, honouring PodDisruptionBudgets.
async fn evict(session: &Session, pods: Vec<Value>) -> Result<(), Error> {
    for pod in pods {
        let pod_name = namespaced_name(&pod);
        session.println(format!("evicting pod {pod_name}"))?;
        let url = Url::new(format!("/api/v1/namespaces/{}/pods/{}/eviction", pod.namespace(), pod.name()));
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"name": pod.name(), "namespace": pod.namespace()},
            "deleteOptions": {"preconditions": {"uid": pod.uid()}}});
        let mut is_reported = false;
        loop {
            match session.api.create(&url, &eviction).await {
                Err(Error::Server(refusal)) if refusal.code == 429 => {
                    if !std::mem::replace(&mut is_reported, true) {
                        session.eprintln(format!("pod {pod_name} waits: {}", refusal.message))?;
                    }
                    tokio::time::sleep(EVICTION_RETRY_INTERVAL).await;
                }
                Err(error) if !error.is_not_found() && !error.is_conflict() => return Err(error),
                _ => break,
            }
        }
        wait_for_deletion(session, pod).await?;
        session.println(format!("pod/{pod_name} evicted"))?;
    }
    Ok(())
}

pub(super) async fn wait_for_deletion(session: &Session, object: Value) -> Result<(), Error> {
    let resource: Resource = session.resource("pods").await?;
    wait_until_deleted(session, &FetchedObject { resource, object }).await
}

fn controller(pod: &Value) -> Option<&Value> {
    let mut owners = pod["metadata"]["ownerReferences"].as_array()?.iter();
    owners.find(|owner| owner["controller"] == true)
}

pub(super) fn is_daemon(pod: &Value) -> bool {
    controller(pod).is_some_and(|owner| owner["kind"] == "DaemonSet")
}

fn is_finished(pod: &Value) -> bool {
    matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}

fn namespaced_name(pod: &Value) -> String {
    format!("{}/{}", pod.namespace(), pod.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str, owner: &str) -> Value {
        json!({"metadata": {"name": name, "namespace": "shop", "uid": name,
            "ownerReferences": [{"kind": "StatefulSet", "uid": owner, "controller": true}]}})
    }

    #[test]
    fn evicts_highest_ordinal_first() {
        let pods =
            ["db-2", "db-10", "db-9"].map(|name| pod(name, "1")).into_iter().chain([pod("web-0", "2")]);
        let order: Vec<Vec<String>> = by_owner(pods.collect())
            .into_values()
            .map(|pods| pods.iter().map(|pod| pod.name().to_owned()).collect())
            .collect();
        assert_eq!(order, [vec!["db-10", "db-9", "db-2"], vec!["web-0"]]);
    }

    #[test]
    fn unready_node_with_pods_is_rejected() {
        let node = |ready| json!({"metadata": {"name": "b"}, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
        let pods = [pod("db-0", "1")];
        assert!(
            reject_unready_node(&node("True"), &pods).is_ok()
                && reject_unready_node(&node("Unknown"), &[]).is_ok()
        );
        let error = reject_unready_node(&node("Unknown"), &pods).unwrap_err().to_string();
        assert!(error.contains("the termination of these pods: shop/db-0"), "{error}");
    }
}
