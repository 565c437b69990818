//! The requests to a CA (RFC 8555 and RFC 9773).

use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, Identifier, Key, NewOrder,
    OrderStatus, RetryPolicy,
};
use jiff::Timestamp;
use rcgen::{CertificateParams, CertificateSigningRequest, DistinguishedName, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;

use crate::order::{Failure, FailureKind, Order};
use crate::transport::Transport;

const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(180));

/// Orders a certificate, and returns its chain and its new key.
pub(crate) async fn issue(order: &Order, account_key: &[u8]) -> Result<(String, String), Failure> {
    let key = PrivatePkcs8KeyDer::from(account_key.to_vec());
    let key = (Key::from_pkcs8_der(key.clone_key())?, key.into());
    // The CA returns the existing account of a known key, so its URL need not be stored.
    let builder = Account::builder_with_http(Box::new(Transport::new(&order.settings)?));
    let (account, _) = builder.create_from_key(key, order.settings.directory.clone()).await?;
    if !order.settings.email.is_empty() {
        account.update_contacts(&[&format!("mailto:{}", order.settings.email)]).await?;
    }
    let mut placed = place(&account, order).await?;
    let mut authorizations = placed.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending {
            let challenge = authorization.challenge(ChallengeType::Http01);
            let mut challenge = challenge.ok_or_else(|| "the CA offers no HTTP-01 challenge".to_owned())?;
            match challenge.set_ready().await {
                Err(error @ Error::Api(_)) => return Err(failed_validation(error)),
                result => result?,
            }
        }
    }
    let status = placed.poll_ready(&POLLING).await;
    if !matches!(status, Ok(OrderStatus::Ready)) {
        check_challenges(&mut placed).await?;
        return Err(format!("the CA reports the status {:?}", status?).into());
    }
    let (request, key) = signing_request(order).map_err(|error| format!("cannot generate a key: {error}"))?;
    placed.finalize_csr(request.der()).await?;
    Ok((placed.poll_certificate(&POLLING).await?, key.serialize_pem()))
}

fn signing_request(order: &Order) -> Result<(CertificateSigningRequest, KeyPair), rcgen::Error> {
    let mut params = CertificateParams::new(Vec::from_iter(order.names.iter().cloned()))?;
    params.distinguished_name = DistinguishedName::new();
    let key = tls::generate_key()?;
    Ok((params.serialize_request(&key)?, key))
}

/// Names the replaced certificate if the CA accepts that, which exempts a renewal from rate limits.
async fn place(account: &Account, order: &Order) -> Result<instant_acme::Order, Failure> {
    let names = Vec::from_iter(order.names.iter().cloned().map(Identifier::Dns));
    if let Some(replaced) = identifier(order) {
        match account.new_order(&NewOrder::new(&names).replaces(replaced)).await.map_err(Failure::from) {
            // The CA lacks ARI, or the certificate is from another account or was already replaced.
            Err(Failure { kind: FailureKind::Other, .. }) => {}
            result => return result,
        }
    }
    Ok(account.new_order(&NewOrder::new(&names)).await?)
}

/// Fails with the error of the first failed challenge.
async fn check_challenges(placed: &mut instant_acme::Order) -> Result<(), Failure> {
    let mut authorizations = placed.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let state = authorization.refresh().await?;
        if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.clone()) {
            return Err(failed_validation(problem.into()));
        }
    }
    Ok(())
}

fn failed_validation(error: Error) -> Failure {
    Failure { kind: FailureKind::Validation, ..Failure::from(error) }
}

fn identifier(order: &Order) -> Option<CertificateIdentifier<'static>> {
    CertificateIdentifier::try_from(&order.current.as_ref()?.leaf).ok()
}

/// Records the CA's renewal window for the current certificate, and returns the delay before the next request.
pub(crate) async fn fetch_window(order: &mut Order, account_key: &[u8]) -> Result<Duration, Failure> {
    let id = identifier(order).ok_or_else(|| "the certificate names no authority key".to_owned())?;
    let builder = Account::builder_with_http(Box::new(Transport::new(&order.settings)?));
    // This request is not signed, so it needs no account URL.
    let account =
        builder.from_parts(String::new(), account_key.into(), order.settings.directory.clone()).await?;
    let (info, delay) = account.renewal_info(&id).await?;
    let window = [info.suggested_window.start, info.suggested_window.end];
    if let [Ok(start), Ok(end)] = window.map(|time| Timestamp::from_second(time.unix_timestamp())) {
        order.set_window(start, end);
    }
    Ok(delay)
}
