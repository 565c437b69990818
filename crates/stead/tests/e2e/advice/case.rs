//! One situation, in a namespace of its own, on a stead whose data directory needs shell quoting.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use explain::Remedy;
use serde_json::{Value, json};

use crate::harness::{IDLE_SCRIPT, Stead, TIMEOUT_SECS, poll, root};

/// A case's name, its function, and the remedies that it must paste.
pub(super) type CaseSpec<'a> = (&'a str, fn(&Case<'_>), &'a [Remedy]);

/// The number of cases that run at once. Each polls `stead why`, which takes CPU time from the others.
const CONCURRENCY: usize = 4;

/// Runs cases that do not affect each other.
pub(super) fn concurrently(cases: &[CaseSpec<'_>]) {
    with_stead(|stead| {
        let next = AtomicUsize::new(0);
        let worker = || {
            while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                run(stead, case);
            }
        };
        std::thread::scope(|scope| (0..CONCURRENCY).for_each(|_| drop(scope.spawn(worker))));
    });
}

/// Runs cases that change the node.
pub(super) fn in_order(cases: &[CaseSpec<'_>]) {
    with_stead(|stead| cases.iter().for_each(|case| run(stead, case)));
}

fn with_stead(test: impl FnOnce(&Stead)) {
    static STARTED: AtomicU32 = AtomicU32::new(0);
    let parent = tempfile::Builder::new().prefix("with space").tempdir_in(root()).expect("a directory");
    let name = format!("advice-{}", STARTED.fetch_add(1, Ordering::Relaxed));
    test(&Stead::start_in(parent.path(), &name, &["busybox"], &[]));
}

pub(super) fn run(stead: &Stead, (name, function, remedies): &CaseSpec<'_>) {
    let namespace = name.rsplit(':').next().expect("a name").trim().replace('_', "-");
    stead.run(&format!("create namespace {namespace}"));
    let case = Case { stead, namespace, pasted: RefCell::default() };
    case.wait("create", "serviceaccount/default");
    function(&case);
    for remedy in *remedies {
        assert!(case.pasted.borrow().contains(remedy), "{name} did not paste {remedy:?}");
    }
}

pub(super) struct Case<'s> {
    pub(super) stead: &'s Stead,
    pub(super) namespace: String,
    pasted: RefCell<Vec<Remedy>>,
}

impl Case<'_> {
    pub(super) fn run(&self, line: &str) -> String {
        self.stead.run(&format!("-n {} {line}", self.namespace))
    }

    pub(super) fn apply(&self, object: &Value) {
        let output =
            self.stead.run_with_stdin(&format!("-n {} apply -f -", self.namespace), &object.to_string());
        assert!(output.status.success(), "{object}: {output:?}");
    }

    pub(super) fn patch(&self, object: &str, patch: &Value) {
        self.run(&format!("patch {object} --type=merge -p '{patch}'"));
    }

    pub(super) fn field(&self, object: &str, path: &str) -> String {
        self.run(&format!("get {object} -o jsonpath='{{{path}}}'"))
    }

    pub(super) fn wait(&self, condition: &str, object: &str) {
        self.run(&format!("wait --for={condition} {object} --timeout={TIMEOUT_SECS}s"));
    }

    pub(super) fn ready(&self, pod: &str) {
        self.wait_for_explanation(&format!("pod/{pod}"), &format!("pod/{pod} is Running and Ready for"));
    }

    pub(super) fn wait_for_rollout(&self) {
        self.run(&format!("rollout status sts/db --timeout={TIMEOUT_SECS}s"));
        self.wait_for_explanation("sts/db", "is healthy");
    }

    fn why(&self, arguments: &str) -> String {
        let output = self.stead.try_run(&format!("-n {} why {arguments}", self.namespace));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Waits until the explanation contains `expected`, and returns it.
    pub(super) fn wait_for_explanation(&self, object: &str, expected: &str) -> String {
        poll(|| {
            let cause = self.why(object);
            if cause.contains(expected) {
                Ok(cause)
            } else {
                Err(format!("{}: no {expected:?} in\n{cause}", self.namespace))
            }
        })
    }

    /// Waits until a line of the explanation ends with a command of this kind.
    pub(super) fn advice(&self, object: &str, remedy: Remedy) -> Advice<'_> {
        let command = poll(|| {
            let data: Value =
                serde_json::from_str(&self.why(&format!("{object} -o json"))).unwrap_or_default();
            let cause = self.why(object);
            let warning = remedy.data_loss().map_or_else(String::new, |warning| format!("({warning})"));
            let command = find(&data["causes"], &json!(remedy))
                .filter(|command| cause.lines().any(|line| line.ends_with(&format!("{warning}: {command}"))));
            command.map(str::to_owned).ok_or_else(|| format!("{}: no {remedy:?} in\n{cause}", self.namespace))
        });
        Advice { command, remedy, pasted: &self.pasted }
    }

    /// Returns the command that ends an alert's description.
    pub(super) fn alert_advice(&self, description: &str, remedy: Remedy) -> Advice<'_> {
        let (_, command) = description.rsplit_once(": ").expect("a command");
        Advice { command: command.to_owned(), remedy, pasted: &self.pasted }
    }

    /// Pastes the advised command, and returns its output.
    pub(super) fn paste(&self, object: &str, remedy: Remedy) -> String {
        self.advice(object, remedy).paste()
    }

    /// Pastes an `edit` command, with a sed script as the editor.
    pub(super) fn edit(&self, object: &str, script: &str) {
        self.advice(object, Remedy::Edit).env("KUBE_EDITOR", &format!("sed -i \"{script}\"")).paste();
    }
}

