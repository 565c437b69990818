use apimachinery::patch::merge;
use node_plan::write_report;
use plan_core::World;
use plan_core::pods::CONFIG_CHANGED;
use plan_core::workload::Workload;
use serde_json::{Value, json};

use super::{StockImage, problems};
use crate::import::REPLACED_BY;
use crate::status::{applications, stock_servers};

/// Returns a world with the StatefulSet `db`, whose container can mount the Secret `login` and the ConfigMap `conf`.
fn world_with(replicas: u32, container: &Value, patch: &Value) -> World {
    let mut main = json!({"name": "main"});
    merge::apply(&mut main, container);
    let volumes = json!([{"name": "conf", "configMap": {"name": "conf"}}, {"name": "login", "secret": {"secretName": "login"}}]);
    let mut set = json!({"metadata": {"namespace": "shop", "name": "db", "uid": "db"},
        "spec": {"replicas": replicas, "selector": {}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
            "template": {"spec": {"containers": [main], "volumes": volumes}}},
        "status": {"replicas": replicas, "updateRevision": "db-1"}});
    merge::apply(&mut set, patch);
    let mut world = World::default();
    world.apply(("apps/v1", "StatefulSet"), set).unwrap();
    world
}

fn explain(world: &World) -> String {
    problems(world, None).to_string()
}

#[test]
fn only_official_images_and_their_mirrors_are_stock() {
    for (image, expected) in [
        ("postgres", Some("postgres")),
        ("docker.io/library/mongo:7", Some("mongo")),
        ("mirror.example/docker/library/redis:7-alpine", Some("redis")),
        ("bitnami/redis:7", None),
        ("registry.example/postgres:17", None),
        ("Postgres", None),
    ] {
        assert_eq!(StockImage::of(image).map(|stock| stock.name), expected, "{image}");
    }
}

#[test]
fn separate_servers_get_the_command_of_their_engine() {
    for (image, command) in [
        ("postgres:14", "postgres db-ha --import-from pod/db-4"),
        ("mysql:8.4", "mysql db-ha --import-from pod/db-4"),
        ("mariadb:11", "mariadb db-ha --import-from pod/db-4"),
        ("mongo:7", "mongodb db-ha"),
        ("redis:7", "redis db-ha"),
    ] {
        let world = world_with(3, &json!({"image": image}), &json!({"spec": {"ordinals": {"start": 4}}}));
        let expected = format!("stead new {command} --apply -n shop");
        let chain = problems(&world, None);
        assert_eq!((chain.command(), chain.is_stuck()), (Some(&*expected), false));
        assert_eq!(stock_servers(&world, None)[0].command, expected);
    }
}

#[test]
fn replication_a_declaration_or_another_program_silences_the_report() {
    let is_reported =
        |container: Value, patch: Value| !explain(&world_with(2, &container, &patch)).is_empty();
    for (container, expected) in [
        (json!({"image": "postgres", "args": ["-c", "wal_level=replica"]}), true),
        (json!({"image": "redis", "command": ["sh", "-c", "exec redis-server --appendonly yes"]}), true),
        (json!({"image": "postgres", "command": ["sh", "-c", "psql -U postgres"]}), false),
        (json!({"image": "postgres", "command": ["/scripts/start.sh"]}), false),
        (json!({"image": "mongo", "args": ["--replSet", "rs0"]}), false),
        (json!({"image": "redis", "command": ["redis-server", "--cluster-enabled", "yes"]}), false),
        (json!({"image": "mariadb", "env": [{"name": "MARIADB_MASTER_HOST", "value": "db-0"}]}), false),
    ] {
        assert_eq!(is_reported(container.clone(), json!({})), expected, "{container}");
    }
    let clone = json!({"name": "clone", "command": ["pg_basebackup", "-R"]});
    for patch in [
        json!({"spec": {"replicas": 1}}),
        json!({"spec": {"template": {"spec": {"initContainers": [clone]}}}}),
        json!({"metadata": {"annotations": {"stead.dev/replication": "none"}}}),
        json!({"metadata": {"ownerReferences": [{"kind": "Cluster", "name": "db", "controller": true}]}}),
    ] {
        assert!(!is_reported(json!({"image": "postgres"}), patch.clone()), "{patch}");
    }
}

#[test]
fn a_mounted_file_counts_unless_the_directive_is_a_comment() {
    let container =
        json!({"image": "redis", "args": ["/etc/redis.conf"], "volumeMounts": [{"name": "conf"}]});
    let mut world = world_with(3, &container, &json!({}));
    assert_eq!(explain(&world), "", "an unreadable file may set up replication");
    for (file, is_reported) in [("# replicaof HOST PORT\nsave 60 1", true), ("replicaof db-0 6379", false)] {
        let mut map =
            json!({"metadata": {"namespace": "shop", "name": "conf"}, "data": {"redis.conf": file}});
        map["metadata"]["resourceVersion"] = if is_reported { "1" } else { "2" }.into();
        world.apply(("v1", "ConfigMap"), map).unwrap();
        assert_eq!(!explain(&world).is_empty(), is_reported, "{file}");
    }
}

