//! The flags of restores into a running cluster, and of rehearsals.

use anyhow::{Result, bail};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use storage_plan::restore::{Rehearsal, RestoreSpec, ScheduledRehearsal, parse_selection};

/// The flags that select a restore into the running cluster.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(group(clap::ArgGroup::new("selective").args(["only", "to_namespace", "undo", "rehearse"]).multiple(true)))]
pub(crate) struct Flags {
    /// Restore only sts/NAME, deploy/NAME, pvc/NAME, ns/NAME or a custom resource, into the running cluster
    #[arg(long, value_name = "KIND/NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Restore an isolated copy into this namespace, instead of in place
    #[arg(long, value_name = "NAMESPACE", conflicts_with = "rehearse")]
    to_namespace: Option<String>,
    /// Use the latest backup made by this time, such as 1h, 13:14 or 'yesterday 18:00' (local, or with an offset)
    #[arg(long, value_name = "TIME", value_parser = crate::time::parse, conflicts_with = "backup")]
    pub(crate) at: Option<Timestamp>,
    /// Bring back the data and objects that this Restore replaced
    #[arg(long, value_name = "RESTORE", conflicts_with_all = ["only", "to_namespace", "at", "rehearse", "backup"])]
    undo: Option<String>,
    /// Do not revert existing Secrets, ConfigMaps and workloads
    #[arg(long, requires = "selective")]
    keep_objects: bool,
    /// Let the copy reach the network and the host, including the original
    #[arg(long, requires = "to_namespace")]
    no_isolation: bool,
    /// Also bring back the RoleBindings, public Services and Ingresses that were deleted while their workload existed
    #[arg(long, requires = "selective")]
    restore_access: bool,
    /// Continue despite this hazard; a command that stops for one prints its name
    #[arg(long, value_name = "HAZARD", value_delimiter = ',', requires = "selective")]
    accept: Vec<String>,
    /// Print the plan and change nothing
    #[arg(long, requires = "selective")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    rehearsal: RehearsalFlags,
}

/// The flags that describe a rehearsal.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RehearsalFlags {
    /// Test the backup by starting this StatefulSet or Deployment from it in a temporary namespace
    #[arg(long, value_name = "[NAMESPACE/]KIND/NAME")]
    rehearse: Option<String>,
    /// Shell command that must succeed in the rehearsal's first pod
    #[arg(long = "rehearse-command", value_name = "COMMAND", requires = "rehearse")]
    script: Option<String>,
    /// Time limit for the rehearsal's pods and command (default: 10m)
    #[arg(long = "rehearse-timeout", value_name = "DURATION", requires = "rehearse", value_parser = crate::parse_duration)]
    time_limit: Option<SignedDuration>,
}

impl RehearsalFlags {
    /// Returns the rehearsal for a schedule in `own_namespace`. The set is in `default_namespace` unless it names one.
    pub(crate) fn rehearsal(
        &self,
        default_namespace: &str,
        own_namespace: &str,
    ) -> Result<Option<ScheduledRehearsal>> {
        let Some(text) = &self.rehearse else { return Ok(None) };
        let (namespace, set) = text
            .split_once('/')
            .filter(|(_, set)| set.contains('/'))
            .unwrap_or((default_namespace, text.as_str()));
        let (stateful_set, deployment) = match parse_selection(set) {
            Some(("StatefulSet", name)) => (name, ""),
            Some(("Deployment", name)) => ("", name),
            _ if registry::names_custom_resource(set) => {
                bail!(
                    "--rehearse: {text:?} is a custom resource, which only its operator can start: name a sts or deploy"
                )
            }
            _ => bail!("--rehearse: {text:?}: write sts/NAME or NAMESPACE/sts/NAME, or the same with deploy"),
        };
        Ok(Some(ScheduledRehearsal {
            stateful_set: stateful_set.to_owned(),
            deployment: deployment.to_owned(),
            namespace: (namespace != own_namespace).then(|| namespace.to_owned()),
            command: self.script.iter().flat_map(|script| ["sh", "-c", script]).map(str::to_owned).collect(),
            timeout_seconds: self.time_limit.map(|limit| limit.as_secs()),
        }))
    }
}

impl Flags {
    /// Returns whether the flags request a restore into the running cluster.
    pub(crate) fn is_selective(&self) -> bool {
        !self.only.is_empty()
            || self.to_namespace.is_some()
            || self.undo.is_some()
            || self.rehearsal.rehearse.is_some()
    }

    /// Returns the namespace to restore, and the spec without a repository.
    pub(super) fn spec(&self, default_namespace: &str) -> Result<(String, RestoreSpec)> {
        let mut namespace = default_namespace.to_owned();
        let mut spec = RestoreSpec {
            at: self.at.map(Time),
            undo: self.undo.as_deref().map(|name| name.trim_start_matches("restore/").to_owned()),
            to_namespace: self.to_namespace.clone(),
            no_isolation: self.no_isolation,
            keep_objects: self.keep_objects,
            restore_access: self.restore_access,
            accept: self.accept.clone(),
            dry_run: self.dry_run,
            ..RestoreSpec::default()
        };
        if let Some(rehearsal) = self.rehearsal.rehearsal(default_namespace, default_namespace)? {
            spec.only.push(rehearsal.workload().argument());
            namespace = rehearsal.namespace.unwrap_or(namespace);
            spec.rehearsal = Some(Rehearsal {
                command: rehearsal.command,
                timeout_seconds: rehearsal.timeout_seconds,
                ..Rehearsal::default()
            });
        }
        for entry in &self.only {
            match entry.to_lowercase().split_once('/') {
                Some(("ns" | "namespace" | "namespaces", name))
                    if self.only.len() == 1 && !name.is_empty() =>
                {
                    name.clone_into(&mut namespace);
                }
                _ if parse_selection(entry).is_some() || registry::names_custom_resource(entry) => {
                    spec.only.push(entry.clone());
                }
                _ => bail!(
                    "--only: {entry:?}: write sts/NAME, deploy/NAME, pvc/NAME, KIND/NAME of a custom resource, or \
                     a single ns/NAME"
                ),
            }
        }
        Ok((namespace, spec))
    }
}
