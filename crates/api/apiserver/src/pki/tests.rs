use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls_pki_types::{ServerName, UnixTime};

use super::*;
use crate::authn::Client;
use crate::user::SYSTEM_MASTERS;

fn modes(dir: &Path) -> BTreeSet<(String, u32)> {
    let entries = fs::read_dir(dir).expect("a folder");
    entries
        .map(|entry| {
            let entry = entry.expect("an entry");
            let mode = entry.metadata().expect("metadata").permissions().mode() & 0o777;
            (entry.file_name().to_string_lossy().into_owned(), mode)
        })
        .collect()
}

#[test]
fn certificates_are_private_and_reissued_only_when_names_change() {
    let dir = tempfile::tempdir().expect("a folder");
    let dir = dir.path().join("pki");
    let first = Pki::load_or_create(&dir, &["10.0.0.1".to_owned()]).expect("made");
    let files = ["admin.crt", "admin.key", "ca.crt", "ca.key", "sa.key", "server.crt", "server.key"];
    assert_eq!(modes(&dir), files.map(|f| (f.to_owned(), 0o600)).into());
    let server = || fs::read_to_string(dir.join("server.crt")).expect("a certificate");
    let before = server();
    let reloaded = Pki::load_or_create(&dir, &["10.0.0.1".to_owned()]).expect("read");
    assert_eq!(
        (server(), &reloaded.certificates().admin.certificate_pem, &reloaded.ca_pem()),
        (before.clone(), &first.certificates().admin.certificate_pem, &first.ca_pem())
    );
    let renamed = Pki::load_or_create(&dir, &["10.0.0.2".to_owned()]).expect("recreated");
    assert_ne!(server(), before);
    assert_eq!(
        (&renamed.certificates().admin.certificate_pem, &renamed.ca_pem()),
        (&first.certificates().admin.certificate_pem, &first.ca_pem())
    );
}

#[test]
fn new_ca_reissues_leaf_certificates() {
    let dir = tempfile::tempdir().expect("a folder");
    let first = Pki::load_or_create(dir.path(), &[]).expect("made");
    fs::remove_file(dir.path().join("ca.crt")).expect("removed");
    fs::remove_file(dir.path().join("ca.key")).expect("removed");
    let renewal = first.set_server_names(&["10.0.0.9".to_owned()]);
    assert!(matches!(renewal, Err(PkiError::MissingKey { .. })), "a running server never creates a CA");
    let second = Pki::load_or_create(dir.path(), &[]).expect("made");
    assert_ne!(first.ca_pem(), second.ca_pem());
    assert_ne!(first.certificates().admin.certificate_pem, second.certificates().admin.certificate_pem);
}

#[test]
fn the_key_of_a_ca_is_never_replaced() {
    let dir = tempfile::tempdir().expect("a folder");
    let load = || Pki::load_or_create(dir.path(), &[])?.front_proxy().map(drop);
    load().expect("created");
    for name in ["ca", "front-proxy-ca"] {
        let [certificate, key] =
            ["crt", "key"].map(|extension| dir.path().join(name).with_extension(extension));
        let original = fs::read(&key).expect("a key");
        fs::remove_file(&key).expect("removed");
        assert!(matches!(load(), Err(PkiError::MissingKey { path }) if path == key));
        fs::copy(dir.path().join("admin.key"), &key).expect("copied");
        assert!(matches!(load(), Err(PkiError::Damaged { path, .. }) if path == key));
        // The state after a crash between the two writes.
        fs::write(&key, &original).expect("written");
        fs::remove_file(&certificate).expect("removed");
        load().expect("completed");
        assert_eq!(fs::read(&key).expect("a key"), original);
    }
}

#[test]
fn a_leaf_with_a_new_key_and_an_old_certificate_is_reissued() {
    let dir = tempfile::tempdir().expect("a folder");
    let first = Pki::load_or_create(dir.path(), &[]).expect("created");
    for name in ["server.key", "admin.key"] {
        fs::write(dir.path().join(name), KeyPair::generate().expect("a key").serialize_pem())
            .expect("written");
    }
    let second = Pki::load_or_create(dir.path(), &[]).expect("reissued");
    assert_eq!(second.ca_pem(), first.ca_pem());
    assert_ne!(second.certificates().admin.certificate_pem, first.certificates().admin.certificate_pem);
}

