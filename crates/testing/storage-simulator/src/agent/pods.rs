//! Starts and stops the pods of a node.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context, Error, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use plan_core::identity::object_ref;
use plan_core::objects::{is_terminating, name, uid};
use plan_core::pods::{is_ready, is_terminal, node_name};
use plan_core::storage::matching::volume_of;
use plan_core::{Action, EventType};
use serde_json::json;
use storage_plan::placement::home;
use storage_plan::restore::held_by;
use tokio::time::Instant;
use volumes::Findings;

use super::Agent;
use crate::disk;
use crate::harm::exempt;
use crate::report::Rule;
use crate::script::{Bug, NODES, Set};
use crate::site::Writer;

impl Agent {
    /// Returns the set's pod, if it is bound to this node.
    pub(super) fn pod(&self, set: Set) -> Option<Arc<Pod>> {
        self.informers
            .world()
            .pods
            .get("default", &set.pod())
            .filter(|pod| node_name(pod) == Some(self.name))
            .cloned()
    }

    pub(super) async fn remove_pod(&self, pod: &Pod) -> Result<()> {
        let delete =
            Action::Delete { target: object_ref(pod), resource_version: None, grace_period: Some(0) };
        Ok(self.executor.execute_action(&delete).await?)
    }

    pub(super) async fn sync_pod(&self, set: Set) -> Result<()> {
        let (site, pod) = (&self.link.site, self.pod(set));
        let wanted = pod.as_ref().filter(|pod| !is_terminating(&pod.metadata) && !is_terminal(pod));
        let wanted =
            wanted.filter(|_| !self.is_shutting_down.load(Ordering::Relaxed)).map(|pod| uid(&pod.metadata));
        self.stop_unless(set, wanted);
        let Some(pod) = &pod else { return Ok(()) };
        if is_terminating(&pod.metadata) {
            return self.remove_pod(pod).await;
        }
        let is_running = || site.machine(self.name).pods.contains_key(&set);
        if wanted.is_some()
            && !is_running()
            && let Err(error) = self.start_pod(set, pod)
        {
            let message = format!("MountVolume.SetUp failed for volume \"data\" : {error}");
            self.recorder.record(&object_ref(&**pod), EventType::Warning, "FailedMount", &message);
        }
        if is_running() != is_ready(pod) && !is_terminal(pod) {
            let ready = json!({"type": "Ready", "status": if is_running() { "True" } else { "False" }});
            let status = json!({"phase": "Running", "podIP": "10.42.0.2", "conditions": [ready]});
            let patch = json!({"metadata": {"uid": pod.metadata.uid}, "status": status});
            self.executor.patch_status(&object_ref(&**pod), &patch).await?;
        }
        Ok(())
    }

    /// Stops the set's pod, unless it has this UID.
    fn stop_unless(&self, set: Set, wanted: Option<&str>) {
        let mut machine = self.link.site.machine(self.name);
        let running = machine.pods.get(&set).map(|running| running.uid.clone());
        if let Some(uid) = running.filter(|uid| Some(&**uid) != wanted) {
            machine.pods.remove(&set);
            let until = Instant::now() + machine.sandbox_delay;
            machine.sandboxes.insert(set, (uid, until));
        }
    }

    fn start_pod(&self, set: Set, pod: &Pod) -> Result<()> {
        plan_core::state_restore::check_start(&self.informers.world(), pod).map_err(Error::msg)?;
        self.start_writer(set, uid(&pod.metadata))
    }

    pub(crate) fn start_writer(&self, set: Set, uid: &str) -> Result<()> {
        let site = &self.link.site;
        let sim = &site.sim;
        let files = self.mount(set)?;
        let mut is_intact = true;
        for file in &files {
            is_intact &= exempt(|| disk::open_table(file))?;
        }
        let texts: Vec<String> =
            files.iter().map(|file| std::fs::read_to_string(file).unwrap_or_default()).collect();
        let last = disk::writes(&texts[0]).next().unwrap_or(0);
        if !site.is_drill {
            sim.report().trace(&format!("  {set:?} starts on {} after write {last}", self.name));
            if let Some(other) = site.node_of(set) {
                sim.check(Err((Rule::TwoWriters, format!("{set:?} runs on {other} and on {}", self.name))));
            }
            // A promotion may have begun before the disk was repaired, or before the node had connected.
            let is_available = |node: &&str| {
                site.agent(node).is_some_and(|agent| agent.is_registered())
                    && !site.machine(node).has_suspect_disk
            };
            let available: Vec<&str> = NODES.into_iter().filter(is_available).collect();
            sim.check(sim.oracle().check_start(set, &texts, &available));
            if !is_intact {
                let damage = self
                    .volumes
                    .findings()
                    .damage(&Findings::subject(files[0].parent().context("no volume")?));
                let is_reported = damage.is_some_and(|damage| damage.copy.is_empty() && !damage.is_repaired);
                sim.check(sim.oracle().check_damage(set, last, is_reported));
            }
        }
        site.machine(self.name).pods.insert(set, Writer::new(uid, files, last));
        site.write();
        sim.is_dirty.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the files of a set, if this node would let a pod write to them.
    pub(crate) fn mount(&self, set: Set) -> Result<Vec<PathBuf>> {
        let mount = |claim_name: &&str| {
            let volume_name = {
                let world = self.informers.world();
                let claim = world.claims.get("default", claim_name).context("the PVC does not exist")?;
                let volume = volume_of(&world, claim).context("the PVC is not bound")?;
                ensure!(held_by(claim).is_none(), "the PVC is being restored");
                ensure!(home(&world, volume) == self.name, "the volume is on another node");
                name(&volume.metadata).to_owned()
            };
            if self.link.site.sim.bug != Some(Bug::NodeIgnoresPlacement) {
                self.storage.check_mountable("default", claim_name)?;
            }
            Ok(self.volumes.path(&volume_name)?.join(claim_name))
        };
        set.claims().iter().map(mount).collect()
    }
}
