//! `create job` and `create cronjob`.

use serde_json::{Value, json};

use super::Options;
use crate::error::Error;
use crate::session::Session;

/// The annotation that marks a Job as created manually from a CronJob.
const INSTANTIATE: &str = "cronjob.kubernetes.io/instantiate";

/// Flags of `create job`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Job {
    name: String,
    /// The container image
    #[arg(long, required_unless_present = "from", conflicts_with = "from")]
    image: Option<String>,
    /// Run the job of this CronJob now
    #[arg(long, value_name = "cronjob/NAME")]
    from: Option<String>,
    #[command(flatten)]
    options: Options,
    /// Run this command in place of the image's own
    #[arg(last = true)]
    command: Vec<String>,
}

/// Flags of `create cronjob`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CronJob {
    name: String,
    /// The container image
    #[arg(long)]
    image: String,
    /// The schedule, in cron format: "0 3 * * *", @daily
    #[arg(long)]
    schedule: String,
    /// Restart policy: OnFailure, Never
    #[arg(long, default_value = "OnFailure")]
    restart: String,
    #[command(flatten)]
    options: Options,
    /// Run this command in place of the image's own
    #[arg(last = true)]
    command: Vec<String>,
}

fn spec(name: &str, image: &str, command: &[String], restart: &str) -> Value {
    let mut container = json!({"name": name, "image": image});
    if !command.is_empty() {
        container["command"] = json!(command);
    }
    json!({"template": {"spec": {"restartPolicy": restart, "containers": [container]}}})
}

impl Job {
    pub(super) async fn create(&self, session: &Session) -> Result<(), Error> {
        let mut job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": self.name}});
        match (&self.from, &self.image) {
            (Some(from), _) => {
                let cron = cron_job(session, from).await?;
                let (template, meta) = (&cron["spec"]["jobTemplate"], &cron["metadata"]);
                job["spec"] = template["spec"].clone();
                job["metadata"]["labels"] = template["metadata"]["labels"].clone();
                job["metadata"]["annotations"] = template["metadata"]["annotations"].clone();
                job["metadata"]["annotations"][INSTANTIATE] = "manual".into();
                job["metadata"]["ownerReferences"] = json!([{"apiVersion": "batch/v1", "kind": "CronJob",
                    "name": meta["name"], "uid": meta["uid"], "controller": true}]);
            }
            (None, image) => {
                let image = image.as_deref().unwrap_or_default();
                job["spec"] = spec(&self.name, image, &self.command, "Never");
            }
        }
        self.options.create(session, job).await
    }
}

async fn cron_job(session: &Session, from: &str) -> Result<Value, Error> {
    let crons = session.resource("cronjobs.batch").await?;
    let of = match from.split_once('/') {
        Some((kind, name)) if session.resource(kind).await?.kind == crons.kind => Some(name),
        _ => None,
    };
    let name =
        of.ok_or_else(|| Error::plain(format!("{from:?} is not a CronJob: use --from=cronjob/NAME")))?;
    session.api.get(&crons.url(&session.namespace, name)).await
}

impl CronJob {
    pub(super) async fn create(&self, session: &Session) -> Result<(), Error> {
        let job = spec(&self.name, &self.image, &self.command, &self.restart);
        let cron = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": self.name},
            "spec": {"schedule": self.schedule, "jobTemplate": {"metadata": {"name": self.name}, "spec": job}}});
        self.options.create(session, cron).await
    }
}
