//! Overlay tests. Nodes are network namespaces, connected by a router or on one subnet.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;

use network::{
    Config, Frontend, Network, NetworkError, OverlayStatus, PodNetwork, PodRef, Protocol, RemoteNode,
    ServiceRule, Transport,
};

mod common;
mod ipv6_routing;
mod underlay_mtu;
use common::{Namespace, config, ip, read_banner};

/// A simulated node.
struct Host {
    number: u8,
    address: IpAddr,
    namespace: Namespace,
    network: Arc<Network>,
    dir: tempfile::TempDir,
}

/// The network between the nodes.
struct Lan {
    namespace: Namespace,
    is_routed: bool,
}

impl Lan {
    /// Creates the network. If `is_routed`, each node gets its own subnet.
    fn new(is_routed: bool) -> Lan {
        let namespace = Namespace::new();
        namespace.run(|| {
            std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
            ip("link add lan type bridge");
            ip("link set lan up");
        });
        Lan { namespace, is_routed }
    }

    /// Connects a host, which gets this address.
    fn connect(&self, host: &Namespace, address: Ipv4Addr) {
        let tid = host.tid;
        let [a, b, c, d] = address.octets();
        let port = format!("h{d}");
        let is_routed = self.is_routed;
        self.namespace.run(move || {
            ip(&format!("link add {port} type veth peer name eth0 netns {tid}"));
            if is_routed {
                ip(&format!("addr add {a}.{b}.{c}.254/24 dev {port}"));
                ip(&format!("link set {port} up"));
            } else {
                ip(&format!("link set {port} master lan up"));
            }
        });
        host.run(move || {
            ip(&format!("addr add {address}/24 dev eth0"));
            ip("link set eth0 up");
            if is_routed {
                ip(&format!("route add default via {a}.{b}.{c}.254"));
            }
        });
    }

    /// Creates a node with its own pod CIDR.
    fn host(&self, number: u8) -> Host {
        let namespace = Namespace::new();
        let address = Ipv4Addr::new(192, 168, if self.is_routed { number } else { 0 }, number);
        self.connect(&namespace, address);
        Host::open(number, address.into(), namespace)
    }
}

impl Host {
    fn open(number: u8, address: IpAddr, namespace: Namespace) -> Host {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            service_cidr: "10.43.0.0/16".parse().ok(),
            ..config(dir.path(), &format!("10.42.{number}.0/24"))
        };
        let network = namespace.run(move || Network::open(&config).unwrap());
        Host { number, address, namespace, network, dir }
    }

    /// Returns this node's description for the other nodes.
    fn remote_node(&self) -> RemoteNode {
        RemoteNode {
            name: format!("host{}", self.number),
            pod_cidr: format!("10.42.{}.0/24", self.number).parse().unwrap(),
            address: self.address,
            pod_cidr_v6: self.network.ipv6().map(|ranges| ranges.pods),
            link_local: None,
            key: None,
            endpoint: None,
        }
    }

    /// Runs something asynchronous on the host.
    fn block_on<T: Send + 'static, F: Future<Output = T>>(
        &self,
        work: impl FnOnce(Arc<Network>) -> F + Send + 'static,
    ) -> T {
        let network = Arc::clone(&self.network);
        self.namespace.run(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(work(network))
        })
    }

    fn sync_overlay(
        &self,
        transport: Transport,
        peers: &[RemoteNode],
    ) -> Result<OverlayStatus, NetworkError> {
        let peers = peers.to_vec();
        self.block_on(move |network| async move { network.sync_overlay(transport, peers).await })
    }

    fn pod(&self, name: &str) -> (Namespace, PodNetwork) {
        let pod = Namespace::new();
        let tid = pod.tid;
        let name = name.to_owned();
        let reference = PodRef { uid: name.clone(), namespace: "default".into(), name };
        let attachment =
            self.block_on(move |network| async move { network.attach(reference, tid).await.unwrap() });
        (pod, attachment)
    }
}

