//! Two servers, a and b, and the witness c.

use std::fs;

use store::{Endpoint, EtcdOptions, Members, TlsFiles};

use super::Node;
use super::pair::{start_pair, start_pair_with};
use crate::harness::runbook::run_section;
use crate::harness::{Hosts, poll, until};

const HEALTHY: &str = "c (witness): 3 of 3 are healthy, and one can be lost";
pub(super) const FENCING: &str = "--fence-after=20s";

pub(super) fn join_witness(hosts: &Hosts, server: &Node, flags: &[&str]) -> Node {
    let witness = Node(hosts.join(2, &server.run("node token"), &[], &[&["--witness"], flags].concat()));
    server.wait_for_output("store show", HEALTHY);
    witness
}

/// Returns the arguments of the command that `node token` prints.
fn join_line(server: &Node, flags: &str) -> String {
    server.run(&format!("node token {flags}")).trim().trim_start_matches("stead ").to_owned()
}

/// Searches all files of the witness, including etcd's, for the server's keys and for a Secret.
fn assert_has_no_keys(witness: &Node, server: &Node) {
    let contains = |text: &str| {
        let grep = witness.program("grep").args(["-rqF", "--", text]).arg(witness.dir()).status();
        grep.expect("grep runs").success()
    };
    // The value is `c2VjcmV0LXZhbHVl` in base64.
    server.run("create secret generic probe --from-literal=key=secret-value");
    until("the witness has stored the Secret", || contains("/secrets/default/probe"));
    assert!(!contains("c2VjcmV0LXZhbHVl") && !contains("secret-value"));
    let read = |file: &str| fs::read_to_string(server.dir().join(file)).expect("a key");
    for file in ["pki/ca.key", "pki/sa.key", "pki/front-proxy-ca.key", "pki/etcd/ca.key"] {
        assert!(!contains(read(file).lines().nth(2).expect("a line of PEM")), "{file}");
    }
    assert!(!contains(read("encryption-keys").split_whitespace().last().expect("a key")));
}

/// Makes the witness etcd's leader, and waits until a server is again.
fn assert_declines_leadership(hosts: &Hosts, server: &Node) {
    let file = |name: &str| Some(server.dir().join("pki/etcd").join(name));
    let endpoints =
        [0, 1].map(|host| Endpoint::Tcp { host: hosts[host].address(), port: 2379, is_secure: true });
    let options = EtcdOptions {
        endpoints: endpoints.to_vec().into(),
        tls: TlsFiles { ca: file("ca.crt"), certificate: file("member.crt"), key: file("member.key") },
        prefix: "/stead".to_owned(),
        holder: String::new(),
        location: String::new(),
    };
    let host = hosts.share(0);
    let transfer = std::thread::spawn(move || {
        host.enter_network();
        let _ = tls::provider().install_default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let members = runtime.block_on(async { Members::new(&options) }).expect("a client");
        let list = poll(|| runtime.block_on(members.list()).map_err(|error| error.to_string()));
        let id = list.iter().find(|member| member.name == "c").expect("the witness").id;
        until("the witness leads", || {
            endpoints.iter().any(|from| runtime.block_on(members.move_leader(from, id)).is_ok())
        });
        until("a server leads", || {
            endpoints.iter().any(|endpoint| runtime.block_on(members.is_leader(endpoint)))
        });
    });
    transfer.join().expect("the leadership returns");
}

pub(super) fn wait_for_fencing(server: &Node, policy: &str) {
    for node in ["a", "b"] {
        server.wait_for_output(&format!("get lease {node} -n kube-node-lease -o yaml"), policy);
    }
}

