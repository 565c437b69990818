//! The workloads of an installation.

use serde_json::{Value, json};

/// The file that each volume has below `/data`, besides the large file `pages`.
pub const DATA_FILE: &str = "rows";
/// The content of [`DATA_FILE`] in all snapshots and backups of the fixture.
pub const SEED_DATA: &str = "seed\n";
/// Every third workload is a Deployment.
const DEPLOYMENT_PERIOD: usize = 3;
/// The size of `pages`, which is large enough for write tracking.
const PAGES_BYTES: usize = 320 << 10;
const IDLE_SCRIPT: &str = "trap 'exit 0' TERM; sleep 100000000 & wait";

/// The size of an installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The number of workloads.
    pub workloads: usize,
    /// The number of namespaces over which they are spread.
    pub namespaces: usize,
    /// The number of scheduled snapshots of each workload. They span a day.
    pub snapshots: usize,
}

impl Shape {
    /// Thirty workloads in the namespace `default`, each with a snapshot for every quarter of an hour.
    pub const TYPICAL: Self = Self { workloads: 30, namespaces: 1, snapshots: 96 };

    /// Returns the workloads.
    pub fn all(self) -> impl Iterator<Item = Workload> {
        (0..self.workloads).map(move |number| Workload::new(number, self.namespaces))
    }
}

/// A StatefulSet with one volume, or a Deployment with one for a database and one for a cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload {
    /// The namespace.
    pub namespace: String,
    /// The name, such as `db-0` or `app-2`.
    pub name: String,
    is_deployment: bool,
}

impl Workload {
    fn new(number: usize, namespaces: usize) -> Self {
        let is_deployment = (number + 1).is_multiple_of(DEPLOYMENT_PERIOD);
        let name = if is_deployment { format!("app-{number}") } else { format!("db-{number}") };
        let namespace = match number % namespaces {
            0 => "default".to_owned(),
            team => format!("team-{team}"),
        };
        Self { namespace, name, is_deployment }
    }

    /// Returns `sts/NAME` or `deploy/NAME`.
    pub fn argument(&self) -> String {
        format!("{}/{}", if self.is_deployment { "deploy" } else { "sts" }, self.name)
    }

    /// Returns the names of the containers, each of which mounts the volume of that name at `/data`.
    fn containers(&self) -> &'static [&'static str] {
        if self.is_deployment { &["database", "cache"] } else { &["database"] }
    }

    /// Returns the objects to apply. A change of `version` updates the pod.
    pub(crate) fn manifests(&self, version: u32, replicas: u32) -> Vec<Value> {
        let metadata = |name: &str| json!({"name": name, "namespace": self.namespace});
        let labels = json!({"app": self.name});
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}});
        let mut spec = json!({"replicas": replicas, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": self.pod_spec(version)}});
        let mut objects =
            vec![json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata(&self.name),
            "spec": {"clusterIP": "None", "selector": labels, "ports": [{"port": 5432}]}})];
        if self.is_deployment {
            let mut volumes = Vec::new();
            for container in self.containers() {
                let name = format!("{}-{container}", self.name);
                volumes.push(json!({"name": container, "persistentVolumeClaim": {"claimName": name}}));
                objects.push(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
                    "metadata": metadata(&name), "spec": claim}));
            }
            spec["strategy"] = json!({"type": "Recreate"});
            spec["template"]["spec"]["volumes"] = volumes.into();
        } else {
            spec["serviceName"] = json!(self.name);
            spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "database"}, "spec": claim}]);
        }
        let kind = if self.is_deployment { "Deployment" } else { "StatefulSet" };
        objects.push(
            json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata(&self.name), "spec": spec}),
        );
        objects
    }

    /// An init container writes the data, so a Ready pod has it without a probe that would add to the idle load.
    fn pod_spec(&self, version: u32) -> Value {
        let container = |name: &str, script: &str, mounts: Vec<Value>| {
            json!({"name": name, "image": "busybox", "imagePullPolicy": "Never", "command": ["sh", "-c", script],
                "env": [{"name": "VERSION", "value": version.to_string()}], "volumeMounts": mounts})
        };
        let mut containers = Vec::new();
        let mut all_mounts = Vec::new();
        for name in self.containers() {
            containers.push(container(name, IDLE_SCRIPT, vec![json!({"name": name, "mountPath": "/data"})]));
            all_mounts.push(json!({"name": name, "mountPath": format!("/volumes/{name}")}));
        }
        let fill = format!(
            "for dir in /volumes/*; do [ -e $dir/{DATA_FILE} ] && continue; \
             head -c {PAGES_BYTES} /dev/urandom >$dir/pages; printf '{SEED_DATA}' >$dir/{DATA_FILE}; done"
        );
        json!({"terminationGracePeriodSeconds": 1, "containers": containers,
            "initContainers": [container("fill", &fill, all_mounts)]})
    }
}
