//! The `/approval` subresource of a CertificateSigningRequest.

use apimachinery::status::Status;
use http::Method;
use registry::rbac::Attributes;

use super::status;
use crate::api::ApiServer;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::codec;
use crate::objects::rest::UpdateScope;

pub(crate) async fn approval(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    if request.method != Method::GET {
        authorize(api, request, target, "approve").await?;
    }
    status::handle_part(api, request, target, UpdateScope::Approval).await
}

/// Requires permission to approve or sign for the CSR's signer or its whole domain (upstream: the admission plugins
/// CertificateApproval and CertificateSigning).
pub(super) async fn authorize(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    verb: &'static str,
) -> Result<(), Status> {
    let csr = codec::decode(&api.storage().read(target).await?)?;
    let signer = csr["spec"]["signerName"].as_str().unwrap_or_default();
    let domain = format!("{}/*", signer.split('/').next().unwrap_or_default());
    for name in [signer, &domain] {
        let (group, resource) = (target.kind.group, "signers");
        let attributes = Attributes { verb, group, resource, name, ..Attributes::default() };
        if api.authorizer().decide(&request.user, &attributes).await?.allowed {
            return Ok(());
        }
    }
    let reason = format!("user not permitted to {verb} requests with signerName {signer:?}");
    Err(Status::forbidden(&target.kind.resource(), &target.name, &reason))
}