#[test]
#[ignore = "needs root"]
fn witness_votes_without_pods_keys_or_leadership() {
    let hosts = Hosts::new(3);
    let a = Node(hosts.up(0, &[], &["--store=etcd"]));
    let b = Node(hosts.join(1, &a.run("node token"), &[], &["--control-plane"]));
    let c = join_witness(&hosts, &a, &[]);
    assert_has_no_keys(&c, &a);
    a.apply(
        "{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: all}, spec: {selector: {matchLabels: {app: all}}, \
         template: {metadata: {labels: {app: all}}, spec: {tolerations: [{operator: Exists}], \
         containers: [{name: main, image: none, imagePullPolicy: Never}]}}}}",
    );
    a.wait("jsonpath={.status.desiredNumberScheduled}=2", "daemonset/all");
    a.apply(
        "{apiVersion: v1, kind: Pod, metadata: {name: bound}, spec: {nodeName: c, \
         containers: [{name: main, image: none, imagePullPolicy: Never}]}}",
    );
    a.wait("jsonpath={.status.reason}=OutOfpods", "pod/bound");
    c.expect_refusal("takeover a --yes", "this is a witness");
    c.expect_refusal("down --purge --yes", "this node is the witness");
    c.expect_refusal(&format!("{} --control-plane", join_line(&a, "")), "this machine is the witness");
    b.expect_refusal(&format!("{} --witness", join_line(&a, "")), "this machine is a server");
    b.expect_refusal("store move https://10.0.0.1:1", "stead node remove c");
    assert_declines_leadership(&hosts, &a);
}

/// Checks that the machine d cannot become a second witness, with a token or as a worker.
fn assert_rejects_others(hosts: &Hosts, server: &Node) {
    let d = hosts.connect(3, "");
    fs::remove_dir_all(d.dir()).expect("removed");
    for (flags, expected) in [("--worker", "only for worker nodes"), ("", "already has the witness c")] {
        let error = d.expect_failure(&format!("{} --witness", join_line(server, flags)));
        assert!(error.contains(expected), "{error}");
    }
    let mut worker = Node(hosts.join(3, &server.run("node token --worker"), &[], &[]));
    assert_eq!(server.field("node/d", ".status.allocatable.pods"), "250");
    let (host, kubeconfig) = (hosts.share(3), worker.kubeconfig());
    let requests = std::thread::spawn(move || {
        host.enter_network();
        let _ = tls::provider().install_default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let client = runtime.block_on(cli::client(&kubeconfig)).expect("a client");
        for body in ["c", "d"].map(|name| serde_json::json!({"name": name})) {
            let sent =
                informers::send_json(&client, "POST".parse().expect("a method"), "/servers/witness", &body);
            let error = runtime.block_on(sent).expect_err("a refusal").to_string();
            assert!(error.contains("it has not joined with --witness"), "{error}");
        }
    });
    requests.join().expect("both are refused");
    worker.0.stop();
    worker.expect_refusal(&format!("{} --witness", join_line(server, "")), "must have no keys or volumes");
}

#[test]
#[ignore = "needs root"]
fn nightly_witness_follows_restores_and_takeovers_and_can_be_removed() {
    let hosts = Hosts::new(4);
    let [mut a, b] = start_pair(&hosts);
    let mut c = join_witness(&hosts, &a, &[]);
    assert_rejects_others(&hosts, &a);
    a.run("secrets rotate-key");
    a.run("store snapshot");
    a.run("store restore --yes");
    b.wait_for_output("store show", HEALTHY);

    a.power_off(&hosts, 0);
    c.power_off(&hosts, 2);
    b.expect_refusal("takeover a --yes", "stead takeover a c");
    assert!(b.run("takeover a c --yes").contains("stays on node a: it has no standby copy"));
    c.power_on(&hosts, 2);
    a.power_on(&hosts, 0);
    b.wait_for_output("store show", HEALTHY);
    assert_has_no_keys(&c, &b);

    // While a server is down, the quorum still needs a removed witness.
    a.power_off(&hosts, 0);
    b.write("without-a");
    run_section("The witness is lost", &[&b]);
    until("the witness has noticed its removal", || {
        fs::read_to_string(c.dir().with_extension("log"))
            .is_ok_and(|log| log.contains("this witness was removed"))
    });
    b.write("after-removal");
    a.power_on(&hosts, 0);
    c.0.wait_for_exit();
    assert!(!c.dir().join("witness-member").exists());
    b.wait_for_output("store show", "2 of 2 are healthy");
    c.0.up();
    b.wait_for_output("store show", HEALTHY);
}

