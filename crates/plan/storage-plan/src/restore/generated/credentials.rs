//! Keeps the current logins of generated databases through a restore. Their pods apply them to the restored data.
//!
//! **Invariant: a restore in place never brings back a password that a database's Secret has replaced.**

use std::collections::BTreeSet;

use apimachinery::annotations::{FORMER_PASSWORDS, TEMPLATE};
use apimachinery::meta::ObjectExt;
use apimachinery::names::{changed_logins_name, kept_name};
use apimachinery::yaml;
use base64::prelude::{BASE64_STANDARD, Engine};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use plan_core::World;
use plan_core::objects::{SYSTEM_NAMESPACE, annotation};
use plan_core::world::to_value;
use registry::admission::databases::FormerLogins;
use serde_json::Value;

use crate::restore::adapt::{kind, pod_spec_pointer};

/// The key with a user that the restored data has, and that the pods must lock out.
const REVOKED_USERNAME: &str = "revoked-username";
/// The options of the objects that a restore does not revert: Services, certificates and PVCs.
const CURRENT_OPTIONS: [&str; 9] = [
    "/id",
    "/serviceType",
    "/sourceRanges",
    "/exposeReads",
    "/hosts",
    "/tls",
    "/size",
    "/storageClass",
    "/parameters/ipv6",
];
/// A shorter password may be an ordinary word, so it is replaced only in a URL, or as a value that is named a password.
const DISTINCTIVE_LENGTH: usize = 12;
/// The words by which the names of keys and variables are recognized.
const PASSWORD_WORDS: &[&str] = &["pass", "pwd"];
const USER_WORDS: &[&str] = &["user"];
/// The characters that surround a value in configuration files and connection strings.
const DELIMITERS: &[char] = &[' ', '\t', '\r', '\n', '"', '\'', '=', ':', ';', ',', '&', '@', '<', '>'];
/// All characters except RFC 3986's unreserved ones.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Gives the objects of a restore in place the current logins. `backed_up` may reveal further former ones.
pub fn keep_current(world: &World, namespace: &str, backed_up: &[Value], objects: &mut [Value]) {
    let generated =
        world.secrets.in_namespace(namespace).filter(|one| annotation(&one.metadata, TEMPLATE).is_some());
    let mut secrets = Vec::from_iter(generated.map(|secret| to_value(&**secret)));
    for saved in objects.iter().chain(backed_up) {
        let is_known = |known: &Value| [saved.name(), &kept_name(saved.name())].contains(&known.name());
        if kind(saved) == "Secret" && !secrets.iter().any(is_known) {
            secrets.extend(at_deletion(world, namespace, saved));
        }
    }
    let is_copy = |secret: &&Value| secrets.iter().any(|other| kept_name(other.name()) == secret.name());
    for secret in secrets.iter().filter(|secret| !is_copy(secret)) {
        let mut database = Database { secret, former: FormerLogins::of(secret) };
        for earlier in objects.iter().chain(backed_up) {
            if database.owns(earlier) {
                database.former.add(earlier);
            }
        }
        for object in &mut *objects {
            if database.owns(object) {
                database.update_own_secret(object);
            } else if object.annotation(TEMPLATE).is_none() {
                database.update_repetitions(object);
            }
        }
    }
}

/// Returns a deleted Secret with the logins that it had last, if a saved password was replaced before then.
fn at_deletion(world: &World, namespace: &str, saved: &Value) -> Option<Value> {
    saved.annotation(TEMPLATE)?;
    let last =
        to_value(&**world.secrets.get(SYSTEM_NAMESPACE, &changed_logins_name(namespace, saved.name()))?);
    // Otherwise the copy belongs to another database that had this name.
    FormerLogins::of(&last).password_in(saved)?;
    let mut secret = saved.clone();
    secret["data"] = last["data"].clone();
    secret["metadata"]["annotations"][FORMER_PASSWORDS] = last.annotation(FORMER_PASSWORDS)?.into();
    Some(secret)
}

struct Database<'a> {
    /// Its current Secret, or the copy that has stayed with its PVCs.
    secret: &'a Value,
    former: FormerLogins,
}

/// The other keys, such as Kafka's cluster ID, belong to the data.
fn is_login(key: &str) -> bool {
    key.ends_with("password")
        || key.starts_with("user.")
        || matches!(key, "username" | "previous-username" | "member-key")
}

