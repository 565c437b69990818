use apimachinery::{patch::merge, yaml};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;
use storage_plan::branch::{Branch, Part};
use storage_plan::restore::RestoreSpec;
use templates::Options;

use super::*;
use crate::substitution::read_key;

/// All of the source's passwords begin with this.
const SECRET: &str = "Production";

const STOCK: &str = "
{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {user: wiki, password: Production-1, token: Production-2}}
---
{apiVersion: v1, kind: Secret, metadata: {name: wiki}, stringData: {app.ini: 'PASSWD = `Production-1`'}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: wiki}, data: {url: 'postgres://wiki:Production-1@db'}}
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {}, replicas: 1,
  volumeClaimTemplates: [{metadata: {name: data}}],
  template: {spec: {volumes: [{name: login, secret: {secretName: db, items: [{key: password, path: pw}]}}],
    containers: [{name: postgres, image: 'postgres:17', volumeMounts: [{name: login, mountPath: /login}], env: [
      {name: POSTGRES_PASSWORD_FILE, value: /login/pw},
      {name: POSTGRES_USER, valueFrom: {secretKeyRef: {name: db, key: user}}}]}]}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: uploads}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: wiki}, spec: {selector: {}, template: {spec: {
  containers: [{name: wiki, image: wiki, env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: db, key: token}}}]}],
  volumes: [{name: a, secret: {secretName: wiki}}, {name: b, persistentVolumeClaim: {claimName: uploads}}]}}}}
---
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: logs}, spec: {selector: {}, template: {spec: {
  containers: [{name: logs, image: logs}], volumes: [{name: host, hostPath: {path: /}}]}}}}
";

/// Returns objects as a restore into `staging` has them.
fn stored(mut objects: Vec<Value>) -> Vec<Value> {
    for object in &mut objects {
        object["metadata"]["namespace"] = "staging".into();
        let plain = object.as_object_mut().unwrap().remove("stringData").unwrap_or_default();
        for (key, text) in plain.as_object().into_iter().flatten() {
            object["data"][key] = BASE64_STANDARD.encode(text.as_str().unwrap()).into();
        }
    }
    objects
}

fn stock() -> Vec<Value> {
    stored(yaml::parse(STOCK).unwrap())
}

fn generated(app: &str, parameters: &[(&str, &str)]) -> Vec<Value> {
    let parameters = parameters.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let options = Options { replicas: Some(3), parameters, ..Options::default() };
    let request = templates::Request { app, name: "shop", namespace: "staging", options };
    let mut count = 0;
    let new_password = || {
        count += 1;
        // The first one becomes the database's ID, which is no secret.
        if count == 1 { "id".to_owned() } else { format!("{SECRET}{count:022}") }
    };
    stored(Catalog::built_in().render(&request, None, new_password).unwrap().objects)
}

fn with_environment<T>(world: &World, run: impl FnOnce(&mut Environment<'_>) -> T) -> T {
    let mut count = world.secrets.len() * 100;
    let new_password = &mut || {
        count += 1;
        format!("Copy{count:028}")
    };
    run(&mut Environment { world, catalog: &Catalog::built_in(), new_password })
}

fn plan_in(world: &World, objects: Vec<Value>, change: &Value, part: Part) -> Result<Contents, String> {
    let mut branch = json!({"metadata": {"name": "staging", "namespace": "shop", "uid": "u"}});
    merge::apply(&mut branch, change);
    let branch: Branch = serde_json::from_value(branch).unwrap();
    let claims = ["data-db-0", "uploads", "data-shop-0", "data-shop-1", "data-shop-2"];
    // No copy of the uploads is old enough.
    let (uncaptured, available) =
        claims.map(str::to_owned).into_iter().partition(|claim| branch.at().is_some() && claim == "uploads");
    let request =
        Request { branch: &branch, part, available, uncaptured, primaries: vec!["shop-2".to_owned()] };
    with_environment(world, |env| for_branch(env, &request, objects))
}

fn plan(objects: Vec<Value>, spec: Value) -> Result<Contents, String> {
    plan_in(&World::default(), objects, &Value::from_iter([("spec", spec)]), Part::Main)
}

fn find<'a>(objects: &'a [Value], wanted: &str) -> &'a Value {
    objects.iter().find(|object| id(object) == wanted).unwrap_or(&Value::Null)
}

