//! Parses CSRs and validates them against the rules of upstream's signers (`pkg/apis/certificates/helpers.go`,
//! `pkg/controller/certificates/signer`).

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rcgen::{CertificateSigningRequestParams, ExtendedKeyUsagePurpose, KeyUsagePurpose, SanType};
use registry::rbac::{NODE_PREFIX, NODES};
use serde_json::Value;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{FromDer, X509CertificationRequest};

use crate::user::SYSTEM_MASTERS;

/// A built-in signer whose certificates the cluster CA issues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signer {
    /// Issues client certificates.
    Client,
    /// Issues kubelet client certificates.
    Node,
    /// Issues kubelet serving certificates.
    Serving,
}

impl Signer {
    pub(super) fn from_csr(request: &Value) -> Option<Self> {
        match request["spec"]["signerName"].as_str()? {
            "kubernetes.io/kube-apiserver-client" => Some(Self::Client),
            "kubernetes.io/kube-apiserver-client-kubelet" => Some(Self::Node),
            "kubernetes.io/kubelet-serving" => Some(Self::Serving),
            _ => None,
        }
    }
}

/// A parsed certificate signing request.
pub(crate) struct ParsedCsr {
    /// The requested parameters and the public key whose owner signed the request.
    pub(crate) params: CertificateSigningRequestParams,
    /// The requested validity, in seconds.
    pub(crate) expiration_seconds: Option<u64>,
    common_name: String,
    organizations: Vec<String>,
}

impl ParsedCsr {
    /// Parses a CertificateSigningRequest.
    ///
    /// # Errors
    ///
    /// Returns a message if the request or its usages are invalid.
    pub(super) fn parse(request: &Value) -> Result<Self, String> {
        let spec = &request["spec"];
        let bytes = BASE64_STANDARD.decode(spec["request"].as_str().unwrap_or_default());
        let bytes = bytes.map_err(|_| "spec.request is not base64".to_owned())?;
        let text = String::from_utf8(bytes).map_err(|_| "PEM block type must be CERTIFICATE REQUEST")?;
        let mut params =
            CertificateSigningRequestParams::from_pem(&text).map_err(|error| error.to_string())?;
        let (_, pem) = parse_x509_pem(text.as_bytes()).map_err(|error| error.to_string())?;
        let (_, parsed) =
            X509CertificationRequest::from_der(&pem.contents).map_err(|error| error.to_string())?;
        let subject = &parsed.certification_request_info.subject;
        let names = |all: Vec<_>| -> Vec<String> {
            let all = all
                .into_iter()
                .filter_map(|name: &x509_parser::x509::AttributeTypeAndValue<'_>| name.as_str().ok());
            all.map(str::to_owned).collect()
        };
        let common_name = names(subject.iter_common_name().collect()).pop().unwrap_or_default();
        let organizations = names(subject.iter_organization().collect());
        // Key usages come from `spec.usages`, not from the embedded request.
        (params.params.key_usages, params.params.extended_key_usages) = usages(&spec["usages"])?;
        Ok(Self {
            params,
            expiration_seconds: spec["expirationSeconds"].as_u64(),
            common_name,
            organizations,
        })
    }

    /// Returns the node name in the subject, if any.
    pub(super) fn node(&self) -> Option<&str> {
        self.common_name.strip_prefix(NODE_PREFIX).filter(|name| !name.is_empty())
    }

    /// Returns whether the subject's common name is `user`.
    pub(super) fn has_subject(&self, user: &str) -> bool {
        self.common_name == user
    }

    /// Reduces a node's subject to the attributes that were validated. Some clients take a common name for a host name.
    pub(super) fn reset_node_subject(&mut self) {
        let mut subject = rcgen::DistinguishedName::new();
        subject.push(rcgen::DnType::OrganizationName, NODES);
        subject.push(rcgen::DnType::CommonName, self.common_name.as_str());
        self.params.params.distinguished_name = subject;
    }

    /// Validates the request against the signer's rules.
    ///
    /// # Errors
    ///
    /// Returns upstream's message for the violated rule.
    pub(super) fn check(&self, signer: Signer) -> Result<(), String> {
        let params = &self.params.params;
        let required_usage = match signer {
            Signer::Serving => ExtendedKeyUsagePurpose::ServerAuth,
            Signer::Client | Signer::Node => ExtendedKeyUsagePurpose::ClientAuth,
        };
        if params.extended_key_usages != [required_usage] {
            let required_usage = if signer == Signer::Serving { "server auth" } else { "client auth" };
            return Err(format!(
                "usages did not match [digital signature key encipherment {required_usage}]"
            ));
        }
        if signer == Signer::Client {
            return match self.organizations.as_slice() {
                [group] if group == SYSTEM_MASTERS => {
                    Err(format!("use of {signer:?} signer with {SYSTEM_MASTERS} group is not allowed"))
                }
                [] | [_] => Ok(()),
                _ => Err("stead signs certificates with one organization at most".to_owned()),
            };
        }
        if self.organizations != [NODES] {
            return Err("subject organization is not system:nodes".to_owned());
        }
        if self.node().is_none() {
            return Err("subject common name does not begin with system:node:".to_owned());
        }
        let is_server = |name: &SanType| matches!(name, SanType::DnsName(_) | SanType::IpAddress(_));
        match signer {
            Signer::Serving if params.subject_alt_names.is_empty() => {
                Err("DNS or IP subjectAltName is required".to_owned())
            }
            Signer::Serving if params.subject_alt_names.iter().all(is_server) => Ok(()),
            Signer::Node if params.subject_alt_names.is_empty() => Ok(()),
            _ => Err("subjectAltNames of this kind are not allowed".to_owned()),
        }
    }
}

type Usages = (Vec<KeyUsagePurpose>, Vec<ExtendedKeyUsagePurpose>);

/// Parses `spec.usages` into key usages and extended key usages.
fn usages(requested: &Value) -> Result<Usages, String> {
    let (mut key, mut extended) = (Vec::new(), Vec::new());
    for usage in requested.as_array().into_iter().flatten().filter_map(Value::as_str) {
        match usage {
            "digital signature" => key.push(KeyUsagePurpose::DigitalSignature),
            "key encipherment" => key.push(KeyUsagePurpose::KeyEncipherment),
            "client auth" => extended.push(ExtendedKeyUsagePurpose::ClientAuth),
            "server auth" => extended.push(ExtendedKeyUsagePurpose::ServerAuth),
            other => return Err(format!("invalid usage for client certificate: {other}")),
        }
    }
    Ok((key, extended))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
    use serde_json::json;

    use super::*;

    fn parsed_csr(name: &str, group: &str, sans: &[&str], usages: &[&str]) -> Result<ParsedCsr, String> {
        let names: Vec<String> = sans.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("names");
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, group);
        let key = KeyPair::generate().expect("a key");
        let pem = params.serialize_request(&key).and_then(|request| request.pem()).expect("a request");
        ParsedCsr::parse(&json!({"spec": {"request": BASE64_STANDARD.encode(pem), "usages": usages}}))
    }

