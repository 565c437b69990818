//! Decides which repository takes the place of a retired one in each schedule.

use anyhow::{Result, bail, ensure};
use plan_core::World;
use plan_core::objects::{name, namespace};
use storage_plan::backup::BackupSchedule;
use storage_plan::backup::pair::name_of;

/// Returns the schedules that use `old`, with their new repositories. `holders` have all of its backups.
pub(super) fn plan(
    world: &World,
    old: &str,
    to: Option<&str>,
    holders: &[String],
) -> Result<Vec<BackupSchedule>> {
    ensure!(to != Some(old), "--to is the repository {old} itself: name another");
    let mut moved = Vec::new();
    for schedule in world.backup_schedules.iter() {
        let ns = namespace(&schedule.metadata);
        let references = [&schedule.spec.repository].into_iter().chain(&schedule.spec.also_to);
        let mut used: Vec<&str> = references.map(|reference| name_of(world, ns, reference)).collect();
        let Some(place) = used.iter().position(|one| *one == old) else { continue };
        let subject = format!("backupschedule/{} in namespace {ns}", name(&schedule.metadata));
        let all = world.backup_repositories.iter().map(|repository| name(&repository.metadata));
        let unused: Vec<&str> = all.filter(|one| !used.contains(one)).collect();
        let complete: Vec<&str> =
            unused.iter().copied().filter(|one| holders.iter().any(|holder| holder == one)).collect();
        let partner = used.iter().copied().find(|one| *one != old);
        let successor = match (to, &complete[..], &unused[..], partner) {
            (Some(to), ..) => to,
            (_, &[only], ..) | (_, _, &[only], None) => only,
            (_, _, [], Some(partner)) => partner,
            (_, _, [], None) => bail!(
                "{subject} would have no repository: add one with `stead backup copy {old} NEW`, or delete the schedule"
            ),
            _ => {
                let names = Vec::from_iter(partner.into_iter().chain(unused.iter().copied())).join(", ");
                bail!("{subject} can move to several repositories: add --to with one of {names}")
            }
        };
        if let Some(found) = world.backup_repositories.get("", successor) {
            ensure!(
                found.status.reason.is_empty(),
                "{subject} cannot move to {successor}: {}",
                found.status.message
            );
            ensure!(found.allows(ns), "{subject} may not use {successor}: add {ns} to its spec.namespaces");
        }
        used[place] = successor;
        used.dedup();
        let mut schedule = BackupSchedule::clone(schedule);
        used[0].clone_into(&mut schedule.spec.repository);
        schedule.spec.also_to = used.get(1).map(|second| (*second).to_owned());
        moved.push(schedule);
    }
    Ok(moved)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use storage_plan::backup::API_VERSION;

    use super::*;

    /// Retires `a`. The repository `d` is down, and `r` is restricted to another namespace.
    fn retire(repositories: &str, used: &str, to: Option<&str>, holders: &str) -> String {
        let mut world = World::default();
        for name in repositories.split(' ') {
            let spec = json!({"url": format!("/{name}"), "namespaces": Vec::from_iter((name == "r").then_some("bank"))});
            let status =
                json!({"reason": if name == "d" { "RepositoryMissing" } else { "" }, "message": "down"});
            let object = json!({"metadata": {"name": name}, "spec": spec, "status": status});
            world.apply((API_VERSION, "BackupRepository"), object).unwrap();
        }
        let mut used = used.split(' ');
        let spec = json!({"repository": used.next(), "alsoTo": used.next()});
        let schedule = json!({"metadata": {"name": "s", "namespace": "shop"}, "spec": spec});
        world.apply((API_VERSION, "BackupSchedule"), schedule).unwrap();
        let holders = Vec::from_iter(holders.split_whitespace().map(str::to_owned));
        match plan(&world, "a", to, &holders).map(|mut moved| moved.pop()) {
            Ok(Some(BackupSchedule { spec, .. })) => {
                format!("{}+{}", spec.repository, spec.also_to.unwrap_or_default())
            }
            Ok(None) => "unchanged".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn schedule_moves_to_the_only_repository_that_the_user_can_mean() {
        for (repositories, used, to, holders, expected) in [
            ("a b", "/a", None, "", "b+"),
            ("a b", "b", None, "b", "unchanged"),
            ("a b c", "a", None, "c", "c+"),
            ("a b c", "a", None, "b c", "add --to with one of b, c"),
            ("a b", "a b", None, "b", "b+"),
            ("a b", "b a", None, "b", "b+"),
            ("a b c", "a b", None, "b c", "c+b"),
            ("a b c", "b a", None, "b c", "b+c"),
            // It must not silently lose its second repository.
            ("a b c", "a b", None, "b", "add --to with one of b, c"),
            ("a b c", "a b", Some("b"), "b", "b+"),
            ("a", "", None, "", "or delete the schedule"),
            ("a b", "a", Some("a"), "", "name another"),
            ("a d", "a", None, "", "cannot move to d: down"),
            ("a r", "a", None, "r", "add shop to its spec.namespaces"),
        ] {
            let result = retire(repositories, used, to, holders);
            assert!(result.ends_with(expected), "{repositories}, {used}: {result}");
        }
    }
}