/// Returns the objects and keys that have a secret of the source.
fn leaks(objects: &[Value]) -> Vec<String> {
    let mut found =
        Vec::from_iter(objects.iter().filter(|object| object.to_string().contains(SECRET)).map(id));
    for object in objects {
        let keys = object["data"].as_object().into_iter().flatten().map(|(key, _)| key);
        let leaking = keys.filter(|key| read_key(object, key).is_some_and(|text| text.contains(SECRET)));
        found.extend(leaking.map(|key| format!("{} {key}", id(object))));
    }
    found
}

fn origins(contents: &Contents) -> String {
    Vec::from_iter(contents.volumes.iter().map(|(claim, origin)| format!("{claim}={origin:?}"))).join(" ")
}

#[test]
fn stock_server_gets_a_new_password_and_other_secrets_are_listed() {
    let contents = plan(stock(), json!({})).unwrap();
    assert_eq!(leaks(&contents.objects), [""; 0]);
    assert_eq!(json!(contents.missing_secrets), json!({"db": "token", "wiki": "app.ini"}));
    let secret = &contents.objects[0];
    assert_eq!(read_key(secret, "user").unwrap(), "wiki");
    let url = format!("postgres://wiki:{}@db", read_key(secret, "password").unwrap());
    assert_eq!(find(&contents.objects, "configmap/wiki")["data"]["url"], url);
    let server = find(&contents.objects, "statefulset/db");
    assert_eq!(server["spec"]["template"]["spec"]["initContainers"][0]["image"], "postgres:17");
    assert_eq!(with_password_reset(server), None);
    assert!(find(&contents.objects, "daemonset/logs").is_null());
    assert_eq!(origins(&contents), r#"data-db-0=Source("data-db-0") uploads=Source("uploads")"#);
}

#[test]
fn refresh_creates_only_pvcs_and_named_secrets_with_the_branch_password() {
    let first = plan(stock(), json!({})).unwrap().objects;
    let password = read_key(&first[0], "password").unwrap();
    let world =
        selection::world_with(&first, |kind| !["Deployment", "PersistentVolumeClaim"].contains(&kind));
    let change = json!({"spec": {"copySecrets": ["wiki"]}, "status": {"populated": true}});
    let contents = plan_in(&world, stock(), &change, Part::Main).unwrap();
    assert_eq!(
        Vec::from_iter(contents.objects.iter().map(id)),
        ["secret/wiki", "persistentvolumeclaim/data-db-0"]
    );
    assert_eq!(
        contents.warnings.last().unwrap(),
        "pvc/uploads is not copied, because the branch has neither it nor its workload"
    );
    assert_eq!(read_key(&contents.objects[0], "app.ini").unwrap(), format!("PASSWD = `{password}`"));
}

#[test]
fn no_generated_database_keeps_a_password() {
    for app in Catalog::built_in().apps().filter(|app| *app != "ingress") {
        let original = generated(app, &[]);
        let expected = Vec::from_iter((app == "kafka").then_some("secret/shop-credentials cluster-id"));
        assert_eq!(leaks(&plan(original.clone(), json!({})).unwrap().objects), expected, "{app}");
        let mut objects = original;
        with_environment(&World::default(), |env| for_restore(env, &Restore::default(), &mut objects))
            .unwrap();
        assert_eq!(leaks(&objects), expected, "{app}");
        assert_eq!(find(&objects, "statefulset/shop")["spec"]["replicas"], 3, "{app}");
    }
}

#[test]
fn former_password_is_replaced_during_a_rotation() {
    let mut objects = generated("postgres", &[]);
    let secret = objects.iter_mut().find(|object| id(object) == "secret/shop-credentials").unwrap();
    secret["metadata"]["annotations"][apimachinery::annotations::LAST_APPLIED] =
        json!({"stringData": {"password": "Production old=1"}}).to_string().into();
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {
        "plain": "Production old=1", "ini": "a = 1\npw = 'Production old=1' # é\n",
        "url": "postgresql://app2:Production%20old%3D1@shop:5432/app"}});
    objects.extend(stored(vec![config]));
    let objects = plan(objects, json!({})).unwrap().objects;
    assert_eq!(leaks(&objects), [""; 0]);
    assert_eq!(
        read_key(find(&objects, "configmap/web"), "plain"),
        read_key(find(&objects, "secret/shop-credentials"), "password")
    );
}

