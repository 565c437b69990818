//! Tests the hazards of a move, the plan of an undo, and the isolation of a copy.

use serde_json::{Value, json};
use stead_api::change::Hazard;

use crate::claims::{Claim, claims};
use crate::hazards::{self, Side};
use crate::isolation::Isolation;
use crate::outdated::{Outdated, Saved};
use crate::state::{ANNOTATION, Phase, State};
use crate::undo::{self, UndoPlan};

const DATA: [&str; 2] = ["data-db-0", "data-db-1"];

fn mounts(claim: &str, is_read_only: bool) -> Value {
    json!({"containers": [{"name": "db", "image": "postgres:16",
            "volumeMounts": [{"name": "shared", "mountPath": "/shared", "readOnly": is_read_only}]}],
        "volumes": [{"name": "shared", "persistentVolumeClaim": {"claimName": claim}}]})
}

/// Returns the site `a` or `b` of a move of two replicas, which also read the PVC `photos`.
fn side(id: &str, phase: Option<Phase>, replicas: i64) -> Side {
    let mut set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": "db", "namespace": "shop", "uid": id},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "db"}},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}], "template": {"spec": mounts("photos", true)}}});
    if let Some(phase) = phase {
        let state = State { phase, other_id: other(id), replicas: 2, ..State::default() };
        set["metadata"]["annotations"][ANNOTATION] = state.to_string().into();
    }
    let claim = |name| json!({"metadata": {"name": name}, "status": {"phase": "Bound"}});
    let claims = [DATA[0], DATA[1], "photos"].map(claim).into();
    Side { place: id.to_owned(), id: id.to_owned(), set: Some(set), claims, ..Side::default() }
}

fn other(id: &str) -> String {
    if id == "a" { "b" } else { "a" }.to_owned()
}

fn set_of(side: &mut Side) -> &mut Value {
    side.set.as_mut().unwrap()
}

fn mark(side: &mut Side, ordinal: usize, saved: Option<Saved>) {
    let mark = Outdated { outdated_copy_of: other(&side.id), saved };
    side.claims[ordinal]["metadata"]["annotations"][ANNOTATION] = mark.to_string().into();
}

fn claims_of(side: &Side) -> Vec<Claim> {
    claims(side.set.as_ref().unwrap(), 2, &side.claims).unwrap()
}

fn plan_undo(source: &Side, destination: &Side, keeps_source_data: bool) -> UndoPlan {
    undo::plan(source, destination, &claims_of(source), keeps_source_data)
}

fn returning(plan: &UndoPlan) -> Vec<&str> {
    plan.returning.iter().map(|claim| &*claim.name).collect()
}

fn reasons<'h>(hazards: impl IntoIterator<Item = &'h Hazard>) -> Vec<&'h str> {
    hazards.into_iter().map(|hazard| &*hazard.reason).collect()
}

#[test]
fn undo_returns_the_volumes_that_the_destination_may_have_written() {
    let running = side("b", Some(Phase::Arrived), 2);
    let plan = plan_undo(&side("a", Some(Phase::Moved), 0), &running, false);
    assert_eq!(returning(&plan), DATA);
    assert_eq!(plan.change.hazards, []);
    assert!(returning(&plan_undo(&side("a", Some(Phase::Moved), 0), &running, true)).is_empty());

    let deleted = Side { set: None, ..side("b", None, 0) };
    assert_eq!(returning(&plan_undo(&side("a", Some(Phase::Moved), 0), &deleted, false)), DATA);
    let mut receiving = side("b", Some(Phase::Receiving), 0);
    assert!(returning(&plan_undo(&side("a", Some(Phase::Stopped), 0), &receiving, false)).is_empty());

    assert_eq!(returning(&plan_undo(&side("a", Some(Phase::Leaving), 1), &receiving, false)), [DATA[1]]);
    mark(&mut receiving, 0, None);
    let plan = plan_undo(&side("a", Some(Phase::Leaving), 0), &receiving, false);
    assert_eq!(returning(&plan), [DATA[1]], "db-0 is in transit");
}

#[test]
fn undo_returns_a_shared_block_volume() {
    let (mut source, mut destination) =
        (side("a", Some(Phase::Moved), 0), side("b", Some(Phase::Arrived), 2));
    for site in [&mut source, &mut destination] {
        let container = &mut set_of(site)["spec"]["template"]["spec"]["containers"][0];
        container["volumeMounts"] = json!([]);
        container["volumeDevices"] = json!([{"name": "shared", "devicePath": "/dev/shared"}]);
    }
    assert!(returning(&plan_undo(&source, &destination, false)).contains(&"photos"));
}

