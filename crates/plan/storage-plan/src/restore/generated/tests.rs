use std::collections::BTreeSet;

use apimachinery::annotations::{CONNECT, TEMPLATE};
use apimachinery::meta::ObjectExt;
use base64::prelude::{BASE64_STANDARD, Engine};
use plan_core::World;
use serde_json::{Map, Value, json};

use super::credentials::keep_current;
use super::{SUSPENDED_KEY, forget_roles, protect_archives};
use crate::backup::ancestry::Provenance;
use crate::restore::revert::Reverter;
use crate::restore::selection;

const LEAKED: &str = "0123456789abcdefLEAKED";
const URL: &str = "https://s3.test/bucket";

fn object(kind: &str, name: &str, data: Value) -> Value {
    let metadata = json!({"name": name, "namespace": "ns", "uid": name, "resourceVersion": "1"});
    let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata});
    object["data"] = data;
    object
}

fn secret(name: &str, entries: &[(&str, &str)]) -> Value {
    let data = entries.iter().map(|(key, text)| ((*key).to_owned(), BASE64_STANDARD.encode(text).into()));
    object("Secret", name, Map::from_iter(data).into())
}

fn credentials(name: &str, options: &str, entries: &[(&str, &str)]) -> Value {
    let mut secret = secret(name, entries);
    secret["metadata"]["annotations"][TEMPLATE] = options.into();
    secret
}

fn world_with(object: &Value) -> World {
    let mut world = World::default();
    let kind = World::KINDS.iter().find(|known| object["kind"] == known.1).unwrap();
    world.apply(*kind, object.clone()).unwrap();
    world
}

#[test]
fn logins_and_exposure_stay_while_the_cluster_id_and_other_options_follow_the_data() {
    let then =
        [("username", "a"), ("password", LEAKED), ("previous-password", "older"), ("cluster-id", "first")];
    let saved = credentials("db-credentials", "{app: kafka, memory: 1Gi, serviceType: NodePort}", &then);
    // The Secret may have been deleted, which leaves its copy.
    for name in ["db-credentials", "db-credentials-kept"] {
        let now = [("username", "b"), ("password", "new"), ("cluster-id", "second")];
        let live = credentials(name, "{app: kafka, id: x, memory: 2Gi, serviceType: ClusterIP}", &now);
        let mut objects = [saved.clone()];
        for _ in 0..2 {
            keep_current(&world_with(&live), "ns", &[], &mut objects);
        }
        let reverted = Reverter::default().revert(&live, &objects[0]).reverted.unwrap();
        let expected =
            [("username", "b"), ("password", "new"), ("cluster-id", "first"), ("revoked-username", "a")];
        assert_eq!(reverted["data"], secret("", &expected)["data"]);
        let options = apimachinery::yaml::parse(reverted.annotation(TEMPLATE).unwrap()).unwrap();
        assert_eq!(
            options,
            [json!({"app": "kafka", "id": "x", "memory": "1Gi", "serviceType": "ClusterIP"})]
        );
    }
}

#[test]
fn a_removed_user_stays_removed_and_an_added_one_stays() {
    let then = [("user.a.access", "read app"), ("user.a.password", LEAKED), ("user.a.namespaces", "old")];
    let now = [
        ("user.a.access", "read app"),
        ("user.a.password", ""),
        ("user.b.access", "write b"),
        ("user.b.password", "new"),
        ("user.b.namespaces", "web"),
    ];
    let live = credentials("db-credentials", "app: postgres", &now);
    let repetition = secret("own", &[("password", LEAKED)]);
    let mut objects = [credentials("db-credentials", "app: postgres", &then), repetition.clone()];
    keep_current(&world_with(&live), "ns", &[], &mut objects);
    assert_eq!(objects, [live, repetition]);
}

#[test]
fn other_objects_get_the_current_login_also_without_the_saved_secret() {
    let login =
        |user, password, admin| [("username", user), ("password", password), ("admin-password", admin)];
    let former = credentials("db-credentials", "app: a", &login("app", LEAKED, "postgres"));
    let mut live = credentials("db-credentials", "app: a", &login("app2", "n@w", "root"));
    let unrecorded = live.clone();
    registry::by_gvk("v1", "Secret").unwrap().strategy.prepare_for_update(&mut live, &former);
    let application = |user: &str, password: &str, encoded: &str, admin: &str| {
        let url = format!("x://{user}:{encoded}@db/app");
        let file = format!("image=postgres\npassword: \"{password}\"\n");
        let entries = [
            ("URL", &*url),
            ("file", &*file),
            ("DB_USER", user),
            ("DB_NAME", "app"),
            ("ROOT_PASS", admin),
            ("KIND", "postgres"),
            ("SMTP_PASSWORD", "of-another-service"),
        ];
        let containers =
            json!([{"env": [{"name": "KEY", "value": password}, {"name": "FROM", "valueFrom": {}}]}]);
        let deployment =
            json!({"kind": "Deployment", "spec": {"template": {"spec": {"containers": containers}}}});
        [secret("web", &entries), object("ConfigMap", "web", json!({"url": url})), deployment]
    };
    for (live, backed_up) in [(live, Vec::new()), (unrecorded, vec![former])] {
        let mut objects = application("app", LEAKED, LEAKED, "postgres");
        keep_current(&world_with(&live), "ns", &backed_up, &mut objects);
        assert_eq!(objects, application("app2", "n@w", "n%40w", "root"));
    }
}

