//! Prunes real repositories, whose backups have the layout of the cluster's.

use std::ops::ControlFlow;
use std::sync::Arc;

use apimachinery::inject::Clock;
use jiff::{SignedDuration, Timestamp};
use plan_core::World;
use restic_repo::{Backup, Content, Origin, Repository, RepositoryLocation, Transfer};
use serde_json::{Value, json};
use storage_plan::backup::ancestry::Ancestry;
use storage_plan::backup::maintenance::BackupMaintenanceStatus as Status;
use storage_plan::backup::stored::StoredVolume;
use storage_plan::copies::Version;

use super::execute::{Cluster, execute_in};
use crate::layout::{METADATA_PATH, OBJECTS_PATH, VOLUMES_PATH};

struct Fixture {
    repository: Repository,
    _dir: tempfile::TempDir,
    _runtime: tokio::runtime::Runtime,
}

fn days_ago(days: i64) -> Timestamp {
    Timestamp::now() - SignedDuration::from_hours(24 * days)
}

fn claim(label: &str) -> Value {
    let (namespace, name) = label.split_once('/').unwrap();
    let (app, component) = if name == "archive" { ("postgres", "archive") } else { (name, "database") };
    let labels = json!({"app.kubernetes.io/name": app, "app.kubernetes.io/component": component});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"namespace": namespace, "name": name, "labels": labels}})
}

impl Fixture {
    fn new() -> Self {
        let (runtime, dir) = (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
        let location = RepositoryLocation::prepare(dir.path().to_str().unwrap(), runtime.handle()).unwrap();
        Self { repository: Repository::create(&location, "secret").unwrap(), _dir: dir, _runtime: runtime }
    }

    /// Stores a backup of the cluster with this age in days. The logs of the PVCs `archive` and `mysql` span 15 days.
    fn store(&self, age: i64, labels: &[&str]) {
        let writer = self.repository.begin(&[], Transfer::default()).unwrap();
        let add = |path: &str, bytes: Vec<u8>| writer.add(path.as_ref(), Content::Bytes(bytes)).unwrap();
        let (mut objects, mut catalog) = (Vec::new(), Vec::new());
        for label in labels {
            let (namespace, name) = label.split_once('/').unwrap();
            let start = days_ago(age + 15);
            let file = match name {
                "archive" => start.strftime("pgbackrest/backup/1/%Y%m%d-%H%M%SF/manifest").to_string(),
                _ => "data/binlog.000007".to_owned(),
            };
            let seconds = u32::try_from(start.as_second()).unwrap().to_le_bytes();
            add(
                &format!("/volumes/{name}/data/{file}"),
                [&b"\xfebin"[..], &seconds, label.as_bytes()].concat(),
            );
            objects.push(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}));
            objects.push(claim(label));
            let [namespace, claim, volume, group] = [namespace, name, name, name].map(str::to_owned);
            let version = Version { time: days_ago(age), ..Version::default() };
            catalog.push(StoredVolume {
                namespace,
                claim,
                volume,
                group,
                version,
                ..StoredVolume::default()
            });
        }
        add(OBJECTS_PATH, Vec::from_iter(objects.iter().map(|object| format!("{object}\n"))).concat().into());
        add(METADATA_PATH, json!({"format": 1, "version": "", "node": "", "revision": 1}).to_string().into());
        add("/pki/ca.key", b"key".to_vec());
        let origin = Origin { cluster: Some("own".to_owned()), ..Origin::default() };
        let stored = writer.commit("node", "some volumes, 9 objects", origin.tags()).unwrap();
        drop(writer);
        self.repository
            .copy_backdated(&stored, SignedDuration::from_hours(24 * age), json!(catalog))
            .unwrap();
        let select = |_| Ok::<_, restic_repo::Error>(vec![stored]);
        self.repository.prune(select, false, &|_, _| ControlFlow::Continue(())).unwrap();
    }

    /// Runs a prune in a cluster that has these PVCs.
    fn prune(&self, prune: &Value, live: &[&str]) -> Status {
        let mut world = World::default();
        for label in live {
            world.apply(("v1", "PersistentVolumeClaim"), claim(label)).unwrap();
        }
        let run = json!({"metadata": {"namespace": "kube-system"}, "spec": {"prune": prune}});
        let cluster = Cluster {
            world,
            repository: Arc::default(),
            run: Arc::new(serde_json::from_value(run).unwrap()),
        };
        let scope = (&Ancestry::named("own"), &cluster);
        execute_in(&self.repository, scope, &Clock::new(Timestamp::now), &|_, _| ControlFlow::Continue(()))
            .unwrap()
    }

    /// Returns the volumes of each backup.
    fn volumes(&self) -> Vec<String> {
        let names =
            |backup: &Backup| self.repository.contents(backup).unwrap().list_dir(VOLUMES_PATH.as_ref());
        self.repository.list().unwrap().iter().map(|backup| names(backup).unwrap().join(" ")).collect()
    }
}

