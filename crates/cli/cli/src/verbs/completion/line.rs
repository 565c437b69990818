//! Parses an incomplete command line to find the argument at the cursor.

use clap::{Arg, Command};

/// A command line up to the cursor, parsed with clap's definitions.
pub(super) struct Line<'c> {
    /// The innermost subcommand.
    pub(super) command: &'c Command,
    /// The role of the word at the cursor.
    pub(super) position: CursorPosition<'c>,
    /// The typed part of that word; for `--flag=value`, only the value.
    pub(super) typed: String,
    /// The text before `typed` in the same word: `--flag=`.
    pub(super) prefix: String,
    /// The values given so far, each with the name of its argument.
    values: Vec<(&'c str, String)>,
}

/// The role of a word in a command line.
#[derive(Clone, Copy, Debug)]
pub(super) enum CursorPosition<'c> {
    /// A flag.
    Flag,
    /// The value of an argument.
    Value(&'c Arg),
    /// A subcommand.
    Subcommand,
    /// A word that matches no argument.
    Unknown,
}

impl<'c> Line<'c> {
    /// Reads a line whose first word is the program. `program` must be built.
    pub(super) fn parse(program: &'c Command, line: &str) -> Self {
        let mut words = split(line).into_iter().skip(1).peekable();
        let mut line = Self {
            command: program,
            position: CursorPosition::Unknown,
            typed: String::new(),
            prefix: String::new(),
            values: Vec::new(),
        };
        // The flag whose value comes next, and whether a lone `--` has ended all flags.
        let (mut flag, mut after_separator) = (None::<&Arg>, false);
        while let Some(word) = words.next() {
            if words.peek().is_none() {
                line.set_current_word(word, flag, after_separator);
                break;
            }
            if let Some(arg) = flag.take() {
                line.values.push((arg.get_id().as_str(), word));
            } else if after_separator {
                line.take_value(word, true);
            } else if word == "--" {
                after_separator = true;
            } else if let Some(long) = word.strip_prefix("--") {
                flag = line.take_long(long);
            } else if word.len() > 1 && word.starts_with('-') {
                flag = line.take_short(&word[1..]);
            } else if let Some(command) = line.command.find_subcommand(&word) {
                line.command = command;
            } else {
                line.take_value(word, false);
            }
        }
        line
    }

    /// The values of an argument.
    pub(super) fn values<'l>(&'l self, name: &'l str) -> impl Iterator<Item = &'l str> {
        self.values.iter().filter(move |(arg_id, _)| *arg_id == name).map(|(_, value)| value.as_str())
    }

    /// Classifies the word at the cursor.
    fn set_current_word(&mut self, word: String, flag: Option<&'c Arg>, after_separator: bool) {
        self.position = match (flag, word.strip_prefix("--").and_then(|long| long.split_once('='))) {
            (Some(arg), _) => CursorPosition::Value(arg),
            (None, Some((name, value))) if !after_separator => {
                let place = self
                    .flag(|arg| arg.get_long() == Some(name))
                    .map_or(CursorPosition::Unknown, CursorPosition::Value);
                (self.prefix, self.typed) = (format!("--{name}="), value.to_owned());
                self.position = place;
                return;
            }
            (None, _) if word.starts_with('-') && !after_separator => CursorPosition::Flag,
            (None, _) if self.command.has_subcommands() && !after_separator => CursorPosition::Subcommand,
            (None, _) => {
                self.positional(after_separator).map_or(CursorPosition::Unknown, CursorPosition::Value)
            }
        };
        self.typed = word;
    }

    fn take_value(&mut self, word: String, after_separator: bool) {
        if let Some(arg) = self.positional(after_separator) {
            self.values.push((arg.get_id().as_str(), word));
        }
    }

