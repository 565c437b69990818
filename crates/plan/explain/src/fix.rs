//! Advice as a list of steps. Each step is printed on one line, and its command, if any, ends that line.

use std::fmt;

use plan_core::World;
use plan_core::nodes::DATA_DIR;
use plan_core::objects::annotation;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::Remedy;

/// Marks a step whose command must run on a particular node.
const ON_NODE: &str = "run on node";

/// What the user can do about a cause. A string converts to a single step without a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fix {
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Step {
    text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) command: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remedy: Option<Remedy>,
    /// The node on which the command must run. The command then has that node's flags, and none of the client's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
}

impl Fix {
    /// Creates a step with a shell command. The remedy's data loss warning, if any, is appended to `text`.
    pub fn run(remedy: Remedy, text: impl Into<String>, command: impl Into<String>) -> Self {
        let mut text = text.into();
        text.extend(remedy.data_loss().map(|warning| format!(" ({warning})")));
        Self { steps: vec![Step { text, command: Some(command.into()), remedy: Some(remedy), node: None }] }
    }

    /// Directs the commands, which need a data directory, to one node. With a single node that is the client's own.
    pub(crate) fn on_node(mut self, world: &World, node: Option<&str>) -> Self {
        let Some(node) = node else { return self };
        if world.nodes.iter().nth(1).is_none() {
            return self;
        }
        let dir = world.nodes.get("", node).and_then(|node| annotation(&node.metadata, DATA_DIR));
        let flag = dir.map(|dir| format!(" --data-dir {}", shell_quote(dir))).unwrap_or_default();
        for step in &mut self.steps {
            let Some(command) = &mut step.command else { continue };
            *command = command.replace(" && ", &format!("{flag} && ")) + &flag;
            // The warning stays next to the command.
            let warning =
                step.remedy.and_then(Remedy::data_loss).map_or(0, |warning| warning.len() + " ()".len());
            step.text.insert_str(step.text.len() - warning, &format!(" ({ON_NODE} {node})"));
            step.node = Some(node.to_owned());
        }
        self
    }

    /// Recreates a step from its printed form. A command for a particular node stays part of the text.
    pub(crate) fn from_rendered(line: &str) -> Self {
        let Some((text, arguments)) = line.split_once(": stead ").filter(|(text, _)| !text.contains(ON_NODE))
        else {
            return line.into();
        };
        let command = Some(format!("stead {arguments}"));
        Self { steps: vec![Step { text: text.to_owned(), command, remedy: None, node: None }] }
    }

    /// Returns the text and the command of the first step.
    pub fn first_step(self) -> Option<(String, Option<String>)> {
        self.steps.into_iter().next().map(|step| (step.text, step.command))
    }

    /// Rewrites the text and the command of each step.
    pub(crate) fn map_texts(&mut self, rewrite: impl Fn(&str) -> String) {
        for step in &mut self.steps {
            step.text = rewrite(&step.text);
            step.command = step.command.as_deref().map(&rewrite);
        }
    }

    /// Appends further steps or alternatives.
    pub(crate) fn then(mut self, next: impl Into<Self>) -> Self {
        self.steps.extend(next.into().steps);
        self
    }
}

impl From<String> for Fix {
    fn from(text: String) -> Self {
        Self { steps: vec![Step { text, command: None, remedy: None, node: None }] }
    }
}

impl From<&str> for Fix {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        self.command.iter().try_for_each(|command| write!(f, ": {command}"))
    }
}

impl fmt::Display for Fix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.steps.iter().map(Step::to_string).collect::<Vec<_>>().join("; "))
    }
}

/// Writes two fields of the enclosing cause: `fix`, a single sentence, and the structured `steps`.
impl Serialize for Fix {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(Some(2))?;
        fields.serialize_entry("fix", &self.to_string())?;
        fields.serialize_entry("steps", &self.steps)?;
        fields.end()
    }
}

/// Quotes an argument for a POSIX shell, on one line. Trailing newlines are lost to command substitution.
pub fn shell_quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    let quote = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    if !word.contains(['\n', '\r', '\t']) {
        return quote(word);
    }
    let escaped = word.replace('\\', r"\\").replace('\n', r"\n").replace('\r', r"\r").replace('\t', r"\t");
    format!("\"$(printf %b {})\"", quote(&escaped))
}
