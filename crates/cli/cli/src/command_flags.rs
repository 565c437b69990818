//! Adds connection flags to suggested commands, so that they target the current instance.
//!
//! Planners and the server do not know the data directory or kubeconfig, so they suggest commands for the default
//! instance. This module makes those commands work when pasted.

use std::path::Path;
use std::sync::LazyLock;

use stead_console::advice::{
    data_dir_flag, flag_unless_default, is_default_data_dir, quoted, shell_quote_path,
};

use crate::command_line::KUBECTL_ONLY_COMMANDS;
use crate::verbs::Command;

/// The subcommands of the binary that are not part of [`Command`].
const SERVER_COMMANDS: &[&str] = &["up", "stop", "down", "check", "image", "secrets", "takeover"];

/// The subcommands of [`Command`], including aliases.
static VERBS: LazyLock<clap::Command> =
    LazyLock::new(|| <Command as clap::Subcommand>::augment_subcommands(clap::Command::new("stead")));

/// The flags to insert after the subcommand.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandFlags {
    /// The flags for `stead` client commands.
    client: String,
    /// The flags for `stead up` and `stead check`, which take a data directory rather than a kubeconfig.
    up: String,
    /// The flags for `kubectl`.
    kubectl: String,
    /// The namespace flag for commands that omit it but refer to `default`.
    namespace: String,
}

impl CommandFlags {
    /// Returns the flags for an explicit or the default data directory.
    pub(crate) fn for_data_dir(dir: &Path, is_explicit: bool) -> Self {
        let kubeconfig = format!(" --kubeconfig {}", shell_quote_path(&dir.join("kubeconfig")));
        // `KUBECONFIG` would take precedence over the default directory.
        let is_implied =
            !is_explicit || (is_default_data_dir(dir) && std::env::var_os("KUBECONFIG").is_none());
        let client = if is_implied { String::new() } else { data_dir_flag(dir) };
        Self { client, up: flag_unless_default(dir), kubectl: kubeconfig, namespace: String::new() }
    }

    /// Returns the flags for a kubeconfig given by flag or, for `None`, by `KUBECONFIG`. `data_dir` is used for `stead
    /// up`.
    pub(crate) fn for_kubeconfig(path: Option<&Path>, data_dir: &Path) -> Self {
        let flag = path.map_or_else(String::new, |path| format!(" --kubeconfig {}", shell_quote_path(path)));
        Self {
            client: flag.clone(),
            up: flag_unless_default(data_dir),
            kubectl: flag,
            namespace: String::new(),
        }
    }

    /// Adds the flags for an explicit context and for a context whose namespace is not `default`.
    pub(crate) fn in_context(mut self, context: Option<&str>, namespace: &str) -> Self {
        if let Some(context) = context {
            let flag = format!(" --context {}", quoted(context));
            self.client += &flag;
            self.kubectl += &flag;
        }
        if namespace != "default" {
            self.namespace = " -n default".to_owned();
        }
        self
    }

    /// Returns `stead` with the connection flags, ready for a subcommand to be appended.
    pub(crate) fn program(&self) -> String {
        format!("stead{}", self.client)
    }

    /// Inserts the flags into the advice of a rendered explanation. A command for a specific node has its own flags.
    pub(crate) fn add_to_advice(&self, explanation: &str) -> String {
        let with_flags = |line: &str| {
            let is_advice = line.trim_start().starts_with("→ ") && !line.contains("(run on node ");
            if is_advice { self.add_to(line) } else { line.to_owned() }
        };
        explanation.split('\n').map(with_flags).collect::<Vec<_>>().join("\n")
    }

    /// Inserts the flags into every `stead` and `kubectl` command in `text`.
    pub(crate) fn add_to(&self, text: &str) -> String {
        // What follows `--` runs in a container, and may itself contain `-n` or `kubectl`.
        if let Some((outer, inner)) = text.split_once(" -- ") {
            return format!("{} -- {inner}", self.add_to(outer));
        }
        let is_verb = |word: &str| {
            [SERVER_COMMANDS, KUBECTL_ONLY_COMMANDS].iter().any(|verbs| verbs.contains(&word))
                || VERBS.find_subcommand(word).is_some()
        };
        let words: Vec<&str> = text.split(' ').collect();
        // Returns the program and subcommand if the word at this index is a subcommand.
        let command = |index: usize| {
            let program = words[index.checked_sub(1)?].rsplit(['(', '`']).next()?;
            let verb = words[index].trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
            (matches!(program, "stead" | "kubectl") && is_verb(verb)).then_some((program, verb))
        };
        let with_flags = |index: usize| {
            let Some((program, verb)) = command(index) else { return words[index].to_owned() };
            let is_local = matches!(verb, "up" | "check");
            let flags = match program {
                "kubectl" => &self.kubectl,
                _ if is_local => &self.up,
                _ => &self.client,
            };
            let mut following = (index + 1..words.len()).take_while(|next| command(*next).is_none());
            let has_namespace = is_local || following.any(|next| words[next] == "-n");
            let namespace = if has_namespace { "" } else { &self.namespace };
            // No flags are accepted between `create` and the resource type.
            if verb == "create" {
                return format!("{flags}{namespace} {}", words[index]).trim_start().to_owned();
            }
            format!("{verb}{flags}{namespace}{}", &words[index][verb.len()..])
        };
        (0..words.len()).map(with_flags).collect::<Vec<_>>().join(" ")
    }
}

/// Points the advice of a rendered explanation at the instance in `data_dir`.
pub fn advice_for_data_dir(explanation: &str, data_dir: &Path) -> String {
    CommandFlags::for_data_dir(data_dir, true).add_to_advice(explanation)
}

#[cfg(test)]
mod tests {
    use stead_console::advice::DEFAULT_DATA_DIR;

    use super::*;

    #[test]
    fn flags_are_added_to_commands_but_not_prose() {
        let text = "start stead there: stead up --node-name a; or kubectl taint node a x-; (stead logs db-0 -n shop)";
        let rendered = |flags: CommandFlags| flags.add_to(text);
        assert_eq!(
            rendered(CommandFlags::for_data_dir(Path::new("/srv/s"), true)),
            "start stead there: stead up --data-dir /srv/s --node-name a; or kubectl taint --kubeconfig \
             /srv/s/kubeconfig node a x-; (stead logs --data-dir /srv/s db-0 -n shop)"
        );
        let other = CommandFlags::for_kubeconfig(Some(Path::new("/k")), Path::new(DEFAULT_DATA_DIR));
        assert_eq!(
            rendered(other.in_context(Some("big"), "default")),
            "start stead there: stead up --node-name a; or kubectl taint --kubeconfig /k --context big node a x-; \
             (stead logs --kubeconfig /k --context big db-0 -n shop)"
        );
    }

    #[test]
    fn a_command_for_a_container_is_left_alone() {
        let flags = CommandFlags::for_data_dir(Path::new("/s"), true).in_context(None, "shop");
        assert_eq!(
            flags.add_to("stead exec p -- kubectl get pods -n x"),
            "stead exec --data-dir /s -n default p -- kubectl get pods -n x"
        );
    }

    #[test]
    fn default_namespace_is_explicit_when_context_differs() {
        let flags = CommandFlags::for_kubeconfig(None, Path::new(DEFAULT_DATA_DIR)).in_context(None, "shop");
        let rendered = flags.add_to("stead delete pod db-0; or stead logs db-0 -n bar");
        assert_eq!(rendered, "stead delete -n default pod db-0; or stead logs db-0 -n bar");
    }
}
