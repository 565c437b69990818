//! The properties that every built-in template must have.

use std::fs;
use std::path::Path;

use apimachinery::meta::ObjectExt;
use apimachinery::yaml;
use serde_json::{Value, json};
use templates::{
    CONNECT_ANNOTATION, Catalog, ConnectInfo, Error, Existing, Manifest, Request, secret_values,
};

const DATABASES: [&str; 7] = ["etcd", "kafka", "mariadb", "mongodb", "mysql", "postgres", "redis"];

fn render(app: &str, name: &str, options: Value, existing: Option<&Existing>) -> Result<Manifest, Error> {
    let request = Request {
        app,
        name,
        namespace: "default",
        options: serde_json::from_value(options).expect("options"),
    };
    Catalog::built_in().render(&request, existing, || "generated-password".to_owned())
}

fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let object = objects.iter().find(|object| object["kind"] == kind && object.name() == name);
    object.unwrap_or_else(|| panic!("no {kind} {name} beside {}", objects[0]))
}

#[test]
fn every_template_has_the_production_objects() {
    let catalog = Catalog::built_in();
    assert_eq!(Vec::from_iter(catalog.apps().filter(|app| *app != "ingress")), DATABASES);
    for app in DATABASES {
        let options = json!({
            "replicas": 3, "size": "21Gi", "memory": "3Gi", "cpu": "2", "storageClass": "fast", "image": "mirror/db:1",
            "serviceType": "NodePort",
        });
        let objects = render(app, "shop", options, None).unwrap().objects;
        for object in &objects {
            assert!(templates::belongs_to(object, app, "shop"), "{object}");
            assert_eq!(
                object.to_string().contains("generated-password"),
                object["kind"] == "Secret",
                "{object}"
            );
        }
        find(&objects, "PodDisruptionBudget", "shop");
        find(&objects, "NetworkPolicy", "shop");
        let set = find(&objects, "StatefulSet", "shop");
        let info = ConnectInfo::parse(set.annotation(CONNECT_ANNOTATION).unwrap()).unwrap();
        assert_eq!(find(&objects, "Service", &info.service)["spec"]["type"], "NodePort", "{app}");
        find(&objects, "Service", &info.read_service.unwrap());
        let mut variables = secret_values(find(&objects, "Secret", &info.secret)).unwrap();
        variables.extend(["host", "port", "namespace"].map(|name| (name.to_owned(), "x".to_owned())));
        for url in [Some(info.url), info.external_url, info.read_url].iter().flatten() {
            templates::expand_url(url, &variables).unwrap();
        }

        let (pod, claim) =
            (&set["spec"]["template"]["spec"], &set["spec"]["volumeClaimTemplates"][0]["spec"]);
        assert_eq!(set["spec"]["replicas"], 3, "{app}");
        assert_eq!(
            [&claim["storageClassName"], &claim["resources"]["requests"]["storage"]],
            ["fast", "21Gi"]
        );
        assert!(pod["affinity"]["podAntiAffinity"].is_object(), "{app}");
        let containers = pod["containers"].as_array().unwrap();
        assert!(containers.iter().any(|container| container["readinessProbe"].is_object()), "{app}");
        assert_eq!(containers[0]["image"], "mirror/db:1", "{app}");
        assert_eq!(containers[0]["resources"]["requests"], json!({"cpu": "2", "memory": "3Gi"}), "{app}");
    }
}

#[test]
fn rendering_again_changes_nothing() {
    for app in DATABASES {
        let options = json!({"replicas": 5, "memory": "2Gi", "tls": "cert-manager", "hosts": ["a.example", "192.0.2.1"]});
        let first = render(app, "shop", options, None).unwrap();
        let existing = Existing::read(&first.objects[0], None).unwrap();
        assert_eq!(render(app, "shop", json!({}), Some(&existing)).unwrap().text, first.text);
    }
}

