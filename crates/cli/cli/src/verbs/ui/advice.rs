//! `/stead/advice`: checks whether the user may run an advised command, so that the UI offers no forbidden one.

use serde_json::{Value, json};

use crate::error::Error;
use crate::session::Session;

/// The flags of advised commands whose value is the next word.
const VALUE_FLAGS: [&str; 6] = ["-n", "-p", "-f", "--context", "--data-dir", "--kubeconfig"];

/// The main permission that a command needs.
#[derive(Debug, PartialEq, Eq)]
enum Need<'a> {
    /// It reads only what the UI shows, or it does not use the API.
    Nothing,
    /// A verb, a type as on the command line, and a subresource.
    Permission(&'static str, &'a str, &'static str),
    /// It manages the cluster or a host.
    Administrator,
}

/// Handles `/stead/advice?command=LINE`. The response names the missing permission in `denied`, if there is one.
pub(super) async fn handle(session: &Session, command: &str) -> Result<Value, Error> {
    let mut words = command.split(' ').skip_while(|word| *word != "-n");
    let namespace = words.nth(1).unwrap_or(&session.namespace);
    let (attributes, permission) = match need(command) {
        Need::Nothing => return Ok(json!({})),
        Need::Administrator => {
            (json!({"verb": "*", "group": "*", "resource": "*"}), "administer the cluster".to_owned())
        }
        Need::Permission(verb, word, subresource) => {
            let resource = session.resource(word).await?;
            let namespace = resource.namespaced.then_some(namespace);
            let attributes = json!({"verb": verb, "group": resource.group, "resource": resource.plural,
                "subresource": subresource, "namespace": namespace});
            let separator = if subresource.is_empty() { "" } else { "/" };
            let scope = namespace.map(|namespace| format!(" in namespace {namespace}")).unwrap_or_default();
            (attributes, format!("{verb} {}{separator}{subresource}{scope}", resource.plural))
        }
    };
    let is_allowed = session.api.quiet().is_allowed(&attributes).await?;
    Ok(if is_allowed { json!({}) } else { json!({"denied": permission}) })
}

/// Returns the words that follow the first `stead` or `kubectl`, without flags.
fn positional(command: &str) -> Vec<&str> {
    let mut words = command.split(' ').skip_while(|word| !matches!(*word, "stead" | "kubectl")).skip(1);
    let mut found = Vec::new();
    while let Some(word) = words.next() {
        if VALUE_FLAGS.contains(&word) {
            words.next();
        } else if !word.starts_with('-') {
            found.push(word);
        }
    }
    found
}

fn need(command: &str) -> Need<'_> {
    fn on<'a>(verb: &'static str, object: &'a str) -> Need<'a> {
        Need::Permission(verb, object.split_once('/').map_or(object, |(kind, _)| kind), "")
    }
    match *positional(command) {
        []
        | ["api-resources" | "events" | "risks" | "status" | "timeline" | "version" | "why", ..]
        | ["rollout", "history" | "status", ..] => Need::Nothing,
        ["get" | "describe" | "top", object, ..] => on("get", object),
        ["logs", ..] => Need::Permission("get", "pods", "log"),
        ["connect" | "exec", ..] => Need::Permission("create", "pods", "exec"),
        ["port-forward", ..] => Need::Permission("create", "pods", "portforward"),
        ["create", object, ..] => on("create", object),
        ["delete", object, ..] => on("delete", object),
        ["annotate" | "edit" | "label" | "patch" | "scale" | "taint", object, ..]
        | ["rollout" | "set", _, object, ..] => on("patch", object),
        ["apply", ..] => on("create", inline_kind(command).unwrap_or("statefulsets")),
        ["new", ..] => on("create", "statefulsets"),
        ["protect", ..] if command.contains(" --backup-to ") => on("create", "backuprepositories.stead.dev"),
        ["protect", ..] | ["backup", "schedule", ..] => on("create", "backupschedules.stead.dev"),
        ["backup", "create", ..] => on("create", "backups.stead.dev"),
        ["restore", ..] | ["backup", "restore", ..] => on("create", "restores.stead.dev"),
        ["branch", ..] => on("create", "branches.stead.dev"),
        ["alerts", ..] => on("create", "alertreceivers.stead.dev"),
        ["volume", "copies" | "ls", ..] => on("get", "pvc"),
        ["volume", ..] => on("patch", "pvc"),
        _ => Need::Administrator,
    }
}

/// Returns the kind of the manifest in `echo '{…}' | stead apply -f -`.
fn inline_kind(command: &str) -> Option<&str> {
    let (_, rest) = command.split_once(r#""kind":""#)?;
    rest.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::Need::{Administrator, Nothing, Permission};
    use super::*;

    #[test]
    fn advised_commands_map_to_their_permission() {
        for (command, expected) in [
            ("ss -ltnup", Nothing),
            ("stead why --data-dir /srv/stead sts/db -n shop", Nothing),
            ("stead logs db-0 -c db --previous", Permission("get", "pods", "log")),
            ("stead exec db-0 -c db -- stead status", Permission("create", "pods", "exec")),
            ("stead --context prod -n shop create secret generic db", Permission("create", "secret", "")),
            (r#"stead patch -p '{"spec":{}}' deploy/web"#, Permission("patch", "deploy", "")),
            ("stead scale --replicas=1 deploy/web", Permission("patch", "deploy", "")),
            ("stead rollout undo sts/db --with-data", Permission("patch", "sts", "")),
            (r#"echo '{"kind":"Service"}' | stead apply -f -"#, Permission("create", "Service", "")),
            ("stead protect -n shop", Permission("create", "backupschedules.stead.dev", "")),
            (
                "stead protect --backup-to REPOSITORY",
                Permission("create", "backuprepositories.stead.dev", ""),
            ),
            ("stead node off b", Administrator),
            ("stead up --restart", Administrator),
        ] {
            assert_eq!(need(command), expected, "{command}");
        }
    }
}
