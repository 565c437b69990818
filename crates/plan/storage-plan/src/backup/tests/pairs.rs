//! A protection with two repositories.

use super::*;
use crate::backup::maintenance::MaintenanceExt;
use crate::operation::{Next, Operation, Reason, Streak};

fn paired() -> Run {
    let mut run = Run::new(json!({"id": "12345678"}));
    merge::apply(&mut run.objects[0], &json!({"spec": {"repository": "r", "alsoTo": "far"}}));
    run.objects.push(json!({"kind": "BackupRepository", "metadata": {"name": "far"}}));
    run.load();
    run
}

impl Run {
    fn patch(&mut self, is_selected: impl Fn(&Value) -> bool, patch: &Value) {
        self.objects.iter_mut().filter(|object| is_selected(object)).for_each(|one| merge::apply(one, patch));
        self.load();
    }

    fn set_down(&mut self, repository: &str, is_down: bool) {
        let reason = if is_down { "RepositoryMissing" } else { "" };
        self.patch(|object| object["metadata"]["name"] == repository, &json!({"status": {"reason": reason}}));
    }

    /// Advances the clock, and returns the operations that were created meanwhile, each with its repository.
    fn operations_in(&mut self, minutes: i64) -> String {
        let before = self.revision;
        self.advance(minutes);
        let mut created = Vec::new();
        for run in self.world.backup_maintenances.iter() {
            let spec = json!(run.spec);
            let operation = ["copy", "verify", "prune"].into_iter().find(|one| spec[*one].is_object());
            if run.metadata.resource_version.as_ref().unwrap().parse::<u64>().unwrap() > before {
                created.push(format!("{}:{}", operation.unwrap(), run.spec.repository));
            }
        }
        created.sort();
        created.join(" ")
    }

    fn fail_copies(&mut self) {
        let failed = json!({"status": {"phase": "Failed", "completionTime": self.now}});
        self.patch(|object| object["spec"]["copy"].is_object(), &failed);
    }

    fn needs_attention(&self) -> bool {
        self.world.backup_maintenances.iter().any(|run| run.needs_attention(&self.world))
    }
}

#[test]
fn each_backup_is_copied_and_each_repository_is_maintained_without_the_other() {
    let mut run = paired();
    assert_eq!(run.operations_in(60), "copy:r prune:far prune:r verify:far verify:r");
    run.outcome = json!({"completionTime": run.now});
    run.execute(Action::Create(
        json!({"kind": "Backup", "metadata": {"name": "manual", "namespace": "shop"}}),
    ));
    run.load();
    run.outcome = json!({});
    assert_eq!(run.operations_in(60), "copy:r");
    run.set_down("r", true);
    assert_eq!(run.operations_in(24 * 60), "copy:r prune:far verify:far");
    run.set_down("r", false);
    run.advance(30 * 24 * 60);
    assert!(run.world.backup_maintenances.len() <= 15, "{}", run.world.backup_maintenances.len());
}

#[test]
fn failed_copy_needs_attention_until_it_is_repeated_or_the_pair_has_ended() {
    let mut run = paired();
    run.advance(1);
    run.fail_copies();
    run.set_down("far", true);
    assert_eq!((&*run.operations_in(60), run.needs_attention()), ("", true));
    run.set_down("far", false);
    assert_eq!((&*run.operations_in(1), run.needs_attention()), ("copy:r", false));

    run.fail_copies();
    assert!(run.plans().iter().all(|plan| plan.actions.is_empty()), "the next attempt is delayed");
    run.patch(|object| object["kind"] == "BackupSchedule", &json!({"spec": {"alsoTo": null}}));
    assert!(!run.needs_attention());
}

#[test]
fn backup_turns_to_the_second_repository_once() {
    let mut run = paired();
    let backup = |requested: &str, current: &str| -> Backup {
        let object = json!({"metadata": {"name": "x", "namespace": "shop"}, "spec": {"repository": requested},
            "status": {"repository": current}});
        serde_json::from_value(object).unwrap()
    };
    let target = |run: &Run, backup: Backup| match backup.next_step(&run.world, run.now) {
        Next::Run(attempt) => attempt.repository,
        other => panic!("{other:?}"),
    };
    let status_after = |run: &Run, backup: Backup, reason| {
        let failure = Streak::default().fail(reason, String::new(), Default::default(), Default::default());
        match backup.after_failure(&run.world, &failure, run.now).actions.remove(0) {
            Action::PatchStatus { patch, .. } => {
                json!([patch["status"]["repository"], patch["status"]["phase"]])
            }
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(target(&run, backup("", "")), "r", "the first one is the default");
    assert_eq!(status_after(&run, backup("r", "r"), Reason::Unavailable), json!(["far", null]));
    assert_eq!(status_after(&run, backup("r", "r"), Reason::Rejected), json!([null, "Failed"]));
    assert_eq!(status_after(&run, backup("r", "far"), Reason::Missing), json!([null, "Failed"]));
    run.set_down("r", true);
    assert_eq!(target(&run, backup("r", "")), "far");
    // The status of the second one may be outdated.
    run.set_down("far", true);
    assert_eq!(target(&run, backup("r", "")), "r");
    assert_eq!(status_after(&run, backup("r", "r"), Reason::Missing), json!(["far", null]));
}

#[test]
fn copy_counts_while_the_first_repository_is_down_and_until_its_own_prune() {
    let mut run = paired();
    run.objects.push(json!({"kind": "Backup", "metadata": {"name": "all", "namespace": SYSTEM_NAMESPACE},
        "spec": {"allNamespaces": true},
        "status": {"phase": "Completed", "id": "12345678", "repository": "r", "startTime": run.now}}));
    let holders = |run: &Run| {
        let usable = coverage::Catalog::new(&run.world, run.now).all_of_cluster().unwrap_or_default();
        Vec::from_iter(usable.into_iter().map(|backup| backup.repository))
    };
    let seen = json!({"status": {"copiedBackups": ["12345678"]}});
    run.patch(|object| object["metadata"]["name"] == "far", &seen);
    assert_eq!(holders(&run), ["r", "far"]);
    run.set_down("r", true);
    assert_eq!(holders(&run), ["far"]);
    run.objects.push(json!({"kind": "BackupMaintenance", "metadata": {"name": "prune", "namespace": "shop"},
        "spec": {"repository": "far", "prune": {}}, "status": {"phase": "Completed", "removed": ["12345678"]}}));
    run.set_down("r", false);
    assert_eq!(holders(&run), ["r"]);
}