#[test]
fn source_never_starts_on_partly_overwritten_data() {
    let (mut source, destination) = (side("a", Some(Phase::Moved), 0), side("b", Some(Phase::Receiving), 0));
    let saved = Saved::Snapshot("before".to_owned());
    mark(&mut source, 0, Some(saved.clone()));
    let plan = plan_undo(&source, &destination, true);
    assert_eq!(plan.reverting, [(claims_of(&source).remove(0), saved)]);
    let emptied = Side { set: None, claims: Vec::new(), ..side("b", None, 0) };
    assert_eq!(plan_undo(&source, &emptied, false).reverting, plan.reverting);
    assert_eq!(plan_undo(&source, &destination, false).reverting, []);

    mark(&mut source, 1, None);
    assert_eq!(reasons(&plan_undo(&source, &destination, true).change.hazards), ["PartlyOverwritten"]);
}

#[test]
fn undo_stops_if_the_result_would_mix_or_discard_data() {
    let (mut source, mut destination) =
        (side("a", Some(Phase::Moved), 0), side("b", Some(Phase::Arrived), 2));
    source.pods.push(json!({"metadata": {"name": "import"}, "spec": mounts(DATA[0], false)}));
    destination.claims[1]["status"]["phase"] = "Pending".into();
    let plan = plan_undo(&source, &destination, false);
    assert_eq!(reasons(&plan.change.hazards), [hazards::OTHER_WRITES, "MissingData"]);
    assert_eq!(plan_undo(&source, &destination, true).change.hazards, []);

    let (restarted, stopped) = (side("a", Some(Phase::Moved), 1), side("b", Some(Phase::Arrived), 0));
    let plan = plan_undo(&restarted, &stopped, false);
    assert_eq!((reasons(&plan.change.hazards), returning(&plan)), (vec!["Diverged"], vec![]));
}

#[test]
fn undo_of_a_scaled_or_upgraded_set_is_a_move_back() {
    let source = side("a", Some(Phase::Moved), 0);
    for (replicas, image, expected) in [
        (2, "registry.example/postgres:16", false),
        (0, "postgres:16", false),
        (3, "postgres:16", true),
        (2, "postgres:17", true),
    ] {
        let mut destination = side("b", Some(Phase::Arrived), replicas);
        set_of(&mut destination)["spec"]["template"]["spec"]["containers"][0]["image"] = image.into();
        assert_eq!(undo::needs_reversal(&source, &destination), expected, "{replicas} {image}");
    }
    let (mut receiving, stopped) = (side("a", Some(Phase::Receiving), 0), side("b", Some(Phase::Stopped), 0));
    assert!(!undo::needs_reversal(&receiving, &stopped), "an ordinary move is not resumed by --undo");
    let state =
        State { phase: Phase::Receiving, other_id: other("a"), is_reversal: true, ..State::default() };
    set_of(&mut receiving)["metadata"]["annotations"][ANNOTATION] = state.to_string().into();
    assert!(undo::needs_reversal(&receiving, &stopped));
}

#[test]
fn move_overwrites_only_outdated_copies_and_its_former_source() {
    let source = side("a", None, 2);
    let check = |destination: &Side| hazards::of_overwriting(&source, destination, &claims_of(&source));
    let mut undone = side("b", Some(Phase::Receiving), 0);
    mark(&mut undone, 0, None);
    assert_eq!(
        check(&undone)[0].message,
        "the move would overwrite writes that the source lacks, in pvc/data-db-1 in b"
    );
    assert_eq!(reasons(&check(&Side { set: None, ..side("b", None, 0) })), [hazards::OTHER_WRITES]);
    mark(&mut undone, 1, None);
    assert_eq!(check(&undone), []);

    let mut former = side("b", Some(Phase::Moved), 0);
    former.pods.push(json!({"metadata": {"name": "gallery"}, "spec": mounts("photos", true)}));
    assert_eq!(check(&former), []);
    former.pods.push(json!({"metadata": {"name": "upload"}, "spec": mounts("photos", false)}));
    assert!(check(&former)[0].message.starts_with("pod/upload in b writes to pvc/photos"));
}

#[test]
fn unknown_gitops_tool_is_a_hazard_unless_its_labels_were_only_copied() {
    let (mut moved, mut original) = (side("b", Some(Phase::Arrived), 2), side("a", Some(Phase::Moved), 0));
    assert_eq!(hazards::of_restart(&moved, &original), None);
    set_of(&mut moved)["metadata"]["labels"] =
        json!({"kustomize.toolkit.fluxcd.io/name": "shop", "kustomize.toolkit.fluxcd.io/namespace": "flux"});
    assert_eq!(reasons(&hazards::of_restart(&moved, &original)), [hazards::UNKNOWN_MANAGER]);
    original.managers.add(json!({"items": [{"apiVersion": "kustomize.toolkit.fluxcd.io/v1",
        "kind": "Kustomization", "metadata": {"name": "shop", "namespace": "flux"}, "spec": {"suspend": true}}]}));
    assert_eq!(hazards::of_restart(&moved, &original), None);
}

