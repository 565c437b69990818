//! Runs a real registry, Debian's docker-registry, on loopback.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, Once, mpsc};

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

use crate::push::{Login, Pusher};
use crate::support::{TestImage, digest};
use crate::tokens::TokenServer;

/// `stead:sesame`, as htpasswd writes it.
const HTPASSWD: &str = "stead:$2y$05$abcdefghijklmnopqrstuuKcS.CYWVYVaLiiCKrrc0A5s3mGesJ9O\n";

/// A registry process that is killed on drop.
pub(crate) struct Registry {
    process: Child,
    /// `127.0.0.1:PORT`.
    pub(crate) host: String,
    pub(crate) dir: tempfile::TempDir,
    login: Login,
    /// The CA certificate, if the registry uses TLS.
    ca: Option<Vec<u8>>,
    log: Mutex<mpsc::Receiver<String>>,
}

impl Registry {
    pub(crate) fn start() -> Self {
        Self::start_with("", "", Login::Anonymous, None)
    }

    /// Starts a registry that accepts only the user "stead" with the password "sesame".
    pub(crate) fn with_password() -> Self {
        Self::start_with("", "auth: {htpasswd: {realm: test, path: DIR/htpasswd}}\n", Login::Password, None)
    }

    /// Starts a registry that accepts tokens issued by `server`.
    pub(crate) fn with_tokens(server: &TokenServer) -> Self {
        let auth = format!(
            "auth: {{token: {{realm: '{}', service: registry, issuer: test, rootcertbundle: '{}'}}}}\n",
            server.realm,
            server.certificate.path().display()
        );
        Self::start_with("", &auth, Login::Tokens(server.realm.clone()), None)
    }

    /// Starts a TLS registry with a private CA, and also returns the CA certificate.
    pub(crate) fn with_tls() -> (Self, String) {
        let (ca, certificate, key) = certificates();
        let files = [("tls.crt", &certificate), ("tls.key", &key)];
        let tls = ", tls: {certificate: DIR/tls.crt, key: DIR/tls.key}";
        (Self::start_with(tls, "", Login::Anonymous, Some((&ca, files))), ca)
    }

    /// Starts a registry with the configuration fragments `http` and `auth`, in which `DIR` stands for its directory.
    fn start_with(http: &str, auth: &str, login: Login, tls: Option<(&str, [(&str, &String); 2])>) -> Self {
        install();
        let dir = tempfile::tempdir().unwrap();
        let ca = tls.map(|(ca, files)| {
            for (name, text) in files {
                std::fs::write(dir.path().join(name), text).unwrap();
            }
            ca.as_bytes().to_vec()
        });
        std::fs::write(dir.path().join("htpasswd"), HTPASSWD).unwrap();
        let config = format!(
            "version: 0.1\nlog: {{level: info}}\nstorage: {{filesystem: {{rootdirectory: DIR/data}}}}\n\
             http: {{addr: '127.0.0.1:0'{http}}}\n{auth}"
        );
        let config = config.replace("DIR", dir.path().to_str().unwrap());
        std::fs::write(dir.path().join("config.yml"), config).unwrap();
        let mut process = Command::new("docker-registry")
            .arg("serve")
            .arg(dir.path().join("config.yml"))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (sender, log) = mpsc::channel();
        let (stdout, stderr) = (process.stdout.take().unwrap(), process.stderr.take().unwrap());
        let forward = |stream: Box<dyn std::io::Read + Send>, sender: mpsc::Sender<String>| {
            std::thread::spawn(move || {
                for line in BufReader::new(stream).lines().map_while(Result::ok) {
                    if sender.send(line).is_err() {
                        break;
                    }
                }
            });
        };
        forward(Box::new(stdout), sender.clone());
        forward(Box::new(stderr), sender);
        let listening = |line: String| {
            let (_, rest) = line.split_once("listening on ")?;
            Some(rest.split(['"', ',']).next()?.to_owned())
        };
        let host = log.iter().find_map(listening).expect("the registry ended before it listened");
        Self { process, host, dir, login, ca, log: Mutex::new(log) }
    }

    /// Returns the path of the server certificate.
    pub(crate) fn certificate_file(&self) -> std::path::PathBuf {
        self.dir.path().join("tls.crt")
    }

    /// Pushes an image under a repository and tag.
    pub(crate) async fn push(&self, repository: &str, tag: &str, image: &TestImage) {
        let pusher = self.pusher(repository).await;
        for blob in image.blobs() {
            pusher.push_blob(blob).await;
        }
        let media_type = "application/vnd.oci.image.manifest.v1+json";
        pusher.push_manifest(tag, media_type, image.manifest()).await;
    }

    pub(crate) async fn push_manifest(&self, repository: &str, tag: &str, media_type: &str, bytes: Vec<u8>) {
        self.pusher(repository).await.push_manifest(tag, media_type, bytes).await;
    }

    async fn pusher(&self, repository: &str) -> Pusher {
        let scheme = if self.ca.is_some() { "https" } else { "http" };
        Pusher::new(&format!("{scheme}://{}", self.host), repository, &self.login, self.ca.as_deref()).await
    }

    /// Overwrites a blob's stored content.
    pub(crate) fn corrupt(&self, blob: &[u8], other: &[u8]) {
        let hex = digest(blob)["sha256:".len()..].to_owned();
        let blobs = self.dir.path().join("data/docker/registry/v2/blobs/sha256");
        std::fs::write(blobs.join(&hex[..2]).join(hex).join("data"), other).unwrap();
    }

    /// Returns the request log up to the first line that contains `last`.
    pub(crate) fn requests_until(&self, last: &str) -> Vec<String> {
        let log = self.log.lock().unwrap();
        let mut lines = Vec::new();
        for line in log.iter() {
            let done = line.contains(last);
            lines.push(line);
            if done {
                break;
            }
        }
        lines
    }
}

/// Returns a CA certificate, and a loopback server certificate and key, all in PEM.
fn certificates() -> (String, String, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = params.self_signed(&key).unwrap();
    let issuer = Issuer::new(params, key);
    let server_key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let certificate = params.signed_by(&server_key, &issuer).unwrap();
    (ca.pem(), certificate.pem(), server_key.serialize_pem())
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Installs a crypto provider for the clients.
pub(crate) fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tls::ring_provider().install_default().unwrap());
}
