//! Runs the applications in `examples/` and checks each through its own client. `cargo xtask examples` runs only these
//! tests and prints one line per application. Each example's tests are in the module of the same name.

pub(crate) mod etcd;
mod failover;
mod faults;
mod https;
mod kafka;
mod logs;
mod mariadb_galera;
mod mongodb;
mod mysql;
mod mysql_replicated;
mod nats;
mod pages;
mod patterns;
mod postgres;
mod postgres_failover;
mod postgres_replicated;
mod prometheus;
mod rabbitmq;
mod readmes;
mod redis;
mod redis_sentinel;
pub(crate) mod scripts;
mod tour;
mod tutorial;
mod web;
mod writer;
mod zookeeper;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::Value;

use crate::harness::{Stead, TIMEOUT_SECS, example, until};
pub(crate) use writer::{Writer, assert_no_lost_writes, missing};

/// Set when images come from a registry, as they do for users.
const ONLINE_ENV: &str = "STEAD_ONLINE";

/// The number of examples started.
static EXAMPLE_COUNT: AtomicU32 = AtomicU32::new(0);

/// An example running in its own stead instance, started as its README describes.
pub(crate) struct Example {
    pub(crate) stead: Stead,
}

/// Whether images come from a registry.
fn is_online() -> bool {
    std::env::var_os(ONLINE_ENV).is_some()
}

impl Example {
    /// Starts a stead, and applies the manifests in `examples/NAME/`.
    pub(crate) fn start(name: &str) -> Self {
        let images = if is_online() { BTreeSet::new() } else { images(name) };
        let images: Vec<&str> = images.iter().map(String::as_str).collect();
        // Tests of one example may run side by side.
        let number = EXAMPLE_COUNT.fetch_add(1, Ordering::Relaxed);
        let stead = Stead::start(&format!("example-{name}-{number}"), &images);
        stead.apply_example(name);
        Self { stead }
    }

    /// Waits until a StatefulSet has rolled out.
    pub(crate) fn wait_for_rollout(&self, set: &str) {
        // Java and Erlang clusters start slowly on a busy host, and image pulls depend on the network.
        let timeout = if is_online() { 20 * TIMEOUT_SECS } else { 5 * TIMEOUT_SECS };
        self.stead.run(&format!("rollout status statefulset/{set} --timeout={timeout}s"));
    }
}

/// Retries a script in a pod until it succeeds, and returns its stdout. An application may fail briefly after losing a
/// member.
pub(crate) fn exec_with_retry(stead: &Stead, pod: &str, script: &str) -> String {
    let mut stdout = String::new();
    until(script, || {
        let output = stead.try_run(&format!("exec {pod} -- sh -c '{script}'"));
        stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        output.status.success()
    });
    stdout
}

/// Returns the text of an example's manifests, ordered by file name.
fn manifests(name: &str) -> Vec<String> {
    let dir = example(name);
    let files = fs::read_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let files: BTreeSet<_> = files.map(|file| file.expect("a file").path()).collect();
    let files = files.iter().filter(|path| path.extension().is_some_and(|extension| extension == "yaml"));
    files.map(|file| fs::read_to_string(file).expect("a manifest")).collect()
}

/// Returns the image archives that an example's manifests need. Each is named after the last path segment of its
/// repository.
fn images(name: &str) -> BTreeSet<String> {
    images_in(&manifests(name))
}

fn images_in(manifests: &[String]) -> BTreeSet<String> {
    // Client pods use busybox.
    let mut images = BTreeSet::from(["busybox".to_owned()]);
    for text in manifests {
        for document in apimachinery::yaml::parse(text).expect("YAML") {
            collect(&document, &mut images);
        }
    }
    images
}

#[test]
fn every_example_has_a_test_module() {
    let modules = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/examples");
    let entries = fs::read_dir(example("")).expect("examples/").map(|entry| entry.expect("an entry").path());
    for dir in entries.filter(|path| path.is_dir()) {
        let module = dir.file_name().expect("a name").to_string_lossy().replace('-', "_");
        assert!(modules.join(&module).with_extension("rs").exists(), "{module}.rs: {}", dir.display());
    }
}

fn collect(value: &Value, images: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                match (key.as_str(), value.as_str()) {
                    ("image", Some(image)) => {
                        let last = image.rsplit('/').next().unwrap_or(image);
                        images.insert(last.split([':', '@']).next().unwrap_or(last).to_owned());
                    }
                    _ => collect(value, images),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect(item, images)),
        _ => {}
    }
}
