//! The request with which a witness joins, reports its health and renews its credentials.

use std::net::SocketAddr;

use anyhow::Result;
use apimachinery::status::Status;
use apiserver::Witness;
use apiserver::pki::Pki;
use datadir::Instance;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use store::Candidate;

use crate::state::witness::{MemberCredentials, MemberRequest};

#[derive(Serialize, Deserialize)]
pub(crate) struct WitnessRequest {
    pub(crate) name: String,
    /// The address at which self-fencing nodes contact the witness.
    pub(crate) address: SocketAddr,
    pub(crate) member: MemberRequest,
    /// The [`ServingCertificate::authority`] of the current certificate, or empty to request a new one.
    pub(crate) authority: String,
    /// The value of [`plan_core::nodes::ETCD_LAGGING`].
    pub(crate) lag: Option<String>,
    /// Whether to set [`plan_core::fencing::AUTO_FAILOVER`]. Otherwise it stays as it is.
    #[serde(default)]
    pub(crate) auto_failover: bool,
}

/// The credentials that the witness lacks.
#[derive(Serialize, Deserialize)]
pub(crate) struct WitnessResponse {
    pub(crate) member: Option<MemberCredentials>,
    pub(crate) serving: Option<ServingCertificate>,
    /// Repeats the request's value, which a witness of release 0.5 checks.
    #[serde(default)]
    pub(crate) auto_failover: bool,
}

/// The certificate of the witness's fencing port, in PEM.
#[derive(Serialize, Deserialize)]
pub(crate) struct ServingCertificate {
    /// The digest of the cluster's CA, which changes with each step of a rotation.
    pub(super) authority: String,
    pub(super) ca_bundle: String,
    pub(super) chain: String,
    pub(super) key: String,
}

impl WitnessRequest {
    /// Decodes a request, and rejects a witness that could not become a member of this server's etcd.
    pub(crate) fn validate(instance: &Instance, request: Value) -> Result<Self, Status> {
        let request: Self =
            serde_json::from_value(request).map_err(|error| Status::bad_request(error.to_string()))?;
        request.member.check(instance).map_err(|error| Status::bad_request(format!("{error:#}")))?;
        Ok(request)
    }

    pub(crate) fn candidate(&self) -> Candidate {
        Candidate { name: self.name.clone(), address: self.address.to_string() }
    }
}

impl ServingCertificate {
    /// Issues a certificate unless `known` is the digest of the current CA.
    pub(crate) fn issue_if_outdated(pki: &Pki, known: &str) -> Result<Option<Self>> {
        let authority = pki.authority().digest();
        if authority == known {
            return Ok(None);
        }
        let (chain, key) = pki.issue_serving(&[Witness::TLS_NAME.to_owned()].into())?;
        Ok(Some(Self { authority, ca_bundle: pki.ca_pem(), chain, key }))
    }
}