/// Configures the overlay on all nodes in two rounds. The second distributes what they publish.
fn sync_all_overlays(transport: Transport, hosts: &[&Host]) {
    let mut nodes: Vec<RemoteNode> = hosts.iter().map(|host| host.remote_node()).collect();
    for round in 0..2 {
        let before = nodes.clone();
        for (index, host) in hosts.iter().enumerate() {
            let mut peers = before.clone();
            peers.remove(index);
            let status = host.sync_overlay(transport, &peers).unwrap();
            let is_early = |problem: &String| round == 0 && problem.contains("has no link-local address");
            assert!(status.problems.iter().all(is_early), "{:?}", status.problems);
            nodes[index].link_local = status.link_local;
            if let Some((key, port)) = status.wireguard {
                nodes[index].key = Some(key);
                nodes[index].endpoint = Some(SocketAddr::new(host.address, port));
            }
        }
    }
}

/// The unencrypted transport that suits the network.
fn unencrypted_transport(is_routed: bool) -> Transport {
    if is_routed { Transport::Vxlan } else { Transport::Routes }
}

/// Sends many megabytes from one pod to another.
fn stream(from: &Namespace, to: &Namespace, ip: Ipv4Addr) {
    const LEN: usize = 16 << 20;
    let listener = to.run(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 9000)).unwrap());
    let reader = std::thread::spawn(move || {
        let mut received = Vec::new();
        listener.accept().unwrap().0.read_to_end(&mut received).unwrap();
        received.len()
    });
    from.run(move || TcpStream::connect((ip, 9000)).unwrap().write_all(&vec![7; LEN]).unwrap());
    assert_eq!(reader.join().unwrap(), LEN);
}

/// Sends one packet of the pod's route MTU, and returns the size that arrived.
fn largest_packet(from: &Namespace, to: &Namespace, destination: impl Into<IpAddr>) -> usize {
    let destination: IpAddr = destination.into();
    let (headers, any) = if destination.is_ipv4() { (28, "0.0.0.0") } else { (48, "::") };
    let receiver = to.run(move || UdpSocket::bind((any, 9001)).unwrap());
    receiver.set_read_timeout(Some(std::time::Duration::from_secs(20))).unwrap();
    let route = from.run(move || ip(&format!("route get {destination}")));
    let mtu =
        route.split(" mtu ").nth(1).map_or(1500, |rest| rest.split(' ').next().unwrap().parse().unwrap());
    from.run(move || {
        let socket = UdpSocket::bind((any, 0)).unwrap();
        socket.send_to(&vec![7; mtu - headers], (destination, 9001)).unwrap()
    });
    receiver.recv(&mut [0; 2000]).unwrap() + headers
}

fn pods_reach_each_other(is_routed: bool, transport: Transport) {
    let lan = Lan::new(is_routed);
    let one = lan.host(1);
    let two = lan.host(2);
    let (a, a_net) = one.pod("a");
    sync_all_overlays(transport, &[&one, &two]);
    one.block_on({
        let tid = a.tid;
        move |network| async move { network.update_pod_mtus(vec![tid]).await }
    });
    let (b, b_net) = two.pod("b");
    a.serve(80, None);
    b.serve(80, None);
    assert_eq!(a.read_banner(b_net.ip, 80).unwrap(), a_net.ip.to_string(), "{transport}: its own address");
    assert_eq!(b.read_banner(a_net.ip, 80).unwrap(), b_net.ip.to_string());
    let from_host = one.namespace.run(move || read_banner(b_net.ip, 80).unwrap());
    assert_eq!(from_host, one.network.gateway().to_string(), "the host comes from its gateway");
    stream(&a, &b, b_net.ip);
    let largest = match transport {
        Transport::Wireguard => 1420,
        Transport::Vxlan => 1450,
        Transport::Routes => 1500,
    };
    assert_eq!(largest_packet(&a, &b, b_net.ip), largest, "attached before");
    assert_eq!(largest_packet(&b, &a, a_net.ip), largest, "attached after");
}

