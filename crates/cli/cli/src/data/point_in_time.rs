//! Prints the command that recovers a generated database to the second, which no snapshot or backup can.

use anyhow::Result;
use apimachinery::duration::parse_with_days;
use jiff::{SignedDuration, Timestamp};
use plan_core::World;
use plan_core::objects::{is_terminating, name};
use plan_core::snapshots::is_ready;
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::workload::WorkloadRef;
use plan_core::world::to_value;
use templates::{Existing, Options};

use crate::session::Session;

/// The kinds that the command depends on.
const KINDS: [&str; 3] = ["PersistentVolumeClaim", "StatefulSet", "VolumeSnapshot"];
/// The part of a database's name that leaves room for `-copy-NUMBER` within the limit of `stead new`.
const MAX_PREFIX_LEN: usize = 32;

/// A generated database and the time to recover.
struct Recovery<'a> {
    world: &'a World,
    namespace: &'a str,
    name: &'a str,
    app: &'a str,
    options: &'a Options,
    at: Timestamp,
    now: Timestamp,
}

/// Prints how to recover each of these workloads to `at`, if it is a database whose log covers that time. Returns the
/// others, which may have been deleted.
pub(super) async fn suggest<'w>(
    session: &Session,
    workloads: Vec<&'w str>,
    at: Option<Timestamp>,
) -> Vec<&'w str> {
    let Some(at) = at else { return Vec::new() };
    let mut others = Vec::new();
    for workload in workloads {
        match find_command(session, workload, at).await {
            Ok(Some(command)) => command.print(session, workload, at),
            // The restore does not depend on this advice, so a missing permission must not fail it.
            Ok(None) | Err(_) => others.push(workload),
        }
    }
    others
}

/// Like [`suggest`], for workloads that a restore has just brought back. Only an archive still has their later commits.
pub(super) async fn suggest_after_restore(session: &Session, workloads: Vec<&str>, at: Option<Timestamp>) {
    let Some(at) = at else { return };
    for workload in workloads {
        if let Ok(Some(command)) = find_command(session, workload, at).await
            && command.has_archive
        {
            command.print(session, workload, at);
        }
    }
}

/// A command that creates a recovered copy.
struct Command {
    /// The arguments of `stead`.
    arguments: String,
    /// Whether the log is outside the database's own volumes.
    has_archive: bool,
}

impl Command {
    fn print(&self, session: &Session, workload: &str, at: Timestamp) {
        let time = at.strftime("%Y-%m-%d %H:%M:%S UTC");
        writeln!(session.out, "to recover {workload} to exactly {time} from its log, create a copy:");
        writeln!(session.out, "  {}", session.suggest(&self.arguments));
        if !self.has_archive {
            let undo = session.suggest(&format!("restore {workload} --undo"));
            writeln!(session.out, "a restore in place replaces that log; after one, first run `{undo}`");
        }
    }
}

async fn find_command(session: &Session, workload: &str, at: Timestamp) -> Result<Option<Command>> {
    let Some(WorkloadRef::StatefulSet(name)) = WorkloadRef::parse(workload) else { return Ok(None) };
    let namespace = &session.namespace;
    let path = format!("/api/v1/namespaces/{namespace}/secrets/{}", templates::secret_name(name));
    let Some(secret) = session.find(&path).await? else { return Ok(None) };
    let world = &session.world(&KINDS).await?;
    let Some(set) = world.stateful_sets.get(namespace, name) else { return Ok(None) };
    let existing = Existing::read(&secret, Some(&to_value(&**set)))?;
    let app = existing.app();
    let options = existing.options();
    let recovery = Recovery { world, namespace, name, app, options, at, now: Timestamp::now() };
    Ok(recovery.arguments().map(|arguments| Command { arguments, has_archive: app == "postgres" }))
}

