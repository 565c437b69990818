//! `stead backup confirm`: declares whether a recovered cluster replaces its original.

use anyhow::{Context, Result, ensure};
use apimachinery::meta::ObjectExt;
use http::Method;
use plan_core::objects::{name, namespace};
use plan_core::pods::phase;
use plan_core::recovery::{ANNOTATION, Purpose, check_start};
use serde_json::{Value, json};
use storage_plan::backup::recovery::resumption;
use storage_plan::backup::{API_VERSION, SYSTEM_NAMESPACE};

use crate::data::Env;
use crate::data::operations::path_of;
use crate::session::Session;

/// The flags that declare the purpose of a recovered cluster.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "purpose", multiple = false)]
pub struct PurposeFlags {
    /// The original cluster is gone for good: this one takes over its archives, heartbeats and backup retention
    #[arg(long)]
    replacement: bool,
    /// This cluster is a test: its pods cannot connect to the outside, and no CronJob, backup or notification runs
    #[arg(long)]
    rehearsal: bool,
}

impl PurposeFlags {
    /// Returns the declared purpose.
    pub fn purpose(&self) -> Purpose {
        match (self.replacement, self.rehearsal) {
            (true, _) => Purpose::Production,
            (_, true) => Purpose::Rehearsal,
            _ => Purpose::Unconfirmed,
        }
    }
}

pub(super) async fn run(flags: &PurposeFlags, env: &Env<'_>) -> Result<()> {
    let purpose = flags.purpose();
    ensure!(
        purpose != Purpose::Unconfirmed,
        "specify --replacement if the original cluster is gone for good, or else --rehearsal"
    );
    let session = env.connect().await?;
    let path = format!("/api/v1/namespaces/{SYSTEM_NAMESPACE}");
    let system = session.find(&path).await?.context("the cluster has no namespace kube-system")?;
    if purpose == Purpose::Production {
        resume(&session).await?;
    } else {
        ensure!(
            system.annotation(ANNOTATION).is_some(),
            "this cluster is in production, and a rehearsal would cut its pods off: select the recovered one"
        );
    }
    // This comes last, so that the alert stays until everything has resumed.
    session
        .send(Method::PATCH, &path, &json!({"metadata": {"annotations": {ANNOTATION: purpose.value()}}}))
        .await?;
    stop_unisolated_pods(&session).await?;
    writeln!(session.out, "{}", describe(purpose));
    Ok(())
}

/// Deletes the running pods that a rehearsal would not start, because they can reach the original's data.
async fn stop_unisolated_pods(session: &Session) -> Result<()> {
    let kinds = ["Namespace", "PersistentVolume", "PersistentVolumeClaim", "Pod"];
    let world = session.in_namespace("").world(&kinds).await?;
    for pod in world.pods.iter().filter(|pod| phase(pod) == "Running" && check_start(&world, pod).is_err()) {
        let (ns, name) = (namespace(&pod.metadata), name(&pod.metadata));
        session.send(Method::DELETE, &format!("/api/v1/namespaces/{ns}/pods/{name}"), &Value::Null).await?;
        writeln!(session.out, "deleted pod/{name} in namespace {ns}, which a rehearsal cannot isolate");
    }
    Ok(())
}

async fn resume(session: &Session) -> Result<()> {
    for (version, kind, path) in [
        ("v1", "ConfigMap", "/api/v1/configmaps".to_owned()),
        (API_VERSION, "AlertReceiver", format!("/apis/{API_VERSION}/alertreceivers")),
        (API_VERSION, "BackupSchedule", format!("/apis/{API_VERSION}/backupschedules")),
    ] {
        let mut list = session.find(&path).await?.unwrap_or_default();
        for object in list["items"].as_array_mut().into_iter().flatten() {
            object["apiVersion"] = version.into();
            object["kind"] = kind.into();
            let Some(patch) = resumption(object) else { continue };
            session.send(Method::PATCH, &path_of(object)?, &patch).await?;
            let subject = format!("{}/{}", kind.to_lowercase(), object.name());
            writeln!(session.out, "resumed {subject} in namespace {}", object.namespace());
        }
    }
    Ok(())
}

/// Returns a sentence with the consequences of a purpose.
pub fn describe(purpose: Purpose) -> &'static str {
    match purpose {
        Purpose::Production => "this cluster replaces the original: its backups, archives and heartbeats run",
        Purpose::Rehearsal => {
            "this cluster is a rehearsal: its pods cannot connect to the outside, and no CronJob, scheduled backup \
             or notification runs"
        }
        Purpose::Unconfirmed => {
            "backups run, but archives and heartbeats are suspended, and no backup is pruned, until you confirm \
             whether this cluster replaces the original"
        }
    }
}