fn decode(value: &Value) -> Option<String> {
    String::from_utf8(BASE64_STANDARD.decode(value.as_str()?).ok()?).ok()
}

fn options(secret: &Value) -> Option<Value> {
    yaml::parse(secret.annotation(TEMPLATE)?).ok()?.into_iter().next().filter(Value::is_object)
}

impl Database<'_> {
    /// Returns whether an object is an earlier version of the Secret, or of its copy.
    fn owns(&self, object: &Value) -> bool {
        let names = |secret: &Value| BTreeSet::from([secret.name().to_owned(), kept_name(secret.name())]);
        let app = |secret: &Value| options(secret).map(|options| options["app"].clone());
        kind(object) == "Secret"
            && !names(object).is_disjoint(&names(self.secret))
            && app(object).is_none_or(|saved| Some(saved) == app(self.secret))
    }

    fn update_own_secret(&self, saved: &mut Value) {
        let current = &self.secret["data"];
        let mut data = saved["data"].as_object().cloned().unwrap_or_default();
        let is_replaced =
            |user: &&Value| **user != current["username"] && **user != current["previous-username"];
        let revoked = data.get("username").filter(is_replaced).or(data.get(REVOKED_USERNAME));
        let revoked = revoked.or(current.get(REVOKED_USERNAME)).cloned();
        data.extend(revoked.map(|user| (REVOKED_USERNAME.to_owned(), user)));
        data.retain(|key, _| !is_login(key));
        let logins = current.as_object().into_iter().flatten().filter(|(key, _)| is_login(key));
        data.extend(logins.map(|(key, value)| (key.clone(), value.clone())));
        if !data.is_empty() {
            saved["data"] = data.into();
        }
        if let Some(fingerprints) = self.secret.annotation(FORMER_PASSWORDS) {
            saved["metadata"]["annotations"][FORMER_PASSWORDS] = fingerprints.into();
        }
        if let Some(merged) = self.merge_options(saved) {
            saved["metadata"]["annotations"][TEMPLATE] = merged.into();
        }
    }

    /// Returns the saved options with the [`CURRENT_OPTIONS`].
    fn merge_options(&self, saved: &Value) -> Option<String> {
        let mut merged = options(saved)?;
        let current = options(self.secret)?;
        for pointer in CURRENT_OPTIONS {
            let (parent, key) = pointer.rsplit_once('/')?;
            let Some(Value::Object(fields)) = merged.pointer_mut(parent) else { continue };
            match current.pointer(pointer) {
                Some(value) => fields.insert(key.to_owned(), value.clone()),
                None => fields.remove(key),
            };
        }
        // The same options in another format must not count as a change.
        if merged == current {
            return self.secret.annotation(TEMPLATE).map(str::to_owned);
        }
        Some(yaml::to_string(&merged))
    }

    /// Updates the values of another object that repeat a former password, and then the user name that goes with it.
    fn update_repetitions(&self, object: &mut Value) {
        if self.former.is_empty() {
            return;
        }
        let replaced = rewrite(object, &|name, text| self.update_passwords(name, text));
        if !replaced.is_empty() {
            let names = named_values(object).into_iter().map(|(name, _)| name).collect();
            let users = users_of(&replaced, &names);
            rewrite(object, &|name, text| self.successor_of_user(text).filter(|_| users.contains(name)));
        }
    }

    fn update_passwords(&self, name: &str, text: &str) -> Option<String> {
        let whole = text.trim_end_matches('\n');
        let is_password = whole.len() >= DISTINCTIVE_LENGTH || prefix(name, PASSWORD_WORDS).is_some();
        if is_password && let Some(current) = self.successor(whole) {
            return Some(text.replacen(whole, &current, 1));
        }
        let urls = Vec::from_iter(
            text.split("://").map(|rest| self.update_url(rest).unwrap_or_else(|| rest.to_owned())),
        );
        let mut updated = String::new();
        for piece in urls.join("://").split_inclusive(DELIMITERS) {
            let word = piece.trim_end_matches(DELIMITERS);
            let current = (word.len() >= DISTINCTIVE_LENGTH).then(|| self.successor(word)).flatten();
            updated.push_str(current.as_deref().unwrap_or(word));
            updated.push_str(&piece[word.len()..]);
        }
        Some(updated)
    }

    /// Updates the text that follows a URL's scheme.
    fn update_url(&self, text: &str) -> Option<String> {
        let (login, rest) = text.split_once('@')?;
        let (user, password) = login.split_once(':')?;
        let password = self.successor(&percent_decode_str(password).decode_utf8_lossy())?;
        let encode = |text: &str| utf8_percent_encode(text, ENCODED).to_string();
        let current_user = self.successor_of_user(&percent_decode_str(user).decode_utf8_lossy());
        let user = current_user.map_or_else(|| user.to_owned(), |user| encode(&user));
        Some(format!("{user}:{}@{rest}", encode(&password)))
    }

    /// Returns the password that has replaced this one.
    fn successor(&self, password: &str) -> Option<String> {
        let data = self.secret["data"].as_object()?;
        let mut keys = data.keys().filter(|key| key.ends_with("password") && !key.starts_with("previous-"));
        let key = keys.find(|key| self.former.contains(key, password))?;
        // A removed user has an empty one.
        decode(&data[key]).filter(|current| !current.is_empty())
    }

    fn successor_of_user(&self, user: &str) -> Option<String> {
        decode(&self.secret["data"]["username"]).filter(|_| self.former.contains("username", user))
    }
}

