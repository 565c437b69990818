//! Who may connect to whom, in real network namespaces.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use network::{
    Config, Frontend, Gate, NamedPort, Network, Pass, Peer, PodRef, PodRules, Policy, Port, Protocol,
    ServiceRule,
};

mod common;
mod large_policies;
use common::{Namespace, ask, config, ip, on_a_host};

const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 43, 0, 10);
const TCP_80: Port = Port::Range { protocol: Protocol::Tcp, first: 80, last: 80 };

fn open(dir: &Path) -> Arc<Network> {
    // Something must lead to service addresses before they are rewritten, as a default route does.
    if !ip("route show").contains("default") {
        ip("link add lan0 type veth peer name lan1");
        ip("link set lan1 up");
        ip("addr add 198.51.100.1/24 dev lan0");
        ip("link set lan0 up");
        ip("route add default via 198.51.100.2");
    }
    let service_cidr = Some("10.43.0.0/24".parse().unwrap());
    Network::open(&Config { service_cidr, ..config(dir, "10.42.0.0/24") }).unwrap()
}

/// A pod that says its name on ports 80 and 81.
async fn pod(network: &Arc<Network>, name: &str) -> (Namespace, Ipv4Addr) {
    let namespace = Namespace::new();
    let pod = PodRef { uid: name.into(), namespace: "default".into(), name: name.into() };
    let ip = network.attach(pod, namespace.tid).await.unwrap().ip;
    namespace.serve(80, Some(name.into()));
    namespace.serve(81, Some(name.into()));
    (namespace, ip)
}

fn gate(passes: &[(Peer, Port)]) -> Option<Arc<Gate>> {
    let pass = |(peer, port): &(Peer, Port)| Pass { peers: vec![peer.clone()], ports: vec![port.clone()] };
    gate_of(&passes.iter().map(pass).collect::<Vec<_>>())
}

fn gate_of(passes: &[Pass]) -> Option<Arc<Gate>> {
    Some(Arc::new(Gate::new(vec![Arc::new(Policy::new("default/test", passes))])))
}

fn clients() -> Peer {
    Peer::Group("pods with role=client of namespace default".into())
}

fn client() -> PodRules {
    let Peer::Group(group) = clients() else { unreachable!() };
    PodRules { groups: [group].into(), ..PodRules::default() }
}

async fn say(network: &Arc<Network>, rules: &[(&str, PodRules)]) {
    let rules = rules.iter().map(|(uid, rules)| ((*uid).to_owned(), Some(rules.clone())));
    network.change_policies(rules.collect()).await.unwrap();
}

/// Runs `nft` in the calling thread's namespace; answers with what it printed.
fn nft(args: &[&str]) -> String {
    let output = std::process::Command::new("nft").args(args).output().expect("tests need nftables");
    assert!(output.status.success(), "nft {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn is_refused(answer: std::io::Result<String>) {
    assert_eq!(answer.unwrap_err().kind(), ErrorKind::HostUnreachable);
}

#[test]
fn a_pod_is_reached_by_those_that_it_lets_in_and_by_its_node() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (_db, db_ip) = pod(&network, "db").await;
        let (web, web_ip) = pod(&network, "web").await;
        let (other, _) = pod(&network, "other").await;
        let closed = PodRules { ingress: gate(&[(clients(), TCP_80)]), ..PodRules::default() };
        say(&network, &[("db", closed), ("web", client())]).await;
        assert_eq!(web.ask(db_ip, 80).unwrap(), "db");
        is_refused(web.ask(db_ip, 81));
        is_refused(other.ask(db_ip, 80));
        assert_eq!(ask(db_ip, 81).unwrap(), "db", "probes always arrive");
        assert_eq!(other.ask(web_ip, 80).unwrap(), "web", "nothing is said of this one");

        // Who is no client any more is kept out, and who is no longer closed is open to all.
        say(&network, &[("web", PodRules::default())]).await;
        is_refused(web.ask(db_ip, 80));
        say(&network, &[("db", PodRules::default())]).await;
        assert_eq!(other.ask(db_ip, 81).unwrap(), "db");
        assert!(!nft(&["list", "tables"]).contains("policies"), "who has no rules pays for none");
    });
}

#[test]
fn a_connection_needs_leave_at_both_ends_and_its_answers_need_none() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (a, a_ip) = pod(&network, "a").await;
        let (b, b_ip) = pod(&network, "b").await;
        let mute = PodRules { egress: gate(&[]), ..client() };
        let closed = PodRules { ingress: gate(&[(clients(), Port::Any)]), ..PodRules::default() };
        say(&network, &[("a", mute), ("b", closed)]).await;
        is_refused(a.ask(b_ip, 80));
        assert_eq!(b.ask(a_ip, 80).unwrap(), "a", "it may answer");
        say(&network, &[("a", PodRules { egress: gate(&[(Peer::Anybody, TCP_80)]), ..client() })]).await;
        assert_eq!(a.ask(b_ip, 80).unwrap(), "b");
        is_refused(a.ask(b_ip, 81));
    });
}

