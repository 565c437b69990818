use apimachinery::annotations::STANDALONE;
use apimachinery::patch::merge;
use serde_json::{Value, json};

use super::*;

/// The objects of the namespace `shop`.
#[derive(Default)]
struct Namespace(World);

impl Namespace {
    fn put(&mut self, kind: &str, name: &str, mut object: Value) {
        merge::apply(&mut object, &json!({"metadata": {"name": name, "namespace": "shop", "uid": name}}));
        self.0.apply(*World::KINDS.iter().find(|known| known.1 == kind).unwrap(), object).unwrap();
    }

    /// Creates a workload with a Service of the same name. It mounts `claims`, and has the variable `HOST`.
    fn workload(&mut self, reference: &str, claims: &[&str], host: &str, patch: &Value) {
        let reference = WorkloadRef::parse(reference).unwrap();
        let labels = json!({"app": reference.name()});
        let volumes =
            claims.iter().map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
        let pod = json!({"containers": [{"name": "main", "env": [{"name": "HOST", "value": host}]}],
            "volumes": Vec::from_iter(volumes)});
        let mut object = json!({"spec": {"selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod}}});
        merge::apply(&mut object, patch);
        self.put(reference.kind(), reference.name(), object);
        self.put("Service", reference.name(), json!({"spec": {"selector": labels}}));
        for claim in claims {
            self.put("PersistentVolumeClaim", claim, json!({"status": {"phase": "Bound"}}));
        }
    }

    /// Creates `deploy/app` with uploads, which uses `sts/db`.
    fn with_application() -> Self {
        let mut namespace = Self::default();
        namespace.workload("deploy/app", &["uploads"], "db", &json!({}));
        namespace.workload("sts/db", &["rows"], "", &json!({}));
        namespace
    }

    fn describe(
        &self,
        subject: &str,
        find: for<'w> fn(&'w World, Workload<'w>) -> Vec<Related<'w>>,
    ) -> Vec<String> {
        let subject = WorkloadRef::parse(subject).unwrap();
        let related = find(&self.0, Workload::find(&self.0, "shop", subject).unwrap());
        related.iter().map(|one| format!("{}: {}", one.workload.reference(), one.describe(subject))).collect()
    }

    fn suggestions(&self) -> Vec<String> {
        suggestion::in_namespace(&self.0, "shop").iter().map(suggestion::Suggestion::arguments).collect()
    }
}

fn in_release(release: &str) -> Value {
    json!({"metadata": {"annotations": {HELM_RELEASE: release}}})
}

fn labelled(key: &str, value: &str) -> Value {
    json!({"metadata": {"labels": {key: value}}})
}

#[test]
fn each_kind_of_evidence_is_found_and_the_strongest_comes_first() {
    let mut namespace = Namespace::with_application();
    let mut marks = in_release("shop");
    merge::apply(&mut marks, &labelled(INSTANCE, "one"));
    merge::apply(&mut marks, &labelled("stead.dev/consistency-group", "g"));
    namespace.workload("deploy/app", &["uploads"], "db", &marks);
    namespace.workload("deploy/a-cache", &[], "", &in_release("shop"));
    namespace.workload("deploy/b-mail", &[], "", &labelled(INSTANCE, "one"));
    namespace.workload("deploy/c-proxy", &[], "app", &json!({}));
    namespace.workload("deploy/thumbnails", &["uploads"], "", &json!({}));
    namespace.workload("deploy/worker", &[], "", &labelled("stead.dev/consistency-group", "g"));
    namespace.workload("sts/unrelated", &["other"], "", &in_release("blog"));
    assert_eq!(
        namespace.describe("deploy/app", of),
        [
            "deployment/thumbnails: it shares pvc/uploads with deployment/app",
            "deployment/worker: it is in the consistency group of deployment/app",
            "statefulset/db: the configuration of deployment/app names service/db",
            "deployment/a-cache: it is in Helm release shop with deployment/app",
            "deployment/b-mail: it shares the label app.kubernetes.io/instance=one with deployment/app",
            "deployment/c-proxy: the configuration of deployment/c-proxy names service/app",
        ]
    );
    assert_eq!(namespace.describe("deploy/app", databases).len(), 1);
    assert_eq!(namespace.describe("sts/db", databases), [""; 0], "a database does not write to its users");
}

#[test]
fn secrets_are_evidence_but_their_contents_are_not_revealed() {
    let uses_secret = json!({"spec": {"template": {"spec": {"containers": [{"envFrom": [{"secretRef": {"name": "s"}}]}]}}}});
    // `URL=postgres://app:swordfish@db/app`
    let url = json!({"data": {"URL": "cG9zdGdyZXM6Ly9hcHA6c3dvcmRmaXNoQGRiL2FwcA=="}});
    for (secret, expected) in [
        (url, "statefulset/db: the configuration of deployment/app names service/db"),
        (labelled(INSTANCE, "db"), "statefulset/db: deployment/app uses secret/s"),
    ] {
        let mut namespace = Namespace::default();
        namespace.workload("deploy/app", &[], "", &uses_secret);
        namespace.workload("sts/db", &["rows"], "", &json!({"metadata": {"annotations": {CONNECT: ""}}}));
        assert_eq!(namespace.describe("deploy/app", databases), [""; 0]);
        namespace.put("Secret", "s", secret);
        assert_eq!(namespace.describe("deploy/app", databases), [expected]);
    }
}

#[test]
fn archive_of_a_database_is_not_one_of_its_databases() {
    let mut namespace = Namespace::default();
    namespace.workload("sts/wal", &["archive"], "", &json!({}));
    namespace.workload("sts/db", &["rows"], "wal", &json!({}));
    assert_eq!(namespace.describe("sts/db", databases).len(), 1);
    let archive = json!({"metadata": {"annotations": {ARCHIVE: "lag=2m,statefulset=wal,storage=volumes"}}});
    namespace.workload("sts/db", &["rows"], "wal", &archive);
    assert_eq!(namespace.describe("sts/db", databases), [""; 0]);
    assert_eq!(namespace.suggestions(), [""; 0]);
}

#[test]
fn standalone_pvc_joins_no_workloads() {
    let mut namespace = Namespace::default();
    namespace.workload("deploy/films", &["library", "films"], "", &json!({}));
    namespace.workload("deploy/music", &["library"], "", &json!({}));
    assert_eq!(group::groups(&namespace.0, "shop").len(), 1);
    let standalone = json!({"metadata": {"annotations": {STANDALONE: "true"}}, "status": {"phase": "Bound"}});
    namespace.put("PersistentVolumeClaim", "library", standalone);
    let groups = group::groups(&namespace.0, "shop");
    let sizes = Vec::from_iter(groups.iter().map(|group| (group.claims.len(), group.deployments.len())));
    assert_eq!(sizes, [(1, 1), (1, 0)]);
    assert_eq!(namespace.describe("deploy/films", of), [""; 0]);
}

#[test]
fn label_is_suggested_only_for_a_database_of_one_application() {
    const LABEL: &str = "stead.dev/consistency-group";
    let mut namespace = Namespace::with_application();
    namespace.workload("deploy/proxy", &[], "app", &json!({}));
    let job = json!({"spec": {"template": {"spec": {"containers": [{"args": ["psql", "-h", "db"]}]}}}});
    namespace.put("CronJob", "report", json!({"spec": {"jobTemplate": job}}));
    let command = "label cronjob/report deployment/app statefulset/db stead.dev/consistency-group=app";
    assert_eq!(namespace.suggestions(), [command]);

    namespace.workload("sts/db", &["rows"], "", &labelled(LABEL, "g"));
    assert_eq!(
        namespace.suggestions(),
        ["label cronjob/report deployment/app stead.dev/consistency-group=g"]
    );
    for value in ["g", "separate"] {
        namespace.workload("deploy/app", &["uploads"], "db", &labelled(LABEL, value));
        assert_eq!(namespace.suggestions(), [""; 0], "{value}");
    }

    let mut shared = Namespace::with_application();
    shared.workload("deploy/blog", &[], "db", &json!({}));
    assert_eq!(shared.suggestions(), [""; 0]);
    let group = group::of_workload(&shared.0, "shop", WorkloadRef::StatefulSet("db")).unwrap();
    let found = Vec::from_iter(users(&shared.0, "shop", &group).iter().map(|(user, _)| user.to_string()));
    assert_eq!(found, ["deployment/app", "deployment/blog"]);
}
