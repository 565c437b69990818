//! Tests SFTP and REST repositories against real servers, and password files against restic.

use std::fs;
use std::ops::ControlFlow;
use std::process::Command;

use restic_repo::settings::{self, CA_BUNDLE, KNOWN_HOSTS, REST_PASSWORD, REST_USERNAME, SSH_KEY};
use restic_repo::{Backup, Error, Pruned, Repository, RepositoryLocation};

use super::servers::{RestServer, Sshd};
use super::{TestEnv, part, random_bytes, restic};

const FILE_BYTES: usize = 3 << 20;

fn create(world: &TestEnv, url: &str, settings: &[(&str, &str)]) -> Result<Repository, Error> {
    let _ = tls::provider().install_default();
    let settings = settings.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
    Repository::create(&RepositoryLocation::with_settings(url, &settings, world.runtime.handle())?, "secret")
}

/// Stores and restores two backups.
fn round_trips(world: &TestEnv, repository: &Repository, interrupt: impl Fn()) {
    for seed in [1, 2] {
        let content = random_bytes(FILE_BYTES, seed);
        let restored = world.path(&format!("restored-{seed}"));
        let parts = [part("/data", &world.tree(&[("file", &content)]))];
        let backup = repository.store("node", "", parts.into_iter().inspect(|_| interrupt())).unwrap();
        let contents = repository.contents(&backup).unwrap();
        interrupt();
        contents.restore("/data".as_ref(), &restored).unwrap();
        assert!(fs::read(restored.join("file")).unwrap() == content);
    }
    repository.probe().unwrap();
}

fn prune_oldest(repository: &Repository) -> Pruned {
    let oldest = |all: Vec<Backup>| Ok::<_, Error>(all[..1].to_vec());
    repository.prune(oldest, false, &|_, _| ControlFlow::Continue(())).unwrap()
}

#[test]
#[ignore = "needs root, sshd, restic"]
fn sftp_verifies_the_host_key_and_survives_lost_connections() {
    let world = TestEnv::new();
    let server = Sshd::start(world.dir.path());
    let url = server.url(&world.path("repository"));
    let read = |name| fs::read_to_string(world.path(name)).unwrap();
    let key = read("key");
    let known_hosts = read("known_hosts");
    for (key, known_hosts, expected) in [
        (&key, &String::new(), "host key of 127.0.0.1 is not known"),
        (&key, &format!("other {}", read("host.pub")), "host key of 127.0.0.1 is not known"),
        (
            &key,
            &format!("[127.0.0.1]:{} {}", server.port, read("key.pub")),
            "host key of 127.0.0.1 has changed",
        ),
        (&read("host"), &known_hosts, "refused the SSH key"),
        (&read("key.pub"), &known_hosts, "needs a private SSH key"),
    ] {
        let error =
            create(&world, &url, &[(SSH_KEY, key), (KNOWN_HOSTS, known_hosts)]).unwrap_err().to_string();
        assert!(error.contains(expected) && !world.path("repository").exists(), "{error}");
    }
    let repository =
        create(&world, &url, &[(SSH_KEY, &key.replace('\n', "\r\n")), (KNOWN_HOSTS, &known_hosts)]).unwrap();
    round_trips(&world, &repository, || server.disconnect());
    let partial = world.path(&format!("repository/data/00/{}-stead-temp-1", "0".repeat(64)));
    fs::create_dir_all(partial.parent().unwrap()).unwrap();
    fs::write(&partial, "left by a killed writer").unwrap();
    let pruned = prune_oldest(&repository);
    assert!(pruned.bytes_freed > FILE_BYTES as u64 && !partial.exists(), "{pruned:?}");
    restic::works(&world, &["check", "--read-data"]);
}

#[test]
#[ignore = "needs rclone, restic"]
fn append_only_rest_server_keeps_every_backup() {
    let world = TestEnv::new();
    let server = RestServer::start(world.dir.path());
    let pem = fs::read_to_string(world.path("server.pem")).unwrap();
    let other = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap().cert.pem();
    let settings = [(CA_BUNDLE, &*pem), (REST_USERNAME, "somebody"), (REST_PASSWORD, "sesame")];
    for (settings, expected) in [
        (&settings[1..], "not signed by a trusted CA"),
        (&[(CA_BUNDLE, &*other)], "not signed by a trusted CA"),
        (&[(CA_BUNDLE, "/etc/ca.pem")], "contains no certificate"),
        (&settings[..2], "401 Unauthorized: check RESTIC_REST_USERNAME"),
    ] {
        let error = create(&world, &server.url, settings).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let repository = create(&world, &server.url, &settings).unwrap();
    round_trips(&world, &repository, || ());
    let pruned = prune_oldest(&repository);
    assert!(pruned.removed.is_empty() && pruned.protected_files == 1, "{pruned:?}");
    assert_eq!(repository.list().unwrap().len(), 2);
    restic::works(&world, &["check", "--read-data"]);
}

#[test]
#[ignore = "needs restic"]
fn password_file_is_read_as_restic_reads_it() {
    let world = TestEnv::new();
    let text = "\u{feff} sécret\t \r\n";
    let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
    let password = settings::decode(text.as_bytes()).unwrap();
    for bytes in [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        assert_eq!(settings::trim(&settings::decode(&bytes).unwrap()), "sécret");
    }
    assert!(matches!(Repository::create(&world.location(), "\u{feff} "), Err(Error::Settings { .. })));
    Repository::create(&world.location(), &password).unwrap();
    Repository::open(&world.location(), "sécret").unwrap();
    Repository::open(&world.location(), &password).unwrap();
    fs::write(world.path("password"), text).unwrap();
    let mut restic = Command::new("restic");
    restic.args(["cat", "config", "--no-cache", "--no-lock", "-r", "repository", "-p", "password"]);
    let output = restic.current_dir(world.dir.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
