//! Lost servers and changed addresses.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::Node;
use super::pair::start_pair;
use crate::harness::runbook::run_section;
use crate::harness::{Host, Hosts, command, poll, throttle, until};

/// Starts three servers, and a StatefulSet with a volume on each of the first two.
fn start_servers(hosts: &Hosts) -> [Node; 3] {
    let a = Node(hosts.up(0, &["busybox"], &["--links=vxlan", "--store=etcd"]));
    let line = a.run("node token");
    let [b, c] = [1, 2].map(|host| Node(hosts.join(host, &line, &["busybox"], &["--control-plane"])));
    wait_until_healthy(&a);
    a.start_set("on-a", "a", true);
    a.start_set("on-b", "b", true);
    [a, b, c]
}

fn wait_until_healthy(server: &Node) {
    server.wait_for_output("store show", "3 of 3 are healthy, and one can be lost");
}

fn assert_pods_never_restarted(server: &Node) {
    server.expect_starts("on-a", 1);
    server.expect_starts("on-b", 1);
}

fn status(server: &Node) -> Value {
    serde_json::from_str(&server.run("store show -o json")).expect("JSON")
}

fn voter(name: &str, healthy: bool) -> Value {
    json!({"name": name, "healthy": healthy, "voter": true})
}

fn change_address(host: &Host, address: &str) {
    let script = format!(
        "ip -4 addr flush eth0; ip addr add {address}/24 dev eth0; ip route add default via 10.0.0.254"
    );
    let output = command::run(host.command("sh").args(["-ec", &script]));
    assert!(output.status.success(), "{output:?}");
}

fn concurrently<T: Send>(items: impl IntoIterator<Item = T>, task: impl Fn(T) + Sync) {
    std::thread::scope(|scope| {
        for item in items {
            scope.spawn(|| task(item));
        }
    });
}

#[test]
#[ignore = "needs root"]
fn survivor_is_reset_and_former_servers_rejoin_instead_of_splitting_the_cluster() {
    let hosts = Hosts::new(3);
    let [a, b, c] = &start_servers(&hosts);
    assert!(a.expect_failure("store reset --yes").contains("etcd still has a quorum"));
    let before = a.write("before");
    for (host, server) in [(1, b), (2, c)] {
        hosts[host].set_link_up(false);
        server.crash();
    }
    let error = a.wait_for_output("get pods", "quorum is lost");
    assert!(error.contains("(b, c)") && error.contains("`stead store reset --yes"), "{error}");
    let lost = status(a);
    assert!(lost["leader"].is_null() && lost["members"][1] == voter("b", false), "{lost}");
    assert!(a.expect_failure("store reset").contains("nothing was changed"));

    assert!(run_section("Quorum is lost", &[a]).contains("lose the changes"));
    assert_eq!(status(a)["members"], json!([voter("a", true)]));
    assert!(a.version("before") > before);
    a.write("after");
    // Together, these two have a quorum of the previous etcd.
    concurrently([(1, b), (2, c)], |(host, server)| {
        hosts[host].set_link_up(true);
        server.wait_for_output("store reset", "already reset on 10.0.0.1:6443");
    });
    concurrently([(b, "through-b"), (c, "through-c")], |(server, name)| {
        server.run("up --detach");
        assert_eq!(server.write(name), a.version(name));
        assert!(server.run("store snapshots").contains("replaced-"));
    });
    wait_until_healthy(a);
    assert_pods_never_restarted(c);

    // A standby server saves and restores a snapshot while the others keep their quorum.
    b.run("store snapshot");
    b.run("delete configmap after");
    run_section("Objects were deleted or changed by mistake", &[b]);
    wait_until_healthy(b);
    concurrently([a, c], |server| assert!(server.version("after") > before));
    assert_pods_never_restarted(a);
}