    /// Parses `name` or `name=value`. Returns the flag if the next word is its value.
    fn take_long(&mut self, word: &str) -> Option<&'c Arg> {
        let (name, value) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
        let arg = self.flag(|arg| arg.get_long() == Some(name))?;
        match value {
            Some(value) => self.values.push((arg.get_id().as_str(), value.to_owned())),
            None => return Some(arg).filter(|arg| takes_value(arg)),
        }
        None
    }

    /// Parses a group of short flags: `it`, `n`, `nshop`.
    fn take_short(&mut self, word: &str) -> Option<&'c Arg> {
        for (at, letter) in word.char_indices() {
            let arg = self.flag(|arg| arg.get_short() == Some(letter))?;
            if !takes_value(arg) {
                continue;
            }
            let value = word[at + letter.len_utf8()..].trim_start_matches('=');
            if value.is_empty() {
                return Some(arg);
            }
            self.values.push((arg.get_id().as_str(), value.to_owned()));
            break;
        }
        None
    }

    fn flag(&self, predicate: impl Fn(&Arg) -> bool) -> Option<&'c Arg> {
        self.command.get_arguments().find(|arg| predicate(arg))
    }

    /// Returns the positional argument that receives the next word. The last one may be variadic.
    fn positional(&self, after_separator: bool) -> Option<&'c Arg> {
        let is_full = |arg: &Arg| {
            let max_values = arg.get_num_args().map_or(1, |range| range.max_values());
            self.values(arg.get_id().as_str()).count() >= max_values
        };
        let mut all = self.command.get_positionals().filter(|arg| arg.is_last_set() == after_separator);
        all.find(|arg| !is_full(arg))
    }
}

/// Whether the next word is the flag's value.
fn takes_value(arg: &Arg) -> bool {
    let min_values = arg.get_num_args().map_or(0, |range| range.min_values());
    arg.get_action().takes_values() && min_values > 0
}

/// Splits a line into words as a shell does. The last word may be empty or have an unclosed quote.
fn split(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            (_, Some(open)) if letter == open => quote = None,
            ('\\', None | Some('"')) => word.get_or_insert_default().extend(letters.next()),
            ('\'' | '"', None) => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (_, None) if letter.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.push(word.unwrap_or_default());
    words
}

#[cfg(test)]
mod tests {
    use clap::ArgAction;

    use super::*;

    fn program() -> Command {
        let flag = |name: &'static str, short| Arg::new(name).long(name).short(short).global(true);
        let mut program = Command::new("p").arg(flag("namespace", 'n')).subcommand(
            Command::new("get")
                .arg(flag("all", 'a').action(ArgAction::SetTrue))
                .arg(Arg::new("kind"))
                .arg(Arg::new("names").num_args(0..)),
        );
        program.build();
        program
    }

    #[test]
    fn splits_words_like_a_shell() {
        assert_eq!(split(r#"a 'b c'd  "e \"f" g\ h"#), ["a", "b cd", "e \"f", "g h"]);
        assert_eq!(split("a "), ["a", ""]);
        assert_eq!(split("a 'b c"), ["a", "b c"]);
    }

    #[test]
    fn parses_all_flag_value_syntaxes() {
        let program = program();
        for line in
            ["p -n x get k a b ", "p get -anx k a b ", "p get k a -n=x b ", "p get --namespace=x k a b "]
        {
            let line = Line::parse(&program, line);
            let given = |name| line.values(name).collect::<Vec<_>>();
            assert_eq!(
                (given("namespace"), given("kind"), given("names")),
                (vec!["x"], vec!["k"], vec!["a", "b"])
            );
        }
    }

    #[test]
    fn classifies_word_at_cursor() {
        let program = program();
        let place = |line: &str| {
            let line = Line::parse(&program, line);
            let place = match line.position {
                CursorPosition::Flag => "a flag",
                CursorPosition::Value(arg) => arg.get_id().as_str(),
                CursorPosition::Subcommand => "a subcommand",
                CursorPosition::Unknown => "unknown",
            };
            (place.to_owned(), line.prefix, line.typed)
        };
        let expected =
            |place: &str, before: &str, typed: &str| (place.to_owned(), before.to_owned(), typed.to_owned());
        assert_eq!(place("p g"), expected("a subcommand", "", "g"));
        assert_eq!(place("p get -a"), expected("a flag", "", "-a"));
        assert_eq!(place("p get -n s"), expected("namespace", "", "s"));
        assert_eq!(place("p --namespace=s"), expected("namespace", "--namespace=", "s"));
        assert_eq!(place("p get "), expected("kind", "", ""));
        assert_eq!(place("p get k a"), expected("names", "", "a"));
        assert_eq!(place("p get --other=s"), expected("unknown", "--other=", "s"));
    }
}
