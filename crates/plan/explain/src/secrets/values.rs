//! Collects the strings in which a program may print a credential.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use k8s_openapi::api::core::v1::{Container, Secret};
use percent_encoding::percent_decode_str;
use plan_core::World;
use plan_core::objects::{name, namespace};

use super::{OUTPUT_FORMS, URL_FORMS, captures};

/// Shorter pieces occur in ordinary text. Of longer values, only the lines and words count.
const PIECE_BYTES: RangeInclusive<usize> = 6..=512;
/// The lengths of a value that counts as a whole.
const VALUE_BYTES: RangeInclusive<usize> = 3..=4096;
/// Shorter values of other keys than [`CREDENTIAL_KEYS`] are mostly settings, such as a port or `true`.
const MIN_SETTING_BYTES: usize = 8;
/// Parts of the names of keys and variables that hold a credential.
const CREDENTIAL_KEYS: &[&str] = &["pass", "pwd", "secret", "token", "key", "credential", "pin"];
/// Placeholders that serve as passwords, and that stead's sentences and commands also contain.
const OWN_WORDS: &[&str] =
    &["admin", "backup", "default", "password", "root", "secret", "server", "stead", "user"];
/// These Secrets are large, and compressed.
const HELM_RELEASE: &str = "helm.sh/release.v1";

/// A string to mask in the output of programs.
pub(super) struct Value {
    pub(super) text: String,
    /// Whether it is also masked in sentences. Masking an object's name there would reveal that it is the value.
    pub(super) is_distinctive: bool,
}

/// The candidates, and whether each is known to be a credential.
#[derive(Default)]
struct Candidates(BTreeMap<String, bool>);

impl Candidates {
    fn add_secret(&mut self, secret: &Secret) {
        if secret.type_.as_deref() == Some(HELM_RELEASE) {
            return;
        }
        for (key, value) in secret.data.iter().flatten() {
            self.insert(BASE64_STANDARD.encode(&value.0), false);
            if let Ok(text) = str::from_utf8(&value.0) {
                self.add(text, is_credential_key(key));
            }
        }
    }

    fn add_variables(&mut self, container: &Container) {
        for variable in container.env.iter().flatten().filter(|variable| is_credential_key(&variable.name)) {
            // A variable such as PASSWORD_FILE has a path.
            if let Some(value) = variable.value.as_deref().filter(|value| !value.starts_with('/')) {
                self.add(value, variable.name.to_ascii_lowercase().ends_with("password"));
            }
        }
    }

    fn add(&mut self, text: &str, is_credential: bool) {
        self.insert(text.trim().to_owned(), is_credential);
        // JSON logs and the errors of Go programs escape quotes and backslashes.
        let quoted = serde_json::Value::from(text.trim()).to_string();
        self.insert(quoted[1..quoted.len() - 1].to_owned(), is_credential);
        for piece in pieces(text) {
            self.insert(piece, false);
        }
        // A program may print only the password of its URL or its configuration file.
        for range in captures(&URL_FORMS, text).chain(captures(&OUTPUT_FORMS, text)) {
            let credential = text[range].trim_start_matches(['"', '\'']);
            let password = credential.split_once(':').map_or(credential, |(_, password)| password);
            self.insert(percent_decode_str(password).decode_utf8_lossy().into_owned(), true);
            self.insert(password.to_owned(), true);
        }
    }

    fn insert(&mut self, text: String, is_credential: bool) {
        if VALUE_BYTES.contains(&text.len()) {
            *self.0.entry(text).or_default() |= is_credential;
        }
    }
}

pub(super) fn collect(world: &World, namespaces: &[&str], former: &[Arc<Secret>]) -> Vec<Value> {
    let mut candidates = Candidates::default();
    for secret in former.iter().filter(|secret| namespaces.contains(&namespace(&secret.metadata))) {
        candidates.add_secret(secret);
    }
    let mut names: BTreeSet<&str> = world.nodes.iter().map(|node| name(&node.metadata)).collect();
    for &ns in namespaces {
        for secret in world.secrets.in_namespace(ns) {
            candidates.add_secret(secret);
            names.insert(name(&secret.metadata));
        }
        for spec in world.pods.in_namespace(ns).filter_map(|pod| pod.spec.as_ref()) {
            for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
                candidates.add_variables(container);
                names.insert(&container.name);
                names.extend(container.image.as_deref());
            }
        }
        names.insert(ns);
        names.extend(world.pods.in_namespace(ns).map(|pod| name(&pod.metadata)));
        names.extend(world.services.in_namespace(ns).map(|service| name(&service.metadata)));
        names.extend(world.claims.in_namespace(ns).map(|claim| name(&claim.metadata)));
    }
    let names = Vec::from_iter(names).join(" ");
    let classify = |(text, is_credential): (String, bool)| {
        let is_public = OWN_WORDS.contains(&text.as_str()) || names.contains(text.as_str());
        let is_masked = is_credential || !is_public && text.len() >= *PIECE_BYTES.start();
        let is_distinctive = !is_public && (is_credential || text.len() >= MIN_SETTING_BYTES);
        is_masked.then_some(Value { text, is_distinctive })
    };
    candidates.0.into_iter().filter_map(classify).collect()
}

fn is_credential_key(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    CREDENTIAL_KEYS.iter().any(|part| key.contains(*part))
}

/// Returns the lines of a value, and those of its words that have both letters and digits.
pub fn pieces(text: &str) -> impl Iterator<Item = String> {
    let is_mixed = |word: &&str| {
        word.len() >= 8 && word.contains(char::is_numeric) && word.contains(char::is_alphabetic)
    };
    let words = text.split(|c: char| c.is_whitespace() || "\"'=:,;@/&?".contains(c)).filter(is_mixed);
    let pieces = text.lines().map(str::trim).chain(words);
    pieces.filter(|piece| PIECE_BYTES.contains(&piece.len())).map(str::to_owned)
}
