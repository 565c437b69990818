//! A restore gives a user no data and no permissions that they do not have.

use super::{assert_fails, in_pod, stateful_set};
use crate::backups::OffsiteStorage;
use crate::harness::{Stead, until};
use crate::protection::{assert_contains, output_of};

fn revoked_access_returns_only_on_request(stead: &Stead) {
    let output = output_of(stead, "restore ns/shop --yes");
    for object in ["rolebinding/revoked", "service/public"] {
        assert_contains(&output, &format!("{object} was deleted while its workload existed"));
    }
    assert_eq!(stead.field("rolebindings -n shop", ".items[*].metadata.name"), "ann");
    assert_eq!(stead.run("get services -n shop -o name") + &stead.run("user ls -o name"), "");
    stead.run("restore db -n shop --restore-access --yes");
    assert_eq!(stead.field("service/public -n shop", ".spec.type"), "NodePort");
}

#[test]
#[ignore = "needs root"]
fn a_namespace_user_restores_only_with_their_own_permissions() {
    let (offsite, stead) = (OffsiteStorage::new(), Stead::start("restore-access", &["busybox"]));
    let create_namespace = || {
        stead.run("create namespace shop");
        stead.run("create rolebinding ann -n shop --clusterrole=admin --user=zoë");
    };
    create_namespace();
    stead.run("create rolebinding revoked -n shop --clusterrole=cluster-admin --user=zoë");
    stead.apply(
        "{apiVersion: v1, kind: Service, metadata: {name: public, namespace: shop}, \
         spec: {type: NodePort, selector: {app: db}, ports: [{port: 80}]}}",
    );
    stead.run("user add eve --role view -n shop");
    stead.apply(&stateful_set("shop", 1, "standard").to_string());
    in_pod(&stead, "db-0 -n shop", "echo old > /data/row");
    stead.run(&offsite.backup_command("create", "--init"));
    stead.run("delete rolebinding/revoked service/public -n shop");
    stead.run("user rm eve -n shop");
    in_pod(&stead, "db-0 -n shop", "echo new > /data/row");
    let restore = |flags: &str| format!("--as=zoë -n shop backup restore --yes {flags}");
    stead.run(&restore("--only sts/db"));
    assert_eq!(in_pod(&stead, "db-0 -n shop", "cat /data/row"), "old");
    revoked_access_returns_only_on_request(&stead);
    assert_fails(&stead, &restore("--only ns/shop --restore-access"), "cannot create rolebinding/revoked");
    assert_fails(
        &stead,
        &restore("--only sts/db --to-namespace default"),
        "cannot create pods in namespace default",
    );

    stead.run("label namespace shop pod-security.kubernetes.io/enforce=restricted");
    assert_fails(&stead, &restore("--rehearse sts/db"), "does not admit the pods of statefulset/db");
    stead.run("label namespace shop pod-security.kubernetes.io/enforce-");

    let apply = |user: &str, kind: &str, spec: &str| {
        let object =
            format!("{{apiVersion: stead.dev/v1, kind: {kind}, metadata: {{name: own}}, spec: {{{spec}}}}}");
        String::from_utf8_lossy(
            &stead.run_with_stdin(&format!("--as={user} -n shop apply -f -"), &object).stderr,
        )
        .into_owned()
    };
    assert!(apply("zoë", "Restore", "fromNamespace: default").contains("only in the namespace kube-system"));
    assert_eq!(
        apply(
            "zoë",
            "Restore",
            "toNamespace: default, requester: {username: admin, groups: ['system:masters']}"
        ),
        ""
    );
    stead.wait("condition=Failed", "restore/own -n shop");
    assert_eq!(stead.field("restore/own -n shop", ".spec.requester.username"), "zoë");
    stead.run("create role schedules -n shop --verb=get,create,patch --resource=backupschedules");
    stead.run("create rolebinding bob -n shop --role=schedules --user=bob");
    assert!(
        apply("bob", "BackupSchedule", "schedule: '@daily', rehearsal: {statefulSet: db}")
            .contains("pods/exec")
    );

    stead.run("--as=zoë -n shop backup schedule --cron '@every 5s' --rehearse sts/db --rehearse-command 'cat /data/row'");
    until("a scheduled rehearsal has run", || {
        stead.field("restores -n shop", ".items[*].status.output").contains("old")
    });

    stead.run("delete namespace shop");
    create_namespace();
    assert_fails(&stead, &restore("--only sts/db"), "no complete backup contains sts/db of namespace shop");
}
