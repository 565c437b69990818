//! Computes the completion candidates at the cursor. Server lookups are only described here, not performed.

use clap::builder::StyledStr;
use clap::{Arg, Command, ValueHint};

use super::line::{CursorPosition, Line};

/// A candidate and its description.
pub(super) type Choice = (String, String);

/// The candidates that the shell should show.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Candidates {
    /// Fixed words, to be filtered by the typed prefix.
    Words(Vec<Choice>),
    /// Local files.
    Files,
    /// Local directories.
    Directories,
    /// Object names from the server.
    Names {
        /// The kind, as the user has written it.
        kind: String,
        /// The prefix of each name: `pod/`.
        prefix: String,
    },
    /// An operand of `cp`: `POD:…`, or a file.
    CopyPath,
    /// The containers of a pod, or of `sts/db`.
    Containers(String),
}

/// Arguments whose help lists their values: `Output format: json, yaml`.
const ARGS_WITH_VALUES_IN_HELP: [&str; 5] =
    ["image_pull_policy", "output", "restart", "subresource", "types"];

/// Returns the candidates at the cursor.
pub(super) fn at_cursor(line: &Line) -> Candidates {
    match line.position {
        CursorPosition::Flag => Candidates::Words(flags(line.command)),
        CursorPosition::Subcommand => {
            let commands = line.command.get_subcommands().filter(|command| !command.is_hide_set());
            Candidates::Words(
                commands.map(|c| (c.get_name().to_owned(), first_line(c.get_about()))).collect(),
            )
        }
        CursorPosition::Value(arg) if !arg.is_hide_set() => value(line, arg),
        CursorPosition::Value(_) | CursorPosition::Unknown => Candidates::Words(Vec::new()),
    }
}

fn value(line: &Line, arg: &Arg) -> Candidates {
    let possible = arg.get_possible_values();
    if !possible.is_empty() {
        let visible = possible.iter().filter(|value| !value.is_hide_set());
        return Candidates::Words(
            visible.map(|v| (v.get_name().to_owned(), first_line(v.get_help()))).collect(),
        );
    }
    let command = line.command.get_name();
    match arg.get_id().as_str() {
        "words" => object(line, line.values("words").next()),
        "about" => object(line, None),
        "what" => Candidates::Words(kinds(&line.typed, "")),
        "pod" => match line.typed.split_once('/') {
            Some((kind, _)) => names(kind, format!("{kind}/")),
            None => names("pods", String::new()),
        },
        "container" | "container_word" | "target" => match line.values("pod").next() {
            Some(pod) => Candidates::Containers(pod.to_owned()),
            None => Candidates::Words(Vec::new()),
        },
        "from" | "to" if command == "cp" => match line.typed.starts_with(['.', '/', '~']) {
            true => Candidates::Files,
            false => Candidates::CopyPath,
        },
        "name" if command == "pod" => names("pods", String::new()),
        "name" if command == "node" => names("nodes", String::new()),
        "nodes" => names("nodes", String::new()),
        "namespace" => names("namespaces", String::new()),
        "claim" | "from" => names("persistentvolumeclaims", String::new()),
        "receiver" => names(crate::verbs::alerts::RECEIVERS, String::new()),
        "snapshot" => names("volumesnapshots", String::new()),
        "data_dir" => Candidates::Directories,
        id if ARGS_WITH_VALUES_IN_HELP.contains(&id) => {
            Candidates::Words(values_from_help(&first_line(arg.get_help())))
        }
        _ => match arg.get_value_hint() {
            ValueHint::DirPath => Candidates::Directories,
            ValueHint::AnyPath | ValueHint::FilePath => Candidates::Files,
            _ => Candidates::Words(Vec::new()),
        },
    }
}

/// Completes `TYPE NAME…` or `TYPE/NAME…`. `first` is the first of these arguments, if already typed.
fn object(line: &Line, first: Option<&str>) -> Candidates {
    match (line.typed.split_once('/'), first) {
        (Some((kind, _)), _) => names(kind, format!("{kind}/")),
        (None, None) => Candidates::Words(kinds(&line.typed, "")),
        (None, Some(first)) if first.contains('/') => Candidates::Words(kinds(&line.typed, "/")),
        (None, Some(kind)) => names(kind, String::new()),
    }
}

fn names(kind: &str, prefix: String) -> Candidates {
    Candidates::Names { kind: kind.to_owned(), prefix }
}

/// Returns resource names, described by their kinds. In `pods,sv`, only the last item is completed.
fn kinds(typed: &str, after: &str) -> Vec<Choice> {
    let before = typed.rfind(',').map_or("", |comma| &typed[..=comma]);
    let partial = &typed[before.len()..];
    let mut all: Vec<(&str, &str)> = registry::KINDS.iter().map(|kind| (kind.plural, kind.kind)).collect();
    if !all.iter().any(|(plural, _)| plural.starts_with(partial)) {
        // A short name is already complete.
        all.extend(registry::by_name(partial).map(|kind| (partial, kind.kind)));
    }
    all.sort_unstable();
    all.dedup_by_key(|(word, _)| *word);
    all.into_iter().map(|(word, kind)| (format!("{before}{word}{after}"), kind.to_owned())).collect()
}

fn flags(command: &Command) -> Vec<Choice> {
    let visible = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let long = visible.filter_map(|arg| Some((format!("--{}", arg.get_long()?), first_line(arg.get_help()))));
    long.collect()
}

/// Extracts the values from a help text such as `Output format: json, yaml, jsonpath=…; more text`.
fn values_from_help(help: &str) -> Vec<Choice> {
    let values = help.split_once(": ").map_or("", |(_, values)| values);
    let values = values.split(';').next().unwrap_or_default().split(", ");
    let values = values.map(|value| value.trim_matches('`').trim_end_matches('…'));
    values.filter(|value| !value.is_empty()).map(|value| (value.to_owned(), String::new())).collect()
}

fn first_line(text: Option<&StyledStr>) -> String {
    text.map(StyledStr::to_string).unwrap_or_default().lines().next().unwrap_or_default().to_owned()
}