#[test]
fn addresses_names_of_ports_and_ranges_are_told_apart() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (_b, b_ip) = pod(&network, "b").await;
        let range = |range, except: &[(Ipv4Addr, u8)]| Peer::Range { range, except: except.to_vec() };
        let (all, pods) = ((Ipv4Addr::UNSPECIFIED, 0), (Ipv4Addr::new(10, 42, 0, 0), 24));
        let ports = |protocol, first, last| Port::Range { protocol, first, last };
        let named = |protocol| Port::Named { protocol, name: "web".into() };
        let web = NamedPort { name: "web".into(), protocol: Protocol::Tcp, number: 81 };
        let own = PodRules { ports: [web].into(), ..PodRules::default() };
        let cases = [
            (range(all, &[]), Port::Any, [true, true]),
            (range(pods, &[]), TCP_80, [true, false]),
            (range(pods, &[(b_ip, 32)]), Port::Any, [false, false]),
            (range(all, &[pods]), Port::Any, [false, false]),
            (range((b_ip, 32), &[]), ports(Protocol::Tcp, 81, 90), [false, true]),
            (Peer::Anybody, ports(Protocol::Tcp, 0, u16::MAX), [true, true]),
            (Peer::Anybody, ports(Protocol::Udp, 0, u16::MAX), [false, false]),
            (Peer::Anybody, ports(Protocol::Sctp, 80, 81), [false, false]),
            (Peer::Anybody, named(Protocol::Tcp), [false, true]),
            (Peer::Anybody, named(Protocol::Udp), [false, false]),
        ];
        say(&network, &[("b", own)]).await;
        for (index, (peer, port, expected)) in cases.into_iter().enumerate() {
            let case = format!("{peer:?} {port:?}");
            let rules = PodRules { egress: gate(&[(peer, port)]), ..PodRules::default() };
            // The kernel soon tires of telling one address that it is refused.
            let client = format!("client-{index}");
            say(&network, &[(&client, rules)]).await;
            let (client, _) = pod(&network, &client).await;
            assert_eq!([80, 81].map(|port| client.ask(b_ip, port).is_ok()), expected, "{case}");
        }
    });
}

#[test]
fn what_has_no_connections_is_judged_too() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (a, _) = pod(&network, "a").await;
        let (b, b_ip) = pod(&network, "b").await;
        let dns = Port::Range { protocol: Protocol::Udp, first: 53, last: 53 };
        say(&network, &[("a", PodRules { egress: gate(&[(Peer::Anybody, dns)]), ..PodRules::default() })])
            .await;
        let heard = b.run(|| [53, 54].map(|port| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap()));
        let sent = a.run(move || {
            [54, 53].map(|port| {
                let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
                socket.connect((b_ip, port)).unwrap();
                socket.send(b"?").unwrap();
                socket
            })
        });
        heard[0].recv(&mut [0]).unwrap();
        assert_eq!(sent[0].recv(&mut [0]).unwrap_err().kind(), ErrorKind::HostUnreachable);
        heard[1].set_nonblocking(true).unwrap();
        assert_eq!(heard[1].recv(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    });
}

#[test]
fn behind_a_service_the_pods_themselves_are_judged_and_a_pod_reaches_itself() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (db, db_ip) = pod(&network, "db").await;
        let (web, _) = pod(&network, "web").await;
        let (other, _) = pod(&network, "other").await;
        let frontends = [(Some(SERVICE), 5432), (None, 30080)];
        let service = |(address, port)| ServiceRule {
            at: Frontend { address, port, protocol: Protocol::Tcp },
            endpoints: vec![(db_ip, 80)],
            drops_when_empty: false,
            affinity: None,
            sources: Vec::new(),
            pods_only: false,
        };
        network.set_services(frontends.map(service).into()).await.unwrap();
        let closed =
            PodRules { ingress: gate(&[(clients(), TCP_80)]), egress: gate(&[]), ..PodRules::default() };
        say(&network, &[("db", closed), ("web", client())]).await;
        for (address, port) in [(SERVICE, 5432), (network.gateway(), 30080)] {
            assert_eq!(web.ask(address, port).unwrap(), "db");
            assert_eq!(db.ask(address, port).unwrap(), "db", "itself");
            is_refused(other.ask(address, port));
            assert_eq!(ask(address, port).unwrap(), "db", "the node");
        }
    });
}

