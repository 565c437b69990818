//! Alerts about certificates.

use explain::Remedy;
use jiff::{SignedDuration, Timestamp};

use super::case::{Case, CaseSpec, run};
use crate::alerts::{FAST, Receiver};
use crate::harness::Stead;

pub(super) fn with_fast_alerts(cases: &[CaseSpec<'_>]) {
    let stead = Stead::start_with("advice-certificates", &[], FAST);
    cases.iter().for_each(|case| run(&stead, case));
}

/// Writes `tls.crt` and `tls.key`.
fn issue(dir: &std::path::Path, days: i64) {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(["shop.example".to_owned()]).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_after =
        std::time::SystemTime::from(Timestamp::now() + SignedDuration::from_hours(days * 24)).into();
    std::fs::write(dir.join("tls.crt"), params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
}

pub(super) fn expiring(case: &Case<'_>) {
    let (receiver, files) = (Receiver::start().add_to(case.stead), tempfile::tempdir().unwrap());
    let (dir, node) = (files.path().display(), case.field("nodes", ".items[0].metadata.name"));
    issue(files.path(), 3);
    case.run(&format!("create secret generic web --type=kubernetes.io/tls --from-file={dir}"));
    std::fs::copy(files.path().join("tls.crt"), case.stead.dir().join("pki/front-proxy-client.crt")).unwrap();

    let description = receiver.expect("firing CertificateExpiring web");
    assert!(description.contains("\"shop.example\" in secret/web expires in 2d23h"), "{description}");
    issue(files.path(), 90);
    let mut advice = case.alert_advice(&description, Remedy::ReplaceCertificate);
    advice.command.insert_str(0, &format!("cd '{dir}'\n"));
    advice.paste();
    receiver.expect("resolved CertificateExpiring web");

    let description = receiver.expect(&format!("firing CertificateExpiring {node}"));
    assert!(description.contains("the certificate front-proxy-client on node/"), "{description}");
    case.alert_advice(&description, Remedy::RotateCertificates).paste();
    receiver.expect(&format!("resolved CertificateExpiring {node}"));
    assert_eq!(receiver.log().iter().filter(|line| line.contains("Certificate")).count(), 4);
}
