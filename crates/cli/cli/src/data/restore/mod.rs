//! `stead restore`: has the controller choose among all kinds of copy, and submits a Restore or a promotion.

pub(crate) mod deleted;
mod list;
mod newest;
mod target;
mod undo;

use anyhow::{Result, bail};
use apimachinery::time::human_age;
use jiff::{SignedDuration, Timestamp};
use storage_plan::restore::RestoreSpec;

use super::Env;
use super::files::restore_path::PathRestore;
pub use target::warn_of_better;
pub(crate) use target::{
    KINDS as TARGET_KINDS, find_any, find_workload, list_copies, of_claim, parse_workload, subject,
};

/// The time by which the clock of a node may be ahead of the client's.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_secs(5);

/// Flags of `stead restore`.
#[derive(Clone, Debug, clap::Args)]
pub struct Restore {
    /// NAME, sts/NAME, deploy/NAME, pvc/NAME, ns/NAME, or KIND/NAME of a custom resource; it may have been deleted
    #[arg(value_parser = target::parse, required_unless_present = "undo")]
    workload: Option<String>,
    /// Use the newest copy up to this time, such as 1h, 13:14 or 'yesterday 18:00' (local, or with an offset)
    #[arg(long, value_name = "TIME", value_parser = crate::time::parse, conflicts_with = "from")]
    at: Option<Timestamp>,
    /// Use this copy: a snapshot, a backup's ID, `standby`, or a name from `stead volume copies`; in a namespace,
    /// repeat it for several workloads
    #[arg(long, value_name = "COPY")]
    from: Vec<String>,
    /// Restore only this file or directory, as the container sees it; the pods keep running
    #[arg(long, value_name = "PATH", requires = "workload", conflicts_with = "to_namespace")]
    path: Option<String>,
    /// The container that has the path, if several have different volumes there
    #[arg(short, long, value_name = "NAME", requires = "path")]
    container: Option<String>,
    /// Restore an isolated copy into this namespace, instead of in place
    #[arg(long, value_name = "NAMESPACE")]
    to_namespace: Option<String>,
    /// A copied Secret that the users of the copy may read; `user add` refuses a namespace with others
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "to_namespace")]
    copy_secret: Vec<String>,
    /// Reverse the last restore or promotion, or the restore with this name from --list
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true)]
    #[arg(conflicts_with_all = ["at", "from", "to_namespace"])]
    #[expect(clippy::option_option, reason = "clap's type for a flag with an optional value")]
    undo: Option<Option<String>>,
    /// List the copies and the past restores, and change nothing
    #[arg(long, conflicts_with_all = ["at", "from", "path", "to_namespace", "undo"])]
    list: bool,
    /// Output format of --list
    #[arg(short, long, value_name = "FORMAT", value_enum)]
    output: Option<list::Format>,
    /// Do not revert existing Secrets, ConfigMaps and workloads
    #[arg(long)]
    keep_objects: bool,
    /// Also bring back the RoleBindings, public Services and Ingresses that were deleted while their workload existed
    #[arg(long, conflicts_with_all = ["undo", "path"])]
    restore_access: bool,
    /// Continue despite this hazard; a command that stops for one prints its name
    #[arg(long, value_name = "HAZARD", value_delimiter = ',')]
    accept: Vec<String>,
    /// Print the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation; fail if the copies are of several lineages or clusters
    #[arg(long, short)]
    yes: bool,
}

/// States the cost of returning to a copy from `time`.
pub(super) fn lost_writes(time: Timestamp) -> String {
    describe_loss(time, Timestamp::now())
}

fn describe_loss(time: Timestamp, now: Timestamp) -> String {
    let date = time.strftime("%Y-%m-%d %H:%M:%S UTC");
    if time.duration_since(now) > MAX_CLOCK_SKEW {
        return format!(
            "the writes since that copy are lost; its date, {date}, is in the future, so its age is unknown"
        );
    }
    format!("the writes since {date} ({} ago) are lost", human_age(time.min(now), now))
}

impl Restore {
    /// Runs the command.
    ///
    /// # Errors
    ///
    /// Fails if there is no copy, the user declines, or the restore fails.
    pub async fn run(&self, env: &Env<'_>) -> Result<()> {
        crate::time::echo(&env.err, "--at", self.at);
        if self.output.is_some() && !self.list {
            bail!("--output applies only to --list: add that, or omit --output");
        }
        let session = env.connect().await?;
        if let Some(restore) = self.path_restore() {
            return match &self.undo {
                None => restore.run(&session).await,
                Some(None) => restore.undo(&session).await,
                Some(Some(name)) => bail!("--undo={name} selects a restore with all its paths: omit --path"),
            };
        }
        let namespace = self.workload.as_deref().and_then(target::namespace);
        let (session, workload) = match namespace {
            Some(namespace) => (session.in_namespace(namespace), None),
            None => (session, self.workload.as_deref()),
        };
        match (&self.undo, workload) {
            (Some(named), _) => undo::run(self, &session, workload, named.as_deref()).await,
            (None, Some(workload)) if self.list => list::run(&session, workload, self.output).await,
            (None, None) if self.list => {
                bail!(
                    "--list needs a workload or a PVC; `stead status` lists the deleted ones of a namespace"
                )
            }
            (None, _) => newest::run(self, &session, workload).await,
        }
    }

    fn path_restore(&self) -> Option<PathRestore<'_>> {
        Some(PathRestore {
            target: self.workload.as_deref()?,
            path: self.path.as_deref()?,
            container: self.container.as_deref(),
            at: self.at,
            from: &self.from,
            dry_run: self.dry_run,
            yes: self.yes,
        })
    }

    /// Returns a spec without a source.
    fn spec(&self) -> RestoreSpec {
        RestoreSpec {
            to_namespace: self.to_namespace.clone(),
            copy_secrets: self.copy_secret.clone(),
            keep_objects: self.keep_objects,
            restore_access: self.restore_access,
            accept: self.accept.clone(),
            dry_run: self.dry_run,
            ..RestoreSpec::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_that_is_dated_in_the_future_has_no_age() {
        let now = Timestamp::UNIX_EPOCH;
        let text = |hours| describe_loss(now + SignedDuration::from_hours(hours), now);
        assert!(text(-8).ends_with("(8h ago) are lost"), "{}", text(-8));
        assert!(text(8).ends_with("is in the future, so its age is unknown"), "{}", text(8));
    }
}
