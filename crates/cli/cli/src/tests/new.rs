//! `new` and `connect`, with a template of the tests' own.

use super::harness::{Buffer, Stead};

const DEFINITION: &str = "
description: a test
replicas: {default: 1, min: 1, max: 7, odd: true}
size: {default: 1Gi, min: 1Gi}
memory: {default: 1Gi, min: 1Gi}
passwords: [password]
parameters:
  port: {description: a port, default: '80', pattern: '[0-9]+'}
  locale: {description: a locale, default: C, pattern: '.+', immutable: true}
  job: {description: a Job's name, pattern: '.+'}
  voting: {description: on or off, default: 'off', pattern: 'on'}
reserved: {data_dir: the template mounts it}
";
const MANIFEST: &str = r#"{% import "common.yaml.j2" as common %}
{{ fail("seven are too many") if replicas == 7 else "" }}
{{ common.credentials([name], []) }}
{{ common.object("apps/v1", "StatefulSet", name) }}
  annotations:
    {{ common.set_annotations("majority", "majority", params.voting == "off") | indent(4) }}
    stead.dev/connect: |
      {secret: {{ name }}-credentials, service: {{ name }}, command: [x], url: "x://:$(password)@$(host):$(port)"}
spec:
  replicas: {{ replicas }}
  selector: {matchLabels: {a: b}}
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}
  volumeClaimTemplates:
  {{ common.volume_claim() | indent(2) }}
---
{{ common.service(name) }}
  type: {{ service_type }}
  ports: [port: {{ params.port }}]
{% if settings %}
---
{{ common.object("v1", "ConfigMap", name) }}
data: {{ settings | tojson }}
{% endif %}
{% if params.job %}
---
{{ common.object("batch/v1", "Job", params.job) }}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}
{% endif %}
"#;
const APPLY: &str = "--apply --wait=false";

/// Starts an API server, and returns it with the command line that generates `shop`.
async fn start() -> (Stead, String) {
    let stead = Stead::start().await;
    std::fs::create_dir_all(stead.dir().join("templates/test")).unwrap();
    stead.manifest("templates/test/template.yaml", DEFINITION);
    stead.manifest("templates/test/manifest.yaml.j2", &MANIFEST.replace('\n', "\r\n"));
    let new = format!("new test shop --templates {}/templates", stead.dir().display());
    (stead, new)
}

async fn assert_fails(stead: &Stead, line: &str, expected: &str) {
    let error = stead.fails(line).await;
    assert!(error.contains(expected), "{error}");
}

