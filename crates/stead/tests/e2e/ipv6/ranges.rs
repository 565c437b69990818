//! Adding IPv6 to an existing cluster, and keeping its ranges.

use std::fs;
use std::process::Stdio;

use super::hosts::{start_pod, wait_for_https, wait_for_output};
use super::pods::start_server;
use crate::addresses::shell;
use crate::harness::{Client, Hosts, Stead, older_binary, until};

const IPV4: &str = "10.43.0.0/16";
const DUAL: &str = "10.43.0.0/16,fd00:43::/112";

fn service_cidrs(stead: &Stead) -> String {
    stead.field("servicecidr/kubernetes", ".spec.cidrs[*]").replace(' ', ",")
}

fn assert_new_pod_has_ipv6(stead: &Stead, pod: &str, node: &str, prefix: &str) {
    wait_for_output(stead, &format!("get node {node} -o jsonpath={{.status.addresses[*].address}}"), ":");
    let addresses = start_pod(stead, pod, node);
    assert!(addresses.contains(&format!(" {prefix}")), "{pod}: {addresses}");
    let host = stead.field(&format!("pod/{pod}"), ".status.hostIPs[1].ip");
    wait_for_https(stead, pod, &format!("[{host}]:10250"));
}

#[test]
#[ignore = "needs root"]
fn existing_cluster_gains_ipv6_only_when_asked() {
    let hosts = Hosts::dual_stack(1);
    let mut a = hosts.start(0, &format!("stead up --service-cidr={IPV4}"), &["curl"]);
    let address = start_pod(&a, "old", "a");
    a.kill();
    a.run("up --detach --forget pod-cidr,service-cidr");
    assert_eq!(service_cidrs(&a), IPV4);
    wait_for_output(&a, "check", &format!("stead up --restart --service-cidr {IPV4},fd"));
    a.run(&format!("up --restart --service-cidr {DUAL}"));
    assert_new_pod_has_ipv6(&a, "new", "a", "fd00:43:");
    assert_eq!(a.field("pod/old", ".status.podIPs[*].ip"), address);
    assert_eq!(a.field("pod/old", ".status.containerStatuses[0].restartCount"), "0");
    let error = a.expect_failure(&format!("up --restart --service-cidr {IPV4},fd00:44::/112"));
    assert!(error.contains(&format!("start with --service-cidr {DUAL}")), "{error}");
    let pods = "10.42.0.0/16,fd00:42::/56";
    let error = a.expect_failure(&format!("up --restart --pod-cidr {pods}"));
    assert!(error.contains("stop the pods first"), "{error}");
    a.run("down");
    a.set_flag("--pod-cidr", pods);
    a.up();
    assert_eq!(service_cidrs(&a), DUAL);
    assert_new_pod_has_ipv6(&a, "last", "a", "fd00:42::");
}

#[test]
#[ignore = "needs root"]
fn nightly_interrupted_change_completes_at_the_next_start() {
    let flags = format!("--service-cidr={DUAL} --pod-cidr=10.42.0.0/16,fd00:42::/56");
    let steps: [fn(&Stead) -> bool; 2] = [
        |stead| stead.dir().join("network/service-cidr-v6").exists(),
        |stead| {
            stead.program("grep").args(["-q", "^fd000042", "/proc/net/if_inet6"]).status().unwrap().success()
        },
    ];
    for has_reached in steps {
        let hosts = Hosts::dual_stack(1);
        let mut a = hosts.start(0, &format!("stead up --service-cidr={IPV4}"), &["curl"]);
        start_pod(&a, "old", "a");
        a.kill();
        let mut up =
            a.client_command(Client::Stead, &format!("up {flags}")).stdout(Stdio::null()).spawn().unwrap();
        until("the start reaches the step", || has_reached(&a));
        up.kill().unwrap();
        up.wait().unwrap();
        a.up();
        assert_eq!(service_cidrs(&a), DUAL);
        assert_new_pod_has_ipv6(&a, "new", "a", "fd00:42::");
        assert_eq!(a.field("pod/old", ".status.containerStatuses[0].restartCount"), "0");
    }
}

#[test]
#[ignore = "needs root"]
fn nightly_one_follower_adds_ipv6_to_all_nodes() {
    let hosts = Hosts::dual_stack(4);
    let line = format!("stead up --listen=[::]:6443 --store=etcd --links=vxlan --service-cidr={IPV4}");
    let mut a = hosts.start(0, &line, &["curl"]);
    let token = a.run("node token");
    let [mut b, _c] = [1, 2].map(|host| hosts.start(host, &format!("{token} --control-plane"), &["curl"]));
    let mut d = hosts.start(3, &token, &["curl"]);
    wait_for_output(&a, "store show", "3 of 3 are healthy");
    assert!(d.expect_failure(&format!("up --restart --service-cidr={DUAL}")).contains("a flag for servers"));
    d.kill();
    b.kill();
    b.set_flag("--service-cidr", DUAL);
    b.set_flag(
        "--pod-cidr",
        &format!("{},fd00:42::/56", fs::read_to_string(b.dir().join("pod-cidr")).unwrap()),
    );
    b.up();
    a.kill();
    a.up();
    d.up();
    assert_eq!(service_cidrs(&a), DUAL);
    for node in ["a", "b", "c", "d"] {
        assert_new_pod_has_ipv6(
            &b,
            &format!("on-{node}"),
            node,
            if node == "b" { "fd00:42::" } else { "fd00:4" },
        );
    }
}

