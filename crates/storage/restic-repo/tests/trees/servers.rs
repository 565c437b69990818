//! OpenSSH's server and rclone's REST server on loopback. The end-to-end tests use them too.

use std::io::{BufRead, BufReader};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::{env, fs, io, thread};

/// An SFTP server for the user `nobody`. Its directory has the client's `key` and `known_hosts`.
pub(crate) struct Sshd {
    pub(crate) port: u16,
    connections: Receiver<TcpStream>,
}

impl Sshd {
    pub(crate) fn start(dir: &Path) -> Self {
        for name in ["key", "host"] {
            let mut keygen = Command::new("ssh-keygen");
            assert!(
                keygen
                    .args(["-q", "-t", "ed25519", "-N", "", "-f"])
                    .arg(dir.join(name))
                    .status()
                    .unwrap()
                    .success()
            );
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let host_key = fs::read_to_string(dir.join("host.pub")).unwrap();
        fs::write(dir.join("known_hosts"), format!("[127.0.0.1]:{port} {host_key}")).unwrap();
        let (sender, connections) = channel();
        let dir = dir.to_owned();
        thread::spawn(move || {
            for stream in listener.incoming().map(Result::unwrap) {
                stream.set_nodelay(true).unwrap();
                let mut command = sshd(&dir);
                let copy = || stream.try_clone().unwrap();
                command.stdin(OwnedFd::from(copy())).stdout(OwnedFd::from(copy()));
                if sender.send(copy()).is_ok() {
                    thread::spawn(move || command.status().and(stream.shutdown(Shutdown::Both)));
                }
            }
        });
        Self { port, connections }
    }

    pub(crate) fn url(&self, repository: &Path) -> String {
        format!("sftp://nobody@127.0.0.1:{}/{}", self.port, repository.display())
    }

    /// Breaks all connections.
    pub(crate) fn disconnect(&self) {
        self.connections.try_iter().for_each(|stream| _ = stream.shutdown(Shutdown::Both));
    }
}

impl Drop for Sshd {
    fn drop(&mut self) {
        self.disconnect();
    }
}

/// Returns the command that serves one connection. The package may only be unpacked, next to its libraries.
fn sshd(dir: &Path) -> Command {
    let path = env::var_os("PATH").unwrap();
    let program =
        env::split_paths(&path).map(|dir| dir.join("sshd")).find(|file| file.exists()).expect("sshd");
    let usr = program.ancestors().nth(2).unwrap();
    let libraries = ["libwrap0", "libwtmpdb0"]
        .map(|name| usr.join(format!("../../{name}/usr/lib/{}-linux-gnu", env::consts::ARCH)));
    let mut command = Command::new("unshare");
    // As root, sshd would need the user and the directory that its package creates.
    command.args(["--map-user=nobody", "--map-group=65534"]).arg(&program).args([
        "-i",
        "-e",
        "-f",
        "/dev/null",
    ]);
    command.args(["-oStrictModes=no", "-oPasswordAuthentication=no", "-oSubsystem=sftp internal-sftp"]);
    let files = [
        ("HostKey", dir.join("host")),
        ("AuthorizedKeysFile", dir.join("key.pub")),
        ("SshdSessionPath", usr.join("lib/openssh/sshd-session")),
        ("SshdAuthPath", usr.join("lib/openssh/sshd-auth")),
    ];
    for (option, file) in files.iter().filter(|(_, file)| file.exists()) {
        command.arg(format!("-o{option}=\"{}\"", file.display()));
    }
    command.env("LD_LIBRARY_PATH", env::join_paths(libraries).unwrap());
    command
}

/// An append-only server for the user `somebody` with the password `sesame`. Its directory has the repositories, and
/// `server.pem` with its key and its self-signed certificate.
pub(crate) struct RestServer {
    /// The location of the repository in the subdirectory `repository`.
    pub(crate) url: String,
    process: Child,
}

impl RestServer {
    pub(crate) fn start(dir: &Path) -> Self {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        // As with `openssl req -x509`.
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().unwrap();
        fs::write(dir.join("server.pem"), params.self_signed(&key).unwrap().pem() + &key.serialize_pem())
            .unwrap();
        let args = "serve restic . --append-only --addr 127.0.0.1:0 --user somebody --pass sesame --cert server.pem \
                    --key server.pem --config /dev/null";
        let mut command = Command::new("rclone");
        command.args(args.split(' ')).current_dir(dir).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut server = Self { url: String::new(), process: command.spawn().expect("rclone") };
        let mut log = BufReader::new(server.process.stderr.take().unwrap());
        let address = |line: String| Some(line.split_once("https://")?.1.split_once('/')?.0.to_owned());
        let address = (&mut log).lines().map(Result::unwrap).find_map(address).expect("an address");
        thread::spawn(move || io::copy(&mut log, &mut io::stderr()));
        server.url = format!("rest:https://{address}/repository");
        server
    }
}

impl Drop for RestServer {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