#[tokio::test]
async fn running_again_keeps_passwords_options_and_scale() {
    let (stead, new) = start().await;
    let first = stead.ok(&format!("{new} --set port=81")).await;
    assert_ne!(stead.ok(&format!("{new} --set port=81")).await, first, "passwords are random");
    let saved = stead.manifest("shop.yaml", &first);
    assert_eq!(stead.ok(&format!("{new} --from {}", saved.display())).await, first);
    stead.ok(&format!("apply -f {}", saved.display())).await;
    assert_eq!(stead.ok(&new).await, first);

    stead.ok(r#"patch secret shop-credentials -p {"stringData":{"password":"a@b"}}"#).await;
    stead.ok("scale sts/shop --replicas 3").await;
    stead.ok(&format!("{new} {APPLY}")).await;
    assert_eq!(stead.ok("connect shop --url").await, "x://:a%40b@shop.default.svc:81\n");
    assert_eq!(stead.ok("get sts shop -o jsonpath={.spec.replicas}").await, "3");
    assert_fails(&stead, &format!("{new} --set locale=de"), r#"created with "C""#).await;
    assert_fails(&stead, "new redis shop", r#"in use by the application "test""#).await;
}

#[tokio::test]
async fn unreadable_secret_is_not_taken_for_a_missing_one() {
    let (stead, new) = start().await;
    assert_fails(&stead, &format!("{new} --as ann"), "cannot check for existing passwords").await;
    assert!(stead.ok(&format!("{new} --as ann --offline -n prod")).await.contains("namespace: prod"));
}

#[tokio::test]
async fn data_without_its_secret_gets_no_new_passwords() {
    let (stead, new) = start().await;
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-shop-2},
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    stead.ok(&format!("apply -f {}", stead.manifest("claim.yaml", claim).display())).await;
    assert_fails(&stead, &new, "pvc/data-shop-2 exists without secret/shop-credentials").await;
}

#[tokio::test]
async fn rejected_request_applies_nothing() {
    let (stead, new) = start().await;
    for (flags, expected) in [
        ("--set port=70000", "spec.ports[0].port"),
        ("--replicas 2", "use an odd number from 1 to 7"),
        ("--replicas 7", "error: seven are too many\n"),
        ("--setting Data-Dir=x", r#"invalid --setting "Data-Dir": the template mounts it"#),
        ("--setting a;b=x", r#"invalid --setting "a;b": use a name"#),
        ("--setting a=x\u{7}", "use one line without control characters"),
        ("--tls cert-manager", "cert-manager is not installed"),
        ("-n missing", r#""missing" not found"#),
    ] {
        assert_fails(&stead, &format!("{new} {APPLY} {flags}"), expected).await;
    }
    let service = "{apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {ports: [port: 1]}}";
    stead.ok(&format!("apply -f {}", stead.manifest("service.yaml", service).display())).await;
    assert_fails(&stead, &format!("{new} {APPLY}"), "service/shop belongs to another application").await;
    assert_eq!(stead.ok("get secrets,sts -o name").await, "");
    stead.ok("create secret generic shop-credentials").await;
    assert_fails(&stead, &new, "stead new did not create it").await;
}

#[tokio::test]
async fn apply_fails_while_a_workload_is_unfinished() {
    let (stead, new) = start().await;
    assert_fails(&stead, &format!("{new} --apply --timeout 1ms"), "applied, but the database is not ready")
        .await;
    stead.ok(&format!("{new} {APPLY} --set job=a")).await;
    let status = r#"{"status":{"startTime":"2026-01-01T00:00:00Z","conditions":[
        {"type":"FailureTarget","status":"True"},{"type":"Failed","status":"True"}]}}"#;
    stead.ok(&format!("patch job a --subresource status -p {}", status.replace([' ', '\n'], ""))).await;
    assert_fails(&stead, &format!("{new} --apply"), "job.batch/a failed: see stead").await;
}

#[tokio::test]
async fn url_has_the_external_address_of_an_exposed_database() {
    let (stead, new) = start().await;
    stead.ok(&format!("{new} {APPLY} --expose")).await;
    assert_fails(&stead, "connect shop --url", "svc/shop has no external address").await;
    let status = r#"{"status":{"loadBalancer":{"ingress":[{"ip":"192.0.2.1"}]}}}"#;
    stead.ok(&format!("patch svc shop --subresource status -p {status}")).await;
    assert!(stead.ok("connect shop --url").await.ends_with("@192.0.2.1:80\n"));
    assert!(stead.ok("connect shop --url --internal").await.ends_with("@shop.default.svc:80\n"));
    stead.ok("annotate sts shop stead.dev/connect-").await;
    assert_fails(&stead, "connect shop", "sts/shop lacks the annotation").await;
}

#[tokio::test]
async fn settings_are_kept_until_they_are_removed() {
    let (stead, new) = start().await;
    stead.ok(&format!("{new} {APPLY} --setting a=1 --setting b=x=y-")).await;
    stead.ok(&format!("{new} {APPLY} --setting a- --setting c=")).await;
    assert_eq!(stead.ok("get cm shop -o jsonpath={.data}").await, r#"{"b":"x=y-","c":""}"#);
    let output = stead.ok(&format!("{new} {APPLY} --setting b- --setting c-")).await;
    assert!(output.contains("configmap/shop is no longer part of the database"), "{output}");
}

#[tokio::test]
async fn diff_hides_passwords_and_changes_nothing() {
    let (stead, new) = start().await;
    let diff = stead.ok(&format!("{new} --diff")).await;
    assert!(diff.lines().any(|line| line.starts_with("+  password: ") && line.contains("***")), "{diff}");
    assert!(!diff.contains("stringData"), "{diff}");
    assert_eq!(stead.ok("get secrets,sts -o name").await, "");
    stead.ok(&format!("{new} {APPLY}")).await;
    let diff = stead.ok(&format!("{new} --diff --set port=81")).await;
    assert!(diff.contains("\n-  - port: 80\n+  - port: 81\n") && !diff.contains("statefulset"), "{diff}");
    assert_eq!(stead.ok(&format!("{new} --diff")).await, "");
}

#[tokio::test]
async fn edits_are_discarded_only_on_request() {
    let (stead, new) = start().await;
    let apply = format!("{new} {APPLY}");
    let edited = stead.ok(&new).await.replace("image: a}", "image: a, workingDir: /mine}");
    stead.ok(&format!("apply -f {}", stead.manifest("shop.yaml", &edited).display())).await;
    assert_fails(&stead, &apply, "statefulset.apps/shop (spec.template.spec.containers.a.workingDir)").await;
    for print in [new.clone(), format!("{new} --from {}/shop.yaml", stead.dir().display())] {
        assert_fails(&stead, &print, "would discard your edits").await;
        assert!(!stead.ok(&format!("{print} --discard-edits")).await.contains("/mine"));
    }

    let update_template =
        |image| stead.manifest("templates/test/manifest.yaml.j2", &MANIFEST.replace("image: a", image));
    update_template("image: b");
    assert_fails(&stead, &apply, "statefulset.apps/shop (its manifest was edited)").await;
    stead.ok(&format!("{apply} --discard-edits")).await;

    stead.ok("annotate sts shop mine=kept").await;
    stead.ok("set image sts/shop a=mine").await;
    update_template("image: c");
    assert_fails(&stead, &apply, "statefulset.apps/shop (spec.template.spec.containers.a.image)").await;
    stead.ok("set image sts/shop a=b").await;
    stead.ok(&apply).await;
    let fields = "{.metadata.annotations.mine},{.spec.template.spec.containers[0].image}";
    assert_eq!(stead.ok(&format!("get sts shop -o jsonpath={fields}")).await, "kept,c");
}

#[tokio::test]
async fn object_without_a_checksum_is_changed_only_on_request() {
    let (stead, new) = start().await;
    let edited = stead.ok(&new).await.replace("stead.dev/checksum", "#").replace("image: a", "image: mine");
    stead.ok(&format!("apply -f {}", stead.manifest("shop.yaml", &edited).display())).await;
    assert_fails(&stead, &format!("{new} {APPLY}"), "statefulset.apps/shop (if you edited its manifest)")
        .await;
    stead.ok(&format!("{new} {APPLY} --discard-edits")).await;
}

#[tokio::test]
async fn manifest_of_another_database_changes_no_object() {
    let (stead, new) = start().await;
    stead.ok("create namespace shop").await;
    stead.ok(&format!("{new} {APPLY} -n shop --replicas 5")).await;
    let state = async || stead.ok("get secrets,sts,svc -n shop -o json").await;
    for deleted in ["", "sts/shop svc/shop"] {
        if !deleted.is_empty() {
            stead.ok(&format!("delete {deleted} -n shop")).await;
        }
        let before = state().await;
        for (print, apply) in [("", "apply"), (" --offline", "apply --server-side --force-conflicts")] {
            let other = stead.manifest("other.yaml", &stead.ok(&format!("{new}{print}")).await);
            let apply = format!("{apply} -n shop -f {}", other.display());
            assert_fails(&stead, &apply, "generate it with `stead new test shop -n shop`").await;
        }
        assert_eq!(state().await, before);
    }
    stead.ok(&format!("{new} {APPLY} -n shop")).await;
}

#[tokio::test]
async fn outdated_manifest_does_not_bring_back_a_password() {
    let (stead, new) = start().await;
    let set = async |password: &str| {
        stead
            .ok(&format!(r#"patch secret shop-credentials -p {{"stringData":{{"password":"{password}"}}}}"#))
            .await
    };
    stead.ok(&format!("{new} {APPLY}")).await;
    set("leaked").await;
    let text = stead.ok(&new).await;
    let outdated = stead.manifest("shop.yaml", &text);
    set("current").await;
    stead.ok(&format!("{new} {APPLY}")).await;
    for apply in ["apply", "apply --server-side --force-conflicts"] {
        assert_fails(
            &stead,
            &format!("{apply} -f {}", outdated.display()),
            "a former value of data[password]",
        )
        .await;
    }
    assert!(stead.ok("connect shop --url").await.contains(":current@"));
    stead
        .ok(&format!("apply -f {}", stead.manifest("shop.yaml", &text.replace("leaked", "edited")).display()))
        .await;
    set("current").await;
    assert!(stead.ok("connect shop --url").await.contains(":current@"));
}

#[tokio::test]
async fn archive_in_s3_needs_a_password() {
    let stead = Stead::start().await;
    let new = format!("new postgres shop {APPLY} --set archive-url=https://s3.test/b");
    assert_fails(&stead, &new, "secret/postgres-s3 does not exist: create a Secret with the keys").await;
    let keys = "--from-literal AWS_ACCESS_KEY_ID=a --from-literal AWS_SECRET_ACCESS_KEY=b";
    stead.ok(&format!("create secret generic postgres-s3 {keys}")).await;
    assert_fails(&stead, &new, "secret/postgres-s3 lacks the key password").await;
    assert_eq!(stead.ok("get sts -o name").await, "");
    stead.ok(&format!("create secret generic own {keys} --from-literal password=c")).await;
    stead.ok(&format!("{new} --set s3-secret=own")).await;

    stead.ok(r#"patch cm shop-archive -p {"data":{"stead-recovered-from":"suspended"}}"#).await;
    stead.ok(&format!("{new} --memory 2Gi")).await;
    assert_eq!(stead.ok("get cm shop-archive -o jsonpath={.data.stead-recovered-from}").await, "suspended");
}

#[tokio::test]
async fn scaling_that_the_members_would_not_follow_is_refused() {
    let (stead, new) = start().await;
    stead.ok(&format!("{new} {APPLY} --set voting=on --replicas 3")).await;
    for scale in ["scale sts/shop --replicas 5", r#"patch sts shop -p {"spec":{"replicas":5}}"#] {
        assert_fails(&stead, scale, "run `stead new test shop -n default --replicas 5 --apply`").await;
    }
    stead.ok(&format!("{new} {APPLY} --replicas 5")).await;
    stead.ok("scale sts/shop --replicas 0").await;
    assert_fails(&stead, "scale sts/shop --replicas 3", "a replica count of 5").await;
    stead.ok("scale sts/shop --replicas 5").await;
    stead.ok("annotate sts shop stead.dev/move={}").await;
    stead.ok("scale sts/shop --replicas 4").await;
}

#[tokio::test]
async fn apply_fails_with_the_message_of_a_new_permanent_failure() {
    let (stead, new) = start().await;
    stead.ok("run p --image a --labels app.kubernetes.io/name=test,app.kubernetes.io/instance=shop").await;
    let fail = async |run: u32, code: u8, message: &str| {
        let exit = serde_json::json!({"exitCode": code, "containerID": format!("x://{run}-{code}"), "message": message});
        let status = serde_json::json!({"status": {"containerStatuses": [{"name": "p", "lastState": {"terminated": exit}}]}});
        stead.ok(&format!("patch pod p --subresource status -p {status}")).await;
    };
    fail(0, 78, "corrected").await;
    let apply = format!("{new} --apply");
    let out = Buffer::default();
    let crash_loop = async {
        out.wait_for("Waiting for").await;
        for run in 1..u32::MAX {
            fail(run, 1, "transient").await;
            fail(run, 78, "permanent").await;
        }
    };
    let failed = stead.run_concurrently(&Vec::from_iter(apply.split(' ')), &out, crash_loop).await;
    assert!(failed.err.ends_with("error: pod/p cannot start: permanent\n"), "{failed:?}");
}

#[tokio::test]
async fn why_lists_the_fixes_that_a_database_lacks() {
    let stead = Stead::start().await;
    stead.ok(&format!("new redis cache {APPLY}")).await;
    assert_eq!(stead.ok("why -o jsonpath={.outdated}").await, "");
    stead.ok("annotate sts cache stead.dev/template-revision-").await;
    for why in ["why", "why -A", "why sts/cache"] {
        let text = stead.ok(why).await;
        assert!(
            text.contains("lacks these fixes:\n  - ") && text.contains("redis cache -n default --diff"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn members_are_removed_only_while_the_others_are_ready() {
    let (stead, new) = start().await;
    stead.ok(&format!("{new} {APPLY} --replicas 3")).await;
    let shrink = format!("{new} {APPLY} --replicas 1");
    stead.ok("run shop-0 --image a").await;
    assert_fails(&stead, &shrink, "--replicas 1 is unsafe while pod/shop-0 is not Ready").await;
    for ordinal in [1, 2] {
        assert_fails(&stead, &format!("{new} --replicas 1"), "--replicas 1 is unsafe").await;
        let claim = format!(
            "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data-shop-{ordinal}}}, \
             spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Gi}}}}}}}}"
        );
        stead.ok(&format!("apply -f {}", stead.manifest("claim.yaml", &claim).display())).await;
    }
    // No member that leaves has a volume yet.
    stead.ok(&format!("{new} --replicas 1")).await;
    stead.ok(r#"patch pod shop-0 --subresource status -p {"status":{"conditions":[{"type":"Ready","status":"True"}]}}"#).await;
    stead.ok("run shop-3 --image a").await;
    assert_fails(&stead, &shrink, "pod/shop-3 has not left").await;
    stead.ok("delete pod shop-3").await;
    stead.ok(&shrink).await;
}

#[tokio::test]
async fn engine_that_needs_a_majority_gets_a_warning_on_two_nodes() {
    let (stead, new) = start().await;
    for (name, warns) in [("a", false), ("b", true), ("c", false)] {
        let node = format!("{{apiVersion: v1, kind: Node, metadata: {{name: {name}}}}}");
        stead.ok(&format!("apply -f {}", stead.manifest("node.yaml", &node).display())).await;
        let printed = stead.run(&Vec::from_iter(format!("{new} --replicas 3").split(' '))).await;
        assert_eq!(printed.err.contains("shop needs a majority of its own members"), warns, "{printed:?}");
    }
}

#[tokio::test]
async fn an_addon_has_a_default_name_and_no_database_options() {
    let stead = Stead::start().await;
    for (line, expected) in [
        ("new postgres", "stead new postgres NAME"),
        ("new ingress -n shop", "always runs in kube-system"),
        ("new ingress --replicas 2", "--replicas does not apply"),
        ("new ingress --host a.test", "--host does not apply"),
        ("new ingress --set directory=http://ca.test", "the HTTPS URL"),
        ("new ingress --set ca=ca.crt", "PEM text"),
        ("new ingress --setting certificatesResolvers.a.acme.email=a", "stead orders"),
    ] {
        assert_fails(&stead, line, expected).await;
    }
    stead
        .ok(&format!("new ingress --set directory=https://ca.test/dir --setting accesslog=true {APPLY}"))
        .await;
    assert_eq!(stead.ok("new ingress --diff").await, "");
    stead.ok(&format!("new ingress --set default=false {APPLY}")).await;
    assert_eq!(
        stead.ok("get cm traefik -n kube-system -o jsonpath={.data.directory}").await,
        "https://ca.test/dir"
    );
    stead.ok("label ingressclass traefik app.kubernetes.io/name-").await;
    assert_fails(&stead, "new ingress", "belongs to another application").await;
}

#[tokio::test]
async fn a_missing_storage_class_is_refused_first() {
    let (stead, new) = start().await;
    let role = "create role editor --verb=* --resource=secrets,services,pvc,statefulsets.apps";
    for line in [role, "create rolebinding ann --role editor --user ann"] {
        stead.ok(line).await;
    }
    let class =
        "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fast}, provisioner: a.test/b}";
    stead.ok(&format!("apply -f {}", stead.manifest("class.yaml", class).display())).await;
    for (user, advice) in [("", "use one of fast"), (" --as ann", "ask an administrator")] {
        let expected = format!(r#"invalid --storage-class "fsat": there is no such class; {advice}"#);
        assert_fails(&stead, &format!("{new} {APPLY} --storage-class fsat{user}"), &expected).await;
    }
    assert_eq!(stead.ok("get secrets,sts -o name").await, "");
    stead.ok(&format!("{new} {APPLY} --storage-class fast --as ann")).await;
}

#[test]
fn restore_of_a_generated_database_selects_all_of_its_objects() {
    use storage_plan::restore::adapt::id;
    use storage_plan::restore::{generated, selection};

    let catalog = templates::Catalog::built_in();
    for app in catalog.apps().filter(|app| catalog.addon_name(app).unwrap().is_none()) {
        let mut saved = Vec::new();
        for name in ["shop", "other"] {
            let request =
                templates::Request { app, name, namespace: "ns", options: templates::Options::default() };
            saved.extend(catalog.render(&request, None, || "password".to_owned()).unwrap().objects);
        }
        let mut restored = selection::select(&saved, &["sts/shop".to_owned()]).unwrap();
        restored.extend(generated::companions(&saved, &restored));
        let mut restored: Vec<String> = restored.iter().map(id).collect();
        let own = saved.iter().filter(|object| templates::belongs_to(object, app, "shop"));
        let mut expected: Vec<String> = own.map(id).collect();
        restored.sort();
        expected.sort();
        assert_eq!(restored, expected, "{app}");
    }
}

#[tokio::test]
async fn members_with_partitions_are_removed_only_after_their_data_has_moved() {
    let stead = Stead::start().await;
    let new = "new kafka shop";
    stead.ok(&format!("{new} {APPLY}")).await;
    let three = stead.manifest("three.yaml", &stead.ok(new).await);
    assert!(
        stead.ok(&format!("{new} {APPLY} --replicas 5")).await.contains("To move data to the new members")
    );
    let why = stead.ok("why sts/shop").await;
    assert!(why.contains("has not finished moving its data from 3 to 5 members"), "{why}");
    assert!(why.contains("kafka shop --replicas 5 --apply") && why.contains("--replicas 3 --apply"), "{why}");

    let five = stead.manifest("five.yaml", &stead.ok(new).await);
    for flags in [String::new(), format!(" --from {}", five.display())] {
        assert_fails(&stead, &format!("{new} --replicas 3{flags}"), "would remove members that have data")
            .await;
    }
    assert_fails(&stead, &format!("apply -f {}", three.display()), "which moves their data first").await;
    assert!(stead.ok(&format!("{new} --replicas 3 --diff")).await.contains("+  replicas: 3"));
    assert_eq!(stead.ok("get sts shop -o jsonpath={.spec.replicas}").await, "5");
}
