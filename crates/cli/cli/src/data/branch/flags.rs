//! The flags of `branch create` and `branch refresh`.

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use apimachinery::meta::ObjectExt;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::Value;
use stead_api::branch::BranchSpec;
use templates::{CONNECT_ANNOTATION, Catalog};

use crate::session::Session;

/// The size of all SQL files, which the Branch stores.
const MAX_SQL_BYTES: usize = 512 << 10;

/// Flags of `branch create`.
#[derive(Clone, Debug, clap::Args)]
pub struct Create {
    /// The name of the branch and of its new namespace
    pub(super) name: String,
    /// ns/NAME, or sts/NAME or deploy/NAME with its consistency group
    #[arg(long, value_name = "SOURCE")]
    pub(super) from: String,
    #[command(flatten)]
    pub(super) shared: Shared,
    /// Print the plan and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// Flags of `branch refresh`.
#[derive(Clone, Debug, clap::Args)]
pub struct Refresh {
    /// The branch's name
    pub(super) name: String,
    #[command(flatten)]
    pub(super) shared: Shared,
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Shared {
    /// Use the newest snapshot or backup up to this time, such as 1h or 'yesterday 18:00'; default: a new snapshot
    #[arg(long, value_name = "TIME", value_parser = crate::time::parse)]
    pub(super) at: Option<Timestamp>,
    /// SQL that removes private data from a generated PostgreSQL, MySQL or MariaDB; with several, name the one
    #[arg(long, value_name = "[DATABASE=]FILE")]
    scrub: Vec<String>,
    /// A PVC or a workload that gets no data
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    empty: Vec<String>,
    /// With --scrub, a PVC or a workload whose data is copied as it is
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    copy_volume: Vec<String>,
    /// A Secret that the branch's users may read; the passwords of its databases are replaced in it
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    copy_secret: Vec<String>,
    /// Refresh at these times, such as '0 5 * * *' or @daily; '' ends that
    #[arg(long, value_name = "CRON")]
    refresh: Option<String>,
    /// The time zone of --refresh, such as Europe/Berlin; default: UTC
    #[arg(long, value_name = "ZONE", requires = "refresh")]
    time_zone: Option<String>,
    /// Remove the branch with its data after this time, such as 3d or 12h
    #[arg(long, value_name = "DURATION", value_parser = parse_lifetime)]
    expire: Option<SignedDuration>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(super) yes: bool,
}

fn parse_lifetime(text: &str) -> Result<SignedDuration, String> {
    let parsed = apimachinery::duration::parse_with_days(text).filter(SignedDuration::is_positive);
    parsed.ok_or_else(|| "use a positive duration such as 3d or 12h".to_owned())
}

impl Shared {
    /// Changes a spec as the flags request. `source` is the namespace of the Branch.
    pub(super) async fn apply(&self, session: &Session, source: &str, spec: &mut BranchSpec) -> Result<()> {
        spec.at = self.at.map(Time);
        for entry in &self.scrub {
            let (database, file) = match entry.split_once('=').filter(|_| !Path::new(entry).exists()) {
                Some((database, file)) => (database.trim_start_matches("sts/").to_owned(), file),
                None => (only_database(session, source, spec).await?, entry.as_str()),
            };
            let sql = crate::text::read(Path::new(file)).map_err(|error| anyhow!("--scrub: {error}"))?;
            if templates::scrubbed_databases(&sql).is_empty() {
                bail!(
                    "--scrub: {file} has no statement, so all data would be copied: add those that remove private data"
                );
            }
            spec.scrub.insert(database, sql);
        }
        if spec.scrub.values().map(String::len).sum::<usize>() > MAX_SQL_BYTES {
            bail!("--scrub: the SQL is larger than {}Ki: shorten it", MAX_SQL_BYTES >> 10);
        }
        spec.empty.retain(|volume| !self.copy_volume.contains(volume));
        spec.copy_volumes.retain(|volume| !self.empty.contains(volume));
        let secrets =
            Vec::from_iter(self.copy_secret.iter().map(|name| name.trim_start_matches("secret/").to_owned()));
        for (list, added) in [
            (&mut spec.empty, &self.empty),
            (&mut spec.copy_volumes, &self.copy_volume),
            (&mut spec.copy_secrets, &secrets),
        ] {
            list.retain(|entry| !added.contains(entry));
            list.extend_from_slice(added);
        }
        if let Some(cron) = &self.refresh {
            spec.schedule = Some(cron.clone()).filter(|cron| !cron.is_empty());
            spec.time_zone.clone_from(&self.time_zone);
        }
        if let Some(lifetime) = self.expire {
            spec.expires_at =
                Some(Time(Timestamp::now().checked_add(lifetime).context("--expire is too long")?));
        }
        Ok(())
    }
}

/// Returns the database that a file is for, if only one can be meant.
async fn only_database(session: &Session, source: &str, spec: &BranchSpec) -> Result<String> {
    let catalog = Catalog::built_in();
    let path = format!("/apis/apps/v1/namespaces/{source}/statefulsets");
    let sets = session.send(Method::GET, &path, &Value::Null).await?;
    let is_sql = |set: &&Value| {
        set.annotation(CONNECT_ANNOTATION).is_some()
            && set.label("app.kubernetes.io/name").is_some_and(|app| catalog.branch_script(app).is_some())
    };
    let mut names =
        Vec::from_iter(apimachinery::value::items(&sets["items"]).iter().filter(is_sql).map(ObjectExt::name));
    let is_selected = |name: &&str| spec.only.iter().any(|entry| entry.ends_with(&format!("/{name}")));
    if names.iter().any(is_selected) {
        names.retain(is_selected);
    }
    match names[..] {
        [name] => Ok(name.to_owned()),
        [] => bail!(
            "--scrub needs a PostgreSQL, MySQL or MariaDB from `stead new`, and namespace {source} has none: import \
             the database with `stead new postgres NAME --import-from`"
        ),
        _ => bail!(
            "--scrub: namespace {source} has the databases {}: write --scrub DATABASE=FILE",
            names.join(", ")
        ),
    }
}
