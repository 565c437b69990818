//! Starts, restarts and stops a stead instance.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;

use super::hosts::Host;
use super::poll::timed_out;
use super::streaming_command::StreamingCommand;
use super::{TIMEOUT_SECS, command, images, stead_binary};

/// Flags that let tests run on a nearly full disk.
const IGNORE_DISK_PRESSURE_FLAGS: [&str; 2] = ["--eviction-hard=", "--image-gc-high-threshold=100"];

/// Returns the parent directory of the tests' data directories.
pub(crate) fn root() -> PathBuf {
    std::env::var_os("STEAD_TEST_ROOT").map_or_else(std::env::temp_dir, PathBuf::from)
}

/// The CLI that runs a test's commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    /// stead's built-in commands.
    Stead,
    /// The real kubectl.
    Kubectl,
}

impl Client {
    /// Returns the clients of this architecture. xtask installs kubectl only on x86-64.
    pub(crate) fn all() -> Vec<Self> {
        if cfg!(target_arch = "x86_64") { vec![Self::Stead, Self::Kubectl] } else { vec![Self::Stead] }
    }
}

/// An isolated, running stead instance. Dropping it removes every trace.
pub(crate) struct Stead {
    name: String,
    dir: PathBuf,
    flags: Vec<String>,
    /// Environment variables for the daemon and its commands.
    env: Vec<(&'static str, String)>,
    client: Client,
    /// The simulated host that runs the instance, if any.
    host: Option<Arc<Host>>,
    /// The start command: `up`, or `join` with its arguments. Empty if this handle did not start the instance.
    subcommand: Vec<String>,
    daemon: Option<Child>,
}

impl Stead {
    /// Starts a stead with the images that are named (`postgres`, `busybox`: files of `STEAD_IMAGES`).
    pub(crate) fn start(name: &str, images: &[&str]) -> Self {
        Self::start_with(name, images, &[])
    }

    /// Like `start`, with extra flags for `stead up`.
    pub(crate) fn start_with(name: &str, images: &[&str], flags: &[&str]) -> Self {
        Self::start_in(&root(), name, images, flags)
    }

    /// Starts stead on an existing data directory, without specifying a node name or address ranges.
    pub(crate) fn resume(name: &str, dir: &Path) -> Self {
        let port = TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr()).expect("a free port").port();
        let mut this = Self {
            name: name.to_owned(),
            dir: dir.to_owned(),
            flags: [format!("--listen=127.0.0.1:{port}")]
                .into_iter()
                .chain(IGNORE_DISK_PRESSURE_FLAGS.map(str::to_owned))
                .collect(),
            env: Vec::new(),
            client: Client::Stead,
            host: None,
            subcommand: vec!["up".to_owned()],
            daemon: None,
        };
        this.up();
        this
    }

    /// Like `start_with`, with the data directory under `root`.
    pub(crate) fn start_in(root: &Path, name: &str, images: &[&str], flags: &[&str]) -> Self {
        let dir = root.join(format!("{name}-{}", std::process::id()));
        let mut this = Self {
            name: name.to_owned(),
            dir,
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            env: Vec::new(),
            client: Client::Stead,
            host: None,
            subcommand: vec!["up".to_owned()],
            daemon: None,
        };
        for image in images {
            this.import(image);
        }
        this.up();
        this
    }

    /// Starts stead on a host with the command `subcommand`.
    pub(super) fn start_on(host: &Arc<Host>, subcommand: &[&str], images: &[&str], flags: &[&str]) -> Self {
        let flags = flags.iter().copied().chain(IGNORE_DISK_PRESSURE_FLAGS);
        let mut this = Self {
            name: host.name().to_owned(),
            dir: host.data_dir(),
            flags: flags.map(str::to_owned).collect(),
            env: Vec::new(),
            client: Client::Stead,
            host: Some(Arc::clone(host)),
            subcommand: subcommand.iter().map(|arg| (*arg).to_owned()).collect(),
            daemon: None,
        };
        for image in images {
            this.import(image);
        }
        this.up();
        this
    }

