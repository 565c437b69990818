//! Parses flags as kubectl does: boolean flags also accept `=true` and `=false`, and flags may be repeated.

use std::ffi::OsString;
use std::io::{self, IsTerminal};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Parser};
use stead_console::advice::DEFAULT_DATA_DIR;

use crate::connection::is_client_only;

/// Parses the arguments of the process, or exits. At a terminal, times are read and printed in the local zone.
pub fn parse_process_args<P: Parser>(args: Vec<OsString>) -> P {
    let result = crate::time::with_process_terminal(|| parse_with_matches(args));
    let (parsed, matches) = result.unwrap_or_else(|error| error.exit());
    // The browser converts the times of the UI.
    if io::stdout().is_terminal() && !selects_data_format(&matches) && matches.subcommand_name() != Some("ui")
    {
        stead_console::zone::display_local();
    }
    parsed
}

/// Returns whether `--output` selects a format for programs.
fn selects_data_format(matches: &ArgMatches) -> bool {
    let mut formats = matches.try_get_raw("output").into_iter().flatten().flatten();
    formats.any(|format| format != "wide")
        || matches.subcommand().is_some_and(|(_, below)| selects_data_format(below))
}

/// Parses a command line. For a boolean flag, `=true` sets it and `=false` omits it. If a single-valued flag is
/// repeated, the last value wins.
pub(crate) fn parse<P: Parser>(args: impl IntoIterator<Item = OsString>) -> Result<P, clap::Error> {
    parse_with_matches(args.into_iter().collect()).map(|(parsed, _)| parsed)
}

fn parse_with_matches<P: Parser>(mut args: Vec<OsString>) -> Result<(P, ArgMatches), clap::Error> {
    loop {
        let mut command = P::command().args_override_self(true);
        let matches = command.try_get_matches_from_mut(&args);
        let result = matches.and_then(|matches| {
            let parsed = P::from_arg_matches(&matches).map_err(|e| e.format(&mut command))?;
            Ok((parsed, matches))
        });
        let parse_error = match result {
            Err(parse_error) => parse_error,
            parsed => return parsed,
        };
        let Some((flag, is_set)) = flag_with_value(&parse_error) else {
            return Err(kubectl_hint(&parse_error, &args)
                .map_or(parse_error, |message| command.error(ErrorKind::InvalidSubcommand, message)));
        };
        let written = OsString::from(format!("{flag}={is_set}"));
        let Some(index) = args.iter().position(|arg| *arg == written) else { return Err(parse_error) };
        args.splice(index..=index, is_set.then(|| flag.into()));
    }
}

/// The kubectl commands that stead does not implement.
pub(crate) const KUBECTL_ONLY_COMMANDS: &[&str] = &[
    "alpha",
    "certificate",
    "config",
    "diff",
    "expose",
    "kuberc",
    "kustomize",
    "options",
    "plugin",
    "replace",
    "taint",
];

/// The subcommands that only kubectl has, after their commands.
const KUBECTL_ONLY_SUBCOMMANDS: &[(&str, &str)] = &[
    ("apply", "edit-last-applied set-last-applied view-last-applied"),
    ("auth", "reconcile"),
    ("certificate", "approve deny"),
    ("cluster-info", "dump"),
    ("create", "deploy deployment pc pdb poddisruptionbudget priorityclass service svc"),
    ("set", "env resources sa selector serviceaccount subject"),
];

/// The stead commands whose kubectl equivalents accept a kustomization directory.
const KUSTOMIZE_COMMANDS: &[&str] = &["apply", "create", "delete", "describe", "get", "patch", "wait"];

