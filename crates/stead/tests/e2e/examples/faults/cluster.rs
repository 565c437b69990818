//! A running example, and the checks on its members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod};
use node_plan::write_report::{WriteReport, WriteState};
use regex::Regex;
use serde_json::{Value, json};

use super::entry::{Case, Entry, Fault};
use super::inject;
use crate::examples::logs::{Logs, script_errors};
use crate::examples::{images_in, is_online};
use crate::harness::{
    Client, Hosts, IDLE_SCRIPT, Stead, TIMEOUT_SECS, command, is_ready, poll, poll_for, throttle,
};

/// The time for a pod to become Ready, including image pulls and restart backoff.
pub(super) fn start_timeout() -> Duration {
    Duration::from_secs(if is_online() { 20 * TIMEOUT_SECS } else { 2 * TIMEOUT_SECS })
}

/// Starts a server, and the workers and their hosts if `STEAD_FAULT_NODES` is set.
fn start_nodes(name: &str, images: &[&str]) -> (Stead, Vec<Stead>, Option<Hosts>) {
    let Ok(count) = std::env::var("STEAD_FAULT_NODES") else {
        return (Stead::start(&format!("faults-{name}"), images), Vec::new(), None);
    };
    let hosts = Hosts::new(count.parse().expect("a number of nodes"));
    let server = hosts.up(0, images, &["--links=vxlan"]);
    let join = |host| hosts.join(host, &server.run("node token --worker"), images, &[]);
    let workers = (1..hosts.count()).map(join).collect();
    server.wait("condition=Ready", "nodes --all");
    (server, workers, Some(hosts))
}

pub(super) struct Cluster<'a> {
    pub(super) entry: &'a Entry,
    _workers: Vec<Stead>,
    pub(super) stead: Stead,
    _hosts: Option<Hosts>,
    pub(super) logs: Arc<Logs>,
    /// The pod names.
    pub(super) members: Vec<String>,
    /// The database container.
    pub(super) container: Container,
    /// The writes that every member must hold.
    pub(super) promised: BTreeSet<u64>,
}

impl<'a> Cluster<'a> {
    /// Starts the example in a new stead, interrupts its first start if the case asks for that, and sets it up.
    pub(super) fn deploy(name: &str, entry: &'a Entry, case: &Case) -> Self {
        Self::deploy_manifest(name, entry, case, entry.manifests(name).join("\n---\n"))
    }

    pub(super) fn deploy_manifest(name: &str, entry: &'a Entry, case: &Case, mut manifest: String) -> Self {
        for (from, to) in &case.replace {
            assert!(manifest.contains(from), "the manifests do not contain {from:?}");
            manifest = manifest.replace(from, to);
        }
        let cluster = poll(|| {
            let cluster = Self::new(name, entry, &manifest);
            if case.fault == Fault::FirstStart {
                cluster.interrupt_first_start(&manifest, case)?;
            } else {
                cluster.stead.apply(&manifest);
            }
            Ok(cluster)
        });
        cluster.wait_for_pod("client");
        cluster.wait_until_ready();
        cluster.retry(&entry.setup);
        cluster.check_probe();
        cluster.logs.assert_no_script_errors(&cluster.stead, &entry.allowed_errors);
        cluster
    }

    fn new(name: &str, entry: &'a Entry, manifest: &str) -> Self {
        let mut objects = apimachinery::yaml::parse(manifest).expect("YAML").into_iter();
        let set =
            objects.find(|object| object["kind"] == "StatefulSet" && object["metadata"]["name"] == entry.set);
        let set: StatefulSet = serde_json::from_value(set.expect("the set exists")).expect("a StatefulSet");
        let spec = set.spec.expect("a spec");
        let mut images = images_in(&[manifest.to_owned()]);
        images.extend(
            entry.client.split(':').next().and_then(|path| path.rsplit('/').next()).map(str::to_owned),
        );
        let images: Vec<&str> =
            if is_online() { Vec::new() } else { images.iter().map(String::as_str).collect() };
        let (stead, workers, hosts) = start_nodes(name, &images);
        let cluster = Self {
            entry,
            logs: Logs::collect_from(workers.iter().chain([&stead])),
            _workers: workers,
            stead,
            _hosts: hosts,
            members: (0..spec.replicas.unwrap_or(1))
                .map(|ordinal| format!("{}-{ordinal}", entry.set))
                .collect(),
            container: spec.template.spec.expect("a pod spec").containers.remove(0),
            promised: BTreeSet::new(),
        };
        // The client may need Secrets from the manifest, so it cannot start yet.
        cluster.create_client("client", IDLE_SCRIPT);
        cluster
    }

