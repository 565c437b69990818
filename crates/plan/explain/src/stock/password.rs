//! Explains a changed password that the image reads only when it creates the database.

use apimachinery::annotations::REPLICATION;
use k8s_openapi::api::core::v1::{Container, EnvVar, Pod};
use node_plan::network_policy::join_list;
use plan_core::World;
use plan_core::configuration::{CONFIG_MAP, SECRET, entries, references};
use plan_core::objects::{annotation, name};
use plan_core::workload::Workload;
use planner::restart_on_change::changed_objects;

use super::{Account, Server, Unreplicated};
use crate::{Cause, Fix, Remedy, namespace_flag, shell_quote};

/// The accounts of a server whose passwords come from certain Secrets or ConfigMaps.
pub(crate) struct InitialPasswords<'w> {
    world: &'w World,
    server: Server<'w>,
    /// Each account with the variable that has its password.
    accounts: Vec<(&'static Account, &'static str)>,
}

impl<'w> InitialPasswords<'w> {
    /// Finds the passwords that a workload takes from the selected objects, which are named like `secret/a`.
    pub(crate) fn find(
        world: &'w World,
        workload: Workload<'w>,
        is_selected: impl Fn(&str) -> bool,
    ) -> Option<Self> {
        Server::all(workload).find_map(|server| {
            let accounts = server.image.accounts.iter().filter_map(|account| {
                let mut variables = account.password_variables.iter();
                let (variable, source) =
                    variables.find_map(|variable| Some((*variable, source_of(world, server, variable)?)))?;
                is_selected(&source).then_some((account, variable))
            });
            let accounts = Vec::from_iter(accounts);
            (!accounts.is_empty()).then_some(Self { world, server, accounts })
        })
    }

    /// Finds the passwords whose objects have changed since a pod of the workload started.
    pub(crate) fn changed(world: &'w World, workload: Workload<'w>) -> Option<Self> {
        Self::find(world, workload, |object| {
            workload.pods(world).into_iter().flat_map(changed_objects).any(|changed| changed == object)
        })
    }

    /// Describes the image's behaviour.
    pub(crate) fn message(&self) -> String {
        let variables = Vec::from_iter(self.accounts.iter().map(|(_, variable)| *variable));
        format!(
            "{} reads {} only at its first start",
            self.server.image.product,
            join_list(&variables, "and")
        )
    }

    /// Returns the statements that change the passwords.
    pub(crate) fn statements(&self) -> String {
        let statement = |(account, _): &(&Account, &str)| {
            let mut variables = account.user_variables.iter();
            let user = variables.find_map(|name| variable(self.server, name)?.value.as_deref());
            // Any other character would need the quoting of each language.
            let user = user.filter(|user| user.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c)));
            account.statement.replace("{user}", user.unwrap_or("USER"))
        };
        Vec::from_iter(self.accounts.iter().map(statement)).join(" ")
    }

    /// Returns the cause, with the steps for `pods`, which still have the old passwords in their environment.
    pub(crate) fn cause(&self, pods: &[&Pod]) -> Cause {
        let Server { image, workload, container } = self.server;
        let first = pods.iter().map(|pod| name(&pod.metadata)).min().unwrap_or("POD");
        let (place, pod) = match workload.replicas() {
            1 => ("in the server", first),
            _ if self.are_separate() => ("in each of the servers, starting with this one", first),
            _ => ("in the primary, or in each server that replicates from no other", "POD"),
        };
        let mut variables = image.administrator().into_iter().flat_map(|account| account.password_variables);
        let uses_file = variables.any(|name| variable(self.server, &format!("{name}_FILE")).is_some());
        let client = shell_quote(if uses_file { image.prompting_client } else { image.client });
        let flag = namespace_flag(workload.namespace());
        let command = format!("stead exec -it {pod} -c {}{flag} -- sh -c {client}", container.name);
        let text = format!("before any restart, run `{}` {place}", self.statements());
        Cause::new(format!("{}, so a restart would not change a password", self.message())).fix(Fix::run(
            Remedy::ChangePassword,
            text,
            command,
        ))
    }

    fn are_separate(&self) -> bool {
        let workload = self.server.workload;
        let declared = annotation(workload.metadata(), REPLICATION);
        declared == Some("none") || Unreplicated::find(self.world, workload).is_some()
    }
}

fn variable<'w>(server: Server<'w>, name: &str) -> Option<&'w EnvVar> {
    server.container.env.iter().flatten().rfind(|variable| variable.name == name)
}

/// Returns the Secret or ConfigMap from which the server gets a variable, or the file that its variant names.
fn source_of(world: &World, server: Server<'_>, name: &str) -> Option<String> {
    if let Some(variable) = variable(server, name) {
        let source = variable.value_from.as_ref()?;
        let secret = source.secret_key_ref.as_ref().map(|key| format!("secret/{}", key.name));
        return secret.or_else(|| Some(format!("configmap/{}", source.config_map_key_ref.as_ref()?.name)));
    }
    if let Some(path) = variable(server, &format!("{name}_FILE")).and_then(|file| file.value.as_deref()) {
        return source_of_file(server, path);
    }
    server.container.env_from.iter().flatten().rev().find_map(|source| {
        let key = name.strip_prefix(source.prefix.as_deref().unwrap_or_default())?;
        let secret = source.secret_ref.as_ref().map(|secret| (SECRET, &*secret.name));
        let object = secret.or_else(|| Some((CONFIG_MAP, &*source.config_map_ref.as_ref()?.name)))?;
        let has_key = match entries(world, server.workload.namespace(), object) {
            Some(entries) => entries.contains_key(key),
            // The caller may not read Secrets, and a wrong restart costs more than a needless statement.
            None => object.0 == SECRET && world.is_hidden("Secret"),
        };
        has_key.then(|| format!("{}/{}", object.0, object.1))
    })
}

fn source_of_file(server: Server<'_>, path: &str) -> Option<String> {
    let mounts = server.container.volume_mounts.iter().flatten();
    let mount = mounts
        .filter(|mount| path.starts_with(&mount.mount_path))
        .max_by_key(|mount| mount.mount_path.len())?;
    let reader = Container { volume_mounts: Some(vec![mount.clone()]), ..Container::default() };
    let objects = references(server.workload.pod_spec()?, &reader).into_iter().map(|(object, _)| object);
    // A projected volume can have both kinds, and `secret` sorts last.
    objects.max().map(|(resource, name)| format!("{resource}/{name}"))
}
