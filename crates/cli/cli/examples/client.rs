//! The CLI client without the server: `cargo run -p cli --example client -- get pods -A`.

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

#[derive(Parser)]
struct Args {
    #[command(flatten)]
    connection: cli::Connection,
    #[command(subcommand)]
    command: cli::Command,
}

fn main() -> ExitCode {
    // Fails only if a provider is already installed, which is fine.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let args: Args = cli::parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let program = cli::Program { command: Args::command(), build: cli::Build::default() };
    cli::run(args.command, &args.connection, program)
}