#[test]
fn time_before_the_first_copy_empties_no_volume() {
    let at = "2020-01-01T00:00:00Z";
    let refusal = plan(stock(), json!({"at": at})).unwrap_err();
    assert!(refusal.starts_with("pvc/uploads has no snapshot or backup up to that time"), "{refusal}");
    let contents = plan(stock(), json!({"at": at, "empty": ["uploads"]})).unwrap();
    assert_eq!(origins(&contents), r#"data-db-0=Source("data-db-0") uploads=Empty"#);
}

#[test]
fn sql_database_has_one_member_with_the_volume_of_the_primary_and_no_archive() {
    for app in ["postgres", "mysql", "mariadb"] {
        let contents = plan(generated(app, &[]), json!({})).unwrap();
        assert_eq!(origins(&contents), r#"data-shop-0=Source("data-shop-2")"#, "{app}");
        let sets = Vec::from_iter(contents.objects.iter().filter(|object| kind(object) == "StatefulSet"));
        assert_eq!(Vec::from_iter(sets.iter().map(|set| &set["spec"]["replicas"])), [1], "{app}");
    }
}

#[test]
fn files_with_passwords_pass_through_a_hidden_namespace() {
    let group = plan(generated("mysql", &[("replication", "group")]), json!({})).unwrap();
    assert_eq!(origins(&group), "data-shop-0=Hidden(Load)");
    let redis = plan(generated("redis", &[]), json!({})).unwrap();
    assert_eq!(
        origins(&redis),
        "data-shop-0=Hidden(Scrub) data-shop-1=Hidden(Scrub) data-shop-2=Hidden(Scrub)"
    );
    assert!(!plan(generated("redis", &[]), json!({"empty": ["shop"]})).unwrap().databases[0].prepared);
}

#[test]
fn scrub_needs_a_decision_for_every_other_volume() {
    let objects = || [stock(), generated("postgres", &[])].concat();
    let undecided = plan(objects(), json!({"scrub": {"shop": "x"}})).unwrap();
    assert_eq!(origins(&undecided), "data-shop-0=Hidden(Load)");
    let choices = undecided.hazards.iter().map(|hazard| hazard.choices[0].arguments.join(" "));
    assert_eq!(Vec::from_iter(choices), ["--empty pvc/data-db-0", "--empty pvc/uploads"]);

    let decided =
        plan(objects(), json!({"scrub": {"shop": "x"}, "empty": ["sts/db"], "copyVolumes": ["uploads"]}))
            .unwrap();
    assert_eq!(decided.hazards, []);
    assert_eq!(origins(&decided), r#"data-db-0=Empty data-shop-0=Hidden(Load) uploads=Source("uploads")"#);

    // A user of the branch must not get a volume of the source by creating a PVC with its name.
    let world = selection::world_with(&decided.objects, |_| true);
    let change =
        json!({"spec": {"scrub": {"shop": "x"}, "empty": ["sts/db"]}, "status": {"populated": true}});
    let refreshed = plan_in(&world, objects(), &change, Part::Main).unwrap();
    assert_eq!(origins(&refreshed), "data-db-0=Empty data-shop-0=Hidden(Load)");
}

#[test]
fn names_that_the_source_lacks_are_refused() {
    for (spec, message) in [
        (
            json!({"empty": ["upload"]}),
            "invalid --empty \"upload\": name a workload with volumes, or one of the PVCs data-db-0, uploads",
        ),
        (
            json!({"scrub": {"db": "-- TODO"}}),
            "the SQL for \"db\" has no statement: add those that remove private data",
        ),
        (json!({"copySecrets": ["x"]}), "invalid --copy-secret \"x\": use one of db, wiki"),
        (
            json!({"scrub": {"db": "x"}}),
            "cannot scrub \"db\": ns/shop has no PostgreSQL, MySQL or MariaDB from `stead new`",
        ),
    ] {
        assert_eq!(plan(stock(), spec).unwrap_err(), message);
    }
}

#[test]
fn restore_drops_the_keys_of_an_archive_and_marks_unnamed_secrets() {
    let keys = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "postgres-s3"}});
    let archived = generated("postgres", &[("archive-url", "https://s3.example/bucket")]);
    let mut objects = [stock(), archived, stored(vec![keys])].concat();
    let spec = RestoreSpec { copy_secrets: vec!["wiki".to_owned()], ..RestoreSpec::default() };
    let restore = Restore { spec, ..Restore::default() };
    with_environment(&World::default(), |env| for_restore(env, &restore, &mut objects)).unwrap();
    // The record of the options always has the name.
    let naming = objects.iter().filter(|object| object.to_string().contains("postgres-s3"));
    assert_eq!(Vec::from_iter(naming.map(id)), ["secret/shop-credentials"]);
    assert!(objects.iter().all(|object| !object.to_string().contains("s3.example")));
    assert_eq!(
        Vec::from_iter(objects.iter().filter(|object| object.annotation(COPIED_FROM).is_some()).map(id)),
        ["secret/db"]
    );
}