#[test]
#[ignore = "needs root"]
fn pods_reach_each_other_through_a_router() {
    pods_reach_each_other(true, Transport::Vxlan);
}

#[test]
#[ignore = "needs root"]
fn pods_reach_each_other_in_one_network() {
    pods_reach_each_other(false, Transport::Routes);
}

#[test]
#[ignore = "needs root, WireGuard"]
fn pods_reach_each_other_through_wireguard() {
    pods_reach_each_other(true, Transport::Wireguard);
    pods_reach_each_other(false, Transport::Wireguard);
}

#[test]
#[ignore = "needs root"]
fn overlay_follows_an_address_change() {
    link_follows_address_change(true, Transport::Vxlan);
    link_follows_address_change(false, Transport::Routes);
}

#[test]
#[ignore = "needs root, WireGuard"]
fn wireguard_follows_an_address_change() {
    link_follows_address_change(true, Transport::Wireguard);
    link_follows_address_change(false, Transport::Wireguard);
}

fn link_follows_address_change(is_routed: bool, transport: Transport) {
    let lan = Lan::new(is_routed);
    let one = lan.host(1);
    let mut two = lan.host(2);
    let (a, _) = one.pod("a");
    let (b, b_net) = two.pod("b");
    b.serve(80, None);
    sync_all_overlays(transport, &[&one, &two]);
    a.read_banner(b_net.ip, 80).unwrap();

    two.namespace.run(|| ip("link delete eth0"));
    let address = Ipv4Addr::new(192, 168, if is_routed { 7 } else { 0 }, 77);
    lan.connect(&two.namespace, address);
    two.address = address.into();
    sync_all_overlays(transport, &[&one, &two]);
    a.read_banner(b_net.ip, 80).unwrap();
}

/// Returns a node's overlay rules, devices and routes.
fn overlay_state(host: &Host) -> String {
    host.namespace.run(|| {
        let rules = std::process::Command::new("nft").args(["list", "ruleset"]).output().unwrap();
        let rules = String::from_utf8(rules.stdout).unwrap();
        let overlay_rules = rules.lines().filter(|line| line.contains("machine") || line.contains("links-"));
        let links = ip("-o link show");
        let devices = links.lines().filter(|line| line.contains("links-"));
        overlay_rules.chain(devices).collect::<Vec<_>>().join("\n") + &ip("route show table all proto 83")
    })
}

#[test]
#[ignore = "needs root"]
fn removing_nodes_removes_their_overlay_state() {
    for is_routed in [true, false] {
        let lan = Lan::new(is_routed);
        let transport = unencrypted_transport(is_routed);
        let one = lan.host(1);
        let two = lan.host(2);
        let three = lan.host(3);
        assert_eq!(overlay_state(&one), "", "one machine has nothing of this");
        sync_all_overlays(transport, &[&one, &two, &three]);
        let (a, _) = one.pod("a");
        let (b, b_net) = two.pod("b");
        let (c, c_net) = three.pod("c");
        b.serve(80, None);
        c.serve(80, None);
        a.read_banner(b_net.ip, 80).unwrap();

        one.sync_overlay(transport, &[three.remote_node()]).unwrap();
        a.read_banner(c_net.ip, 80).unwrap();
        let remaining = one.namespace.run(|| ip("route show proto 83") + &ip("neigh show nud permanent"));
        assert!(!remaining.contains("10.42.2."), "{remaining}");
        assert!(one.sync_overlay(transport, &[]).unwrap().mtu_changed == is_routed);
        assert_eq!(overlay_state(&one), "");
        assert!(!one.sync_overlay(transport, &[]).unwrap().mtu_changed, "again, and nothing is different");

        // Teardown also leaves nothing behind.
        three.network.teardown().unwrap();
        assert_eq!(overlay_state(&three), "");
    }
}

