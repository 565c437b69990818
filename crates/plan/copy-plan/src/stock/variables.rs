//! Finds where the values of a container's variables are stored.

use apimachinery::meta::ObjectExt;
use apimachinery::value::{items, text};
use serde_json::Value;
use storage_plan::manifests::kind;

use crate::substitution::read_key;

/// A variable of a container. One that names a file counts as the variable without the suffix `_FILE`.
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
    /// The kind and name of the object, and its key, unless the value is in the workload itself.
    pub(super) stored: Option<(&'static str, String, String)>,
}

/// Returns the variables of a container of `pod`, as far as `objects` define them.
pub(super) fn of(objects: &[Value], pod: &Value, container: &Value) -> Vec<Variable> {
    let find =
        |wanted: &str, name: &str| objects.iter().find(|one| kind(one) == wanted && one.name() == name);
    let stored = |variable: &str, wanted: &'static str, name: &str, key: &str| {
        let value = read_key(find(wanted, name)?, key)?;
        Some(Variable {
            name: variable.to_owned(),
            value,
            stored: Some((wanted, name.to_owned(), key.to_owned())),
        })
    };
    let mut variables = Vec::new();
    for (wanted, whole, single) in
        [("Secret", "secretRef", "secretKeyRef"), ("ConfigMap", "configMapRef", "configMapKeyRef")]
    {
        for source in items(&container["envFrom"]) {
            let name = text(&source[whole]["name"]);
            let keys = find(wanted, name).and_then(|object| object["data"].as_object()).into_iter().flatten();
            let variable =
                |key: &str| stored(&format!("{}{key}", text(&source["prefix"])), wanted, name, key);
            variables.extend(keys.filter_map(|(key, _)| variable(key)));
        }
        variables.extend(items(&container["env"]).iter().filter_map(|variable| {
            let source = &variable["valueFrom"][single];
            stored(text(&variable["name"]), wanted, text(&source["name"]), text(&source["key"]))
        }));
    }
    variables.extend(items(&container["env"]).iter().filter_map(|variable| {
        let value = variable["value"].as_str()?.to_owned();
        Some(Variable { name: text(&variable["name"]).to_owned(), value, stored: None })
    }));
    // Redis has no variable for its password.
    let words =
        Vec::from_iter(["command", "args"].iter().flat_map(|field| items(&container[*field])).map(text));
    let required = words.windows(2).filter(|pair| pair[0] == "--requirepass");
    variables.extend(required.map(|pair| Variable {
        name: "REDIS_PASSWORD".to_owned(),
        value: pair[1].to_owned(),
        stored: None,
    }));
    // These refer to other variables.
    variables.retain(|variable| variable.stored.is_some() || !variable.value.starts_with('$'));
    let resolve = |variable: Variable| {
        let Some(name) = variable.name.strip_suffix("_FILE") else { return Some(variable) };
        let (secret, key) = mounted_key(pod, container, &variable.value)?;
        stored(name, "Secret", secret, key)
    };
    variables.into_iter().filter_map(resolve).collect()
}

/// Returns the Secret and the key that a container has at a path.
fn mounted_key<'a>(pod: &'a Value, container: &'a Value, path: &'a str) -> Option<(&'a str, &'a str)> {
    items(&container["volumeMounts"]).iter().find_map(|mount| {
        let file = match path.strip_prefix(text(&mount["mountPath"]).trim_end_matches('/'))? {
            "" => text(&mount["subPath"]),
            rest => rest.strip_prefix('/')?,
        };
        let secret = &items(&pod["volumes"]).iter().find(|volume| volume["name"] == mount["name"])?["secret"];
        let renamed = items(&secret["items"]).iter().find(|item| item["path"] == file);
        Some((secret["secretName"].as_str()?, renamed.map_or(file, |item| text(&item["key"]))))
    })
}
