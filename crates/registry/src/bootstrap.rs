//! The objects that exist from the first start on.

mod flow_control;

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use crate::kinds::priority_class;
use crate::rbac;

/// The provisioner that stead's own node answers for.
pub const PROVISIONER: &str = "stead.dev/local";

/// The annotation on the StorageClass that claims without a class get.
pub const DEFAULT_CLASS_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";

/// The annotation on the VolumeSnapshotClass that snapshots without a class get.
const DEFAULT_SNAPSHOT_CLASS_ANNOTATION: &str = "snapshot.storage.kubernetes.io/is-default-class";

/// The Service by which pods reach the API.
pub(crate) const API_SERVICE_NAME: &str = "kubernetes";

/// The Service by which pods reach DNS.
const DNS_SERVICE_NAME: &str = "kube-dns";

/// The ConfigMap by which pods know the API.
pub(crate) const ROOT_CA: &str = "kube-root-ca.crt";

/// The namespaces that every store has, as upstream's have them.
pub fn namespaces() -> impl Iterator<Item = Value> {
    ["default", "kube-system", "kube-public", "kube-node-lease"]
        .into_iter()
        .map(|name| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}))
}

/// What every store has, in the order to create it: the [`namespaces`]; the Service `kubernetes`, by which
/// clients tell the family of addresses; the two system PriorityClasses; the default roles; the range that addresses
/// come from; and what upstream's API server goes by when it is busy. Defaults are not filled in yet.
pub fn bootstrap_objects(service_cidr: &str) -> Vec<Value> {
    let mut objects: Vec<Value> = namespaces().collect();
    objects.push(api_service(service_cidr, 6443));
    objects.extend(priority_class::system_classes());
    objects.extend(rbac::defaults::objects());
    objects.push(default_service_cidr(service_cidr));
    objects.extend(flow_control::objects());
    objects
}

/// One of these objects, which is there, with what it lacks of the expected one; `None` when it lacks nothing, or is
/// somebody else's business.
pub fn reconcile_object(expected: &Value, existing: &Value) -> Option<Value> {
    flow_control::reconcile(expected, existing).or_else(|| rbac::reconcile::reconcile(expected, existing))
}

/// The ServiceCIDR `kubernetes`: where the addresses of Services come from (upstream:
/// `pkg/controlplane/controller/defaultservicecidr`).
fn default_service_cidr(service_cidr: &str) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "ServiceCIDR",
        "metadata": {"name": API_SERVICE_NAME},
        "spec": {"cidrs": [service_cidr]},
        "status": {"conditions": [{
            "type": "Ready", "status": "True", "reason": "",
            "message": "Kubernetes default Service CIDR is ready",
        }]},
    })
}

/// What a new store gets besides, and whoever administers it may remove: a StorageClass and a VolumeSnapshotClass, so
/// that claims and snapshots without a class are served.
pub fn default_classes() -> [Value; 2] {
    [
        json!({
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "standard", "annotations": {DEFAULT_CLASS_ANNOTATION: "true"}},
            "provisioner": PROVISIONER,
            "reclaimPolicy": "Delete",
            "allowVolumeExpansion": true,
            "volumeBindingMode": "WaitForFirstConsumer",
        }),
        json!({
            "apiVersion": "snapshot.storage.k8s.io/v1",
            "kind": "VolumeSnapshotClass",
            "metadata": {"name": "standard", "annotations": {DEFAULT_SNAPSHOT_CLASS_ANNOTATION: "true"}},
            "driver": PROVISIONER,
            "deletionPolicy": "Delete",
        }),
    ]
}

/// Whether one of these objects that is there can become the wanted one. A Service has its address for life,
/// and a ServiceCIDR its ranges.
pub fn can_update_in_place(existing: &Value, desired: &Value) -> bool {
    let is_unchanged =
        |field| desired["spec"][field].is_null() || existing["spec"][field] == desired["spec"][field];
    is_unchanged("clusterIP") && is_unchanged("cidrs")
}

/// The Service `kubernetes`, which has the first address of `service_cidr` and leads to the `port` that the API listens
/// on.
pub fn api_service(service_cidr: &str, port: u16) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": API_SERVICE_NAME,
            "namespace": "default",
            "labels": {"component": "apiserver", "provider": "kubernetes"},
        },
        "spec": {
            "clusterIP": first_address(service_cidr),
            "ports": [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": port}],
        },
    })
}

