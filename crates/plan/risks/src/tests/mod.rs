mod backups;
mod coverage;
mod partitions;
mod replicas;
mod standby;

use apimachinery::patch::merge;
use jiff::{SignedDuration, Timestamp};
use plan_core::fencing::{FENCE_AFTER, LEASE_NAMESPACE};
use plan_core::identity::object_ref;
use plan_core::nodes::{JOINED, LEADER, SERVER, VOTER, WITH_SERVERS, WITNESS};
use plan_core::storage::SELECTED_NODE;
use plan_core::storage::capacity::STORAGE;
use plan_core::storage::provisioner::{HOSTNAME_LABEL, PROVISIONER};
use plan_core::{World, pods};
use serde_json::{Value, json};

use crate::simulation::Simulation;
use crate::{Loss, Risk, Scope, predict, survey};

const NOW: Timestamp = Timestamp::constant(100_000, 0);

fn ago(seconds: i64) -> Timestamp {
    NOW - SignedDuration::from_secs(seconds)
}

/// Splits `NAMESPACE/NAME`, or returns a name in the default namespace.
fn split(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or(("default", path))
}

/// Nodes with one CPU and the disk `/ssd`, and the StorageClasses `plain` and `copied`.
#[derive(Clone, Default)]
struct Cluster(World);

impl Cluster {
    /// Creates the nodes `a`, `b` and so on, with these roles. The first one leads.
    fn new(roles: &str) -> Self {
        let mut cluster = Self::default();
        for (name, role) in ('a'..).zip(roles.split(' ')) {
            let mut annotations = match role {
                "server" => json!({}),
                "worker" => json!({JOINED: "yes"}),
                "voter" if name == 'a' => json!({SERVER: "", VOTER: "true", LEADER: WITH_SERVERS}),
                "voter" => json!({SERVER: "", VOTER: "true"}),
                "learner" => json!({SERVER: ""}),
                "witness" => json!({JOINED: "yes", WITNESS: "true", VOTER: "true"}),
                _ => panic!("unknown role {role}"),
            };
            annotations[STORAGE] = json!({"disks": [{}, {"path": "/ssd"}]}).to_string().into();
            let status = json!({"allocatable": {"cpu": "1", "pods": "99"},
                "conditions": [{"type": "Ready", "status": "True"}],
                "addresses": [{"type": "Hostname", "address": name}]});
            let metadata = json!({"annotations": annotations, "labels": {HOSTNAME_LABEL: name}});
            cluster.put("Node", &format!("/{name}"), json!({"metadata": metadata, "status": status}));
        }
        for (name, parameters) in
            [("/plain", json!({})), ("/copied", json!({"standbyCopies": "1", "path": "/ssd"}))]
        {
            let class = json!({"provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer",
                "parameters": parameters});
            cluster.put("StorageClass", name, class);
        }
        cluster
    }

    /// Makes a change, and starts the pods that it creates.
    fn change(&mut self, change: impl FnOnce(&mut Simulation<'_>)) {
        let nothing = Loss::default();
        let mut simulation = Simulation::new(&self.0, &nothing, Timestamp::UNIX_EPOCH);
        change(&mut simulation);
        simulation.settle();
        let new = simulation
            .world
            .pods
            .iter()
            .filter(|pod| simulation.is_new(pod) && pods::node_name(pod).is_some());
        for pod in Vec::from_iter(new.map(|pod| object_ref(&**pod))) {
            let ready =
                json!({"type": "Ready", "status": "True", "lastTransitionTime": Timestamp::UNIX_EPOCH});
            simulation.patch(&pod, &json!({"status": {"phase": "Running", "conditions": [ready]}}));
        }
        self.0 = simulation.world;
    }

    fn put(&mut self, kind: &str, path: &str, mut object: Value) {
        let (ns, name) = split(path);
        merge::apply(&mut object, &json!({"kind": kind, "metadata": {"namespace": ns, "name": name}}));
        self.change(|simulation| simulation.create(object));
    }

    fn patch(&mut self, kind: &str, path: &str, patch: &Value) {
        let target = self.0.find(kind, split(path).0, split(path).1).unwrap().reference();
        self.change(|simulation| simulation.patch(&target, patch));
    }

    /// Lets a node fence itself. `policy` has the seconds and the witnesses.
    fn fence(&mut self, node: &str, policy: &str) {
        self.put(
            "Lease",
            &format!("{LEASE_NAMESPACE}/{node}"),
            json!({"metadata": {"annotations": {FENCE_AFTER: policy}}}),
        );
    }

    /// Creates a StatefulSet with one member for each letter in `nodes`.
    fn set(&mut self, path: &str, nodes: &str, class: &str, patch: &Value) {
        let (ns, name) = split(path);
        let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": class,
            "resources": {"requests": {"storage": "1Mi"}}});
        for (ordinal, node) in nodes.chars().enumerate() {
            let claim = json!({"metadata": {"annotations": {SELECTED_NODE: node}}, "spec": spec});
            self.put("PersistentVolumeClaim", &format!("{ns}/data-{name}-{ordinal}"), claim);
        }
        let mut set = json!({"spec": {"replicas": nodes.len(), "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": {"app": name}}, "template": template(name, "0"),
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": spec}]}});
        merge::apply(&mut set, patch);
        self.put("StatefulSet", path, set);
    }

    fn risk(&self, path: &str, lose: &str) -> Risk {
        let (namespace, name) = split(path);
        let loss = Loss::parse(&self.0, lose).unwrap();
        predict(&self.0, &[loss], Scope { namespace, kind: "", name }, NOW).items.remove(0)
    }

    fn lose(&self, path: &str, lose: &str) -> String {
        let Risk { level, data_loss, recovery, advice, .. } = self.risk(path, lose);
        let advice = advice.map(|advice| format!("\n→ {advice}")).unwrap_or_default();
        format!("{level:?} | {} | {}{advice}", data_loss.text, recovery.text)
    }
}

fn template(app: &str, cpu: &str) -> Value {
    json!({"metadata": {"labels": {"app": app}},
        "spec": {"containers": [{"name": "main", "image": app, "resources": {"limits": {"cpu": cpu}}}]}})
}

fn annotated(key: &str, value: &str) -> Value {
    json!({"metadata": {"annotations": {key: value}}})
}

#[test]
fn survey_lists_the_losses_that_affect_a_namespace() {
    let mut cluster = Cluster::new("server worker worker");
    cluster.set("wiki", "b", "copied", &json!({}));
    cluster.set("other/secret", "c", "plain", &json!({}));
    let report = survey(&cluster.0, Scope { namespace: "default", ..Scope::default() }, NOW);
    let rows = Vec::from_iter(report.items.iter().map(|risk| format!("{} {}", risk.subject, risk.lose)));
    assert_eq!(
        rows,
        [
            "sts/wiki node/b",
            "sts/wiki disk/b:/ssd",
            "sts/wiki all",
            "control plane node/a",
            "control plane all"
        ]
    );
}

#[test]
fn invalid_losses_are_rejected() {
    let cluster = Cluster::new("server");
    let errors = ["node/a,node/x", "disk/a", "a"].map(|text| Loss::parse(&cluster.0, text).unwrap_err());
    insta::assert_snapshot!(errors.join("\n"), @r#"
    there is no node "x": check its name
    there is no disk "a": use disk/NODE:PATH with a --volume-path of that node
    cannot lose "a": use node/NAME, disk/NODE:PATH or all
    "#);
}
