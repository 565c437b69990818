//! Output formats: `-o json|yaml|name|wide|jsonpath=…|custom-columns=…`.

mod custom_columns;
pub(crate) mod table;
pub(crate) mod tabwriter;

use std::path::Path;
use std::str::FromStr;
use std::sync::atomic::Ordering;

use apimachinery::jsonpath::Template;
use apimachinery::meta::ObjectExt;
use apimachinery::yaml;
use serde_json::{Value, json};

use crate::error::Error;
use crate::resource::Resource;
use crate::session::Session;
use crate::text;
use custom_columns::CustomColumns;

/// The allowed values of `-o`.
const FORMATS: &str = "custom-columns=…, custom-columns-file=…, json, jsonpath=…, jsonpath-as-json=…, \
     jsonpath-file=…, name, wide, yaml";

/// An output format.
#[derive(Clone, Debug)]
pub(crate) enum Format {
    /// A table that includes the priority 1 columns.
    Wide,
    /// `kind.group/name`.
    Name,
    /// A machine-readable format.
    Data(DataFormat),
}

/// A machine-readable output format.
#[derive(Clone, Debug)]
pub(crate) enum DataFormat {
    /// JSON, indented by four.
    Json,
    /// YAML.
    Yaml,
    /// The results of a JSONPath template.
    JsonPath(JsonPath),
    /// A table with user-defined columns.
    CustomColumns(CustomColumns),
}

/// A JSONPath template, and whether to print its results as JSON.
#[derive(Clone, Debug)]
pub(crate) struct JsonPath {
    template: Template,
    as_json: bool,
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, text::read)
    }
}

impl Format {
    /// Parses the value of `-o`. The `…-file` formats load their template with `read_file`.
    pub(crate) fn parse(text: &str, read_file: fn(&Path) -> Result<String, String>) -> Result<Self, String> {
        let (format_name, rest) =
            text.split_once('=').map_or((text, None), |(format_name, rest)| (format_name, Some(rest)));
        let require_argument = |placeholder: &str| {
            rest.ok_or_else(|| format!("{format_name} needs {placeholder}: -o {format_name}={placeholder}"))
        };
        let file = |path: &str| read_file(Path::new(path));
        let path = |text: &str, as_json| {
            let template =
                Template::parse(text).map_err(|e| format!("error parsing jsonpath {text}, {e}"))?;
            Ok::<_, String>(DataFormat::JsonPath(JsonPath { template, as_json }))
        };
        let data = match format_name {
            "wide" => return Ok(Self::Wide),
            "name" => return Ok(Self::Name),
            "json" => DataFormat::Json,
            "yaml" => DataFormat::Yaml,
            "jsonpath" => path(require_argument("TEMPLATE")?, false)?,
            "jsonpath-as-json" => path(require_argument("TEMPLATE")?, true)?,
            "jsonpath-file" => path(&file(require_argument("FILE")?)?, false)?,
            "custom-columns" => {
                DataFormat::CustomColumns(CustomColumns::parse(require_argument("NAME:PATH,…")?)?)
            }
            "custom-columns-file" => {
                DataFormat::CustomColumns(CustomColumns::from_file(&file(require_argument("FILE")?)?)?)
            }
            "go-template" | "go-template-file" | "template" | "templatefile" => {
                return Err(format!(
                    "stead does not support {format_name}: use -o jsonpath=TEMPLATE, or kubectl"
                ));
            }
            _ => {
                return Err(format!(
                    "unable to match a printer suitable for the output format {text:?}, allowed formats are: {FORMATS}"
                ));
            }
        };
        Ok(Self::Data(data))
    }
}

impl DataFormat {
    /// Returns this format with column headers disabled.
    pub(crate) fn without_headings(self) -> Self {
        match self {
            Self::CustomColumns(columns) => Self::CustomColumns(columns.without_headings()),
            other => other,
        }
    }

    /// Formats an object or `List` for stdout.
    ///
    /// # Errors
    ///
    /// Fails if a template cannot be evaluated.
    pub(crate) fn print(&self, object: &Value) -> Result<String, Error> {
        Ok(match self {
            Self::Json => indented(object) + "\n",
            Self::Yaml => yaml::to_string(object),
            Self::JsonPath(JsonPath { template, as_json }) => {
                let failed = |e| Error::plain(format!("error executing jsonpath: {e}"));
                if *as_json {
                    indented(&Value::Array(template.find(object).map_err(failed)?)) + "\n"
                } else {
                    template.render(object).map_err(failed)?
                }
            }
            Self::CustomColumns(columns) => columns.print(object)?,
        })
    }
}