/// Returns the part of a name before the last of these words, in lower case: `pg_` for `PG_PASSWORD`.
fn prefix(name: &str, words: &[&str]) -> Option<String> {
    let mut name = name.to_lowercase();
    name.truncate(words.iter().filter_map(|word| name.rfind(word)).max()?);
    Some(name)
}

/// Returns the names of the users that go with the `replaced` passwords: those with the same prefix, or else the only
/// one, unless that has a password of its own.
fn users_of<'n>(replaced: &BTreeSet<String>, names: &'n BTreeSet<String>) -> BTreeSet<&'n str> {
    let has_password_in = |passwords: &BTreeSet<String>, user: &str| {
        passwords.iter().any(|password| prefix(password, PASSWORD_WORDS) == prefix(user, USER_WORDS))
    };
    // The later word decides, as in `DB_USER_PASSWORD`.
    let is_user = |name: &&str| prefix(name, USER_WORDS) > prefix(name, PASSWORD_WORDS);
    let mut users: BTreeSet<&str> = names.iter().map(String::as_str).filter(is_user).collect();
    let is_only = users.len() == 1;
    users.retain(|user| has_password_in(replaced, user) || (is_only && !has_password_in(names, user)));
    users
}

/// Returns the new text for a name and its value, if it may have one.
type Rewriter<'a> = dyn Fn(&str, &str) -> Option<String> + 'a;

/// Rewrites the values of a Secret or ConfigMap, or the variables of a pod template. Returns the changed names.
fn rewrite(object: &mut Value, rewriter: &Rewriter<'_>) -> BTreeSet<String> {
    let is_secret = kind(object) == "Secret";
    let mut changed = BTreeSet::new();
    for (name, value) in named_values(object) {
        let text = if is_secret { decode(value) } else { value.as_str().map(str::to_owned) };
        let Some(text) = text else { continue };
        let Some(updated) = rewriter(&name, &text).filter(|updated| *updated != text) else { continue };
        *value = if is_secret { BASE64_STANDARD.encode(updated) } else { updated }.into();
        changed.insert(name);
    }
    changed
}

fn named_values(object: &mut Value) -> Vec<(String, &mut Value)> {
    if matches!(kind(object), "Secret" | "ConfigMap") {
        let data = object.get_mut("data").and_then(Value::as_object_mut).into_iter().flatten();
        return data.map(|(key, value)| (key.clone(), value)).collect();
    }
    let pod = pod_spec_pointer(kind(object)).and_then(|pointer| object.pointer_mut(pointer)?.as_object_mut());
    let lists = pod
        .into_iter()
        .flatten()
        .filter(|(field, _)| matches!(field.as_str(), "containers" | "initContainers"));
    let containers = lists.filter_map(|(_, list)| list.as_array_mut()).flatten();
    let variables = containers.filter_map(|container| container.get_mut("env")?.as_array_mut()).flatten();
    variables
        .filter_map(|variable| Some((variable["name"].as_str()?.to_owned(), variable.get_mut("value")?)))
        .collect()
}
