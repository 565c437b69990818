//! OCI manifests, indexes and configurations, image references, pull secrets and authentication challenges.

#![cfg_attr(fuzzing, no_main)]
#![allow(dead_code, unreachable_pub, reason = "included modules are used only in part")]

#[path = "../../crates/storage/images/src/challenge.rs"]
mod challenge;
#[path = "../../crates/storage/images/src/credentials.rs"]
mod credentials;
#[path = "../../crates/storage/images/src/digest.rs"]
mod digest;
#[path = "../../crates/storage/images/src/go_json.rs"]
mod go_json;
#[path = "../../crates/storage/images/src/manifest.rs"]
mod manifest;
#[path = "../../crates/storage/images/src/platform.rs"]
mod platform;

use std::collections::BTreeMap;

use apimachinery::image_reference::Reference;
use manifest::{Configuration, Document};

use serde_json::json;

/// Stands in for `images::ImageConfig`, which would add an HTTP client and TLS to the build.
#[derive(Clone, Debug)]
struct ImageConfig {
    entrypoint: Vec<String>,
    cmd: Vec<String>,
    env: Vec<String>,
    working_dir: String,
    user: String,
    exposed_ports: Vec<String>,
    volumes: Vec<String>,
    stop_signal: Option<String>,
    labels: BTreeMap<String, String>,
}

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let text = str::from_utf8(input).ok()?;
    if !text.contains('\n')
        && let Ok(auths) = serde_json::from_str(text)
    {
        return credentials::credentials([auths], &Reference::parse("a.example:1/b/c").ok()?).pop().map(drop);
    }
    let Some((document, config)) = text.split_once('\n') else {
        let reference = Reference::parse(text).ok().map(|reference| {
            assert_eq!(Reference::parse(&reference.to_string()).ok(), Some(reference));
        });
        return reference.or(challenge::challenges([text]).pop().map(drop));
    };
    match Document::parse(document.as_bytes()).ok()? {
        Document::Index(index) => index.choose().ok().map(drop),
        Document::Manifest(manifest) => {
            manifest.size();
            Configuration::parse(config.as_bytes(), &manifest).ok().map(drop)
        }
    }
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let digest = digest::Digest::compute(b"").to_string();
    let blob = json!({"digest": digest, "size": 1, "annotations": {"a": "b"}});
    let arm = json!({"digest": digest, "size": 1, "platform": {"os": "linux", "architecture": "arm64", "variant": "v8"}});
    let config = json!({"rootfs": {"diff_ids": [digest]}, "config": {"Cmd": null, "Volumes": {"/a": {}}}});
    vec![
        format!("{}\n{config}", json!({"schemaVersion": 2, "config": blob, "layers": [blob]})),
        format!("{}\n", json!({"manifests": [arm, blob]})),
        r#"{"https://*.example:1/b":{"auth":"YTpi"}}"#.to_owned(),
        format!("localhost:5000/a__b/c:1.0@{digest}"),
        r#"Bearer realm="a\"b",scope=c, Basic realm=d"#.to_owned(),
    ]
}
