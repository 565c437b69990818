//! MongoDB runs where a registry is in reach. Elsewhere its names, volumes and Service are tried with another server
//! that has members, and one primary among them.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Example, is_online, until};
use crate::harness::{PATIENCE, Stead, example};

const MANIFEST: &str = include_str!("../../../../../examples/mongodb/mongodb.yaml");
/// What README.md says to tell one of the members, once.
const INITIATE: &str = r#"rs.initiate({_id: "rs0", members: [0, 1, 2].map(n => ({_id: n, host: "mongodb-" + n + ".mongodb"}))})"#;
/// Redis, watched over by a Sentinel in each pod: they find each other, and elect the primary.
const MEMBER: &str = r#"
me=$HOSTNAME.mongodb
until getent hosts $me mongodb-0.mongodb; do sleep 0.1; done
cat > /tmp/sentinel.conf <<END
port 26379
protected-mode no
sentinel resolve-hostnames yes
sentinel announce-hostnames yes
sentinel announce-ip $me
sentinel monitor rs0 mongodb-0.mongodb 27017 2
sentinel failover-timeout rs0 2000
END
redis-server /tmp/sentinel.conf --sentinel &
[ $HOSTNAME = mongodb-0 ] || set -- --replicaof mongodb-0.mongodb 27017
exec redis-server --port 27017 --dir /data/db --appendonly yes --protected-mode no --replica-announce-ip $me "$@"
"#;

/// The example's objects, with another program in the pods.
fn with_another_server() -> String {
    let documents = serde_yaml_ng::Deserializer::from_str(MANIFEST);
    let mut objects: Vec<Value> = documents.map(|object| Value::deserialize(object).expect("YAML")).collect();
    let set = objects.iter_mut().find(|object| object["kind"] == "StatefulSet").expect("a set");
    let container = &mut set["spec"]["template"]["spec"]["containers"][0];
    container["image"] = "redis:7".into();
    container["command"] = json!(["bash", "-c", MEMBER]);
    container["args"] = json!([]);
    objects.iter().map(|object| format!("---\n{object}\n")).collect()
}

#[test]
fn members_find_each_other_by_name_and_another_one_takes_the_writes_when_the_primary_steps_down() {
    if is_online() {
        println!("skipped: a stand-in, where MongoDB itself can be had");
        return;
    }
    let stead = Stead::start("example-mongodb", &["redis"]);
    let said = stead.run(&format!("apply --dry-run=server -f '{}'", example("mongodb").display()));
    assert_eq!(
        said,
        "service/mongodb created (server dry run)\nstatefulset.apps/mongodb created (server dry run)\n"
    );
    stead.apply(&with_another_server());
    stead.run(&format!("rollout status statefulset/mongodb --timeout={PATIENCE}s"));
    let ask = |pod: &str, port: u16, words: &str| {
        stead.shell(pod, &format!("redis-cli -p {port} {words} 2>&1")).trim().to_owned()
    };
    until("all members watch", || {
        ask("mongodb-0", 26379, "sentinel ckquorum rs0").starts_with("OK 3 usable")
    });

    assert_eq!(ask("mongodb-0", 27017, "set first 1"), "OK");
    stead.replace_pod("mongodb-2");
    until("a member has what it missed", || ask("mongodb-2", 27017, "get first") == "1");

    let primary = || {
        let said = ask("mongodb-2", 26379, "sentinel get-master-addr-by-name rs0");
        said.split('.').next().unwrap_or_default().to_owned()
    };
    until("a failover is possible", || ask("mongodb-0", 26379, "sentinel failover rs0") == "OK");
    until("another member is the primary", || primary() != "mongodb-0");
    until("it takes writes", || ask(&primary(), 27017, "set second 2") == "OK");
    until("the old one follows it", || ask("mongodb-0", 27017, "get second") == "2");
}

#[test]
fn mongodb_itself_goes_on_when_its_primary_steps_down() {
    if !is_online() {
        println!(
            "skipped: MongoDB's own image comes from a registry (cargo xtask examples mongodb --online)"
        );
        return;
    }
    let example = Example::start("mongodb");
    example.rolled_out("mongodb");
    let all = "mongodb://mongodb-0.mongodb,mongodb-1.mongodb,mongodb-2.mongodb/shop?replicaSet=rs0";
    let script = |target: &str, script: &str| {
        let line = format!("exec mongodb-0 -- mongosh {target} --quiet --eval '{script}'");
        String::from_utf8_lossy(&example.stead.try_run(&line).stdout).trim().to_owned()
    };
    script("", INITIATE);
    let insert = "db.orders.insertOne({}, {writeConcern: {w: \"majority\"}}).acknowledged";
    until("a primary takes writes", || script(all, insert) == "true");
    let primary = || script(all, "db.hello().primary");
    let first = primary();
    script(all, "rs.stepDown(60)");
    until("another member is the primary", || ![String::new(), first.clone()].contains(&primary()));
    until("it takes writes", || script(all, insert) == "true");
    assert_eq!(script(all, "db.orders.countDocuments()"), "2");
}
