//! stead: StatefulSets without the cluster.
//!
//! This is the top of the house: it picks implementations and starts them, and nothing else.

/// Prints a line, for as long as somebody reads: what was asked for is done also when nobody does any more.
macro_rules! say {
    ($($words:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($words)*);
    }};
}

mod backup;
mod data_disk;
mod down;
mod figures;
mod files;
mod image;
mod instance;
mod join;
#[cfg(target_env = "gnu")]
mod names;
mod node_link;
mod notify;
mod secrets;
mod settings;
mod shutdown;
mod state;
mod stop;
#[cfg(test)]
mod test_api;
mod up;
mod volume;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

/// StatefulSets without the cluster: runs stock Kubernetes manifests of stateful workloads on one machine.
#[derive(Parser)]
#[command(name = "stead", version, propagate_version = true, max_term_width = 110)]
struct Args {
    #[command(flatten)]
    connection: cli::Connection,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start stead: the API, the controllers, the node and DNS
    Up(up::Up),
    /// Join a stead on another machine, and run pods for it
    Join(join::Join),
    /// Stop stead, wait until it has ended, and leave its pods running
    Stop,
    /// Stop stead and its pods; with --purge remove its state and volumes, too
    Down(down::Down),
    /// Import, pull, list and remove images
    Image(image::Image),
    /// List, snapshot, copy, enlarge, delete and restore volumes
    Volume(volume::Volume),
    /// Back up all objects and this node's volumes, encrypted, to a folder or an S3 bucket, and restore them
    Backup(backup::Backup),
    /// Change the key that encrypts Secrets
    Secrets(secrets::Secrets),
    /// Show where the state is kept, or move it to etcd and back
    Store(state::StoreVerbs),
    #[command(flatten)]
    Client(cli::Command),
}

/// With glibc's allocator, or jemalloc, a pod that is replaced takes more processor time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let words: Vec<OsString> = std::env::args_os().collect();
    // A pod's shim is this program too. It must be alone in its process: no threads, no runtime, no TLS.
    if words.get(1).is_some_and(|word| word == "shim") {
        return runtime::shim::main(&words[2..]);
    }
    if words.get(1).is_some_and(|word| word == state::ETCD) {
        return state::become_etcd(&words[2..]);
    }
    #[cfg(target_env = "gnu")]
    names::look_up_without_plug_ins();
    // Fails only when a provider is installed already: then there is one.
    let _ = tls::provider().install_default();
    if let Some(answered) = cli::run_hidden_command(words.get(1..).unwrap_or_default(), Args::command) {
        return answered;
    }
    let args: Args = cli::parse(words).unwrap_or_else(|error| error.exit());
    let target = || args.connection.local_target(apiserver::pki::has_same_key);
    // Errors of these commands advise other commands for the same data directory.
    let with_advice = |result: anyhow::Result<()>, to: &cli::LocalTarget| {
        result.map_err(|error| anyhow::anyhow!(cli::with_data_dir(&in_words(&error), &to.data_dir)))
    };
    let result = match args.command {
        Command::Up(up) => up::run(&up, None, &args.connection.data_dir()),
        Command::Join(join) => join::run(&join, &args.connection.data_dir()),
        Command::Stop => target().and_then(|to| stop::run(&to.data_dir)),
        Command::Down(down) => target().and_then(|to| down::run(&down, &to.data_dir)),
        Command::Image(image) => target().and_then(|to| with_advice(image::run(image, &to.data_dir), &to)),
        Command::Volume(volume) => {
            target().and_then(|to| with_advice(volume::run(&volume, &to.data_dir, &to.namespace), &to))
        }
        Command::Backup(backup) if backup.only_lists() => {
            backup::run(&backup, &target().map_or_else(|_| args.connection.data_dir(), |to| to.data_dir))
        }
        Command::Backup(backup) => target().and_then(|to| backup::run(&backup, &to.data_dir)),
        Command::Secrets(secrets) => target().and_then(|to| secrets::run(&secrets, &to.data_dir)),
        Command::Store(verbs) => target().and_then(|to| state::run(&verbs, &to.data_dir)),
        Command::Client(command) => {
            let program = cli::Program { command: Args::command(), build: build() };
            return cli::run(command, &args.connection, program);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("stead: {}", in_words(&error));
            ExitCode::FAILURE
        }
    }
}

/// How this program was built: `cargo xtask package` says so, for all others the compiler's settings do.
fn build() -> cli::Build {
    let is_quick = cfg!(debug_assertions) || matches!(env!("STEAD_OPT_LEVEL"), "0" | "1");
    let (name, meaning) = match option_env!("STEAD_BUILD") {
        Some("shipped") => ("shipped", "as it ships: link-time optimisation and profile"),
        _ if is_quick => ("first-look", "a first look: built quickly, runs slower"),
        _ => ("optimised", "optimised, without the link-time optimisation and profile of the one that ships"),
    };
    cli::Build { name, meaning }
}

/// An error with its causes, in one line. Of an answer of the API, its sentence: the rest says that again.
fn in_words(error: &anyhow::Error) -> String {
    let mut words = Vec::new();
    for cause in error.chain() {
        if let Some(kube::Error::Api(status)) = cause.downcast_ref() {
            words.push(status.message.clone());
            break;
        }
        words.push(cause.to_string());
    }
    words.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_refusal_by_the_api_its_sentence_is_told() {
        let status = kube::core::Status::failure("volumesnapshots \"s\" already exists", "AlreadyExists");
        let error =
            anyhow::Error::new(kube::Error::Api(status.boxed())).context("cannot make volumesnapshot/s");
        assert_eq!(in_words(&error), "cannot make volumesnapshot/s: volumesnapshots \"s\" already exists");
    }

    #[test]
    fn an_address_without_its_port_is_refused_with_what_to_write() {
        for text in ["127.0.0.1", "localhost:6443"] {
            let error = Args::try_parse_from(["stead", "up", "--listen", text]).err().expect("no address");
            assert!(
                error.to_string().contains("write an IP address and a port, like 127.0.0.1:6443"),
                "{error}"
            );
        }
    }
}