/// Returns a message with the equivalent kubectl command, if only kubectl supports the rejected subcommand or flag.
fn kubectl_hint(parse_error: &clap::Error, args: &[OsString]) -> Option<String> {
    let text = |kind| match parse_error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        _ => "",
    };
    let arg = text(ContextKind::InvalidSubcommand);
    let rejected = if arg.is_empty() { text(ContextKind::InvalidArg) } else { arg };
    let nested = KUBECTL_ONLY_SUBCOMMANDS
        .iter()
        .find(|(verb, names)| {
            args.iter().any(|arg| arg == verb) && names.split(' ').any(|name| name == rejected)
        })
        .map(|(verb, _)| format!("{verb} {rejected}"));
    let (feature, command) = if let Some(nested) = &nested {
        (nested.as_str(), nested.clone())
    } else if KUBECTL_ONLY_COMMANDS.contains(&arg) {
        (arg, arg.to_owned())
    } else if matches!(text(ContextKind::InvalidArg), "-k" | "--kustomize") {
        let args = args.iter().filter_map(|arg| arg.to_str());
        let verb = args.into_iter().find(|arg| KUSTOMIZE_COMMANDS.contains(arg))?;
        ("-k", format!("{verb} -k DIR"))
    } else {
        return None;
    };
    if is_client_only() {
        return Some(format!("stead has no {feature}; kubectl does that: kubectl {command}"));
    }
    let mut dirs =
        args.iter().filter_map(|arg| arg.to_str()).skip_while(|arg| !arg.starts_with("--data-dir"));
    let dir = dirs.next().and_then(|arg| arg.strip_prefix("--data-dir=").or_else(|| dirs.next()));
    let dir = dir.unwrap_or(DEFAULT_DATA_DIR);
    Some(format!(
        "stead has no {feature}; kubectl does that: kubectl --kubeconfig {dir}/kubeconfig {command}"
    ))
}

/// Returns the flag that was rejected for having a boolean value, and that value.
fn flag_with_value(parse_error: &clap::Error) -> Option<(&str, bool)> {
    let text = |kind| match parse_error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let flag = text(ContextKind::InvalidArg).filter(|flag| flag.starts_with("--"))?;
    Some((flag, text(ContextKind::InvalidValue)?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Parser)]
    struct TestArgs {
        #[arg(short, long)]
        all: bool,
        #[arg(long)]
        force: bool,
        #[arg(long)]
        name: Option<String>,
        #[arg(long)]
        file: Vec<String>,
        #[arg(last = true)]
        rest: Vec<String>,
    }

    fn read(line: &str) -> Result<TestArgs, clap::Error> {
        parse(line.split(' ').map(OsString::from))
    }

    #[test]
    fn boolean_flag_accepts_true_and_false() {
        let args = read("x --all=true --force=false --name=true -- --all=false").expect("words");
        assert!(args.all && !args.force);
        assert_eq!(
            (args.name.as_deref(), args.rest.as_slice()),
            (Some("true"), ["--all=false".to_owned()].as_slice())
        );
    }

    #[test]
    fn flag_may_be_repeated() {
        let args = read("x -a --all --file=1 --name=one --file=2 --name=two").expect("words");
        assert!(args.all);
        assert_eq!((args.name.as_deref(), args.file), (Some("two"), vec!["1".to_owned(), "2".to_owned()]));
    }

    #[test]
    fn unsupported_feature_suggests_kubectl_command() {
        #[derive(Debug, Parser)]
        struct Line {
            #[arg(long)]
            data_dir: Option<String>,
            #[command(subcommand)]
            verb: Verb,
        }
        #[derive(Debug, clap::Subcommand)]
        enum Verb {
            Apply,
        }
        let message = |line: &str| {
            let error = parse::<Line>(line.split(' ').map(OsString::from)).expect_err(line).to_string();
            error.lines().next().unwrap_or_default().to_owned()
        };
        assert_eq!(
            message("stead diff -f x.yaml"),
            "error: stead has no diff; kubectl does that: kubectl --kubeconfig /var/lib/stead/kubeconfig diff"
        );
        assert_eq!(
            message("stead --data-dir /tmp/s apply -k x"),
            "error: stead has no -k; kubectl does that: kubectl --kubeconfig /tmp/s/kubeconfig apply -k DIR"
        );
        assert!(
            message("stead apply view-last-applied")
                .starts_with("error: stead has no apply view-last-applied;")
        );
        assert_eq!(message("stead aply"), "error: unrecognized subcommand 'aply'");
    }

    #[test]
    fn invalid_flag_or_value_is_rejected() {
        for wrong in ["x --all=maybe", "x --other=true"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