    const CLIENT: &[&str] = &["digital signature", "client auth"];
    const SERVER: &[&str] = &["digital signature", "key encipherment", "server auth"];

    #[test]
    fn signer_validation_matches_upstream() {
        let check = |signer, name, group, sans, usages| {
            parsed_csr(name, group, sans, usages).and_then(|csr| csr.check(signer)).err()
        };
        let no_error = None::<String>;
        assert_eq!(check(Signer::Node, "system:node:b", "system:nodes", &[], CLIENT), no_error);
        assert_eq!(check(Signer::Serving, "system:node:b", "system:nodes", &["b"], SERVER), no_error);
        assert_eq!(check(Signer::Client, "ada", "people", &[], CLIENT), no_error);
        for (error, expected) in [
            (check(Signer::Node, "ada", "system:nodes", &[], CLIENT), "common name"),
            (check(Signer::Node, "system:node:b", "system:masters", &[], CLIENT), "organization"),
            (check(Signer::Node, "system:node:b", "system:nodes", &["b"], CLIENT), "subjectAltNames"),
            (check(Signer::Node, "system:node:b", "system:nodes", &[], SERVER), "usages"),
            (check(Signer::Serving, "system:node:b", "system:nodes", &[], SERVER), "required"),
            (check(Signer::Client, "ada", "system:masters", &[], CLIENT), "not allowed"),
            (check(Signer::Client, "ada", "people", &[], &["client auth", "cert sign"]), "cert sign"),
        ] {
            assert!(error.as_ref().is_some_and(|error| error.contains(expected)), "{expected}: {error:?}");
        }
    }

    #[test]
    fn malformed_csr_is_rejected() {
        for request in ["", "eA==", "?"] {
            assert!(ParsedCsr::parse(&json!({"spec": {"request": request}})).is_err(), "{request}");
        }
    }
}