#[test]
#[ignore = "needs root"]
fn overlay_survives_restart() {
    let lan = Lan::new(true);
    let one = lan.host(1);
    let two = lan.host(2);
    let (a, a_net) = one.pod("a");
    let (b, b_net) = two.pod("b");
    b.serve(80, None);
    sync_all_overlays(Transport::Vxlan, &[&one, &two]);
    let before = one.namespace.run(|| ip("-o link show dev links-012345"));
    let Host { namespace, network, dir, .. } = one;
    drop(network);
    let config: Config = config(dir.path(), "10.42.1.0/24");
    let peers = vec![two.remote_node()];
    let reopen_config = config.clone();
    drop(namespace.run(move || Network::open(&reopen_config).unwrap()));
    assert_eq!(
        a.read_banner(b_net.ip, 80).unwrap(),
        a_net.ip.to_string(),
        "before anybody says who there is"
    );
    namespace.run(move || {
        let network = Network::open(&config).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let status = runtime.block_on(network.sync_overlay(Transport::Vxlan, peers)).unwrap();
        assert!(!status.mtu_changed);
        assert_eq!(ip("-o link show dev links-012345"), before);
    });
    a.read_banner(b_net.ip, 80).unwrap();
}

#[test]
#[ignore = "needs root"]
fn services_reach_pods_on_other_nodes() {
    let lan = Lan::new(true);
    let one = lan.host(1);
    let two = lan.host(2);
    sync_all_overlays(Transport::Vxlan, &[&one, &two]);
    let (a, a_net) = one.pod("a");
    let (b, b_net) = two.pod("b");
    b.serve(8080, None);
    let service = Ipv4Addr::new(10, 43, 0, 1);
    let rule = |address, port| ServiceRule {
        frontend: Frontend { address, protocol: Protocol::Tcp, port },
        endpoints: vec![(b_net.ip.into(), 8080)],
        drops_when_empty: false,
        affinity: None,
        sources: Vec::new(),
        pods_only: false,
    };
    let rules = vec![rule(service.into(), 80), rule(Ipv4Addr::UNSPECIFIED.into(), 30_080)];
    one.block_on(move |network| async move { network.set_services(rules).await.unwrap() });
    assert_eq!(a.read_banner(service, 80).unwrap(), a_net.ip.to_string(), "pods keep their addresses");

    let gateway = one.network.gateway();
    let by_host = move |destination| {
        one.namespace
            .run(move || read_banner(destination, if destination == service { 80 } else { 30_080 }).unwrap())
    };
    assert_eq!(by_host(service), gateway.to_string());
    assert_eq!(by_host(Ipv4Addr::LOCALHOST), gateway.to_string());
    let outside = Namespace::new();
    lan.connect(&outside, Ipv4Addr::new(192, 168, 9, 9));
    assert_eq!(outside.read_banner(Ipv4Addr::new(192, 168, 1, 1), 30_080).unwrap(), gateway.to_string());
}

#[test]
#[ignore = "needs root"]
fn unroutable_nodes_are_reported() {
    let lan = Lan::new(true);
    let one = lan.host(1);
    let two = lan.host(2);
    let other_subnet = one.sync_overlay(Transport::Routes, &[two.remote_node()]).unwrap();
    assert_eq!(
        other_subnet.problems,
        [
            "host2 (192.168.2.2) is not in the same network as this node, which plain routes require: choose --links wireguard or vxlan"
        ]
    );
    let overlapping = RemoteNode { pod_cidr: "192.168.1.0/24".parse().unwrap(), ..two.remote_node() };
    let conflict = one.sync_overlay(Transport::Vxlan, &[overlapping]).unwrap();
    assert_eq!(
        conflict.problems,
        [
            "host2 has a pod range (192.168.1.0/24) that overlaps a route on this node (192.168.1.0/24): start stead there with another --pod-cidr"
        ]
    );
    match one.sync_overlay(Transport::Wireguard, &[two.remote_node()]) {
        Ok(status) => assert!(status.wireguard.is_some()),
        Err(error) => assert!(error.to_string().starts_with("the kernel has no WireGuard"), "{error}"),
    }
}