/// Formats JSON with four-space indentation, as kubectl does.
pub(crate) fn indented(value: &Value) -> String {
    let mut out = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut out, formatter);
    serde::Serialize::serialize(value, &mut serializer).expect("values serialize to memory");
    String::from_utf8(out).expect("JSON is UTF-8")
}

/// Escapes control characters so that a terminal does not interpret them (upstream: `WriteEscaped`).
pub(crate) fn escape_terminal(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\u{1b}' | '\u{9b}' => out.push_str("^["),
            '\n' | '\t' => out.push(character),
            control if control.is_control() => out.extend(control.escape_default()),
            other => out.push(other),
        }
    }
    out
}

/// Wraps objects in a `List`.
pub(crate) fn list_of(objects: Vec<Value>) -> Value {
    let mut list = json!({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}});
    list["items"] = objects.into();
    list
}

/// Formats the affected objects like `kubectl apply -o json`: a single object as is, several as a `List`.
pub(crate) fn format_json_results(mut objects: Vec<Value>) -> Option<String> {
    let document = match objects.len() {
        0 => return None,
        1 => objects.remove(0),
        _ => list_of(objects),
    };
    Some(indented(&document) + "\n")
}

/// Removes `metadata.managedFields`, which is hidden by default.
pub(crate) fn without_managed_fields(mut object: Value) -> Value {
    object.meta_mut().remove("managedFields");
    object
}

/// Output and dry-run flags of commands that modify objects.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Report {
    /// Output format: name, yaml, json, jsonpath=…
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<Format>,
    /// Change nothing, only print what would change
    #[arg(long, value_name = "WHERE", num_args = 0..=1, default_value = "none", default_missing_value = "client", require_equals = true)]
    pub(crate) dry_run: DryRun,
}

/// The dry-run mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum DryRun {
    /// Make the change
    #[default]
    None,
    /// Print the result without sending changes to the server
    Client,
    /// Validate on the server without persisting
    Server,
}

impl DryRun {
    /// The value of the API's `dryRun` parameter.
    pub(crate) fn parameter(self) -> &'static str {
        if self == Self::Server { "All" } else { "" }
    }
}

impl Report {
    /// Prints the result of `operation`, such as `statefulset.apps/web scaled`.
    pub(crate) fn print_result(
        &self,
        session: &Session,
        resource: &Resource,
        object: &Value,
        operation: &str,
    ) -> Result<(), Error> {
        let name = format!("{}/{}", resource.type_name(), object.name());
        let suffix = match self.dry_run {
            DryRun::None => "",
            DryRun::Client => " (dry run)",
            DryRun::Server => " (server dry run)",
        };
        match &self.output {
            None | Some(Format::Wide) => session.println(format!("{name} {operation}{suffix}")),
            Some(Format::Name) => session.println(name),
            // JSON output must be a single document, so it is printed when the command finishes.
            Some(Format::Data(DataFormat::Json)) => {
                session.report(without_managed_fields(object.clone()));
                Ok(())
            }
            Some(Format::Data(format)) => {
                let text = format.print(&without_managed_fields(object.clone()))?;
                let follows_another = session.has_reported.swap(true, Ordering::Relaxed);
                let separator =
                    if follows_another && matches!(format, DataFormat::Yaml) { "---\n" } else { "" };
                session.print(format!("{separator}{text}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_format_error_lists_allowed_formats() {
        let parse_error = |text: &str| text.parse::<Format>().expect_err("no format");
        assert!(parse_error("xml").contains("allowed formats are: custom-columns=…"));
        assert_eq!(parse_error("jsonpath"), "jsonpath needs TEMPLATE: -o jsonpath=TEMPLATE");
        assert!(parse_error("jsonpath={.a").contains("unclosed action"));
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escape_terminal("a\u{1b}[2J\u{9b}b\tc\r\u{7}\n"), "a^[[2J^[b\tc\\r\\u{7}\n");
    }

    #[test]
    fn json_is_indented_by_four() {
        assert_eq!(indented(&json!({"a": [1]})), "{\n    \"a\": [\n        1\n    ]\n}");
    }
}