#[test]
fn last_backup_of_deleted_pvcs_shrinks_to_their_namespaces() {
    let fixture = Fixture::new();
    fixture.store(3, &["shop/a", "shop/b", "blog/c", "mail/d"]);
    fixture.store(2, &["shop/a", "shop/b", "blog/c", "mail/d"]);
    fixture.store(1, &["shop/a", "mail/d"]);
    let preview = fixture.prune(&json!({"retention": {"keepLast": 1}, "dryRun": true}), &[]);
    assert!(preview.message.contains("it would lose all other data") && fixture.volumes().len() == 3);
    for removed in [2, 0] {
        assert_eq!(fixture.prune(&json!({"retention": {"keepLast": 1}}), &[]).removed.len(), removed);
    }
    let backups = fixture.repository.list().unwrap();
    let shop = backups.iter().find(|backup| backup.origin().namespace.as_deref() == Some("shop")).unwrap();
    let contents = fixture.repository.contents(shop).unwrap();
    assert_eq!(
        contents.list_dir("/".as_ref()).unwrap(),
        ["about.json", "catalog.json", "objects.jsonl", "volumes"]
    );
    assert_eq!(
        (contents.list_dir(VOLUMES_PATH.as_ref()).unwrap(), shop.missing()),
        (vec!["b".to_owned()], vec!["shop/a"])
    );
    let objects = String::from_utf8(contents.read(OBJECTS_PATH.as_ref()).unwrap()).unwrap();
    assert!(objects.lines().count() == 4 && objects.lines().all(|line| line.contains("shop")), "{objects}");
    let of_cluster = backups.iter().filter(|backup| crate::ancestry::listed(backup).namespace.is_none());
    assert_eq!((backups.len(), of_cluster.count()), (3, 1));
}

#[test]
fn ceiling_removes_old_backups_and_the_old_logs_inside_newer_ones() {
    let fixture = Fixture::new();
    let live = ["shop/a", "shop/archive", "shop/mysql"];
    for age in [40, 20, 10, 0] {
        fixture.store(age, &live);
    }
    let ceiling = json!({"keepAtMost": "30d", "allNamespaces": true});
    let preview = fixture.prune(&json!({"ceiling": ceiling, "dryRun": true}), &live).ceiling.unwrap();
    assert_eq!(preview.removed[1].message, "is replaced by one without shop/archive, shop/mysql");
    assert_eq!(fixture.volumes().len(), 4);
    let status = fixture.prune(&json!({"ceiling": ceiling}), &live);
    assert_eq!(fixture.volumes(), ["a", "a archive mysql", "a archive mysql"]);
    let oldest = status.ceiling.unwrap().oldest.unwrap().0;
    assert_eq!((status.removed.len(), days_ago(0).duration_since(oldest).as_hours()), (2, 25 * 24));
    let trimmed = &fixture.repository.list().unwrap()[0];
    assert_eq!((trimmed.skipped(), trimmed.missing()), (vec!["shop/archive"], vec!["shop/mysql"]));
    assert_eq!(fixture.repository.contents(trimmed).unwrap().read("/pki/ca.key".as_ref()).unwrap(), b"key");
}