pub(super) struct Advice<'c> {
    pub(super) command: String,
    remedy: Remedy,
    pasted: &'c RefCell<Vec<Remedy>>,
}

impl Advice<'_> {
    /// Fills in the word in capitals that ends the command.
    pub(super) fn fill(mut self, placeholder: &str, value: &str) -> Self {
        self.command =
            format!("{}'{value}'", self.command.strip_suffix(placeholder).expect("the placeholder"));
        self
    }

    pub(super) fn env(mut self, name: &str, value: &str) -> Self {
        self.command = format!("export {name}='{value}'\n{}", self.command);
        self
    }

    pub(super) fn paste(self) -> String {
        // A file, not a pipe: a detached stead may inherit it.
        let output = tempfile::NamedTempFile::new().expect("a file");
        super::paste(&format!("exec >'{}'\n{}", output.path().display(), self.command));
        self.pasted.borrow_mut().push(self.remedy);
        std::fs::read_to_string(output.path()).expect("the output")
    }
}

fn find<'v>(causes: &'v Value, remedy: &Value) -> Option<&'v str> {
    causes.as_array()?.iter().find_map(|cause| {
        let step = cause["steps"].as_array().into_iter().flatten().find(|step| step["remedy"] == *remedy);
        step.and_then(|step| step["command"].as_str()).or_else(|| find(&cause["because"], remedy))
    })
}

/// Returns `base` with the top-level fields of `fields`.
pub(super) fn with(mut base: Value, fields: Value) -> Value {
    let (Some(target), Value::Object(fields)) = (base.as_object_mut(), fields) else { panic!("two objects") };
    target.extend(fields);
    base
}

pub(super) fn object(version: &str, kind: &str, name: &str, fields: Value) -> Value {
    with(json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}}), fields)
}

/// Returns a pod spec with one idle container; the arguments override fields of the spec and of the container.
pub(super) fn pod_spec(spec: Value, container: Value) -> Value {
    let idle = json!({"name": "main", "image": "busybox", "imagePullPolicy": "Never", "command": ["sh", "-c", IDLE_SCRIPT]});
    with(json!({"terminationGracePeriodSeconds": 1, "containers": [with(idle, container)]}), spec)
}

pub(super) fn pod(name: &str, spec: Value, container: Value) -> Value {
    object("v1", "Pod", name, json!({"spec": pod_spec(spec, container)}))
}

/// Returns the StatefulSet `db`.
pub(super) fn set(spec: Value, pod: Value, container: Value) -> Value {
    let template = json!({"metadata": {"labels": {"app": "db"}}, "spec": pod_spec(pod, container)});
    let base = json!({"selector": {"matchLabels": {"app": "db"}}, "template": template});
    object("apps/v1", "StatefulSet", "db", json!({"spec": with(base, spec)}))
}

pub(super) fn claim(name: &str, spec: Value) -> Value {
    let base = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}});
    object("v1", "PersistentVolumeClaim", name, json!({"spec": with(base, spec)}))
}

/// Returns a PersistentVolume whose StorageClass has the same name.
pub(super) fn volume(name: &str, spec: Value) -> Value {
    let base =
        json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "16Mi"}, "storageClassName": name});
    object("v1", "PersistentVolume", name, json!({"spec": with(base, spec)}))
}

pub(super) fn mounts_data() -> Value {
    json!({"volumeMounts": [{"name": "data", "mountPath": "/data"}]})
}

/// Returns a pod that mounts the PVC of the same name at `/data`.
pub(super) fn consumer(name: &str) -> Value {
    pod(
        name,
        json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]}),
        mounts_data(),
    )
}
