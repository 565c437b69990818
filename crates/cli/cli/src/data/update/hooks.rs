//! Finds the hooks of Helm and Argo CD that ran before an update's snapshot, which may then contain their migration.

use anyhow::Result;
use apimachinery::value::{items, text};
use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::read::GzDecoder;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use plan_core::objects::{annotation, label};
use plan_core::workload::Workload;
use plan_core::{World, gitops};
use serde::Deserialize;
use serde_json::Value;
use stead_api::change::Hazard;
use storage_plan::manifests::ownership::list_managers;
use storage_plan::restore::hazards::acceptable;

use crate::session::Session;

/// The reason of the hazard.
pub(super) const MIGRATION_HOOK: &str = "MigrationHook";
/// The kinds of hooks that run a program.
const KINDS: [&str; 2] = ["Job", "Pod"];
/// A revision of a Helm release that is older than this at the snapshot belongs to an earlier update.
const MAX_UPGRADE_TIME: SignedDuration = SignedDuration::from_hours(6);

/// The part of a revision that Helm stores about its hooks.
#[derive(Deserialize)]
struct Release {
    version: u64,
    #[serde(default)]
    hooks: Value,
}

/// Returns the hazard of an automatic snapshot from `time`, if a hook may have preceded it.
pub(super) async fn hazard(
    session: &Session,
    world: &World,
    workload: Workload<'_>,
    time: Timestamp,
) -> Result<Option<Hazard>> {
    let object = workload.to_value();
    let evidence = if gitops::is_tracked_by_argo_cd(&object) {
        // A namespace user cannot read the Application.
        let get = |path: String| async move {
            anyhow::Ok(session.find(&path).await.ok().flatten().unwrap_or_default())
        };
        argo_cd_evidence(list_managers(get).await?.last_sync(&object))
    } else {
        helm_evidence(world, workload, time)
    };
    Ok(evidence.map(|evidence| {
        let restore = session.suggest(&format!("restore {} --at TIME", workload.reference().argument()));
        let message = format!(
            "the snapshot may contain the migration, because {evidence}; for the data from before that, run `{restore}`"
        );
        acceptable(Hazard::new(MIGRATION_HOOK, message), "returns to the snapshot, if no hook has changed the data")
    }))
}

fn argo_cd_evidence(last_sync: Option<&[Value]>) -> Option<String> {
    let Some(resources) = last_sync else {
        return Some("Argo CD may have run a hook before it, and its last sync cannot be read".to_owned());
    };
    let is_early = |hook: &&Value| ["PreSync", "Sync"].contains(&text(&hook["hookType"]));
    let hook = resources.iter().filter(is_early).find(|hook| KINDS.contains(&text(&hook["kind"])))?;
    Some(format!("Argo CD runs the hook {} before it", text(&hook["name"])))
}

fn helm_evidence(world: &World, workload: Workload<'_>, time: Timestamp) -> Option<String> {
    let name = annotation(workload.metadata(), "meta.helm.sh/release-name")?;
    let created = |secret: &Secret| secret.metadata.creation_timestamp.as_ref().map(|created| created.0);
    let revisions = world.secrets.in_namespace(workload.namespace()).filter(|secret| {
        secret.type_.as_deref() == Some("helm.sh/release.v1")
            && label(&secret.metadata, "name") == Some(name)
            && created(secret)
                .is_some_and(|start| start <= time && time.duration_since(start) <= MAX_UPGRADE_TIME)
    });
    // Helm stores a revision before it runs the hooks.
    let release = revisions.filter_map(|secret| decode(secret)).max_by_key(|release| release.version)?;
    let hook = upgrade_hook(&release)?;
    Some(format!("Helm ran the hook {hook} before it"))
}

fn decode(secret: &Secret) -> Option<Release> {
    let compressed = BASE64_STANDARD.decode(&secret.data.as_ref()?.get("release")?.0).ok()?;
    serde_json::from_reader(std::io::BufReader::new(GzDecoder::new(&compressed[..]))).ok()
}

/// Returns the name of a hook that runs a program before the objects change. The first revision has changed none.
fn upgrade_hook(release: &Release) -> Option<&str> {
    let is_early = |hook: &&Value| items(&hook["events"]).iter().any(|event| event == "pre-upgrade");
    let hook =
        items(&release.hooks).iter().filter(is_early).find(|hook| KINDS.contains(&text(&hook["kind"])))?;
    (release.version > 1).then(|| text(&hook["name"]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_program_that_precedes_the_update_counts_as_a_migration_hook() {
        for (version, kind, event, expected) in [
            (2, "Job", "pre-upgrade", Some("migrate")),
            (1, "Job", "pre-upgrade", None),
            (2, "Job", "post-upgrade", None),
            (2, "Secret", "pre-upgrade", None),
        ] {
            let hooks = json!([{"name": "migrate", "kind": kind, "events": ["pre-install", event]}]);
            assert_eq!(upgrade_hook(&Release { version, hooks }), expected, "{version} {kind} {event}");
        }
        for (kind, hook_type, expected) in [
            ("Job", "PreSync", true),
            ("Job", "PostSync", false),
            ("Job", "", false),
            ("Backup", "PreSync", false),
        ] {
            let resources = [json!({"name": "migrate", "kind": kind, "hookType": hook_type})];
            assert_eq!(argo_cd_evidence(Some(&resources[..])).is_some(), expected, "{kind} {hook_type}");
        }
        assert!(argo_cd_evidence(None).is_some());
    }
}