#[test]
#[ignore = "needs root"]
fn servers_change_their_addresses_and_are_lost_one_by_one() {
    let hosts = Hosts::new(4);
    let [a, b, c] = &start_servers(&hosts);
    let line = a.run("node token");
    let d = &Node(hosts.join(3, &line, &["busybox"], &[]));
    assert!(d.expect_failure("store reset --yes").contains("this is a worker node"));
    let join = line.trim().trim_start_matches("stead ");
    let error = d.expect_failure(&format!("{join} --control-plane --listen=10.0.0.4:6443 --no-node"));
    assert!(error.contains("--no-node applies only to the server"), "{error}");

    change_address(&hosts[2], "10.0.0.23");
    run_section("One server has a new address", &[a, b, c]);
    wait_until_healthy(a);
    c.write("moved");

    concurrently([a, b, c], Node::crash);
    concurrently(0..4, |host| change_address(&hosts[host], &format!("10.0.0.1{}", host + 1)));
    concurrently([(a, "10.0.0.11"), (b, "10.0.0.12"), (c, "10.0.0.13")], |(server, address)| {
        let error = server.expect_failure(&format!("up --detach --listen {address}:6443"));
        let expected = [&format!(" to {address}, "), "stead store reset --yes", "stead join"];
        assert!(expected.iter().all(|text| error.contains(text)), "{error}");
    });
    run_section("All servers have new addresses", &[a, b, c, d]);
    wait_until_healthy(a);
    assert_pods_never_restarted(c);
    a.start_set("on-d", "d", false);

    hosts[2].set_link_up(false);
    c.crash();
    assert_eq!(status(a)["members"][2], voter("c", false), "the failure is reported immediately");
    run_section("One server is lost", &[a]);
    hosts[2].set_link_up(true);

    // Of two servers, one is a learner, which can also be reset.
    let learner = poll(|| {
        let status = status(a);
        let is_learner = |index: &usize| {
            status["members"][index]["voter"] == false && status["members"][index]["healthy"] == true
        };
        (0..2).find(is_learner).ok_or_else(|| status.to_string())
    });
    // It was removed while it was off.
    c.purge();
    let (survivor, lost) = ([a, b][learner], [b, a][learner]);
    survivor.write("last");
    let data = survivor.dir().join("etcd/member/snap/db");
    until("the learner has the last write", || {
        std::fs::read(&data)
            .is_ok_and(|data| memchr::memmem::find(&data, b"/configmaps/default/last").is_some())
    });
    lost.crash();
    survivor.wait_for_output("get pods", "quorum is lost");
    let reset = survivor.try_run("store reset --yes");
    assert!(reset.status.success() && !String::from_utf8_lossy(&reset.stderr).contains("panic"), "{reset:?}");
    survivor.run("store show");
    survivor.run("get configmap moved last");
}

#[test]
#[ignore = "needs root"]
fn renumbered_servers_rejoin_through_the_floating_address() {
    let hosts = Hosts::new(3);
    let a = &Node(hosts.up(0, &[], &["--links=vxlan", "--store=etcd", "--api-address=10.0.0.100"]));
    let line = a.run("node token");
    let [b, c] = &[1, 2].map(|host| Node(hosts.join(host, &line, &[], &["--control-plane"])));
    wait_until_healthy(a);
    concurrently([a, b, c], Node::crash);
    concurrently(0..3, |host| change_address(&hosts[host], &format!("10.0.0.1{}", host + 1)));
    // b runs without a quorum, and c still has the rules of the killed process.
    concurrently([(a, "10.0.0.11"), (b, "10.0.0.12")], |(server, address)| {
        server.expect_failure(&format!("up --detach --listen {address}:6443"));
    });
    a.run("store reset --yes");
    assert!(a.run("node token").contains("https://10.0.0.100:6443"));
    for server in [c, b] {
        server.run(&format!("{} --control-plane --detach", line.trim().trim_start_matches("stead ")));
    }
    wait_until_healthy(a);
}

#[test]
#[ignore = "needs root"]
fn nightly_two_of_three_servers_resume_after_all_were_stopped() {
    let hosts = Hosts::new(3);
    let [a, b, c] = &start_servers(&hosts);
    concurrently([a, b, c], Node::crash);
    std::thread::scope(|scope| {
        scope.spawn(|| b.try_run("up --detach"));
        a.run("up --detach");
    });
    b.write("resumed");
    b.crash();
    b.run("up --detach");
    assert_pods_never_restarted(b);
}

#[test]
#[ignore = "needs root"]
fn nightly_voters_that_lose_their_etcd_data_copy_it_again() {
    let hosts = Hosts::new(3);
    let servers = &start_servers(&hosts);
    let before = servers[0].write("before");
    for server in servers {
        server.run("stop");
        std::fs::remove_dir_all(server.dir().join("etcd")).unwrap();
        server.run("up --detach");
        until("the member has data", || server.dir().join("etcd/member/wal").exists());
        let voters = json!(["a", "b", "c"].map(|name| voter(name, true)));
        until("all three vote", || status(server)["members"] == voters);
    }
    assert_eq!(servers[0].version("before"), before);
    assert_pods_never_restarted(&servers[0]);
}

#[test]
#[ignore = "needs root"]
fn nightly_server_that_is_killed_during_its_etcd_join_completes_it() {
    let hosts = Hosts::new(2);
    let [a, mut b] = start_pair(&hosts);
    let data = b.dir().join("etcd");
    for file in [".", "member/snap/db", "member/wal", "version.json"] {
        b.0.stop();
        std::fs::remove_dir_all(&data).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| b.try_run("up"));
            // The steps are milliseconds apart, which the backoff of `until` would skip.
            let deadline = Instant::now() + Duration::from_mins(1);
            while !data.join(file).exists() && Instant::now() < deadline {
                throttle(Duration::from_micros(200));
            }
            b.crash();
            assert!(data.join(file).exists(), "etcd has not created {file}");
        });
        // This fails if stead warns that etcd keeps exiting.
        b.0.up();
        until("both members are healthy", || {
            status(&a)["members"] == json!([voter("a", true), {"name": "b", "healthy": true, "voter": false}])
        });
    }
}