    fn interrupt_first_start(&self, manifest: &str, case: &Case) -> Result<(), String> {
        let member = format!("{}-{}", self.entry.set, case.member);
        assert!(self.members.contains(&member), "first-start needs an ordinal as its member");
        let watch = format!(
            r#"get pods -w --field-selector metadata.name={member} -o jsonpath='{{.metadata.uid}}{{"\n"}}'"#
        );
        let uids = self.stead.follow(&watch).with_timeout(start_timeout());
        self.stead.apply(manifest);
        if !inject::interrupt(self, &member, &uids.line(), case.at.as_ref().expect("first-start needs `at`"))
        {
            println!("the container finished before the kill; deploying again");
            return Err("the container always finishes before it can be killed".to_owned());
        }
        self.wait_for_pod("client");
        self.wait_for_pod(&member);
        if let Err(output) = self.query(&member, &self.entry.ready) {
            panic!("{member} is Ready but not initialised: {output}");
        }
        Ok(())
    }

    /// Runs the readiness probe, because the output of a probe that succeeds is not recorded.
    fn check_probe(&self) {
        let probe = self.container.readiness_probe.as_ref();
        let Some(words) = probe.and_then(|probe| probe.exec.as_ref()?.command.as_ref()) else { return };
        for member in &self.members {
            let exec = format!("exec {member} -c {} --", self.container.name);
            let output = command::run(self.stead.client_command(Client::Stead, &exec).args(words));
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(
                script_errors(&stderr, &self.entry.allowed_errors).is_empty(),
                "probe of {member}: {stderr}"
            );
        }
    }

    pub(super) fn start_client(&self, name: &str, script: &str) {
        self.create_client(name, script);
        self.wait_for_pod(name);
    }

    fn create_client(&self, name: &str, script: &str) {
        let secrets = self.entry.secrets.iter();
        let mounts: Value = secrets
            .clone()
            .map(|name| json!({"name": name, "mountPath": format!("/secrets/{name}")}))
            .collect();
        let volumes: Value =
            secrets.map(|name| json!({"name": name, "secret": {"secretName": name}})).collect();
        let container = json!({
            "name": name, "image": self.entry.client, "command": ["sh", "-c", script.replace('$', "$$")],
            "volumeMounts": mounts,
        });
        let spec = json!({
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [container], "volumes": volumes,
        });
        self.stead.apply(
            &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string(),
        );
    }

    fn pod(&self, name: &str) -> Option<Pod> {
        serde_json::from_slice(&self.stead.try_run(&format!("get pod {name} -o json")).stdout).ok()
    }

    pub(super) fn uid(&self, pod: &str) -> String {
        self.pod(pod).and_then(|pod| pod.metadata.uid).expect("the pod exists")
    }

    pub(super) fn container_status(&self, pod: &str, container: &str) -> Option<ContainerStatus> {
        let status = self.pod(pod)?.status?;
        let mut all = status.init_container_statuses.into_iter().chain(status.container_statuses).flatten();
        all.find(|status| status.name == container)
    }

    /// Polls at a low rate: each attempt starts processes that compete with the database for CPU.
    pub(super) fn eventually<T>(&self, mut attempt: impl FnMut() -> Result<T, String>) -> T {
        poll(|| attempt().inspect_err(|_| throttle(Duration::from_millis(500))))
    }

    fn exec(&self, target: &str, script: &str) -> Result<String, String> {
        let mut exec = self.stead.client_command(Client::Stead, &format!("exec {target} -- sh -c"));
        let output = command::run(exec.arg(format!("{}\n{script}", self.entry.functions)));
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        if output.status.success() {
            Ok(stdout.into_owned())
        } else {
            Err(format!("{script}\n{stdout}{stderr}"))
        }
    }

    fn query(&self, member: &str, script: &str) -> Result<String, String> {
        let database = format!("{member} -c {}", self.container.name);
        self.exec(
            if self.entry.in_member { &database } else { "client" },
            &format!("member={member}\n{script}"),
        )
    }