    /// Returns a handle that runs commands on `host` against the remote cluster of `kubeconfig`.
    pub(crate) fn connect(host: &Arc<Host>, kubeconfig: &str) -> Self {
        let dir = host.data_dir();
        std::fs::create_dir_all(&dir).expect("a folder");
        std::fs::write(dir.join("kubeconfig"), kubeconfig).expect("a kubeconfig");
        Self {
            name: host.name().to_owned(),
            dir,
            flags: Vec::new(),
            env: Vec::new(),
            client: Client::Stead,
            host: Some(Arc::clone(host)),
            subcommand: Vec::new(),
            daemon: None,
        }
    }

    /// Deletes this instance and its data, then starts one called `name` whose data directory the command `line`
    /// creates.
    pub(crate) fn replace(&mut self, name: &str, line: &str) {
        self.down();
        std::fs::remove_dir_all(&self.dir).expect("nothing is mounted there");
        let _ = std::fs::remove_file(self.dir.with_extension("log"));
        self.dir.set_file_name(format!("{name}-{}", std::process::id()));
        name.clone_into(&mut self.name);
        self.set_flag("--node-name", name);
        self.run(line);
        self.up();
    }

    /// Starts an additional instance whose data directory the command `line` creates.
    pub(crate) fn start_prepared(name: &str, line: &str) -> Self {
        let root = std::env::var_os("STEAD_TEST_ROOT").map_or_else(std::env::temp_dir, PathBuf::from);
        let mut this = Self {
            name: name.to_owned(),
            dir: root.join(format!("{name}-{}", std::process::id())),
            flags: Vec::new(),
            env: Vec::new(),
            client: Client::Stead,
            host: None,
            subcommand: vec!["up".to_owned()],
            daemon: None,
        };
        this.run(line);
        this.up();
        this
    }

    /// Like `start_prepared`, on a host and without any flags. Also returns the command's output.
    pub(crate) fn start_prepared_on(host: &Arc<Host>, line: &str) -> (Self, String) {
        let mut this = Self::connect(host, "");
        let output = this.prepare_and_start(line);
        (this, output)
    }

    /// Turns a client from `connect` into an instance whose data directory the command `line` creates. Returns the
    /// command's output.
    pub(crate) fn prepare_and_start(&mut self, line: &str) -> String {
        std::fs::remove_dir_all(&self.dir).expect("removed");
        let output = self.run(line);
        self.subcommand = vec!["up".to_owned()];
        self.up();
        output
    }

    /// Moves the directory of a client from `connect`, so that its host can run another instance.
    pub(crate) fn rename_dir(&mut self, name: &str) {
        std::fs::rename(&self.dir, self.dir.with_file_name(name)).expect("renamed");
        self.dir.set_file_name(name);
    }

    /// Sets environment variables for subsequent commands.
    pub(crate) fn set_env(&mut self, variables: impl IntoIterator<Item = (&'static str, String)>) {
        self.env.extend(variables);
    }

    /// Sets a flag for subsequent starts.
    pub(crate) fn set_flag(&mut self, flag: &str, value: &str) {
        self.flags.retain(|existing| existing.split('=').next() != Some(flag));
        self.flags.push(format!("{flag}={value}"));
    }

    /// Uses `client` for subsequent commands.
    pub(crate) fn with_client(mut self, client: Client) -> Self {
        self.client = client;
        self
    }

    /// The data directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The kubeconfig that stead wrote.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.join("kubeconfig")
    }

    /// The pid of the running stead.
    pub(crate) fn pid(&self) -> u32 {
        self.daemon.as_ref().expect("stead runs").id()
    }

    fn import(&self, image: &str) {
        images::link_layers(image, &self.dir);
        let file = images::archive(image);
        let output = command::run(self.command().args(["image", "import"]).arg(&file));
        assert_success(&output, &format!("import of {}", file.display()));
    }

    /// Returns a command that runs on this instance's host.
    pub(crate) fn program(&self, name: &str) -> Command {
        self.host.as_ref().map_or_else(|| Command::new(name), |host| host.command(name))
    }

