//! Starts an API server for each test, and runs command lines against it.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apimachinery::inject::{Clock, Random};
use apimachinery::status::Status;
use apiserver::node_streams::{
    ContainerRef, ExecOptions, ExecSession, LogOptions, LogStream, NodeStreams, StreamOptions,
};
use apiserver::pki::Pki;
use apiserver::{ApiServer, Config};
use clap::Parser;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use jiff::Timestamp;
use stead_console::Out;
use tokio::sync::{Notify, oneshot};

use crate::{Command, Connection, verbs};

/// The timeout for expected output.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Parser)]
#[command(name = "stead")]
struct TestArgs {
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    command: Command,
}

/// An empty API server, stopped on drop.
pub(super) struct Stead {
    dir: tempfile::TempDir,
    /// Dropping it ends the server.
    _stop: oneshot::Sender<()>,
}

/// The output and exit code of a command.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CommandOutput {
    pub(super) out: String,
    pub(super) err: String,
    pub(super) code: u8,
}

#[derive(Clone, Default)]
pub(super) struct Buffer {
    bytes: Arc<Mutex<Vec<u8>>>,
    /// Notified on each write.
    written: Arc<Notify>,
}

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.lock().expect("no thread panicked").extend_from_slice(bytes);
        self.written.notify_one();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Buffer {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes.lock().expect("no thread panicked")).into_owned()
    }

    /// Waits until this text is written, and returns all output so far.
    pub(super) async fn wait_for(&self, expected: &str) -> String {
        loop {
            let text = self.text();
            if text.contains(expected) {
                return text;
            }
            let written = tokio::time::timeout(OUTPUT_TIMEOUT, self.written.notified()).await;
            written.unwrap_or_else(|_| panic!("{expected:?} is not in {text:?}"));
        }
    }
}

impl Stead {
    pub(super) async fn start() -> Self {
        // This fails if another test has already installed a provider.
        let _ = tls::ring_provider().install_default();
        let dir = tempfile::tempdir().expect("a directory");
        let api = ApiServer::new(Config {
            store: Arc::new(store::Memory::new()),
            service_cidr: "10.43.0.0/16".to_owned(),
            streams: Arc::new(Echo),
            tokens: Arc::new(apiserver::TokenKey::generate().expect("a key")),
            clock: Clock::new(Timestamp::now),
            random: Random::seeded(1),
        });
        api.bootstrap().await.expect("bootstrapped");
        let listener = apiserver::bind("127.0.0.1:0".parse().expect("an address")).await.expect("bound");
        let address = listener.local_addr().expect("an address");
        let pki =
            Pki::load_or_create(&dir.path().join("pki"), &[address.ip().to_string()]).expect("certificates");
        let kubeconfig = pki.kubeconfig(&format!("https://{address}"), "stead");
        std::fs::write(dir.path().join("kubeconfig"), kubeconfig).expect("written");
        let (stop, stopped) = oneshot::channel::<()>();
        tokio::spawn(async move {
            api.serve(listener, &pki, stopped.map(drop)).await;
        });
        Self { dir, _stop: stop }
    }

    /// Runs a command line.
    pub(super) async fn run(&self, args: &[&str]) -> CommandOutput {
        self.run_into(args, Buffer::default()).await
    }

    /// Runs `script` while a non-terminating command writes to `out`.
    pub(super) async fn during(&self, args: &[&str], out: &Buffer, script: impl Future<Output = ()>) {
        tokio::select! {
            ran = self.run_into(args, out.clone()) => panic!("{args:?} ended: {ran:?}"),
            () = script => {}
        }
    }

    /// Runs `script` concurrently with a terminating command that writes to `out`.
    pub(super) async fn run_concurrently(
        &self,
        args: &[&str],
        out: &Buffer,
        script: impl Future<Output = ()>,
    ) -> CommandOutput {
        let script = async {
            script.await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            ran = self.run_into(args, out.clone()) => ran,
            () = script => unreachable!("it never ends"),
        }
    }