impl Recovery<'_> {
    fn arguments(&self) -> Option<String> {
        let mut parameters = match self.app {
            "postgres" => self.postgres_parameters()?,
            "mysql" => self.mysql_parameters()?,
            _ => return None,
        };
        parameters.push(format!("restore-from={}", self.name));
        parameters.push(format!("restore-time={}", self.at));
        let mut words = vec![format!("new {} {} --replicas 1", self.app, self.free_name()?)];
        let mut add = |flag: &str, value: &str| words.push(format!("{flag} {}", explain::shell_quote(value)));
        // The data may not fit or start without the original's options.
        let options = self.options;
        let inherited = [
            ("--size", &options.size),
            ("--memory", &options.memory),
            ("--storage-class", &options.storage_class),
            ("--image", &options.image),
        ];
        for (flag, value) in inherited {
            value.iter().filter(|value| !value.is_empty()).for_each(|value| add(flag, value));
        }
        for (key, value) in &options.settings {
            value.iter().for_each(|value| add("--setting", &format!("{key}={value}")));
        }
        parameters.iter().for_each(|parameter| add("--set", parameter));
        Some(format!("{} --apply", words.join(" ")))
    }

    fn parameter(&self, key: &str) -> &str {
        self.options.parameters.get(key).map_or("", String::as_str)
    }

    /// Returns whether `time` is in the past, and within a retention such as `7d`.
    fn is_retained(&self, time: Timestamp, retention: &str) -> bool {
        time <= self.now
            && parse_with_days(retention).is_some_and(|kept| self.now.duration_since(time) <= kept)
    }

    fn postgres_parameters(&self) -> Option<Vec<String>> {
        if self.parameter("archive") != "on"
            || !self.is_retained(self.at, self.parameter("archive-retention"))
        {
            return None;
        }
        let mut parameters = vec!["archive=off".to_owned()];
        let url = self.parameter("archive-url").trim_end_matches('/');
        if !url.is_empty() {
            parameters.push(format!("restore-url={url}/{}/{}", self.namespace, self.name));
            parameters.extend(["s3-secret", "s3-region"].map(|key| format!("{key}={}", self.parameter(key))));
        }
        Some(parameters)
    }

    /// The replay starts from the last snapshot before the time, or from nothing if the log is still complete.
    fn mysql_parameters(&self) -> Option<Vec<String>> {
        let retention = format!("{}d", self.parameter("binlog-days"));
        let is_usable = |start: Timestamp| start <= self.at && self.is_retained(start, &retention);
        // A snapshot's time is rounded down, and the recovery refuses one with a commit after its target.
        let is_certain = |start: Timestamp| self.at.duration_since(start) >= SignedDuration::from_secs(1);
        if !self.is_retained(self.at, &retention) {
            return None;
        }
        let set = self.world.stateful_sets.get(self.namespace, self.name)?;
        let claims = self.world.claims.in_namespace(self.namespace).map(|claim| &claim.metadata);
        let claims: Vec<_> = claims.filter(|claim| ordinal_of_claim(set, name(claim)).is_some()).collect();
        let mut snapshots = Vec::new();
        for claim in &claims {
            for snapshot in self.world.snapshots.of_claim(self.namespace, name(claim)) {
                let time =
                    snapshot.status.as_ref().and_then(|status| status.creation_time.as_ref()?.parse().ok());
                if is_ready(snapshot) && !is_terminating(&snapshot.metadata) && time.is_some_and(is_usable) {
                    snapshots.push((time.is_some_and(is_certain), time, name(&snapshot.metadata)));
                }
            }
        }
        if let Some((.., snapshot)) = snapshots.into_iter().max() {
            return Some(vec![format!("restore-snapshot={snapshot}")]);
        }
        let created = claims.iter().filter_map(|claim| claim.creation_timestamp.as_ref()).min()?;
        is_usable(created.0).then(Vec::new)
    }

    /// Returns a name that no database has, and whose volumes no deleted one has left.
    fn free_name(&self) -> Option<String> {
        let prefix = format!("{:.MAX_PREFIX_LEN$}-copy", self.name);
        let numbered = (2..100).map(|number| format!("{prefix}-{number}"));
        [prefix.clone()].into_iter().chain(numbered).find(|name| {
            self.world.stateful_sets.get(self.namespace, name).is_none()
                && self.world.claims.get(self.namespace, &format!("data-{name}-0")).is_none()
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const DAY: i64 = 24 * 60 * 60;

    fn time(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn world() -> World {
        let mut world = World::default();
        let mut add = |kind: &str, name: &str, mut object: Value| {
            object["metadata"] = json!({"name": name, "namespace": "ns", "creationTimestamp": time(0)});
            world.apply(*World::KINDS.iter().find(|known| known.1 == kind).unwrap(), object).unwrap();
        };
        let spec =
            json!({"selector": {}, "template": {}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
        add("StatefulSet", "shop", json!({"spec": spec}));
        add("PersistentVolumeClaim", "data-shop-0", json!({}));
        add("PersistentVolumeClaim", "data-shop-copy-0", json!({}));
        for (name, second) in [("first", 100), ("second", 200)] {
            let source = json!({"persistentVolumeClaimName": "data-shop-0"});
            let status = json!({"readyToUse": true, "creationTime": time(second)});
            add("VolumeSnapshot", name, json!({"spec": {"source": source}, "status": status}));
        }
        world
    }

    fn command(app: &str, options: &Value, at: i64, now: i64) -> Option<String> {
        let options = &serde_json::from_value(options.clone()).unwrap();
        let world = &world();
        Recovery { world, namespace: "ns", name: "shop", app, options, at: time(at), now: time(now) }
            .arguments()
    }

    #[test]
    fn postgres_is_recovered_from_its_archive_within_the_retention() {
        let mut options = json!({"size": "20Gi", "settings": {"search_path": "a, b"},
            "parameters": {"archive": "on", "archive-retention": "7d", "s3-secret": "keys", "s3-region": "eu"}});
        assert_eq!(
            command("postgres", &options, 61, DAY).unwrap(),
            "new postgres shop-copy-2 --replicas 1 --size 20Gi --setting 'search_path=a, b' --set archive=off \
             --set restore-from=shop --set restore-time=1970-01-01T00:01:01Z --apply"
        );
        assert_eq!(command("postgres", &options, 61, 8 * DAY), None);
        assert_eq!(command("postgres", &options, 61, 60), None);
        options["parameters"]["archive-url"] = "https://s3.test/b/".into();
        let expected = "--set restore-url=https://s3.test/b/ns/shop --set s3-secret=keys --set s3-region=eu";
        assert!(command("postgres", &options, 61, DAY).unwrap().contains(expected));
        options["parameters"]["archive"] = "off".into();
        assert_eq!(command("postgres", &options, 61, DAY), None);
    }

    #[test]
    fn mysql_starts_from_the_last_snapshot_that_its_log_reaches() {
        let options = json!({"parameters": {"binlog-days": "7"}});
        assert!(!command("mysql", &options, 50, DAY).unwrap().contains("restore-snapshot"));
        assert!(command("mysql", &options, 200, DAY).unwrap().contains("restore-snapshot=first"));
        assert!(command("mysql", &options, 201, DAY).unwrap().contains("restore-snapshot=second"));
        assert_eq!(command("mysql", &options, 8 * DAY, 9 * DAY), None);
    }
}