/// Explains one server after a change of the Secret `login`.
fn after_change(container: &Value) -> String {
    let mut world = world_with(1, container, &json!({}));
    let data = json!({"MYSQL_ROOT_PASSWORD": "YQ==", "MYSQL_PASSWORD": "Yg=="});
    world
        .apply(("v1", "Secret"), json!({"metadata": {"namespace": "shop", "name": "login"}, "data": data}))
        .unwrap();
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "db", "controller": true});
    let pod = json!({"metadata": {"namespace": "shop", "name": "db-0", "uid": "db-0", "ownerReferences": [owner],
            "labels": {"controller-revision-hash": "db-1"}},
        "status": {"conditions": [{"type": CONFIG_CHANGED, "status": "True", "message": "secret/login"}]}});
    world.apply(("v1", "Pod"), pod).unwrap();
    let text = explain(&world);
    assert_eq!(stock_servers(&world, Some("shop")).is_empty(), text.is_empty());
    text
}

fn from_secret(variable: &str, secret: &str) -> Value {
    json!({"name": variable, "valueFrom": {"secretKeyRef": {"name": secret, "key": "password"}}})
}

#[test]
fn a_changed_password_gets_its_statement_before_the_restart() {
    let text =
        after_change(&json!({"image": "postgres", "env": [from_secret("POSTGRES_PASSWORD", "login")]}));
    let statement = text.find("before any restart, run `ALTER ROLE CURRENT_USER PASSWORD 'NEW_PASSWORD';`");
    assert!(statement.is_some() && statement < text.find("only then restart the pods"), "{text}");
}

#[test]
fn passwords_are_found_in_whole_secrets_and_in_files() {
    let user = json!({"name": "MYSQL_USER", "value": "blog"});
    let text = after_change(
        &json!({"image": "mariadb", "env": [user], "envFrom": [{"secretRef": {"name": "login"}}]}),
    );
    assert!(text.contains("MariaDB reads MYSQL_ROOT_PASSWORD and MYSQL_PASSWORD only"), "{text}");
    assert!(text.contains("root@localhost") && text.contains("ALTER USER 'blog'@'%'"), "{text}");

    let file = json!({"name": "MYSQL_ROOT_PASSWORD_FILE", "value": "/run/login/root"});
    let mount = json!({"name": "login", "mountPath": "/run/login"});
    let text = after_change(&json!({"image": "mysql", "env": [file], "volumeMounts": [mount]}));
    assert!(text.contains("-- sh -c 'mysql -uroot -p'"), "the file no longer has the old password: {text}");
}

#[test]
fn other_changes_get_no_statement() {
    let other = [from_secret("POSTGRES_PASSWORD", "other"), from_secret("TZ", "login")];
    assert_eq!(after_change(&json!({"image": "postgres", "env": other})), "");
    assert_eq!(after_change(&json!({"image": "redis", "env": [from_secret("REDIS_PASSWORD", "login")]})), "");
}

#[test]
fn a_refused_user_is_explained_unless_its_name_is_unsafe_in_a_command() {
    let explain_report = |message: &str| {
        let labels = json!({"metadata": {"labels": {"app.kubernetes.io/name": "mysql"}}});
        let mut world = world_with(1, &json!({"image": "other"}), &labels);
        let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "db", "controller": true});
        let report = json!({"type": write_report::CONDITION, "status": "True", "reason": "Accepted", "message": message});
        let pod = json!({"metadata": {"namespace": "shop", "name": "db-0", "uid": "db-0", "ownerReferences": [owner]},
            "status": {"conditions": [report]}});
        world.apply(("v1", "Pod"), pod).unwrap();
        explain(&world)
    };
    let text = explain_report("cannot apply the user blog: it exists: rename it");
    assert!(text.contains("it exists: rename it"), "{text}");
    assert!(text.contains("stead new mysql db -n shop --remove-user blog --apply"), "{text}");
    assert_eq!(explain_report("cannot apply the user $(id): no"), "");
    assert_eq!(explain_report(""), "");
}

#[test]
fn a_replaced_source_needs_no_consistency_group() {
    let advice = |annotations: Value| {
        let patch = json!({"metadata": {"annotations": annotations},
            "spec": {"template": {"metadata": {"labels": {"app": "db"}}}}});
        let mut world = world_with(1, &json!({"image": "postgres:14"}), &patch);
        let client =
            json!({"name": "web", "image": "web:1.2.3", "env": [{"name": "DB_HOST", "value": "db"}]});
        for (kind, name, mut object) in [
            (("v1", "Service"), "db", json!({"spec": {"selector": {"app": "db"}}})),
            (
                ("v1", "PersistentVolumeClaim"),
                "data-db-0",
                json!({"spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}),
            ),
            (
                ("apps/v1", "Deployment"),
                "web",
                json!({"spec": {"selector": {}, "template": {"spec": {"containers": [client]}}}}),
            ),
        ] {
            object["metadata"] = json!({"namespace": "shop", "name": name, "uid": name});
            world.apply(kind, object).unwrap();
        }
        let findings = applications::findings(&world, &Vec::from_iter(Workload::all(&world)));
        findings.iter().filter(|finding| finding.command.contains("consistency-group")).count()
    };
    assert_eq!((advice(json!({})), advice(json!({REPLACED_BY: "shop"}))), (1, 0));
}
