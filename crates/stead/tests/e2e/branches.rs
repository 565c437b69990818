//! Tests `stead branch` with real databases, and searches each branch as its developer would.

mod engines;
mod gitea;
mod stock;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use crate::harness::{Stead, poll};

/// All kinds that the role `edit` can read and that could repeat a value.
const READABLE: &str = "secrets,configmaps,pods,statefulsets,deployments,replicasets,controllerrevisions,cronjobs,\
                        services,serviceaccounts,persistentvolumeclaims,networkpolicies,events";

#[track_caller]
fn assert_fails(stead: &Stead, line: &str, text: &str) {
    let error = stead.expect_failure(line);
    assert!(error.contains(text), "{line}: {error}");
}

/// Waits until a command succeeds, and returns its output without the line break.
#[track_caller]
fn eventually(stead: &Stead, line: &str) -> String {
    poll(|| {
        let output = stead.try_run(line);
        let text = String::from_utf8_lossy(&output.stdout).trim_end().to_owned();
        output.status.success().then_some(text).ok_or_else(|| format!("{line}: {output:?}"))
    })
}

fn secret_key(stead: &Stead, secret: &str, key: &str) -> String {
    let encoded = stead.field(&format!("secret {secret}"), &format!(".data.{key}"));
    String::from_utf8(BASE64_STANDARD.decode(encoded).unwrap()).unwrap()
}

/// Returns the text of all objects that a user can read, with the decoded keys of the Secrets.
fn readable_objects(user: &Stead) -> String {
    let mut text = user.run(&format!("get {READABLE} -o json"));
    let secrets: Value = serde_json::from_str(&user.run("get secrets -o json")).unwrap();
    for secret in secrets["items"].as_array().unwrap() {
        for value in secret["data"].as_object().into_iter().flat_map(|data| data.values()) {
            text += &String::from_utf8_lossy(&BASE64_STANDARD.decode(value.as_str().unwrap()).unwrap());
        }
    }
    text
}

/// Waits until no namespace, volume or entry of the trash is left of any branch.
fn assert_removed(stead: &Stead, name: &str) {
    poll(|| {
        let trash = std::fs::read_dir(stead.dir().join("volumes/.trash")).into_iter().flatten();
        let trash = Vec::from_iter(trash.map(|entry| entry.unwrap().file_name()));
        let left =
            ["get namespaces -o name", "get pv", "volume ls -o json"].map(|line| stead.run(line)).concat();
        let is_removed = !left.contains(name) && !left.contains("branch-") && trash.is_empty();
        is_removed.then_some(()).ok_or_else(|| format!("the branch is not removed: {left}\ntrash: {trash:?}"))
    });
}
