//! The flags that lead a command to the stead that was asked.
//!
//! Planners and the server know neither data directory nor kubeconfig: they name commands as one types them for the
//! default stead. Here these get what makes them work for this one, as they are pasted.

use std::path::Path;
use std::sync::LazyLock;

use crate::command_line::KUBECTL_ONLY_COMMANDS;
use crate::connection::is_default_data_dir;
use crate::verbs::Command;

/// Words of this program besides those of [`Command`].
const SERVER_COMMANDS: &[&str] = &["up", "stop", "down", "image", "volume", "backup", "secrets"];

/// The words of [`Command`], with their other names.
static VERBS: LazyLock<clap::Command> =
    LazyLock::new(|| <Command as clap::Subcommand>::augment_subcommands(clap::Command::new("stead")));

/// What follows the verb in a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandFlags {
    /// Behind `stead`.
    client: String,
    /// Behind `stead` where it starts one: no kubeconfig says where that is to be.
    up: String,
    /// Behind `kubectl`.
    kubectl: String,
    /// Behind `stead` and `kubectl` where a command names no namespace and means `default`.
    namespace: String,
}

impl CommandFlags {
    /// For the stead whose data directory somebody has named, or the default one.
    pub(crate) fn for_data_dir(dir: &Path, is_explicit: bool) -> Self {
        let kubeconfig = format!(" --kubeconfig {}", shell_quote_path(&dir.join("kubeconfig")));
        // What KUBECONFIG names would come before the default one.
        let is_implied =
            !is_explicit || (is_default_data_dir(dir) && std::env::var_os("KUBECONFIG").is_none());
        let client = if is_implied { String::new() } else { data_dir_flag(dir) };
        Self { client, up: flag_unless_default(dir), kubectl: kubeconfig, namespace: String::new() }
    }

    /// For a server that a kubeconfig names: by a flag, or (`None`) by `KUBECONFIG`. `data_dir` is where a stead would
    /// be started.
    pub(crate) fn for_kubeconfig(path: Option<&Path>, data_dir: &Path) -> Self {
        let flag = path.map_or_else(String::new, |path| format!(" --kubeconfig {}", shell_quote_path(path)));
        Self {
            client: flag.clone(),
            up: flag_unless_default(data_dir),
            kubectl: flag,
            namespace: String::new(),
        }
    }

    /// With the context that somebody has named, and the namespace that commands without one work in.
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

    /// This program with what leads it to the same server: words of a command can follow.
    pub(crate) fn program(&self) -> String {
        format!("stead{}", self.client)
    }

    /// The text, whose commands now lead to the stead that was asked.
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
        // The program and the verb, where a word is the verb of a command.
        let command = |index: usize| {
            let program = words[index.checked_sub(1)?].rsplit(['(', '`']).next()?;
            let verb = words[index].trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
            (matches!(program, "stead" | "kubectl") && is_verb(verb)).then_some((program, verb))
        };
        let with_flags = |index: usize| {
            let Some((program, verb)) = command(index) else { return words[index].to_owned() };
            let flags = match (program, verb) {
                ("kubectl", _) => &self.kubectl,
                (_, "up") => &self.up,
                _ => &self.client,
            };
            let mut following = (index + 1..words.len()).take_while(|next| command(*next).is_none());
            let has_namespace = verb == "up" || following.any(|next| words[next] == "-n");
            let namespace = if has_namespace { "" } else { &self.namespace };
            // Between `create` and what it is to make, no flag is taken.
            if verb == "create" {
                return format!("{flags}{namespace} {}", words[index]).trim_start().to_owned();
            }
            format!("{verb}{flags}{namespace}{}", &words[index][verb.len()..])
        };
        (0..words.len()).map(with_flags).collect::<Vec<_>>().join(" ")
    }
}

fn flag_unless_default(dir: &Path) -> String {
    if is_default_data_dir(dir) { String::new() } else { data_dir_flag(dir) }
}

/// Like [`flag_unless_default`], for commands in which `KUBECONFIG` takes precedence over the default directory.
fn flag_unless_implied(dir: &Path) -> String {
    let is_overridden =
        std::env::var_os("KUBECONFIG").is_some_and(|file| Path::new(&file) != dir.join("kubeconfig"));
    if is_overridden { data_dir_flag(dir) } else { flag_unless_default(dir) }
}

pub(crate) fn data_dir_flag(dir: &Path) -> String {
    format!(" --data-dir {}", shell_quote_path(dir))
}

/// `stead VERB`, for the stead in a data directory and no other, as a shell reads it.
pub fn command_line(verb: &str, data_dir: &Path) -> String {
    let flag = if verb == "up" { flag_unless_default(data_dir) } else { flag_unless_implied(data_dir) };
    format!("stead {verb}{flag}")
}

/// Adds `--data-dir` to each backquoted `stead` command in a message, unless the directory is the default one.
pub fn with_data_dir(message: &str, data_dir: &Path) -> String {
    let flag = flag_unless_implied(data_dir);
    let parts = message.split('`').enumerate().map(|(index, part)| {
        match index % 2 == 1 && part.starts_with("stead ") && !part.contains("--data-dir") {
            true => format!("{part}{flag}"),
            false => part.to_owned(),
        }
    });
    parts.collect::<Vec<_>>().join("`")
}

/// A path as a shell reads it.
fn shell_quote_path(path: &Path) -> String {
    quoted(&path.display().to_string())
}

fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|letter| letter.is_alphanumeric() || "/._-+:@%".contains(letter));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::DEFAULT_DATA_DIR;

    #[test]
    fn data_dir_is_shell_quoted() {
        let rendered = |dir: &str| command_line("up", Path::new(dir));
        assert_eq!(rendered("/var/lib/stead/"), "stead up");
        assert_eq!(rendered("/srv/stead"), "stead up --data-dir /srv/stead");
        assert_eq!(rendered("/srv/it's mine"), r"stead up --data-dir '/srv/it'\''s mine'");
    }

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
