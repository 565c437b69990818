//! `/stead/run`: runs CLI commands with this session's server and credentials.

use std::any::TypeId;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use apimachinery::size::format_bytes;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser};
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_console::Out;

use crate::error::Error;
use crate::output::Format;
use crate::session::Session;
use crate::verbs::{self, Command};

/// The longest output of a command.
const MAX_OUTPUT: usize = 16 << 20;
/// The subcommands of `backup`, `branch` and `volume` that the UI runs.
const DATA_COMMANDS: [&str; 3] = ["create", "files", "snapshot"];

/// The request body.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RunRequest {
    /// The arguments after `stead`.
    arguments: Vec<String>,
    /// The input for `-f -`.
    #[serde(default)]
    stdin: String,
}

/// A command line without connection flags, because the session fixes the server.
#[derive(Parser)]
#[command(name = "stead", disable_help_subcommand = true)]
struct Line {
    /// The namespace to work in
    #[arg(short = 'n', long, global = true)]
    namespace: Option<String>,
    #[command(subcommand)]
    command: Command,
}

/// A size-limited buffer for a command's output.
#[derive(Clone, Default)]
pub(super) struct OutputBuffer(Arc<Mutex<Vec<u8>>>);

impl Write for OutputBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut buffer = self.0.lock();
        if buffer.len() + bytes.len() > MAX_OUTPUT {
            return Err(io::Error::other(format!(
                "the output is longer than {}: narrow the request",
                format_bytes(MAX_OUTPUT as u64)
            )));
        }
        buffer.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl OutputBuffer {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock()).into_owned()
    }
}

/// Runs a command, and returns its output and exit code.
pub(super) async fn run(session: &Session, request: RunRequest) -> Value {
    let out = OutputBuffer::default();
    let err = OutputBuffer::default();
    let code = match prepare(session, &request.arguments, request.stdin, &out, &err) {
        Ok(command) => command.await,
        Err(error) => report_error(&error, err.clone()),
    };
    json!({"exitCode": code, "stdout": out.text(), "stderr": err.text()})
}

/// Checks a command, and returns the future that runs it and yields its exit code. The future is boxed because it is
/// recursive: `ui` is itself a command.
pub(super) fn prepare(
    session: &Session,
    arguments: &[String],
    stdin: String,
    out: &OutputBuffer,
    err: &OutputBuffer,
) -> Result<LocalBoxFuture<'static, u8>, Error> {
    let Line { namespace, command } = parse_command(arguments)?;
    let err = err.clone();
    let mut session = session.with_namespace(namespace, Out::new(out.clone()), Out::new(err.clone()));
    session.stdin = Some(stdin.into_bytes());
    Ok(Box::pin(async move {
        verbs::run(command, Ok(session)).await.map_or_else(|error| report_error(&error, err), |()| 0)
    }))
}

fn report_error(error: &Error, mut err: OutputBuffer) -> u8 {
    if !matches!(error, Error::Exit(_)) {
        // Output beyond the limit is dropped.
        let _ = writeln!(err, "{error}");
    }
    error.exit_code()
}

/// Parses a command line, and checks that the UI may run it.
fn parse_command(arguments: &[String]) -> Result<Line, Error> {
    let args = std::iter::once("stead").chain(arguments.iter().map(String::as_str)).map(OsString::from);
    let Checked { line, matches } = crate::parse(args).map_err(|error| {
        let message = error.to_string();
        Error::plain(message.strip_prefix("error: ").unwrap_or(&message).trim_end())
    })?;
    let path = std::iter::successors(matches.subcommand(), |&(_, below)| below.subcommand());
    let path: Vec<&str> = path.map(|(name, _)| name).collect();
    if !is_allowed(&line.command, path.get(1).copied().unwrap_or_default()) {
        let verb = path.join(" ");
        return Err(Error::plain(format!("the UI does not run {verb:?}: run it in a terminal")));
    }
    if names_files(&matches) {
        let cause = "the UI reads no files of this machine: send the manifest as stdin, with -f -";
        return Err(Error::plain(cause));
    }
    Ok(line)
}

/// A command line, with its untyped arguments.
struct Checked {
    line: Line,
    matches: ArgMatches,
}

impl FromArgMatches for Checked {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self { line: Line::from_arg_matches(matches)?, matches: matches.clone() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl CommandFactory for Checked {
    fn command() -> clap::Command {
        reject_template_files(Line::command())
    }

