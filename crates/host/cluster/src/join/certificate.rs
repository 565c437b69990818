//! Requests a node certificate from the API server. The private key never leaves this host.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use futures::{StreamExt, pin_mut};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::Client;
use kube::api::{Api, PostParams, WatchEvent, WatchParams};
use rcgen::{CertificateParams, DistinguishedName, DnType};
use serde_json::{Value, json};

/// The timeout for a CSR to be signed.
const SIGNING_TIMEOUT: Duration = Duration::from_secs(30);

/// A certificate and its key, both PEM.
pub(crate) struct Certificate {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

/// Submits a CSR for this node and waits for the certificate.
///
/// # Errors
///
/// Fails with the API server's message if the CSR is rejected, or on timeout.
pub(super) async fn obtain(client: &Client, node: &str) -> Result<Certificate> {
    let spec = json!({"signerName": "kubernetes.io/kube-apiserver-client-kubelet",
        "usages": ["digital signature", "client auth"]});
    submit(client, node, Vec::new(), spec).await
}

/// Like [`obtain`], for the certificate of the kubelet port at `address`.
pub(crate) async fn obtain_serving(client: &Client, node: &str, address: IpAddr) -> Result<Certificate> {
    let spec = json!({"signerName": "kubernetes.io/kubelet-serving", "usages": ["digital signature", "server auth"],
        "expirationSeconds": apiserver::KUBELET_CERTIFICATE_LIFETIME.as_secs()});
    submit(client, node, vec![address.to_string()], spec).await
}

async fn submit(client: &Client, node: &str, names: Vec<String>, mut spec: Value) -> Result<Certificate> {
    let key = tls::generate_key().context("cannot generate a key")?;
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, format!("system:node:{node}"));
    let request = params.serialize_request(&key)?.pem()?;
    spec["request"] = json!(k8s_openapi::ByteString(request.into_bytes()));
    let request = json!({"metadata": {"generateName": "node-csr-"}, "spec": spec});
    let requests: Api<CertificateSigningRequest> = Api::all(client.clone());
    let csr = requests.create(&PostParams::default(), &serde_json::from_value(request)?).await?;
    let result = tokio::time::timeout(SIGNING_TIMEOUT, wait_for_certificate(&requests, csr)).await;
    let certificate =
        result.map_err(|_| anyhow!("the server has not signed a certificate for this machine"))??;
    Ok(Certificate { certificate, key: key.serialize_pem() })
}

/// Waits until the CSR is signed or rejected.
async fn wait_for_certificate(
    requests: &Api<CertificateSigningRequest>,
    csr: CertificateSigningRequest,
) -> Result<String> {
    let name = csr.metadata.name.clone().unwrap_or_default();
    let resource_version = csr.metadata.resource_version.clone().unwrap_or_default();
    let params = WatchParams::default().fields(&format!("metadata.name={name}"));
    let events = requests.watch(&params, &resource_version).await?;
    pin_mut!(events);
    while let Some(event) = events.next().await {
        let (WatchEvent::Added(request) | WatchEvent::Modified(request)) = event? else { continue };
        let status = request.status.unwrap_or_default();
        if let Some(certificate) = status.certificate {
            return String::from_utf8(certificate.0).context("the server has sent no certificate");
        }
        let is_rejected = |kind: &str| kind == "Denied" || kind == "Failed";
        if let Some(rejection) =
            status.conditions.iter().flatten().find(|condition| is_rejected(&condition.type_))
        {
            bail!(
                "{}",
                rejection
                    .message
                    .clone()
                    .unwrap_or_else(|| "the certificate signing request was denied".to_owned())
            );
        }
    }
    bail!("the server closed the connection before signing the certificate: try again")
}