#[test]
fn data_and_objects_that_would_stay_behind_are_hazards() {
    let mut source = side("a", None, 2);
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": mounts("photos", false),
        "metadata": {"name": "db-0", "namespace": "shop", "ownerReferences":
            [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "a", "controller": true}]}});
    source.pods = vec![pod.clone()];
    assert_eq!(hazards::of_unmoved_data(&source), None);
    pod["spec"]["volumes"][0] = json!({"name": "shared", "hostPath": {"path": "/srv/db"}});
    source.pods = vec![pod];
    assert!(hazards::of_unmoved_data(&source).unwrap().message.contains("/shared (hostPath /srv/db)"));

    let set = set_of(&mut source);
    assert_eq!(hazards::of_unreadable(set, "a", &["roles", "rolebindings"]), None);
    assert!(hazards::of_unreadable(set, "a", &["secrets"]).is_some());
    set["spec"]["template"]["spec"]["serviceAccountName"] = "patroni".into();
    assert!(hazards::of_unreadable(set, "a", &["roles"]).is_some());
}

#[test]
fn another_object_with_the_same_name_is_a_hazard_unless_it_belongs_to_its_cluster() {
    let secret = |kind: &str, data: Value| json!({"kind": "Secret", "metadata": {"name": "db"}, "type": kind, "data": data});
    let service = |app: &str| json!({"kind": "Service", "metadata": {"name": "db"}, "spec": {"selector": {"app": app}}});
    for (object, existing, is_hazard) in [
        (secret("Opaque", json!({"a": "1"})), secret("Opaque", json!({"a": "2"})), true),
        (secret("Opaque", json!({"a": "1"})), secret("Opaque", json!({"a": "1", "b": "2"})), false),
        (
            secret("kubernetes.io/tls", json!({"a": "1"})),
            secret("kubernetes.io/tls", json!({"a": "2"})),
            false,
        ),
        (service("db"), service("other"), true),
        (service("db"), service("db"), false),
    ] {
        assert_eq!(hazards::of_existing(&object, &existing, "b").is_some(), is_hazard, "{existing}");
    }
}

#[test]
fn copy_gets_no_external_traffic_no_preemption_and_no_archive() {
    let isolation = Isolation { is_enabled: false, is_stead: true };
    let service = isolation
        .adapt(json!({"kind": "Service", "spec": {"type": "LoadBalancer", "externalIPs": ["192.0.2.1"]}}));
    assert_eq!(service["spec"], json!({"type": "NodePort"}));
    let archive = isolation
        .adapt(json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"stead-recovered-from": ""}}));
    assert_eq!(archive["data"]["stead-recovered-from"], "a copy");
    let set = isolation.adapt(side("a", None, 2).set.unwrap());
    assert_eq!(
        set["spec"]["template"]["metadata"]["annotations"]["stead.dev/pod-priority"],
        "non-preempting"
    );
}

#[test]
fn copy_in_an_existing_namespace_reaches_only_itself_and_the_api() {
    let mut set = side("a", None, 2).set.unwrap();
    let api = json!({"metadata": {"name": "kubernetes", "namespace": "default"}, "addressType": "IPv4",
        "endpoints": [{"addresses": ["192.0.2.1"]}], "ports": [{"port": 6443}]});
    let stead = Isolation { is_enabled: true, is_stead: true };
    let own = json!({"matchLabels": {"app": "db"}});
    let policy = stead.policy(&set, "shop", false, api);
    assert_eq!(policy["spec"]["podSelector"], own);
    let to_api = json!({"to": [{"ipBlock": {"cidr": "192.0.2.1/32"}}], "ports": [{"port": 6443}]});
    assert_eq!(policy["spec"]["egress"], json!([{"to": [{"podSelector": own}]}, to_api]));
    assert_eq!(stead.hazards(&set, "b"), []);

    let kubernetes = Isolation { is_enabled: true, is_stead: false };
    assert_eq!(
        kubernetes.policy(&set, "shop", true, Value::Null)["spec"]["egress"][1]["ports"][0]["port"],
        53
    );
    let copied = kubernetes.adapt(json!({"kind": "NetworkPolicy", "spec": {"egress": [{}]}}));
    assert_eq!(copied["spec"], json!({}));
    set["spec"]["template"]["spec"]["hostNetwork"] = true.into();
    assert_eq!(reasons(&kubernetes.hazards(&set, "b")), ["HostAccess", "UnenforcedPolicy"]);
    assert_eq!(Isolation::default().hazards(&set, "b"), []);
}