    fn command_for_update() -> clap::Command {
        reject_template_files(Line::command_for_update())
    }
}

impl Parser for Checked {}

/// Makes every `-o` flag reject template files. They are read during parsing, and a parse error quotes them, so
/// [`names_files`] would be too late.
fn reject_template_files(command: clap::Command) -> clap::Command {
    fn parse(text: &str) -> Result<Format, String> {
        Format::parse(text, |_| {
            Err("the UI reads no files of this machine: pass the template inline".to_owned())
        })
    }
    command.mut_subcommands(reject_template_files).mut_args(|arg| {
        if arg.get_value_parser().type_id() == TypeId::of::<Format>() { arg.value_parser(parse) } else { arg }
    })
}

/// Returns whether the command terminates and needs no terminal.
fn is_allowed(command: &Command, subcommand: &str) -> bool {
    if matches!(command, Command::Backup(_) | Command::Branch(_) | Command::Volume(_)) {
        return DATA_COMMANDS.contains(&subcommand);
    }
    matches!(
        command,
        Command::Get(_)
            | Command::Describe(_)
            | Command::Apply(_)
            | Command::Create(_)
            | Command::Delete(_)
            | Command::Patch(_)
            | Command::Label(_)
            | Command::Annotate(_)
            | Command::Scale(_)
            | Command::Autoscale(_)
            | Command::Set(_)
            | Command::Rollout(_)
            | Command::Drain(_)
            | Command::Cordon(_)
            | Command::Uncordon(_)
            | Command::Restore(_)
            | Command::Status(_)
            | Command::Why(_)
            | Command::Timeline(_)
            | Command::Top(_)
            | Command::Events(_)
    )
}

/// Whether a file is named anywhere, other than stdin.
fn names_files(matches: &ArgMatches) -> bool {
    let names_file = |id: &str| match matches.try_get_many::<PathBuf>(id) {
        Ok(Some(mut paths)) => paths.any(|path| id != "filename" || path.as_os_str() != "-"),
        // The values of these flags are not paths, but `[KEY=]PATH`.
        _ => ["from_file", "scrub"].contains(&id),
    };
    matches.ids().any(|id| names_file(id.as_str()))
        || matches.subcommand().is_some_and(|(_, below)| names_files(below))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejection(line: &str) -> Option<String> {
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        parse_command(&args).err().map(|error| error.to_string())
    }

    #[test]
    fn common_commands_are_allowed() {
        for line in [
            "scale sts/db --replicas=3 -n shop",
            "rollout undo sts/db --to-revision=2",
            "delete pod db-0 --wait=false",
            "apply -f -",
            "-n shop restore sts/db --list -o json",
            "restore sts/db --undo=restore-x7k2p --yes",
            "branch create shop-staging --from sts/db --at 2027-01-09T12:00:00Z --dry-run",
            "volume files data:/uploads --from=before -o json",
            "restore pvc/data --path /uploads --from=before",
            "restore deploy/web --from=before -n shop --accept OtherWorkload --dry-run",
            "rollout undo deploy/web --with-data -n shop --include sts/db --accept MigrationHook --yes",
            "rollout undo deploy/web --with-data -n shop --alone --dry-run",
            "rollout restart deploy/web -n shop --discard-data",
            "status -A -o json",
            "drain b --reboot --dry-run",
            "get pods -o jsonpath={.items}",
            "patch sts/db -p {}",
            "create secret generic db --from-literal=password=x",
            "rollout status sts/db --watch=false",
        ] {
            assert_eq!(rejection(line), None, "{line}");
        }
    }

    #[test]
    fn local_files_and_other_servers_are_rejected() {
        let no_files = "error: the UI reads no files of this machine: send the manifest as stdin, with -f -";
        for line in [
            "apply -f /etc/passwd",
            "apply -f - -f/etc/passwd",
            "create --filename=-,/etc/passwd",
            "create configmap c --from-file=/etc/passwd",
            "create secret generic c --from-env-file=/etc/passwd",
            "patch sts/db --patch-file=x.yaml",
            "scale --replicas=1 -f x.yaml",
            "create secret tls c --cert=c.pem --key=k.pem",
            "backup create --password-file=password",
            "backup create --ssh-key=-",
            "branch create staging --from ns/shop --scrub=/etc/passwd",
            "apply --server-side=true -f /etc/passwd",
        ] {
            assert_eq!(rejection(line).as_deref(), Some(no_files), "{line}");
        }
        let check = |line: &str, expect: &str| {
            let message = rejection(line).unwrap_or_default();
            assert!(message.contains(expect), "{line}: {message}");
        };
        check("get pods --kubeconfig=/etc/passwd", "unexpected argument '--kubeconfig'");
        check("exec db-0 -- sh", "the UI does not run \"exec\": run it in a terminal");
        check("backup prune --keep-last=1", "the UI does not run \"backup prune\"");
        check("backup restore --only sts/db", "the UI does not run \"backup restore\"");
        check("volume cp ./key data:/", "the UI does not run \"volume cp\"");
        check("ui", "the UI does not run \"ui\"");
        check("", "unrecognized subcommand");
    }

    #[test]
    fn template_files_are_rejected_without_being_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "{.confidential").unwrap();
        for command in
            ["get pods -o ", "events -o", "rollout restart sts/db --output=", "create configmap c -o "]
        {
            for format in ["jsonpath-file", "custom-columns-file"] {
                let message = rejection(&format!("{command}{format}={}", file.path().display())).unwrap();
                assert!(message.contains("the UI reads no files"), "{message}");
                assert!(!message.contains("confidential"), "{message}");
            }
        }
    }
}
