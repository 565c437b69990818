//! The identity of a request's user.

use std::collections::BTreeMap;

use registry::rbac::{self, Subject};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use x509_parser::asn1_rs::{Oid, oid};
use x509_parser::prelude::{FromDer, X509Certificate};

pub(crate) use registry::rbac::SYSTEM_MASTERS;
/// The group of nodes that joined with a bootstrap token. It is bound to a stead-specific role, because these nodes
/// also do the work of kube-proxy and other components.
const JOINED_NODES: &str = "stead:joined-nodes";
/// The name of the unauthenticated user.
pub(crate) const ANONYMOUS: &str = "system:anonymous";
/// The group of all authenticated users.
pub(crate) const AUTHENTICATED: &str = "system:authenticated";
/// The group of unauthenticated users.
pub(crate) const UNAUTHENTICATED: &str = "system:unauthenticated";

/// The OID of the subject attribute that holds the user's UID.
const UID_OID: Oid<'_> = oid!(1.3.6.1.4.1.57683.2);

/// The `extra` key that identifies the certificate or token used to authenticate (KEP-4193).
pub(crate) const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";

/// The user making a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserInfo {
    /// The user's name: the CN of the client certificate, or `system:serviceaccount:NAMESPACE:NAME`.
    pub name: String,
    /// The user's UID; empty if there is none.
    pub uid: String,
    /// The groups: the O entries of the client certificate, or those of the service account.
    pub groups: Vec<String>,
    /// Additional attributes, such as the credential ID and the pod that a token is bound to.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl UserInfo {
    /// Returns the identity of a stead component such as `system:kube-scheduler`, with upstream's groups. The default
    /// roles define its permissions.
    pub fn component(name: &str) -> Self {
        match rbac::split_service_account(name) {
            Some((namespace, account)) => Self::service_account(namespace, account),
            None if name.starts_with(rbac::NODE_PREFIX) => Self::new(name, &[rbac::NODES, AUTHENTICATED]),
            None => Self::new(name, &[AUTHENTICATED]),
        }
    }

    /// Returns the identity of a joined node, which a server's own node also uses.
    pub fn joined_node(node: &str) -> Self {
        Self::new(&format!("{}{node}", rbac::NODE_PREFIX), &[rbac::NODES, AUTHENTICATED, JOINED_NODES])
    }

    /// Returns whether the user has the additional permissions of a joined node.
    pub(crate) fn is_joined_node(&self) -> bool {
        self.groups.iter().any(|group| group == JOINED_NODES)
    }

    /// Returns an in-process user in `system:masters`.
    pub fn internal(name: &str) -> Self {
        Self::new(name, &[SYSTEM_MASTERS])
    }

    /// Creates a user with the given groups.
    pub fn new(name: &str, groups: &[&str]) -> Self {
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        Self { name: name.to_owned(), groups, ..Self::default() }
    }

    /// Returns the anonymous user.
    pub fn anonymous() -> Self {
        Self::new(ANONYMOUS, &[UNAUTHENTICATED])
    }

    /// Returns the identity of a service account.
    pub fn service_account(namespace: &str, name: &str) -> Self {
        let groups = rbac::service_account_groups(namespace).into_iter().chain([AUTHENTICATED.to_owned()]);
        Self {
            name: rbac::service_account_user(namespace, name),
            groups: groups.collect(),
            ..Self::default()
        }
    }

    /// Returns the user of a verified DER client certificate: the last CN is the name and the O entries are the groups
    /// (upstream: `x509.CommonNameUserConversion`). Returns `None` if it has no name or several UIDs.
    pub fn from_certificate(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let subject = certificate.subject();
        let name = subject.iter_common_name().last()?.as_str().ok()?.to_owned();
        let mut uids = subject.iter_attributes().filter(|attribute| *attribute.attr_type() == UID_OID);
        let uid = uids.next().map_or(Some(""), |uid| uid.as_str().ok())?.to_owned();
        if uids.next().is_some() {
            return None;
        }
        let has_joined = !uid.is_empty() && name.starts_with(rbac::NODE_PREFIX);
        let groups = subject
            .iter_organization()
            .filter_map(|o| o.as_str().ok())
            .chain([AUTHENTICATED])
            .chain(has_joined.then_some(JOINED_NODES))
            .map(str::to_owned)
            .collect();
        let fingerprint = hex::encode(digest(&SHA256, der));
        let extra = (CREDENTIAL_ID.to_owned(), vec![format!("X509SHA256={fingerprint}")]);
        (!name.is_empty()).then(|| Self { name, uid, groups, extra: [extra].into() })
    }

    /// Returns the user in a SubjectAccessReview's spec.
    pub(crate) fn from_review(spec: &Value) -> Self {
        let text = |field: &str| spec[field].as_str().unwrap_or_default().to_owned();
        let texts = |list: &Value| -> Vec<String> {
            let all = list.as_array().into_iter().flatten();
            all.filter_map(Value::as_str).map(str::to_owned).collect()
        };
        let extra = spec["extra"].as_object().into_iter().flatten();
        Self {
            name: text("user"),
            uid: text("uid"),
            groups: texts(&spec["groups"]),
            extra: extra.map(|(key, values)| (key.clone(), texts(values))).collect(),
        }
    }

    /// Serializes the user as `authentication.k8s.io/v1.UserInfo`.
    pub(crate) fn to_json(&self) -> Value {
        let mut user = json!({"username": self.name});
        if !self.uid.is_empty() {
            user["uid"] = self.uid.as_str().into();
        }
        if !self.groups.is_empty() {
            user["groups"] = json!(self.groups);
        }
        if !self.extra.is_empty() {
            user["extra"] = json!(self.extra);
        }
        user
    }

    /// Returns the user as an RBAC subject.
    pub(crate) fn subject(&self) -> Subject<'_> {
        Subject { name: &self.name, groups: &self.groups }
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        self.name == ANONYMOUS
    }

    pub(crate) fn is_master(&self) -> bool {
        self.subject().is_master()
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;

    use super::*;

    /// Generated by `openssl req -x509` with CN=first, O=a, O=b, 1.3.6.1.4.1.57683.2=u1, CN=last.
    const CERTIFICATE: &str = "\
        MIIBkjCCATcCFDJ1lbzSQzDpg/Pdr6qlXD6411tqMAoGCCqGSM49BAMCMEoxDjAMBgNVBAMMBWZpcnN0MQowCAYDVQQKDAFhMQow\
        CAYDVQQKDAFiMREwDwYJKwYBBAGDwlMCDAJ1MTENMAsGA1UEAwwEbGFzdDAgFw0yNjEyMjExODI5MjdaGA8yMTI2MTEyNzE4Mjky\
        N1owSjEOMAwGA1UEAwwFZmlyc3QxCjAIBgNVBAoMAWExCjAIBgNVBAoMAWIxETAPBgkrBgEEAYPCUwIMAnUxMQ0wCwYDVQQDDARs\
        YXN0MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEpibacykU/vpHfWz3swbZGXb1QOiv4IWyNol+fyRpUJRD0Ws+ewJ7PXlaWgi6\
        1sL25W2VY8vNz+BjAC+tfwbdJDAKBggqhkjOPQQDAgNJADBGAiEAgkorZzCLv3kksD2lPOeZoSGNiU8Zm68BY9xIlDk0N60CIQCR\
        ROS5Km6BRQvED4npNNJPar0pCb6+AHI9Cx+4FxtPhw==";

    #[test]
    fn certificate_subject_maps_to_user_like_upstream() {
        let user = UserInfo::from_certificate(&BASE64_STANDARD.decode(CERTIFICATE).expect("base64"));
        let user = user.expect("somebody");
        assert_eq!((&*user.name, &*user.uid), ("last", "u1"));
        assert_eq!(user.groups, ["a", "b", AUTHENTICATED]);
    }
}