#[test]
fn corrupt_file_is_reported_and_not_replaced() {
    let dir = tempfile::tempdir().expect("a folder");
    Pki::load_or_create(dir.path(), &[]).expect("made");
    for name in ["server.key", "ca.crt"] {
        let path = dir.path().join(name);
        let before = fs::read(&path).expect("a file");
        fs::write(&path, "no key").expect("written");
        let error = Pki::load_or_create(dir.path(), &[]).err().expect("refused").to_string();
        assert!(error.contains(&format!("{name} is damaged")), "{error}");
        fs::write(&path, before).expect("written");
    }
    Pki::load_or_create(dir.path(), &[]).expect("as before");
}

#[test]
fn admin_certificate_is_in_system_masters() {
    let dir = tempfile::tempdir().expect("a folder");
    let pki = Pki::load_or_create(dir.path(), &[]).expect("made");
    let admin = der(&pki.certificates().admin.certificate_pem);
    let user = crate::UserInfo::from_certificate(&admin).expect("a user");
    assert_eq!(user.name, "stead-admin");
    assert_eq!(user.groups, [SYSTEM_MASTERS, "system:authenticated"]);
}

fn der(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM")
}

fn all_der(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().expect("PEM")
}

/// A manually set clock.
#[derive(Default)]
struct ManualClock(Arc<AtomicI64>);

impl ManualClock {
    fn set(&self, time: &str) -> Timestamp {
        let time: Timestamp = time.parse().expect("a time");
        self.0.store(time.as_second(), Ordering::Relaxed);
        time
    }

    fn clock(&self) -> Clock {
        let manual_clock = Arc::clone(&self.0);
        Clock::new(move || Timestamp::from_second(manual_clock.load(Ordering::Relaxed)).expect("a time"))
    }
}

/// Returns whether mutual TLS succeeds at `now` for a client with these CA and client certificates.
fn can_authenticate(pki: &Pki, ca_pem: &str, admin_pem: &str, now: Timestamp) -> bool {
    let server = fs::read_to_string(pki.dir.join("server.crt")).expect("a certificate");
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(all_der(ca_pem));
    let provider = Arc::new(tls::ring_provider());
    let client = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let name = ServerName::try_from("localhost").expect("a name");
    let time = UnixTime::since_unix_epoch(Duration::from_secs(now.as_second().unsigned_abs()));
    let chain = all_der(&pki.authority().chain());
    let verified = client.expect("a verifier").verify_server_cert(&der(&server), &chain, &name, &[], time);
    let identity = Client::from_chain(&[der(admin_pem)], &*pki.certificates().client_verifier, now);
    verified.is_ok() && identity.user.is_master() && !identity.is_rejected(now)
}

#[test]
fn certificates_stay_valid_after_clock_correction() {
    for wrong in ["1970-01-01T00:00:10Z", "2061-05-01T00:00:00Z"] {
        let (dir, manual_clock) = (tempfile::tempdir().expect("a folder"), ManualClock::default());
        let then = manual_clock.set(wrong);
        let pki = Pki::with_clock(dir.path(), &[], manual_clock.clock()).expect("made");
        let (ca, admin) = (pki.ca_pem(), pki.certificates().admin.certificate_pem.clone());
        assert!(can_authenticate(&pki, &ca, &admin, then), "{wrong}");
        let now = manual_clock.set("2027-02-03T00:00:00Z");
        assert!(!pki.renew_if_needed().expect("read"), "nothing needs renewal");
        assert!(can_authenticate(&pki, &ca, &admin, now), "{wrong}");
    }
}

#[test]
fn expired_certificates_are_renewed_with_same_ca_key() {
    let (dir, manual_clock) = (tempfile::tempdir().expect("a folder"), ManualClock::default());
    manual_clock.set("2027-02-03T00:00:00Z");
    let pki = Pki::with_clock(dir.path(), &[], manual_clock.clock()).expect("made");
    let (ca, admin) = (pki.ca_pem(), pki.certificates().admin.certificate_pem.clone());
    for later in ["2031-01-01T00:00:00Z", "2041-01-01T00:00:00Z"] {
        let now = manual_clock.set(later);
        assert!(!can_authenticate(&pki, &ca, &admin, now));
        assert!(pki.renew_if_needed().expect("written"));
        assert!(
            can_authenticate(&pki, &pki.ca_pem(), &pki.certificates().admin.certificate_pem, now),
            "{later}"
        );
    }
    // After the clock is corrected, the original kubeconfig works again.
    let now = manual_clock.set("2027-02-04T00:00:00Z");
    assert!(can_authenticate(&pki, &ca, &admin, now));
}