#[test]
fn a_pod_s_rules_are_there_before_its_first_packet() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (server, server_ip) = pod(&network, "server").await;
        let heard = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&heard);
        server.run(move || {
            let listener = std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, 90)).unwrap();
            std::thread::spawn(move || {
                listener.incoming().for_each(|_| {
                    counted.fetch_add(1, Ordering::SeqCst);
                });
            });
        });
        for round in 0..3 {
            let uid = format!("mute-{round}");
            say(&network, &[(&uid, PodRules { egress: gate(&[]), ..PodRules::default() })]).await;
            let namespace = Namespace::new();
            let (refusals, is_over) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
            let (refused, over) = (Arc::clone(&refusals), Arc::clone(&is_over));
            // It tries from before it has a link.
            let trying = namespace.run(move || {
                std::thread::spawn(move || {
                    while !over.load(Ordering::SeqCst) {
                        let at = SocketAddr::from((server_ip, 90));
                        let error = TcpStream::connect_timeout(&at, Duration::from_secs(5)).err();
                        if error.is_none_or(|error| error.kind() == ErrorKind::HostUnreachable) {
                            refused.fetch_add(1, Ordering::SeqCst);
                        }
                    }
                })
            });
            let pod = PodRef { uid: uid.clone(), namespace: "default".into(), name: uid };
            network.attach(pod, namespace.tid).await.unwrap();
            while refusals.load(Ordering::SeqCst) == 0 {
                std::thread::yield_now();
            }
            is_over.store(true, Ordering::SeqCst);
            trying.join().unwrap();
        }
        assert_eq!(heard.load(Ordering::SeqCst), 0);
    });
}

#[test]
fn rules_hold_while_stead_is_down_and_until_it_knows_them_again() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (_db, db_ip) = pod(&network, "db").await;
        let (web, _) = pod(&network, "web").await;
        let (other, _) = pod(&network, "other").await;
        let closed = || PodRules { ingress: gate(&[(clients(), TCP_80)]), ..PodRules::default() };
        say(&network, &[("db", closed()), ("web", client())]).await;
        let holds = |when: &str| {
            assert_eq!(web.ask(db_ip, 80).unwrap(), "db", "{when}");
            assert_eq!(other.ask(db_ip, 80).unwrap_err().kind(), ErrorKind::HostUnreachable, "{when}");
        };
        drop(network);
        holds("while it is down");
        let network = open(dir.path());
        network.restore_rules().await.unwrap();
        let again = PodRef { uid: "web".into(), namespace: "default".into(), name: "web".into() };
        network.attach(again, web.tid).await.unwrap();
        holds("before it knows them");
        say(&network, &[("db", closed()), ("web", client())]).await;
        holds("when it knows them");
        say(&network, &[]).await;
        nft(&["flush", "ruleset"]);
        network.restore_rules().await.unwrap();
        holds("after others threw them away");
        network.teardown().unwrap();
        assert!(!nft(&["list", "tables"]).contains("stead"));
    });
}

#[test]
fn a_pod_whose_object_is_gone_stays_closed_until_its_processes_are() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (a, _) = pod(&network, "a").await;
        let (_b, b_ip) = pod(&network, "b").await;
        say(&network, &[("a", PodRules { egress: gate(&[]), ..PodRules::default() })]).await;
        network.change_policies(BTreeMap::from([("a".to_owned(), None)])).await.unwrap();
        is_refused(a.ask(b_ip, 80));
        network.detach("a").await;
        assert!(!nft(&["list", "tables"]).contains("policies"), "nothing stays of it");
    });
}

#[test]
fn people_can_list_the_rules_and_load_again_what_they_list() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (_db, db_ip) = pod(&network, "db").await;
        let (web, _) = pod(&network, "web").await;
        let (other, _) = pod(&network, "other").await;
        let number = NamedPort { name: "pg-main".into(), protocol: Protocol::Tcp, number: 80 };
        let named = Port::Named { protocol: Protocol::Tcp, name: "pg-main".into() };
        let within = Peer::Range {
            range: (Ipv4Addr::new(192, 0, 2, 0), 24),
            except: vec![(Ipv4Addr::new(192, 0, 2, 8), 29)],
        };
        let range = Port::Range { protocol: Protocol::Sctp, first: 1, last: 9 };
        let udp = Port::Range { protocol: Protocol::Udp, first: 0, last: u16::MAX };
        let ingress = gate(&[(clients(), named), (within, range), (Peer::Anybody, udp)]);
        let closed = PodRules { ingress, egress: gate(&[]), ports: [number].into(), ..PodRules::default() };
        say(&network, &[("db", closed), ("web", client())]).await;
        let listed = nft(&["list", "ruleset"]);
        for words in ["pods with role=client of namespace default", "default/test", "set port-pg-main"] {
            assert!(listed.contains(words), "{words} in {listed}");
        }
        let file = dir.path().join("saved.nft");
        std::fs::write(&file, &listed).unwrap();
        nft(&["flush", "ruleset"]);
        nft(&["-f", file.to_str().unwrap()]);
        assert_eq!(nft(&["list", "ruleset"]), listed);
        assert_eq!(web.ask(db_ip, 80).unwrap(), "db");
        is_refused(other.ask(db_ip, 80));
    });
}

