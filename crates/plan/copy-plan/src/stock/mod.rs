//! Gives the servers of stock images new passwords.
//!
//! Their entrypoints read a password only for an empty volume. An init container therefore writes the new one into each
//! copy of the data, without needing the old one. All accounts of a server get the same password.

mod variables;

use apimachinery::meta::ObjectExt;
use apimachinery::value::items;
use explain::stock::{StockImage, server_image};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::world::to_value;
use serde_json::{Value, json};
use storage_plan::manifests::{id, kind};

use self::variables::Variable;
use crate::Environment;
use crate::secrets::Keys;
use crate::substitution::write_key;

const INIT_CONTAINER: &str = "stead-passwords";
/// The fields that the init container shares with the server.
const SHARED_FIELDS: [&str; 7] =
    ["image", "imagePullPolicy", "env", "envFrom", "volumeMounts", "securityContext", "resources"];
/// The endings of the variables whose values a server needs, and that open nothing.
const HARMLESS_ENDINGS: [&str; 4] = ["_USER", "_USERNAME", "_DB", "_DATABASE"];

/// The changes of all stock servers.
#[derive(Default)]
pub(crate) struct Replaced {
    /// Each old password, with the new one.
    pub(crate) passwords: Vec<(String, String)>,
    /// The keys of Secrets that have a new password, a user's name or a database's.
    pub(crate) harmless: Keys,
    /// The objects that define the new passwords, such as `secret/db`.
    pub(crate) definitions: Vec<String>,
}

/// Returns the containers of a StatefulSet or a Deployment that run a stock server.
fn servers(workload: &Value) -> impl Iterator<Item = (&'static StockImage, &Value)> {
    let is_stock = WorkloadRef::new(kind(workload), workload.name()).is_some()
        && workload.annotation(apimachinery::annotations::CONNECT).is_none();
    let containers =
        items(&workload["spec"]["template"]["spec"]["containers"]).iter().filter(move |_| is_stock);
    containers.filter_map(|container| {
        let typed = k8s_openapi::api::core::v1::Container {
            image: container["image"].as_str().map(str::to_owned),
            command: serde_json::from_value(container["command"].clone()).ok()?,
            args: serde_json::from_value(container["args"].clone()).ok()?,
            ..Default::default()
        };
        Some((server_image(&typed)?, container))
    })
}

fn is_password(variable: &Variable) -> bool {
    variable.name.ends_with("PASSWORD")
        && !["ALLOW_EMPTY", "RANDOM_ROOT", "ONETIME"].iter().any(|switch| variable.name.contains(switch))
        && !variable.value.trim_end().is_empty()
}

/// Writes new passwords into the Secrets and ConfigMaps of the stock servers among `objects`. Those in other places
/// are left to [`crate::substitution`].
pub(crate) fn replace_passwords(env: &mut Environment<'_>, objects: &mut [Value]) -> Replaced {
    let mut replaced = Replaced::default();
    let originals = objects.to_vec();
    for workload in &originals {
        for (_, container) in servers(workload) {
            let variables = variables::of(&originals, &workload["spec"]["template"]["spec"], container);
            let old = Vec::from_iter(
                variables.iter().filter(|one| is_password(one)).map(|one| one.value.trim_end()),
            );
            let shared = replaced.passwords.iter().find(|(known, _)| old.contains(&known.as_str()));
            let own =
                || own_password(env.world, workload, container).filter(|own| !old.contains(&own.as_str()));
            let new = shared.map(|(_, new)| new.clone()).or_else(own);
            let new = new.unwrap_or_else(&mut *env.new_password);
            for variable in &variables {
                replaced.add(objects, workload, variable, &new);
            }
        }
    }
    replaced
}

impl Replaced {
    fn add(&mut self, objects: &mut [Value], workload: &Value, variable: &Variable, new: &str) {
        if is_password(variable) {
            self.passwords.push((variable.value.trim_end().to_owned(), new.to_owned()));
            let stored = variable.stored.as_ref().and_then(|(wanted, name, key)| {
                Some((objects.iter_mut().find(|one| kind(one) == *wanted && one.name() == name)?, key))
            });
            self.definitions.push(stored.as_ref().map_or_else(|| id(workload), |(object, _)| id(object)));
            if let Some((object, key)) = stored {
                write_key(object, key, new);
            }
        } else if !HARMLESS_ENDINGS.iter().any(|ending| variable.name.ends_with(ending)) {
            return;
        }
        if let Some(("Secret", name, key)) = &variable.stored {
            self.harmless.entry(name.clone()).or_default().insert(key.clone());
        }
    }
}

/// Returns the password that the server already has in the branch.
fn own_password(world: &plan_core::World, workload: &Value, container: &Value) -> Option<String> {
    let ns = workload.namespace();
    let secrets = world.secrets.in_namespace(ns).map(|one| to_value(&**one));
    let stored =
        Vec::from_iter(secrets.chain(world.config_maps.in_namespace(ns).map(|one| to_value(&**one))));
    let live =
        Workload::find(world, ns, WorkloadRef::new(kind(workload), workload.name())?).map(Workload::to_value);
    let pod = &live.as_ref().unwrap_or(workload)["spec"]["template"]["spec"];
    let container = items(&pod["containers"]).iter().find(|own| own["name"] == container["name"])?;
    variables::of(&stored, pod, container)
        .into_iter()
        .find(is_password)
        .map(|own| own.value.trim_end().to_owned())
}

/// Returns a workload with the init containers that set the passwords of its stock servers, unless it has them.
pub fn with_password_reset(workload: &Value) -> Option<Value> {
    let existing = items(&workload["spec"]["template"]["spec"]["initContainers"]);
    let mut containers = existing.to_vec();
    for (index, (image, server)) in servers(workload).enumerate() {
        let name = if index == 0 { INIT_CONTAINER.to_owned() } else { format!("{INIT_CONTAINER}-{index}") };
        let script = match image.name {
            "postgres" => include_str!("postgres.sh"),
            "mysql" | "mariadb" => include_str!("mysql.sh"),
            "mongo" => include_str!("mongo.sh"),
            _ => continue,
        };
        // Kubernetes would expand `$(NAME)`.
        let script = format!("{}{script}", include_str!("common.sh")).replace('$', "$$");
        let words = ["command", "args"].iter().flat_map(|field| items(&server[*field]));
        let options = Vec::from_iter(
            words.skip_while(|word| !word.as_str().is_some_and(|word| word.starts_with("--"))),
        );
        let mut container = json!({"name": name, "command": ["bash", "-c", script, name], "args": options});
        for field in SHARED_FIELDS.into_iter().filter(|field| !server[*field].is_null()) {
            container[field] = server[field].clone();
        }
        // The server's image or variables may have changed since.
        match containers.iter_mut().find(|own| own["name"] == name) {
            Some(own) if SHARED_FIELDS.iter().all(|field| own[*field] == container[*field]) => {}
            Some(own) => *own = container,
            None => containers.push(container),
        }
    }
    (containers != existing).then(|| {
        let mut changed = workload.clone();
        changed["spec"]["template"]["spec"]["initContainers"] = containers.into();
        changed
    })
}
