//! A rehearsal of a disaster recovery cannot reach the outside, until it is declared the replacement.

use super::OffsiteStorage;
use super::disaster::wait_for_why;
use crate::harness::{Hosts, Stead, until};

/// The policy allows all egress, which must not lift the isolation.
const OBJECTS: &str = "
{apiVersion: v1, kind: Pod, metadata: {name: app}, spec: {terminationGracePeriodSeconds: 0,
  containers: [{name: main, image: busybox, command: [nc, -ll, -p, '8080', -e, 'true'],
    readinessProbe: {periodSeconds: 1, tcpSocket: {port: 8080}}}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: open},
  spec: {podSelector: {}, policyTypes: [Egress], egress: [{}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: host}, spec: {terminationGracePeriodSeconds: 0, hostNetwork: true,
  containers: [{name: main, image: busybox, command: [sleep, infinity]}]}}
---
{apiVersion: batch/v1, kind: CronJob, metadata: {name: invoices}, spec: {schedule: '0 0 29 2 *', jobTemplate: {
  spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: busybox}]}}}}}}
";
/// The API of the original.
const OUTSIDE: &str = "10.0.0.1 6443";

fn connects(stead: &Stead, pod: &str, address: &str) -> bool {
    stead.shell(pod, &format!("if nc -w 2 {address} -e true; then echo open; fi")) == "open\n"
}

#[test]
#[ignore = "needs root"]
fn rehearsal_has_no_egress_and_no_schedules() {
    let (offsite, hosts) = (OffsiteStorage::new(), Hosts::new(2));
    let original = hosts.up(0, &["busybox"], &[]);
    original.apply(OBJECTS);
    original.run(&offsite.backup_command("create", "--init"));
    original.run("backup schedule --cron '0 0 29 2 *'");
    original.run("backup create");
    assert!(original.expect_failure("backup confirm --rehearsal").contains("this cluster is in production"));

    let restore = offsite.backup_command("restore", "--node-name b --rehearsal");
    let (copy, _) = Stead::start_prepared_on(&hosts.share(1), &restore);
    copy.wait_for_pod_ready("app");
    copy.run("run later --image busybox -- sleep infinity");
    copy.wait_for_pod_ready("later");
    for pod in ["app", "later"] {
        assert!(!connects(&copy, pod, OUTSIDE), "{pod}");
    }
    let app = format!("{} 8080", copy.field("pod/app", ".status.podIP"));
    for inside in [&app, "kubernetes.default.svc.cluster.local 443"] {
        until("the pod connects inside the cluster", || connects(&copy, "later", inside));
    }
    wait_for_why(&copy, "pod/host", "a rehearsal cannot isolate a pod with hostNetwork");
    for schedule in ["cronjob/invoices", "backupschedule/backups -n kube-system"] {
        wait_for_why(&copy, schedule, "does not run, because this cluster is a rehearsal");
    }

    copy.run("backup confirm --replacement");
    until("the pod connects to the outside", || connects(&copy, "app", OUTSIDE));
    wait_for_why(&copy, "cronjob/invoices", "creates its next job");

    // A late answer also stops the pods that are running.
    original.wait_for_pod_ready("host");
    original.run("annotate namespace kube-system stead.dev/recovery=unconfirmed");
    let output = original.run("backup confirm --rehearsal");
    assert!(output.contains("deleted pod/host") && !output.contains("pod/app"), "{output}");
}