#[test]
fn user_names_of_other_services_stay() {
    let login = |user, password| {
        credentials("db-credentials", "app: a", &[("username", user), ("password", password)])
    };
    for (password, own_user, others) in [
        ("PG_PASSWORD", Some("PG_USER"), &["REDIS_USER"][..]),
        ("password", Some("username"), &["smtp-username"]),
        ("DB_USER_PASSWORD", Some("DB_USER"), &[]),
        ("PG_PASSWORD", None, &["REDIS_USER", "REDIS_PASSWORD"]),
        ("PG_PASSWORD", None, &["REDIS_USER", "SMTP_USER"]),
    ] {
        let application = |user, value| {
            let mut entries = vec![(password, value)];
            entries.extend(own_user.map(|name| (name, user)));
            entries.extend(others.iter().map(|name| (*name, "app")));
            [secret("web", &entries)]
        };
        let mut objects = application("app", LEAKED);
        keep_current(&world_with(&login("app2", "new")), "ns", &[login("app", LEAKED)], &mut objects);
        assert_eq!(objects, application("app2", "new"), "{password} {others:?}");
    }
}

#[test]
fn a_deleted_namespace_returns_with_the_last_password_of_its_own_database() {
    let login =
        |password| credentials("db-credentials", "app: a", &[("username", "app"), ("password", password)]);
    let mut last = login("new");
    registry::by_gvk("v1", "Secret").unwrap().strategy.prepare_for_update(&mut last, &login(LEAKED));
    last["metadata"]["namespace"] = "kube-system".into();
    last["metadata"]["name"] = "changed-logins.ns.db-credentials".into();
    for (saved, expected) in [(LEAKED, "new"), ("of-another-database", "of-another-database")] {
        let mut objects = [login(saved), secret("web", &[("DB_PASSWORD", saved)])];
        keep_current(&world_with(&last), "ns", &[], &mut objects);
        assert_eq!(objects[0]["data"], login(expected)["data"]);
        assert_eq!(objects[1], secret("web", &[("DB_PASSWORD", expected)]));
    }
}

#[test]
fn only_a_clone_has_its_archive_suspended_and_a_restore_never_resumes_it() {
    let archive = |suspended: Option<&str>| {
        let mut map = object("ConfigMap", "db-archive", json!({"stead-archive-url": URL}));
        if let Some(value) = suspended {
            map["data"][SUSPENDED_KEY] = value.into();
        }
        map
    };
    let of_earlier_release = object("ConfigMap", "db-archive", json!({SUSPENDED_KEY: ""}));
    for (saved, live, provenance, expected) in [
        (archive(None), None, Provenance::Own, None),
        (archive(None), None, Provenance::Inherited, Some(URL)),
        (archive(None), Some(archive(None)), Provenance::Inherited, None),
        (archive(None), Some(archive(Some(""))), Provenance::Diverged, Some(URL)),
        (archive(None), Some(archive(Some(URL))), Provenance::Own, Some(URL)),
        (archive(Some(URL)), Some(archive(None)), Provenance::Own, Some("")),
        (of_earlier_release, None, Provenance::Foreign, Some("another cluster")),
    ] {
        let mut objects = [saved];
        protect_archives(&live.as_ref().map(world_with).unwrap_or_default(), provenance, &mut objects);
        assert_eq!(objects[0]["data"][SUSPENDED_KEY].as_str(), expected, "{provenance:?} over {live:?}");
    }
}

#[test]
fn roles_are_forgotten_only_with_the_data_of_all_servers() {
    let claims = ["data-db-0", "data-db-1", "data-db-2"];
    for (replicas, restored, is_forgotten) in
        [(3, 3, true), (3, 2, false), (2, 2, true), (0, 3, true), (0, 2, false)]
    {
        let labels = json!({"app.kubernetes.io/name": "postgres", "app.kubernetes.io/instance": "db"});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": {"name": "db", "namespace": "ns", "labels": labels, "annotations": {CONNECT: ""}},
            "spec": {"replicas": replicas, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}});
        let mut objects = vec![set, object("ConfigMap", "db-leader", Value::Null)];
        objects.extend(claims.map(|claim| object("PersistentVolumeClaim", claim, Value::Null)));
        let world = selection::world_with(&objects, |_| true);
        let databases = forget_roles(&world, "ns", &BTreeSet::from_iter(claims.into_iter().take(restored)));
        assert_eq!(databases.len(), usize::from(is_forgotten), "{restored} PVCs of {replicas} replicas");
    }
}
