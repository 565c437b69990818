//! The client-only `stead`: the commands that need only the API. Releases install it under the name `stead`.
//!
//! It shares the crate `cli` with the full binary, without cargo features, so one build serves both.
//!
//! **Invariant: it builds for macOS.** `cargo xtask tidy` checks its dependencies, and `cargo xtask macos` its code.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use cli::help::TaskHelp;

const BUILD: cli::Build = cli::Build { name: "client", meaning: "client only" };

/// The client of stead: manages a cluster through the kubeconfig in --kubeconfig, KUBECONFIG or ~/.kube/config.
#[derive(Parser)]
#[command(name = "stead", version, propagate_version = true, max_term_width = 110, with_task_help())]
#[command(mut_arg("data_dir", |arg| arg.hide(true)))]
struct Args {
    #[command(flatten)]
    connection: cli::Connection,
    #[command(subcommand)]
    command: Command,
}

// The hidden commands are those of the full binary, grouped by the machine that they run on.
#[derive(Subcommand)]
enum Command {
    #[command(flatten)]
    Client(Box<cli::Command>),
    /// Import, list and remove images
    #[command(subcommand)]
    Image(cli::image::Command),
    #[command(aliases = ["join", "check", "stop", "down"])]
    Up(Unavailable),
    #[command(aliases = ["certificate", "secrets", "takeover"])]
    Store(Unavailable),
    #[cfg(not(target_os = "linux"))]
    Move(Unavailable),
}

#[derive(clap::Args)]
#[command(hide = true, disable_help_flag = true)]
struct Unavailable {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    _arguments: Vec<OsString>,
}

fn main() -> ExitCode {
    cli::set_client_only();
    // Fails only if a provider is already installed, which is fine.
    let _ = tls::provider().install_default();
    let argv: Vec<OsString> = std::env::args_os().collect();
    if let Some(exit_code) = cli::run_hidden_command(argv.get(1..).unwrap_or_default(), Args::command) {
        return exit_code;
    }
    let args: Args = cli::parse_process_args(argv);
    let place = match args.command {
        Command::Client(command) => {
            let program = cli::Program { command: Args::command(), build: BUILD };
            return cli::run(*command, &args.connection, program);
        }
        Command::Image(command) => {
            let Err(error) = cli::image::run(command, &args.connection) else { return ExitCode::SUCCESS };
            eprintln!("error: {error}");
            return ExitCode::FAILURE;
        }
        Command::Up(_) => "as root on the Linux machine that runs the pods",
        Command::Store(_) => "as root on a server of the cluster",
        #[cfg(not(target_os = "linux"))]
        Command::Move(_) => "on a Linux machine that reaches both clusters",
    };
    eprintln!("error: this stead is only a client: run this command {place}");
    ExitCode::FAILURE
}
