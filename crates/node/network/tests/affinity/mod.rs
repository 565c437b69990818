//! Session affinity of Services.

use super::*;

#[test]
#[ignore = "needs root"]
fn session_affinity_lasts_until_endpoint_is_removed() {
    in_host_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let mut pods = Vec::new();
        for name in ["a", "b", "c"] {
            pods.push(server(&network, name).await);
        }
        let all: Vec<Ipv4Addr> = pods.iter().map(|(_, ip)| *ip).collect();
        let sticky = |endpoints: &[Ipv4Addr]| {
            let host = ServiceRule { affinity: Some(60), ..service_at(None, 30080, endpoints) };
            vec![ServiceRule { affinity: Some(60), ..service(endpoints) }, host]
        };
        network.set_services(sticky(&all)).await.unwrap();
        let client = &pods[0].0;
        let before = client.read_banner(SERVICE, 80).unwrap();
        let responses: Vec<String> = (0..32).map(|_| client.read_banner(SERVICE, 80).unwrap()).collect();
        assert!(responses.iter().all(|name| *name == before), "{before}, and then {responses:?}");
        let via_node_port: std::collections::BTreeSet<String> =
            (0..32).map(|_| client.read_banner(network.gateway(), 30080).unwrap()).collect();
        assert_eq!(via_node_port.len(), 1, "{via_node_port:?}");

        // After its endpoint is removed, the client gets another one and keeps that.
        let removed = ["a", "b", "c"].iter().position(|name| *name == before).unwrap();
        let remaining: Vec<Ipv4Addr> = all.iter().filter(|ip| **ip != all[removed]).copied().collect();
        network.set_services(sticky(&remaining)).await.unwrap();
        let after = client.read_banner(SERVICE, 80).unwrap();
        assert_ne!(after, before);
        network.set_services(sticky(&all)).await.unwrap();
        let responses: Vec<String> = (0..32).map(|_| client.read_banner(SERVICE, 80).unwrap()).collect();
        assert!(responses.iter().all(|name| *name == after), "{after}, and then {responses:?}");
    });
}

#[test]
#[ignore = "needs root"]
fn session_affinity_is_per_frontend() {
    in_host_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (client, a_ip) = server(&network, "a").await;
        let (_b, b_ip) = server(&network, "b").await;
        let sticky = |inside: &[Ipv4Addr], via_node_port: &[Ipv4Addr]| {
            let host = ServiceRule { affinity: Some(60), ..service_at(None, 30080, via_node_port) };
            vec![ServiceRule { affinity: Some(60), ..service(inside) }, host]
        };
        network.set_services(sticky(&[a_ip], &[b_ip])).await.unwrap();
        assert_eq!(client.read_banner(SERVICE, 80).unwrap(), "a");
        assert_eq!(client.read_banner(network.gateway(), 30080).unwrap(), "b");
        network.set_services(sticky(&[a_ip, b_ip], &[a_ip, b_ip])).await.unwrap();
        assert_eq!(client.read_banner(SERVICE, 80).unwrap(), "a");
        assert_eq!(client.read_banner(network.gateway(), 30080).unwrap(), "b");
    });
}

#[test]
#[ignore = "needs root"]
fn session_affinity_expires() {
    in_host_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let (a, a_ip) = server(&network, "a").await;
        let (_b, b_ip) = server(&network, "b").await;
        let sticky = ServiceRule { affinity: Some(1), ..service(&[a_ip, b_ip]) };
        network.set_services(vec![sticky]).await.unwrap();
        // Each connection resets the one-second timeout, so wait longer than that between connections.
        let first = a.read_banner(SERVICE, 80).unwrap();
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
        let mut interval = tokio::time::interval(std::time::Duration::from_millis(1100));
        interval.tick().await;
        while a.read_banner(SERVICE, 80).unwrap() == first {
            assert!(std::time::Instant::now() < deadline, "it stays with {first} for ever");
            interval.tick().await;
        }
    });
}
