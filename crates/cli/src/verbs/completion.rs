//! `completion`: what a shell needs to complete words.
//!
//! The scripts for bash, zsh and fish know no word: they hand the line to this program as it is typed
//! ([`complete`]), which reads it by its own description of its arguments and asks the server for names. **Its one
//! rule: nobody is held up or disturbed.** Without an answer within a second there is nothing to choose from, and no
//! error is shown.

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
    /// The script that completes the words of `program`, all its subcommands' included.
    pub fn script(&self, mut program: clap::Command) -> Vec<u8> {
        match self.shell {
            Shell::Bash => include_bytes!("completion/stead.bash").to_vec(),
            Shell::Zsh => include_bytes!("completion/stead.zsh").to_vec(),
            Shell::Fish => include_bytes!("completion/stead.fish").to_vec(),
            // These know subcommands and flags.
            other => {
                let name = program.get_name().to_owned();
                let mut script = Vec::new();
                clap_complete::generate(other, &mut program, name, &mut script);
                script
            }
        }
    }
}

/// What may stand at the end of a command line, for the scripts: `words`, `files` or `folders`, then a line for each
/// word, with a tab before what it is for.
///
/// `replaced` is the part of the last word that the shell puts the choice in the place of: bash's words end at `=` and
/// `:`. Without it, it is the whole word.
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

/// The server that the line is about, by the flags that stand in it.
fn connection(line: &Line) -> Connection {
    Connection::from_raw_flags(|flag| line.values(flag).last())
}