    /// Runs a script in the client pod until it succeeds.
    pub(super) fn retry(&self, script: &str) {
        self.eventually(|| self.exec("client", script));
    }

    /// Returns the pod that has a role or an ordinal.
    pub(super) fn find(&self, role: &str) -> String {
        if !["primary", "replica"].contains(&role) {
            return format!("{}-{role}", self.entry.set);
        }
        let is_primary = |member: &&String| self.query(member, &self.entry.is_primary).is_ok();
        let primary = self.eventually(|| self.members.iter().find(is_primary).ok_or("no primary".to_owned()));
        let member = self.members.iter().find(|member| (*member == primary) == (role == "primary"));
        member.expect("a replica").clone()
    }

    pub(super) fn is_ready(&self, pod: &str) -> bool {
        self.pod(pod).is_some_and(|pod| is_ready(&pod))
    }

    pub(super) fn wait_for_pod(&self, pod: &str) {
        self.stead.wait("create", &format!("pod/{pod}"));
        self.stead
            .run(&format!("wait --for=condition=Ready pod/{pod} --timeout={}s", start_timeout().as_secs()));
    }

    pub(super) fn wait_until_ready(&self) {
        self.members.iter().for_each(|member| self.wait_for_pod(member));
    }

    pub(super) fn wait_until_stopped(&self, member: &str, reason: &str) {
        let reason = Regex::new(reason).expect("a valid pattern");
        self.stead.wait("create", &format!("pod/{member}"));
        self.eventually(|| {
            let cause = self.stead.try_run(&format!("why pod/{member}")).stdout;
            let mut output = String::from_utf8_lossy(&cause).into_owned();
            output.extend(self.logs.of_pod(&self.uid(member)).into_iter().map(|(_, text)| text));
            assert!(!self.is_ready(member), "{member} is Ready: {output}");
            reason.is_match(&output).then_some(()).ok_or(output)
        });
    }

    pub(super) fn read(&self, member: &str) -> Result<BTreeSet<u64>, String> {
        let output = self.query(member, &self.entry.read)?;
        let words = output.split(|letter: char| !letter.is_alphanumeric());
        Ok(words.filter_map(|word| word.strip_prefix('w')?.parse().ok()).collect())
    }

    /// Lost data is a failed assertion, not a timeout, so that the test is not retried.
    pub(super) fn wait_for_promised_writes(&self) {
        for member in &self.members {
            let check = || {
                let missing = &self.promised - &self.eventually(|| self.read(member));
                missing.is_empty().then_some(()).ok_or(missing)
            };
            if let Err(missing) = poll_for(Duration::from_secs(TIMEOUT_SECS), check) {
                panic!("{member} lacks {} of {} writes: {missing:?}", missing.len(), self.promised.len());
            }
        }
    }

    /// Waits until each member of a generated database accepts writes or follows one that does.
    pub(super) fn wait_for_reports(&self) {
        let set = format!("sts/{}", self.entry.set);
        if self.stead.field(&set, r".metadata.annotations.stead\.dev/template-revision").is_empty() {
            return;
        }
        self.eventually(|| {
            let state = |member: &String| Some(WriteReport::of_pod(&self.pod(member)?)?.state);
            let states = Vec::from_iter(self.members.iter().map(state));
            let is_healthy = states.contains(&Some(WriteState::Accepted))
                && states
                    .iter()
                    .all(|state| matches!(state, Some(WriteState::Accepted | WriteState::Replica)));
            is_healthy.then_some(()).ok_or(format!("the members report {states:?}"))
        });
    }

    pub(super) fn wait_for_equal_data(&self) {
        self.eventually(|| {
            let first = self.read(&self.members[0])?;
            self.members[1..].iter().try_for_each(|member| {
                let difference = &first ^ &self.read(member)?;
                difference.is_empty().then_some(()).ok_or(format!("{member} has diverged: {difference:?}"))
            })
        });
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for member in &self.members {
            let uid = self.pod(member).and_then(|pod| pod.metadata.uid).unwrap_or_default();
            for (container, text) in self.logs.of_pod(&uid) {
                let lines: Vec<&str> = text.lines().collect();
                eprintln!(
                    "--- {member}, {container}\n{}",
                    lines[lines.len().saturating_sub(30)..].join("\n")
                );
            }
        }
    }
}