/// Older versions created such certificates when the host's clock was ahead.
#[test]
fn not_yet_valid_certificates_are_reissued_at_startup() {
    let (dir, manual_clock) = (tempfile::tempdir().expect("a folder"), ManualClock::default());
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.distinguished_name.push(DnType::CommonName, "stead-ca");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (params.not_before, params.not_after) =
        (rcgen::date_time_ymd(2030, 1, 1), rcgen::date_time_ymd(2040, 1, 1));
    let key = KeyPair::generate().expect("a key");
    let old = params.self_signed(&key).expect("signed").pem();
    fs::write(dir.path().join("ca.crt"), &old).expect("written");
    fs::write(dir.path().join("ca.key"), key.serialize_pem()).expect("written");
    let now = manual_clock.set("2027-02-03T00:00:00Z");
    let pki = Pki::with_clock(dir.path(), &[], manual_clock.clock()).expect("made");
    assert_ne!(pki.ca_pem(), old);
    assert!(can_authenticate(&pki, &pki.ca_pem(), &pki.certificates().admin.certificate_pem, now));
    assert_eq!(fs::read_to_string(dir.path().join("ca.key")).expect("a key"), key.serialize_pem());
}

#[test]
fn servers_one_rotation_step_apart_accept_each_other_until_the_old_ca_is_removed() {
    let (dirs, now) = ([(); 2].map(|()| tempfile::tempdir().expect("a directory")), Timestamp::now());
    let leader = Pki::load_or_create(dirs[0].path(), &[]).expect("created");
    leader.authority().save(dirs[1].path()).expect("saved");
    let follower = Pki::load_or_create(dirs[1].path(), &[]).expect("loaded");
    let admin = |pki: &Pki| pki.certificates().admin.certificate_pem.clone();
    let (first_ca, first_admin) = (leader.ca_pem(), admin(&leader));
    for step in 0..6 {
        let old = leader.authority();
        let new = if step % 3 == 0 { old.begin_rotation("id", true, now) } else { old.advance(now) };
        leader.replace_authority(&old, &new.expect("generated")).expect("saved");
        for (server, client) in [(&leader, &follower), (&follower, &leader)] {
            assert!(can_authenticate(server, &client.ca_pem(), &admin(client), now), "{step}");
        }
        assert!(can_authenticate(&leader, &first_ca, &admin(&leader), now), "{step}");
        assert_eq!(can_authenticate(&leader, &first_ca, &first_admin, now), step < 2, "{step}");
        follower.replace_authority(&old, &leader.authority()).expect("saved");
    }
}

#[test]
fn interrupted_change_of_the_ca_is_completed_and_renewed_under_its_name() {
    for blocked in ["ca.key", "ca.crt", "rotation.json", "server.crt", "admin.crt"] {
        let (dir, clock) = (tempfile::tempdir().expect("a directory"), ManualClock::default());
        let now = clock.set("2027-02-03T00:00:00Z");
        let load = || Pki::with_clock(dir.path(), &[], clock.clock()).expect("loaded");
        let (pki, obstacle) = (load(), atomic_file::temporary_path(&dir.path().join(blocked)));
        let new = pki.authority().begin_rotation("id", true, now).and_then(|next| next.advance(now));
        let new = new.expect("generated");
        fs::create_dir(&obstacle).expect("created");
        pki.replace_authority(&pki.authority(), &new).expect_err(blocked);
        fs::remove_dir(&obstacle).expect("removed");
        assert!(load().authority() == new, "{blocked}");
        let now = clock.set("2035-02-03T00:00:00Z");
        let pki = load();
        assert_ne!(pki.authority().certificate, new.certificate);
        assert!(can_authenticate(&pki, &new.certificate, &pki.certificates().admin.certificate_pem, now));
        assert!(pki.authority().chain().contains(&new.certificate), "join tokens name it");
    }
}
