//! stead: StatefulSets without the cluster.
//!
//! This top-level crate only parses the command line and dispatches it.

mod host_status;
#[cfg(target_env = "gnu")]
mod nss;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use cli::help::TaskHelp;
use cli_local::{backup, certificate, image, secrets, takeover, volume};
use cluster::state;
use daemon::{down, join, stop, up};
use stead_console::format_error;

/// StatefulSets without the cluster: runs stock Kubernetes manifests on one machine or several.
#[derive(Parser)]
#[command(name = "stead", version, propagate_version = true, max_term_width = 110, with_task_help())]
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
    /// Join an existing cluster as a node
    Join(join::Join),
    /// Stop stead and wait for it to exit, leaving its pods running
    Stop,
    /// Stop stead and its pods; with --purge remove its state and volumes, too
    Down(down::Down),
    /// Check whether this host can run stead, or write a support bundle for a bug report
    Check(host_check::Check),
    /// Import, pull, list and remove images
    Image(image::Image),
    /// List and rotate the cluster's certificates and its CA
    Certificate(certificate::Certificate),
    /// Rotate the key that encrypts Secrets
    Secrets(secrets::Secrets),
    /// Show, migrate, snapshot, restore or reset the cluster state
    Store(state::StoreArgs),
    /// Take over from a lost machine on this server: its control plane, its pods and its volumes with standby copies
    Takeover(takeover::Takeover),
    #[command(flatten)]
    Client(cli::Command),
}

/// Replacing a pod takes less CPU time with mimalloc than with glibc's allocator or jemalloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let argv: Vec<OsString> = std::env::args_os().collect();
    // This binary is also the pod shim, which must start before any threads, async runtime or TLS.
    if argv.get(1).is_some_and(|arg| arg == "shim") {
        return runtime::shim::main(&argv[2..]);
    }
    if argv.get(1).is_some_and(|arg| arg == state::ETCD) {
        return state::exec_etcd(&argv[2..]);
    }
    #[cfg(target_env = "gnu")]
    nss::disable_nss_plugins();
    // Fails only if a provider is already installed, which is fine.
    let _ = tls::provider().install_default();
    if let Some(exit_code) = cli::run_hidden_command(argv.get(1..).unwrap_or_default(), Args::command) {
        return exit_code;
    }
    let args: Args = cli::parse_process_args(argv);
    let target = || args.connection.local_target(apiserver::pki::has_same_key);
    let start_dir = || args.connection.data_dir_to_start(apiserver::pki::has_same_key);
    // Errors of these commands advise other commands for the same data directory.
    let with_advice = |result: anyhow::Result<()>, local: &cli::LocalTarget| {
        result.map_err(|error| {
            anyhow::anyhow!(stead_console::advice::with_data_dir(&format_error(&error), &local.data_dir))
        })
    };
    let result = match args.command {
        Command::Up(up) => start_dir().and_then(|dir| up::run(&up, None, &dir)),
        Command::Join(join) => start_dir().and_then(|dir| join::run(&join, &dir)),
        Command::Stop => target().and_then(|local| stop::run(&local.data_dir)),
        Command::Down(down) => target().and_then(|local| down::run(&down, &local.data_dir)),
        Command::Check(check) => {
            // Before the installation, KUBECONFIG may well select another cluster.
            let data_dir = target().map_or_else(|_| args.connection.data_dir(), |local| local.data_dir);
            host_check::run(&check, &data_dir, up::preflight::check_settings)
        }
        Command::Image(image) => image::run_with_api(&image, &args.connection, target().ok().as_ref())
            .unwrap_or_else(|| {
                target().and_then(|local| with_advice(image::run(image, &local.data_dir), &local))
            }),
        Command::Client(cli::Command::Volume(volume)) => volume::run(&volume, &args.connection),
        Command::Client(cli::Command::Backup(verb)) => {
            backup::on_host(&args.connection, async |env| verb.run(env).await)
        }
        Command::Client(cli::Command::Protect(verb)) => {
            backup::on_host(&args.connection, async |env| verb.run(env).await)
        }
        Command::Certificate(args) => target().and_then(|local| certificate::run(&args, &local.data_dir)),
        Command::Secrets(secrets) => target().and_then(|local| secrets::run(&secrets, &local.data_dir)),
        Command::Store(store_args) => target().and_then(|local| state::run(&store_args, &local.data_dir)),
        Command::Takeover(args) => target().and_then(|local| takeover::run(&args, &local.data_dir)),
        Command::Client(mut command) => {
            if let cli::Command::Status(status) = &mut command
                && args.connection.namespace().is_none()
                && let Ok(local) = target()
            {
                host_status::add(status, &local.data_dir, &build_info());
            }
            let program = cli::Program { command: Args::command(), build: build_info() };
            return cli::run(command, &args.connection, program);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("stead: {}", stead_console::local_times(&format_error(&error)));
            ExitCode::FAILURE
        }
    }
}

/// Returns the build type, as set by `cargo xtask package` or else derived from the compiler settings.
fn build_info() -> cli::Build {
    let is_unoptimised = cfg!(debug_assertions) || matches!(env!("STEAD_OPT_LEVEL"), "0" | "1");
    let (name, description) = match option_env!("STEAD_BUILD") {
        Some("shipped") => ("shipped", "static release build with link-time optimisation"),
        _ if is_unoptimised => ("first-look", "evaluation build: compiles quickly, runs slower"),
        _ => ("optimised", "optimised, but without link-time optimisation"),
    };
    cli::Build { name, meaning: description }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_without_port_is_rejected_with_example() {
        for text in ["127.0.0.1", "localhost:6443"] {
            let error = Args::try_parse_from(["stead", "up", "--listen", text]).err().expect("no address");
            assert!(
                error.to_string().contains("write an IP address and a port, like 127.0.0.1:6443"),
                "{error}"
            );
        }
    }

    #[test]
    fn every_command_is_listed_once() {
        let help = Args::command().render_help().to_string();
        for command in Args::command().get_subcommands() {
            assert_eq!(help.matches(&format!("\n  {} ", command.get_name())).count(), 1, "{command}");
        }
    }

    #[test]
    fn examples_parse_and_appear_in_their_help() {
        for (line, _) in cli::help::EXAMPLES {
            let words = ["stead"].into_iter().chain(line.split(' '));
            assert_eq!(
                Args::try_parse_from(words.clone()).err().map(|error| error.to_string()),
                None,
                "{line}"
            );
            let help = Args::try_parse_from(words.chain(["--help"])).err().expect("the help").to_string();
            assert!(help.contains(&format!("\n  stead {line}\n")), "{help}");
        }
    }
}
