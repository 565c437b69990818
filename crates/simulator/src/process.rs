//! A program that can die at any moment and be started again.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use planner::World;
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::faults::Fault;
use crate::sim::lock;

/// Kind, namespace and name.
pub(crate) type ObjectKey = (String, String, String);

/// One life of a program. What it has sent when it dies still arrives; what is answered it never hears.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) name: String,
    /// What kills it at its writes, if anything does.
    pub(crate) crash_fault: Option<Fault>,
    /// Whether the wire is bad for it.
    pub(crate) faulty: bool,
    /// The server that it has asked last, by its number.
    pub(crate) server: AtomicU64,
    dead: AtomicBool,
    died: Notify,
    /// The newest version of each object that it was answered with, and when, until its world holds it.
    acknowledged: Mutex<BTreeMap<ObjectKey, AcknowledgedWrite>>,
}

#[derive(Clone, Debug)]
struct AcknowledgedWrite {
    uid: String,
    revision: u64,
    at: Instant,
}

impl Process {
    /// A process on a bad wire.
    pub(crate) fn new(name: &str, crash_fault: Option<Fault>) -> Self {
        Self {
            name: name.to_owned(),
            crash_fault,
            faulty: true,
            server: AtomicU64::new(0),
            dead: AtomicBool::new(false),
            died: Notify::new(),
            acknowledged: Mutex::default(),
        }
    }

    /// A person, who has a good wire and lives.
    pub(crate) fn reliable(name: &str) -> Self {
        Self { faulty: false, ..Self::new(name, None) }
    }

    pub(crate) fn die(&self) {
        self.dead.store(true, Ordering::Relaxed);
        self.died.notify_one();
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }

    /// Resolves when it has died.
    pub(crate) async fn wait_dead(&self) {
        self.died.notified().await;
    }

    /// It hears now that one of its writes made this of an object.
    pub(crate) fn record_response(&self, object: &Value) {
        let meta_field = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
        let kind = object["kind"].as_str().unwrap_or_default();
        if !World::KINDS.iter().any(|(_, known)| *known == kind) {
            return;
        }
        let key = (kind.to_owned(), meta_field("namespace"), meta_field("name"));
        let Ok(revision) = meta_field("resourceVersion").parse() else { return };
        let newest = AcknowledgedWrite { uid: meta_field("uid"), revision, at: Instant::now() };
        lock(&self.acknowledged).insert(key, newest);
    }

    /// What its world is older in than an answer that it has had: nothing may be planned on that.
    /// `exists` says whether there still is such an object (kind, namespace, name, uid).
    pub(crate) fn stale_reads(
        &self,
        world: &World,
        exists: impl Fn(&ObjectKey, &str) -> bool,
    ) -> Vec<String> {
        let mut violations = Vec::new();
        lock(&self.acknowledged).retain(|key, write| {
            // What is answered at this very moment may be on its way to the world still.
            if write.at >= Instant::now() {
                return true;
            }
            let (kind, namespace, name) = key;
            let cached = world.find(kind, namespace, name);
            let version = cached.and_then(|cached| cached.metadata().resource_version.clone());
            let version: u64 = version.and_then(|version| version.parse().ok()).unwrap_or(0);
            if version < write.revision && exists(key, &write.uid) {
                let revision = write.revision;
                violations.push(format!(
                    "it was answered with {kind} {namespace}/{name} of revision {revision}, and plans on {version}"
                ));
            }
            false
        });
        violations
    }
}