#[test]
#[ignore = "needs root"]
fn nightly_restore_keeps_the_families_of_the_backup() {
    for flags in ["", "--pod-cidr=10.42.0.0/16"] {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("password"), "secret").unwrap();
        let repository = format!("--password-file {0}/password {0}/repository", dir.path().display());
        let ranges = |stead: &Stead| [service_cidrs(stead), stead.field("nodes", ".items[*].spec.podCIDRs")];
        let hosts = Hosts::dual_stack(1);
        let a = hosts.start(0, &format!("stead up --listen=10.0.0.1:6443 {flags}"), &[]);
        a.run(&format!("backup create --init {repository}"));
        let expected = ranges(&a);
        assert_eq!(expected.each_ref().map(|ranges| ranges.contains(':')), [flags.is_empty(); 2]);
        drop(a);
        let hosts = Hosts::ipv6_only(2);
        let (b, output) =
            Stead::start_prepared_on(&hosts.share(1), &format!("backup restore {repository} --node-name b"));
        assert!(output.contains("--listen=[2001:db8::2]:6443"), "{output}");
        assert_eq!(ranges(&b), expected);
    }
}

/// See docs/backup/disaster-recovery.md#rehearsing.
#[test]
#[ignore = "needs root"]
fn nightly_copy_beside_its_original_gets_other_ranges() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("password"), "secret").unwrap();
    let repository = format!("--password-file {0}/password {0}/repository", dir.path().display());
    let hosts = Hosts::dual_stack(1);
    let mut copy = hosts.connect(0, "");
    copy.rename_dir("copy");
    let a = hosts.start(0, "stead up", &["busybox"]);
    a.apply(
        "{apiVersion: v1, kind: Service, metadata: {name: web}, \
         spec: {selector: {app: web}, ipFamilies: [IPv6], ports: [{port: 8080}]}}",
    );
    a.run(&format!("backup create --init {repository}"));
    copy.set_flag("--listen", "127.0.0.1:7443");
    copy.set_flag("--pod-cidr", "10.52.0.0/16");
    copy.set_flag("--service-cidr", "10.53.0.0/16");
    copy.prepare_and_start(&format!("backup restore {repository} --node-name copy"));
    let range = |stead: &Stead| stead.field("servicecidr/kubernetes", ".spec.cidrs[1]");
    let replaced = range(&copy);
    assert_ne!(replaced, range(&a));

    let address = a.field("svc/web", ".spec.clusterIP");
    let fetch = format!("timeout 5 busybox wget -Y off -qO- 'http://[{address}]:8080/hostname'");
    for (stead, node) in [(&a, "a"), (&copy, "copy")] {
        let pod = format!("on-{node}");
        assert!(start_server(stead, &pod, node).contains(" fd"));
        stead.run(&format!("label pod {pod} app=web"));
        wait_for_output(stead, &format!("exec {pod} -- {fetch}"), &pod);
    }
    assert_eq!(shell(&hosts[0], &fetch).trim(), "on-a");
    assert_eq!(a.run(&format!("exec on-a -- {fetch}")).trim(), "on-a");

    copy.down();
    copy.set_flag("--service-cidr", "10.54.0.0/16");
    copy.up();
    assert_eq!(range(&copy), replaced, "only the first start replaces the range");
}

#[test]
#[ignore = "needs root"]
fn nightly_advice_spares_the_bridge_of_another_instance() {
    let hosts = Hosts::dual_stack(1);
    let mut a = hosts.up(0, &[], &[]);
    let address = hosts[0].pod_cidr_v6().replace("/64", "9/64");
    shell(
        &hosts[0],
        &format!("ip link add stead-other type bridge && ip addr add {address} dev stead-other"),
    );
    let assert_advice = |stead: &Stead, cause: &str| {
        let advice = wait_for_output(stead, "why node/a", cause);
        assert!(advice.contains("another range with --pod-cidr") && !advice.contains("addr del"), "{advice}");
    };
    assert_advice(&a, "of stead-other is inside");
    a.down();
    a.up();
    assert_advice(&a, "of interface stead-other");
}

/// Outside `cargo xtask upgrade`, the server only restarts.
#[test]
#[ignore = "needs root"]
fn nightly_ranges_survive_a_downgrade() {
    let hosts = Hosts::dual_stack(1);
    let newer = hosts[0].binary();
    let mut a = hosts.start(0, "stead up", &["curl"]);
    let expected = service_cidrs(&a);
    start_pod(&a, "first", "a");
    for (binary, pod) in [(older_binary(), "second"), (newer, "third")] {
        a.down();
        hosts[0].install(&binary);
        a.up();
        start_pod(&a, pod, "a");
    }
    assert_eq!(service_cidrs(&a), expected);
    assert_new_pod_has_ipv6(&a, "last", "a", "fd");
}

/// Outside `cargo xtask upgrade`, all nodes run this release.
#[test]
#[ignore = "needs root"]
fn nightly_older_nodes_join_a_dual_stack_cluster() {
    let hosts = Hosts::dual_stack(3);
    hosts[1].install(&older_binary());
    hosts[2].install(&older_binary());
    let a = hosts.start(0, "stead up --listen=10.0.0.1:6443 --store=etcd --links=vxlan", &["curl"]);
    let token = a.run("node token");
    let _b = hosts.start(1, &format!("{token} --control-plane"), &["curl"]);
    let _c = hosts.start(2, &token, &["curl"]);
    assert_new_pod_has_ipv6(&a, "on-a", "a", "fd");
    for node in ["b", "c"] {
        start_pod(&a, node, node);
        wait_for_https(&a, node, "kubernetes.default.svc");
    }
}