#[test]
#[ignore = "needs root"]
fn nightly_standby_copy_fails_over_when_any_machine_is_lost() {
    let hosts = Hosts::new(3);
    let [mut a, mut b] = start_pair_with(&hosts, &["busybox"], &[FENCING, "--alert-delay=1s"]);
    let mut c = join_witness(&hosts, &a, &[]);
    a.protect_db();
    a.run("annotate sts db stead.dev/when-node-lost=promote");

    c.power_off(&hosts, 2);
    a.wait_for_output("why node/c", "it is the witness, so the loss of a server now needs a manual takeover");
    a.wait_for_output("get alerts -A -o yaml", "node/c is lost");
    a.write("without-witness");
    hosts[2].set_link_up(true);
    // The systemd unit passes no flags.
    assert!(c.run("up --detach").contains("the witness of"));
    // Fencing needs the witness's confirmation, which must use the new CA.
    a.run("certificate rotate --ca --yes");
    assert_has_no_keys(&c, &a);
    a.wait_for_output("store show", HEALTHY);
    wait_for_fencing(&a, "20 a b c");
    a.wait_for_standby("b");

    // A disconnected server must stop its pod by itself.
    hosts[0].set_link_up(false);
    b.wait_for_output("get pod db-0 -o jsonpath=on-{.spec.nodeName}", "on-b");
    b.expect_starts("db", 3);
    hosts[0].set_link_up(true);
    assert_eq!(a.superseded_starts(), 2);
    b.wait_for_output("store show", HEALTHY);
    wait_for_fencing(&b, "20 a b c");
    b.wait_for_standby("a");

    b.power_off(&hosts, 1);
    a.wait_for_output("get pod db-0 -o jsonpath=on-{.spec.nodeName}", "on-a");
    a.expect_starts("db", 4);
    // One server and the witness recover from a power failure.
    a.power_off(&hosts, 0);
    c.crash();
    std::thread::scope(|scope| {
        scope.spawn(|| c.run("up --detach"));
        a.power_on(&hosts, 0);
    });
    a.expect_starts("db", 5);
    b.power_on(&hosts, 1);
    assert_eq!(b.superseded_starts(), 3);
    b.wait_for_output("store show", HEALTHY);
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_postgres_with_two_replicas_keeps_every_commit_when_either_server_is_lost() {
    let hosts = Hosts::new(3);
    let mut servers = start_pair_with(&hosts, &["busybox", "timescaledb-ha"], &[]);
    let _witness = join_witness(&hosts, &servers[0], &[]);
    servers[0].run("new postgres shop --replicas 2 --apply");
    servers[0].run("connect shop -- -c 'create table rows (n int primary key)'");
    let sql = |server: &Node, pod: &str, query: &str, expected: &str| {
        server.wait_for_output(
            &format!("exec {pod} -c postgres -- psql -U postgres -d app -Atc '{query}'"),
            expected,
        );
    };
    for round in 1..=2 {
        let primary = servers[0].field("configmap/shop-leader", ".metadata.annotations.leader");
        let replica = if primary == "shop-0" { "shop-1" } else { "shop-0" };
        let lost = usize::from(servers[0].field(&format!("pod/{primary}"), ".spec.nodeName") == "b");
        servers[0].wait_for_output(
            "get configmap shop-sync -o jsonpath={.metadata.annotations.sync_standby}",
            replica,
        );
        servers[0].run(&format!("connect shop -- -c 'insert into rows values ({round})'"));

        servers[lost].power_off(&hosts, lost);
        let survivor = &servers[1 - lost];
        sql(survivor, replica, "select $$replica=$$ || pg_is_in_recovery()", "replica=false");
        survivor.wait_for_output(
            &format!("connect shop -- -c 'insert into rows values (-{round})'"),
            "duplicate key",
        );
        servers[lost].power_on(&hosts, lost);
        let query = "select $$rows=$$ || count(*) from rows where pg_is_in_recovery()";
        sql(&servers[lost], &primary, query, &format!("rows={}", 2 * round));
        servers[lost].wait_for_output("store show", HEALTHY);
    }
}