/// The ConfigMap by which pods know the API: `kube-root-ca.crt`, as `kube-system` has it (upstream's
/// `pkg/controller/certificates/rootcacertpublisher`).
pub fn root_ca(pem: &str) -> Value {
    let description = "Contains a CA bundle that can be used to verify the kube-apiserver when using internal \
        endpoints such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across \
        distributions of Kubernetes clusters.";
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {
            "name": ROOT_CA,
            "namespace": "kube-system",
            "annotations": {"kubernetes.io/description": description},
        },
        "data": {"ca.crt": pem},
    })
}

/// The ConfigMap by which other servers know clients by their certificates, such as one for metrics
/// (upstream's `pkg/controlplane/controller/clusterauthenticationtrust`).
pub fn client_ca(pem: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "extension-apiserver-authentication", "namespace": "kube-system"},
        "data": {"client-ca-file": pem},
    })
}

/// What that ConfigMap says besides: whose word other servers take for who asks, and in which headers it is given.
pub fn front_proxy_ca(pem: &str) -> Value {
    let mut object = client_ca("");
    object["data"] = json!({
        "requestheader-allowed-names": r#"["front-proxy-client"]"#,
        "requestheader-client-ca-file": pem,
        "requestheader-extra-headers-prefix": r#"["X-Remote-Extra-"]"#,
        "requestheader-group-headers": r#"["X-Remote-Group"]"#,
        "requestheader-uid-headers": r#"["X-Remote-Uid"]"#,
        "requestheader-username-headers": r#"["X-Remote-User"]"#,
    });
    object
}

/// Makes the Service `kubernetes` lead to the port that the API listens on.
pub fn set_api_port(service: &mut Value, port: u16) {
    if let Some(first) = service.pointer_mut("/spec/ports/0") {
        first["targetPort"] = port.into();
    }
}

/// The Service `kube-dns`, by whose name and labels manifests and `kubectl cluster-info` know DNS (upstream's add-on
/// `cluster/addons/dns`). It gets any address.
pub fn dns_service() -> Value {
    let port = |name: &str, protocol: &str| json!({"name": name, "port": 53, "protocol": protocol, "targetPort": 53});
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": DNS_SERVICE_NAME,
            "namespace": "kube-system",
            "labels": {
                "k8s-app": DNS_SERVICE_NAME,
                "kubernetes.io/cluster-service": "true",
                "kubernetes.io/name": "CoreDNS",
            },
        },
        "spec": {"ports": [port("dns", "UDP"), port("dns-tcp", "TCP")]},
    })
}

/// Where the Service `kube-dns` leads.
pub fn dns_endpoints(address: Ipv4Addr) -> [Value; 2] {
    let port = |name: &str, protocol: &str| json!({"name": name, "port": 53, "protocol": protocol});
    endpoints(
        "kube-system",
        DNS_SERVICE_NAME,
        &[address],
        &json!([port("dns", "UDP"), port("dns-tcp", "TCP")]),
    )
}

/// Where the Service `kubernetes` leads (upstream: `pkg/controlplane/reconcilers`).
pub fn api_endpoints(addresses: &[Ipv4Addr], port: u16) -> [Value; 2] {
    endpoints(
        "default",
        API_SERVICE_NAME,
        addresses,
        &json!([{"name": "https", "port": port, "protocol": "TCP"}]),
    )
}

/// Endpoints and an EndpointSlice of a Service that selects no pods.
fn endpoints(namespace: &str, service: &str, addresses: &[Ipv4Addr], ports: &Value) -> [Value; 2] {
    let map_addresses = |build: fn(String) -> Value| -> Value {
        addresses.iter().map(|address| build(address.to_string())).collect()
    };
    let meta =
        |label: &str, value: &str| json!({"name": service, "namespace": namespace, "labels": {label: value}});
    [
        json!({
            "apiVersion": "v1", "kind": "Endpoints",
            "metadata": meta("endpointslice.kubernetes.io/skip-mirror", "true"),
            "subsets": [{"addresses": map_addresses(|ip| json!({"ip": ip})), "ports": ports}],
        }),
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": meta("kubernetes.io/service-name", service),
            "addressType": "IPv4",
            "endpoints": map_addresses(|ip| json!({"addresses": [ip], "conditions": {"ready": true}})),
            "ports": ports,
        }),
    ]
}

/// The address of the Service `kubernetes`: `10.43.0.1` of `10.43.0.0/16`; nothing of what is no range.
pub fn first_address(cidr: &str) -> Option<String> {
    let network: Ipv4Addr = cidr.split('/').next()?.parse().ok()?;
    Some(Ipv4Addr::from_bits(network.to_bits() + 1).to_string())
}