    async fn run_into(&self, args: &[&str], out: Buffer) -> CommandOutput {
        self.run_with(args, out, Buffer::default()).await
    }

    /// Runs a command line that prints into these buffers.
    pub(super) async fn run_with(&self, args: &[&str], out: Buffer, err: Buffer) -> CommandOutput {
        let dir = self.dir.path().display().to_string();
        let line = ["stead", "--data-dir", &dir].into_iter().chain(args.iter().copied());
        let args: TestArgs = crate::parse(line.map(OsString::from)).unwrap_or_else(|e| panic!("{e}"));
        let session = args.connection.open(Out::new(out.clone()), Out::new(err.clone())).await;
        let mut code = 0;
        if let Err(error) = verbs::run(args.command, session).await {
            code = error.exit_code();
            if !matches!(error, crate::error::Error::Exit(_)) {
                writeln!(err.clone(), "{error}").expect("written");
            }
        }
        CommandOutput { out: out.text(), err: err.text(), code }
    }

    /// Runs a space-separated command line, asserts success and returns stdout.
    pub(super) async fn ok(&self, line: &str) -> String {
        let ran = self.run(&line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
        ran.out
    }

    /// Like [`Self::ok`], with the data directory replaced by `DIR`.
    pub(super) async fn ok_normalized(&self, line: &str) -> String {
        self.ok(line).await.replace(&self.dir.path().display().to_string(), "DIR")
    }

    /// Runs a command line, asserts failure and returns stderr.
    pub(super) async fn fails(&self, line: &str) -> String {
        let ran = self.run(&line.split(' ').collect::<Vec<_>>()).await;
        assert_ne!(ran.code, 0, "{line}: {ran:?}");
        ran.err
    }

    /// Writes a manifest file and returns its path.
    pub(super) fn manifest(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        std::fs::write(&path, text).expect("written");
        path
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }
}

/// A fake node whose containers echo each request.
struct Echo;

impl NodeStreams for Echo {
    /// The container `cut` ends without a newline.
    fn logs<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: LogOptions,
    ) -> BoxFuture<'a, Result<LogStream, Status>> {
        Box::pin(async move {
            let time = if options.timestamps { "2020-01-01T00:00:00Z " } else { "" };
            let end = if container.container == "cut" { "" } else { "\n" };
            let (name, pod, tail) = (&container.container, &container.pod, options.tail_lines);
            Ok(stream::iter([Ok(format!("{time}{name} of {pod} tail {tail:?}{end}").into())]).boxed())
        })
    }

    /// Prints `joined`; the container `gone` has exited.
    fn attach<'a>(
        &'a self,
        container: &'a ContainerRef,
        _: StreamOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            if container.container == "gone" {
                return Err(Status::bad_request("container gone is exited"));
            }
            Ok(ExecSession {
                stdin: None,
                stdout: Some(Box::pin(io::Cursor::new("joined\n"))),
                stderr: None,
                resize: None,
                exit: std::future::ready(Ok(0)).boxed(),
            })
        })
    }

    /// Prints the command; `exit N` exits with N. There are no directories, so unpacking an archive fails.
    fn exec<'a>(
        &'a self,
        _: &'a ContainerRef,
        options: ExecOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            let output = format!("{}\n", options.command.join(" "));
            let code = match options.command.as_slice() {
                [exit, code] if exit == "exit" => code.parse().expect("a number"),
                [command, ..] if command == "test" || command == "tar" => 1,
                _ => 0,
            };
            Ok(ExecSession {
                stdin: None,
                stdout: Some(Box::pin(io::Cursor::new(output))),
                stderr: Some(Box::pin(io::Cursor::new("to stderr\n"))),
                resize: None,
                exit: std::future::ready(Ok(code)).boxed(),
            })
        })
    }
}