#[test]
fn what_others_change_for_themselves_changes_no_rule() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (_db, _) = pod(&network, "db").await;
        let ports = [NamedPort { name: "web".into(), protocol: Protocol::Tcp, number: 80 }].into();
        let named = Port::Named { protocol: Protocol::Tcp, name: "web".into() };
        let own = PodRules { ingress: gate(&[(clients(), named)]), egress: gate(&[]), ports, ..client() };
        say(&network, &[("db", own)]).await;
        // What is made anew gets another handle.
        let handles = || nft(&["-a", "list", "tables"]);
        let before = handles();
        network.restore_rules().await.unwrap();
        assert_eq!(handles(), before);
        let table = before.split_whitespace().find(|word| word.ends_with("-policies")).unwrap();
        for damage in
            ["flush chain ip TABLE forward", "flush set ip TABLE port-web", "flush map ip TABLE egress"]
        {
            let listed = nft(&["list", "table", "ip", table]);
            nft(&damage.replace("TABLE", table).split(' ').collect::<Vec<_>>());
            network.restore_rules().await.unwrap();
            assert_eq!(nft(&["list", "table", "ip", table]), listed, "{damage}");
        }
    });
}

#[test]
fn what_changed_step_by_step_is_what_would_be_made_anew() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let mut pods = Vec::new();
        for uid in ["0", "1", "2", "3"] {
            pods.push(pod(&network, uid).await);
        }
        let gates = [None, gate(&[]), gate(&[(clients(), TCP_80)]), gate(&[(clients(), Port::Any)])];
        // Each pod goes through all pairs of gates, in another order than the others.
        for step in 0..48_usize {
            let uid = step % 4;
            let at = (step / 4 * 7 + uid * 5) % 16;
            let groups = if step % 3 == 0 { client().groups } else { Default::default() };
            let rules = PodRules {
                ingress: gates[at % 4].clone(),
                egress: gates[at / 4].clone(),
                groups,
                ..PodRules::default()
            };
            say(&network, &[(&uid.to_string(), rules)]).await;
            // To list takes long, and what was left over stays.
            if step % 5 != 4 {
                continue;
            }
            let stepwise = nft(&["list", "ruleset"]);
            nft(&["flush", "ruleset"]);
            network.restore_rules().await.unwrap();
            // Chains and sets are listed in the order in which they were made.
            let sorted = |text: &str| {
                let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
                lines.sort();
                lines
            };
            assert_eq!(sorted(&stepwise), sorted(&nft(&["list", "ruleset"])), "step {step}");
        }
    });
}

#[test]
fn pods_have_no_addresses_that_rules_do_not_see() {
    on_a_host(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (a, _) = pod(&network, "a").await;
        assert_eq!(a.run(|| ip("-6 addr show dev eth0")), "");
        let settings = |interface: &str| {
            let read = |name| std::fs::read_to_string(format!("/proc/sys/net/ipv6/conf/{interface}/{name}"));
            ["accept_ra", "disable_ipv6"].map(|name| read(name).unwrap())
        };
        for found in
            [a.run(move || settings("eth0")), settings(network.bridge()), settings("v0123450a2a0002")]
        {
            assert_eq!(found, ["0\n", "1\n"]);
        }
    });
}

#[test]
fn the_machine_s_setting_for_other_people_s_bridges_does_not_matter() {
    on_a_host(|| async {
        let setting = "/proc/sys/net/bridge/bridge-nf-call-iptables";
        std::fs::write(setting, "0").unwrap();
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (_a, a_ip) = pod(&network, "a").await;
        let (b, _) = pod(&network, "b").await;
        say(&network, &[("a", PodRules { ingress: gate(&[]), ..PodRules::default() })]).await;
        is_refused(b.ask(a_ip, 80));
        assert_eq!(std::fs::read_to_string(setting).unwrap(), "0\n");
    });
}
