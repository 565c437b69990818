//! `completion`: shell completion.
//!
//! The bash, zsh and fish scripts pass the current line to [`complete`], which parses it with clap's definitions and
//! requests object names from the server. **Completion never blocks or prints errors:** if the server does not respond
//! within a second, there are no candidates.

mod candidates;
mod line;
mod lookup;
#[cfg(test)]
mod tests;

use clap_complete::Shell;

use crate::connection::Connection;
use candidates::{Candidates, Choice};
use line::Line;

/// Flags of `completion`.
#[derive(Clone, Debug, clap::Args)]
pub struct Completion {
    /// The shell
    shell: Shell,
}

impl Completion {
    /// Returns the completion script for `program` and all its subcommands.
    pub fn script(&self, mut program: clap::Command) -> Vec<u8> {
        match self.shell {
            Shell::Bash => include_bytes!("completion/stead.bash").to_vec(),
            Shell::Zsh => include_bytes!("completion/stead.zsh").to_vec(),
            Shell::Fish => include_bytes!("completion/stead.fish").to_vec(),
            // Other shells get static completion of subcommands and flags.
            other => {
                let name = program.get_name().to_owned();
                let mut script = Vec::new();
                clap_complete::generate(other, &mut program, name, &mut script);
                script
            }
        }
    }
}

/// Returns the completions for the end of a command line. The first line is `words`, `files` or `folders`; each further
/// line has a candidate, a tab and its description.
///
/// `replaced` is the part of the last word that the shell replaces, because bash splits words at `=` and `:`. The
/// default is the whole word.
pub(crate) fn complete(mut program: clap::Command, line: &str, replaced: Option<&str>) -> String {
    program.build();
    let line = Line::parse(&program, line);
    let offer = candidates::at_cursor(&line);
    let choices: Vec<Choice> = match offer {
        Candidates::Files => return "files\n".to_owned(),
        Candidates::Directories => return "folders\n".to_owned(),
        Candidates::Words(choices) => choices,
        Candidates::Names { kind, prefix } => {
            let names = lookup::names(connection(&line), kind);
            names.into_iter().map(|name| (prefix.clone() + &name, String::new())).collect()
        }
        Candidates::Containers(pod) => {
            let names = lookup::containers(connection(&line), pod);
            names.into_iter().map(|name| (name, String::new())).collect()
        }
        Candidates::CopyPath => {
            let names = lookup::names(connection(&line), "pods".to_owned());
            let pod_paths: Vec<_> = names.into_iter().map(|name| (name + ":", String::new())).collect();
            if !pod_paths.iter().any(|(place, _)| place.starts_with(&line.typed)) {
                return "files\n".to_owned();
            }
            pod_paths
        }
    };
    let word = line.prefix.clone() + &line.typed;
    let kept = replaced.map_or(0, |replaced| word.len().saturating_sub(replaced.len()));
    let mut output = "words\n".to_owned();
    for (choice, about) in choices.into_iter().filter(|(choice, _)| choice.starts_with(&line.typed)) {
        let choice = line.prefix.clone() + &choice;
        let choice = choice.get(kept..).unwrap_or_default();
        output += &if about.is_empty() { format!("{choice}\n") } else { format!("{choice}\t{about}\n") };
    }
    output
}

/// Returns the connection that the line's flags select.
fn connection(line: &Line) -> Connection {
    Connection::from_raw_flags(|flag| line.values(flag).last())
}