    fn command(&self) -> Command {
        let mut command = match &self.host {
            Some(host) => host.command(host.binary()),
            None => Command::new(stead_binary()),
        };
        // The client-only build finds its kubeconfig by itself.
        if !self.dir.join(".kube").exists() {
            command.arg("--data-dir").arg(&self.dir);
        }
        command.env_remove("KUBECONFIG").env("TZ", "UTC");
        command.envs(self.env.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Starts or restarts stead and waits for its `ready` line.
    pub(crate) fn up(&mut self) {
        assert!(self.daemon.is_none(), "stead runs already");
        // Keep the port and address ranges of the first start, so that pods are still reachable after a restart.
        let mut tries = 0;
        loop {
            // A simulated host has its own network, so addresses cannot conflict.
            let has_own_network = self.host.is_some();
            if !has_own_network && (tries > 0 || !self.flags.iter().any(|flag| flag.starts_with("--listen=")))
            {
                self.flags = choose_network_flags(&self.flags, &self.name);
            }
            match self.try_up() {
                Ok(daemon) => {
                    self.daemon = Some(daemon);
                    return;
                }
                Err(log) => {
                    tries += 1;
                    // Another instance may have taken the chosen port or ranges.
                    assert!(tries < 10 && !has_own_network, "stead does not start: {log}");
                }
            }
        }
    }

    fn try_up(&self) -> Result<Child, String> {
        std::fs::create_dir_all(&self.dir).expect("a data directory");
        let log_path = self.dir.with_extension("log");
        let log = std::fs::File::options().create(true).append(true).open(&log_path).expect("a log file");
        let mut daemon = self
            .command()
            .args(&self.subcommand)
            .args(&self.flags)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .expect("stead runs");
        let mut line = String::new();
        let output = daemon.stdout.take().expect("a pipe");
        BufReader::new(output).read_line(&mut line).expect("stead's first line");
        if line.starts_with("ready ") {
            return Ok(daemon);
        }
        if !line.is_empty() {
            // The daemon runs without being ready.
            daemon.kill().expect("a signal");
        }
        daemon.wait().expect("stead ended");
        Err(line + &std::fs::read_to_string(&log_path).unwrap_or_default())
    }

    /// Sends SIGKILL to simulate a crash. A daemon that a test has started with `--detach` is not affected.
    pub(crate) fn kill(&mut self) {
        let Some(mut daemon) = self.daemon.take() else { return };
        daemon.kill().expect("a signal");
        daemon.wait().expect("stead ended");
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub(crate) fn stop(&mut self) {
        let mut daemon = self.daemon.take().expect("stead runs");
        let pid = nix::unistd::Pid::from_raw(daemon.id().cast_signed());
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).expect("a signal");
        assert!(daemon.wait().expect("stead ended").success(), "stead ends in good order");
    }

    /// Waits for the daemon to exit cleanly by itself.
    pub(crate) fn wait_for_exit(&mut self) {
        let mut daemon = self.daemon.take().expect("stead runs");
        assert!(daemon.wait().expect("stead ended").success(), "stead ends in good order");
    }

    /// Runs a command that stops stead, checks that it has exited, and returns the command's stdout.
    pub(crate) fn stop_with(&mut self, line: &str) -> String {
        let stdout = self.run(line);
        let mut daemon = self.daemon.take().expect("stead runs");
        let exit_status = daemon.try_wait().expect("stead's process");
        assert!(
            exit_status.is_some_and(|status| status.success()),
            "`{line}` returns when stead has ended well"
        );
        stdout
    }

    /// Stops stead and its pods; the state stays.
    pub(crate) fn down(&mut self) {
        self.stop();
        let output = command::run(self.command().arg("down"));
        assert_success(&output, "down");
    }

    /// Runs a command line and returns its stdout. The line is split at spaces outside single quotes.
    pub(crate) fn run(&self, line: &str) -> String {
        let output = self.try_run(line);
        assert_success(&output, line);
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a command line that must fail, and returns its stderr.
    pub(crate) fn expect_failure(&self, line: &str) -> String {
        let output = self.try_run(line);
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(!output.status.success(), "`{line}` should fail, and said: {stdout}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Runs a command line and returns its status and output.
    pub(crate) fn try_run(&self, line: &str) -> Output {
        command::run(&mut self.client(line))
    }

    /// Like `try_run`, with the given client.
    pub(crate) fn try_run_as(&self, client: Client, line: &str) -> Output {
        command::run(&mut self.client_command(client, line))
    }

    fn client(&self, line: &str) -> Command {
        self.client_command(self.client, line)
    }

    /// Builds a command for `client` without running it.
    pub(crate) fn client_command(&self, client: Client, line: &str) -> Command {
        let mut command = match client {
            Client::Stead => self.command(),
            Client::Kubectl => {
                let mut command = self.program("kubectl");
                command.env("KUBECONFIG", self.kubeconfig());
                command
            }
        };
        command.args(split_args(line));
        command
    }

    /// Runs a command line with `input` on stdin, and returns its status and output.
    pub(crate) fn run_with_stdin(&self, line: &str, input: &str) -> Output {
        command::run_with_stdin(&mut self.client(line), input.as_bytes())
    }

    /// Starts a streaming command (`-w`, `-f`) whose output is read line by line.
    pub(crate) fn follow(&self, line: &str) -> StreamingCommand {
        StreamingCommand::new(line, self.client(line))
    }

    /// Waits for the first log line of a container (`POD`, or `POD -c NAME`) and asserts that it equals `line`. A
    /// container is Ready before its script has written anything or set its traps, and PID 1 ignores signals without a
    /// handler.
    pub(crate) fn expect_first_log_line(&self, container: &str, line: &str) {
        assert_eq!(self.follow(&format!("logs -f {container}")).line(), line, "{container}");
    }

    /// Streams the messages of an object's (`pod/db-0`) events with this reason.
    pub(crate) fn events(&self, object: &str, reason: &str) -> StreamingCommand {
        let name = object.split_once('/').map_or(object, |(_, name)| name);
        self.follow(&format!(
            r#"get events -w --field-selector involvedObject.name={name},reason={reason} -o jsonpath='{{.message}}{{"\n"}}'"#
        ))
    }

    /// Waits for an object's first event with this reason and returns its message.
    pub(crate) fn event(&self, object: &str, reason: &str) -> String {
        self.events(object, reason).line()
    }

    /// Applies a manifest given as text.
    pub(crate) fn apply(&self, manifest: &str) -> String {
        let output = self.run_with_stdin("apply -f -", manifest);
        assert_success(&output, &format!("apply of {manifest}"));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Applies a manifest that must be rejected, and returns the error.
    pub(crate) fn expect_rejected(&self, manifest: &str) -> String {
        let output = self.run_with_stdin("apply -f -", manifest);
        assert!(!output.status.success(), "this should be refused: {manifest}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Applies a file of `examples/`.
    pub(crate) fn apply_example(&self, name: &str) -> String {
        self.run(&format!("apply -f '{}'", example(name).display()))
    }

    /// Waits for a condition, as `kubectl wait` does.
    pub(crate) fn wait(&self, condition: &str, object: &str) {
        self.run(&format!("wait --for={condition} {object} --timeout={TIMEOUT_SECS}s"));
    }

    /// Deletes a StatefulSet pod and waits until its replacement is ready.
    pub(crate) fn replace_pod(&self, pod: &str) {
        self.run(&format!("delete pod {pod}"));
        self.wait_for_pod_ready(pod);
    }

    /// Waits until the pod exists and is ready.
    pub(crate) fn wait_for_pod_ready(&self, pod: &str) {
        self.wait("create", &format!("pod/{pod}"));
        self.wait("condition=Ready", &format!("pod/{pod}"));
    }

    /// Returns the value at a JSONPath of an object.
    pub(crate) fn field(&self, object: &str, path: &str) -> String {
        self.run(&format!("get {object} -o jsonpath='{{{path}}}'"))
    }

    /// Runs a shell script in a container.
    pub(crate) fn shell(&self, pod: &str, script: &str) -> String {
        assert!(!script.contains('\''), "scripts are quoted with single quotes");
        self.run(&format!("exec {pod} -- sh -c '{script}'"))
    }
}

impl Stead {
    fn force_kill(&mut self) {
        if let Some(mut daemon) = self.daemon.take() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }

    /// Prints the pods, the events and the last container log lines, to help debug a failure.
    fn dump_diagnostics(&self) {
        let stdout =
            |line: &str| String::from_utf8_lossy(&self.try_run_as(Client::Stead, line).stdout).into_owned();
        for line in ["get pods -A -o wide", "get events -A"] {
            eprintln!("--- stead {line}\n{}", stdout(line));
        }
        for pod in stdout("get pods -o name").lines() {
            for line in [format!("logs {pod} --tail=10"), format!("logs {pod} --tail=10 --previous")] {
                eprintln!("--- stead {line}\n{}", stdout(&line));
            }
        }
    }
}

impl Drop for Stead {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dump_diagnostics();
        }
        if self.subcommand.is_empty() {
            // A remote instance stops with its own host.
            let _ = std::fs::remove_dir_all(&self.dir);
            return;
        }
        let has_etcd_member =
            ["node-kubeconfig", "witness-member"].iter().any(|name| self.dir.join(name).exists());
        if let (true, Some(host)) = (has_etcd_member, &self.host) {
            // A server is not purged while it can reach another one, and stops slowly if it can reach none.
            host.leave_network();
            self.force_kill();
        }
        let down = command::run(self.command().args(["down", "--purge", "--yes"]));
        self.force_kill();
        let log = self.dir.with_extension("log");
        if std::thread::panicking() {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            let from = text.len().saturating_sub(6000);
            let from = (from..text.len()).find(|index| text.is_char_boundary(*index)).unwrap_or(0);
            eprintln!("--- the end of {}'s log:\n{}", self.name, &text[from..]);
        }
        let _ = std::fs::remove_file(&log);
        if !std::thread::panicking() {
            assert_success(&down, "down");
        } else if !down.status.success() {
            eprintln!("stead down: {down:?}");
        }
    }
}

/// A file of `examples/`.
pub(crate) fn example(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples").join(name)
}

/// Returns the flags with a free port and address ranges for one instance.
fn choose_network_flags(given: &[String], name: &str) -> Vec<String> {
    let port = TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr()).expect("a free port").port();
    let (high, low) = (port / 256, port % 256);
    let mut flags = vec![format!("--listen=127.0.0.1:{port}")];
    let defaults = [
        ("--node-name", name.replace('_', "-")),
        // 10.70.0.0 to 10.127.255.0, derived from the port. Collisions are rare, and make stead fail to start. Fixture
        // data directories use lower ranges.
        ("--pod-cidr", format!("10.{}.{low}.0/24", 70 + high % 58)),
        ("--service-cidr", format!("10.{}.{low}.0/24", 128 + high % 64)),
    ];
    if !given.iter().any(|flag| flag.starts_with("--eviction-hard=")) {
        flags.extend(IGNORE_DISK_PRESSURE_FLAGS.map(str::to_owned));
    }
    let chosen = |flag: &str| ["--listen", "--node-name", "--pod-cidr", "--service-cidr"].contains(&flag);
    for (flag, value) in defaults {
        flags.push(format!("{flag}={value}"));
    }
    let rest = given.iter().filter(|flag| !chosen(flag.split('=').next().unwrap_or_default()));
    flags.extend(rest.cloned());
    flags
}

/// Splits a command line at spaces, except between single quotes.
pub(crate) fn split_args(line: &str) -> Vec<String> {
    let mut args = Vec::new();
    let (mut arg, mut quoted, mut in_arg) = (String::new(), false, false);
    for character in line.chars() {
        match character {
            '\'' => {
                quoted = !quoted;
                in_arg = true;
            }
            ' ' if !quoted => {
                if in_arg {
                    args.push(std::mem::take(&mut arg));
                }
                in_arg = false;
            }
            _ => {
                arg.push(character);
                in_arg = true;
            }
        }
    }
    if in_arg {
        args.push(arg);
    }
    args
}

pub(super) fn assert_success(output: &Output, description: &str) {
    if output.status.success() {
        return;
    }
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let failure = format!("`{description}` failed:\n{stdout}{stderr}");
    if stderr.contains("timed out waiting for the condition") {
        timed_out(failure);
    }
    panic!("{failure}");
}