#[test]
fn the_storage_class_that_a_move_has_set_is_kept() {
    let objects = render("redis", "shop", json!({}), None).unwrap().objects;
    let mut moved = find(&objects, "StatefulSet", "shop").clone();
    moved["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = json!("standard");
    let existing = Existing::read(&objects[0], Some(&moved)).unwrap();
    let again = render("redis", "shop", json!({}), Some(&existing)).unwrap().objects;
    assert_eq!(find(&again, "StatefulSet", "shop"), &moved);
}

#[test]
fn changed_and_added_secret_values_are_kept_as_text() {
    let mut secret = render("redis", "shop", json!({}), None).unwrap().objects.remove(0);
    for text in [
        "",
        "no",
        "017",
        "1e3",
        "-",
        "---",
        "a: b\n---\n",
        "{{ name }}",
        "'\"\\ #$(x)",
        "\u{85}\u{2028}é😀\0",
    ] {
        secret["stringData"]["password"] = json!(text);
        secret["stringData"]["on"] = json!(text);
        let again =
            render("redis", "shop", json!({}), Some(&Existing::read(&secret, None).unwrap())).unwrap();
        assert_eq!(again.objects[0]["stringData"], secret["stringData"]);
    }
}

#[test]
fn invalid_options_name_the_flag_and_the_value() {
    let error = |app, name, options| render(app, name, options, None).unwrap_err().to_string();
    for (options, expected) in [
        (json!({"replicas": 0}), r#"invalid --replicas "0": use a number from 1"#),
        (json!({"size": "20GB"}), r#"invalid --size "20GB": use a size of at least"#),
        (json!({"memory": "512m"}), r#"invalid --memory "512m": use a size of at least"#),
        (json!({"cpu": "-1"}), r#"invalid --cpu "-1""#),
        (json!({"storageClass": "a b"}), r#"invalid --storage-class "a b""#),
        (json!({"image": "a\nb"}), r#"invalid --image "a\nb""#),
        (json!({"serviceType": "x"}), r#"invalid --expose "x""#),
        (json!({"tls": "x"}), r#"invalid --tls "x""#),
        (json!({"hosts": ["a:5432"]}), r#"invalid --host "a:5432""#),
        (json!({"parameters": {"versoin": "17"}}), r#"invalid --set "versoin": use one of"#),
        (json!({"parameters": {"version": "17\n"}}), r#"invalid --set version "17\n": expected"#),
    ] {
        let error = error("postgres", "shop", options);
        assert!(error.starts_with(expected), "{error}");
    }
    assert!(
        error("oracle", "shop", json!({})).starts_with(r#"invalid application "oracle": use one of etcd"#)
    );
    let long = "a".repeat(41);
    for name in ["Shop", "1a", "a-", "a.b", "", &long] {
        assert!(error("postgres", name, json!({})).starts_with("invalid name"), "{name}");
    }
}

#[test]
fn mongodb_rejects_changes_that_its_members_cannot_make() {
    let objects = render("mongodb", "shop", json!({}), None).unwrap().objects;
    let change = |set: &Value, options| {
        let existing = Existing::read(&objects[0], Some(set)).unwrap();
        render("mongodb", "shop", options, Some(&existing)).map_err(|error| error.to_string())
    };
    let mut set = find(&objects, "StatefulSet", "shop").clone();
    let small_oplog = json!({"settings": {"replication.oplogSizeMB": "500"}});
    assert!(change(&set, small_oplog).unwrap_err().contains("at least 1000"));
    change(&set, json!({"replicas": 1})).unwrap();
    set["status"] = json!({"currentRevision": "a", "updateRevision": "b"});
    assert!(change(&set, json!({"replicas": 1})).unwrap_err().contains("its pods are outdated"));
}

#[test]
fn kafka_keeps_its_voters_and_its_pods_when_it_scales() {
    let scale = |from: u32, options| {
        let first =
            render("kafka", "shop", json!({"replicas": from, "serviceType": "NodePort"}), None).unwrap();
        let existing = Existing::read(&first.objects[0], None).unwrap();
        let second = render("kafka", "shop", options, Some(&existing)).map_err(|error| error.to_string())?;
        Ok::<_, String>([first.objects, second.objects])
    };
    let [three, five] = scale(3, json!({"replicas": 5})).unwrap();
    // A change of either would restart the brokers.
    for (kind, name, field) in
        [("StatefulSet", "shop", "/spec/template"), ("ConfigMap", "shop-scripts", "/data")]
    {
        assert_eq!(find(&three, kind, name).pointer(field), find(&five, kind, name).pointer(field));
    }
    find(&five, "Service", "shop-broker-4");
    for (from, options, expected) in [
        (3, json!({"replicas": 2}), "two voters tolerate no failure"),
        (3, json!({"replicas": 1}), "cannot be scaled from 3 to --replicas 1"),
        (1, json!({"replicas": 3}), "cannot be scaled from 1 to --replicas 3"),
        (3, json!({"parameters": {"advertised-host": "a.example"}}), "add --host a.example"),
        (3, json!({"settings": {"log.dirs": "/tmp"}}), "the template lays out the volume"),
    ] {
        let error = scale(from, options).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn plaintext_stays_inside_the_cluster_and_only_new_databases_expose_ipv6() {
    for app in DATABASES {
        let plaintext = json!({"plaintext": "true"});
        let allowed = render(app, "shop", json!({"parameters": plaintext}), None).unwrap();
        assert_ne!(allowed.objects[1..], render(app, "shop", json!({}), None).unwrap().objects[1..]);
        let exposed = json!({"parameters": plaintext, "serviceType": "NodePort"});
        assert!(render(app, "shop", exposed, None).unwrap_err().to_string().contains("--expose"), "{app}");

        let policy = |objects: &[Value]| find(objects, "Service", "shop")["spec"]["ipFamilyPolicy"].clone();
        let mut objects = render(app, "shop", json!({"serviceType": "LoadBalancer"}), None).unwrap().objects;
        assert_eq!(policy(&objects), "PreferDualStack", "{app}");
        let record = &mut objects[0]["metadata"]["annotations"]["stead.dev/template"];
        *record = format!("{{app: {app}, serviceType: LoadBalancer}}").into();
        let earlier = Existing::read(&objects[0], None).unwrap();
        assert_eq!(policy(&render(app, "shop", json!({}), Some(&earlier)).unwrap().objects), Value::Null);
    }
}

#[test]
fn only_an_existing_archive_in_s3_may_lack_a_password() {
    let requires_password = |record: Option<&str>, options| {
        let secret = |record| json!({"metadata": {"annotations": {"stead.dev/template": record}}});
        let existing = record.map(|record| Existing::read(&secret(record), None).unwrap());
        let objects = render("postgres", "shop", options, existing.as_ref()).unwrap().objects;
        templates::hazards::required_keys(&objects).contains(&("postgres-s3", "password"))
    };
    let in_s3 = json!({"parameters": {"archive-url": "https://s3.test/b"}});
    assert!(requires_password(None, in_s3.clone()));
    assert!(requires_password(Some("{app: postgres, parameters: {archive-url: ''}}"), in_s3));
    assert!(!requires_password(
        Some("{app: postgres, parameters: {archive-url: 'https://s3.test/b'}}"),
        json!({})
    ));
    assert!(!requires_password(None, json!({"parameters": {"restore-url": "https://s3.test/b/ns/shop"}})));
}

#[test]
fn innodb_has_no_writes_that_outlive_a_freeze() {
    for app in ["mysql", "mariadb"] {
        let objects = render(app, "shop", json!({}), None).unwrap().objects;
        assert!(
            find(&objects, "StatefulSet", "shop").to_string().contains("innodb-use-native-aio=OFF"),
            "{app}"
        );
    }
}

#[test]
fn accounts_cannot_use_all_connections_of_mysql_and_mariadb() {
    for app in ["mysql", "mariadb"] {
        for (setting, limit) in
            [(None, 102), (Some("200"), 170), (Some("40"), 20), (Some("1"), 1), (Some("x"), 102)]
        {
            let text =
                render(app, "shop", json!({"settings": {"max_connections": setting}}), None).unwrap().text;
            assert!(text.contains(&format!("max-user-connections={limit}\n")), "{app} {setting:?}");
        }
    }
}

#[test]
fn the_ingress_controller_permits_slow_uploads_and_checks_its_proxies() {
    let render = |parameters: Value| {
        let options = serde_json::from_value(json!({"parameters": parameters})).unwrap();
        let request = Request { app: "ingress", name: "traefik", namespace: "kube-system", options };
        Catalog::built_in().render(&request, None, String::new).map(|manifest| manifest.text)
    };
    let text = render(json!({"trusted-proxies": "192.0.2.0/24\n2001:db8::1, 10.0.0.1"})).unwrap();
    for option in ["readtimeout=30m", "trustedips=192.0.2.0/24,2001:db8::1,10.0.0.1"] {
        assert_eq!(text.matches(option).count(), 2, "{text}");
    }
    let error = render(json!({"trusted-proxies": "192.0.2.0/33"})).unwrap_err();
    assert!(error.to_string().contains("192.0.2.0/33 is not an IP range"), "{error}");
}

#[test]
fn generated_examples_are_current() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../examples");
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut generated = Vec::new();
    for path in entries(&examples).flat_map(|dir| entries(&dir)).filter(|path| path.is_file()) {
        let text = fs::read_to_string(&path).unwrap();
        let Some(args) = text.strip_prefix("# Generated by `stead new ") else { continue };
        let (app, name) = args.split('`').next().unwrap().split_once(' ').unwrap();
        let existing = Existing::read(&yaml::parse(&text).unwrap()[0], None).unwrap();
        let current = render(app, name, json!({}), Some(&existing)).unwrap().text;
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(&path, &current).unwrap();
        } else {
            assert!(current == text, "{} is outdated: run this test with UPDATE_GOLDEN=1", path.display());
        }
        generated.push(app.to_owned());
    }
    generated.sort();
    assert_eq!(generated, ["mariadb", "mongodb", "postgres", "redis"]);
}
