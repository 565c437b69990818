//! The columns of custom resources (upstream: `registry/customresource/tableconvertor`).

use apimachinery::jsonpath::{Template, format_value};
use apimachinery::time;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::print;
use crate::value::{items, text};

/// One of `additionalPrinterColumns`.
#[derive(Debug)]
pub(super) struct PrinterColumn {
    definition: Value,
    /// `None` when the path cannot be read: its cells are empty.
    path: Option<Template>,
}

/// The columns after the name: those of the definition, or the age.
pub(super) fn read(version: &Value) -> Vec<PrinterColumn> {
    let said = items(&version["additionalPrinterColumns"]);
    if said.is_empty() {
        let age = json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp",
            "description": print::AGE.description});
        return vec![PrinterColumn::new(&age)];
    }
    said.iter().map(PrinterColumn::new).collect()
}

impl PrinterColumn {
    fn new(said: &Value) -> Self {
        let path = text(&said["jsonPath"]);
        let description = match text(&said["description"]) {
            "" => format!("Custom resource definition column (in JSONPath format): {path}"),
            said => said.to_owned(),
        };
        let definition = json!({"name": said["name"], "type": said["type"], "format": text(&said["format"]),
            "description": description, "priority": said["priority"].as_i64().unwrap_or_default()});
        Self { definition, path: Template::parse(&format!("{{{path}}}")).ok() }
    }

    /// As `meta/v1.TableColumnDefinition`.
    pub(super) fn definition(&self) -> &Value {
        &self.definition
    }

    pub(super) fn cell(&self, object: &Value, now: Timestamp) -> Value {
        let found = self.path.as_ref().and_then(|path| path.find(object).ok());
        let Some(first) = found.and_then(|found| found.into_iter().next()) else { return Value::Null };
        match (text(&self.definition["type"]), &first) {
            (_, Value::Null) => Value::Null,
            ("string", _) => format_value(&first).into(),
            ("integer", Value::Number(number)) => {
                // As Go turns a fraction into a whole number.
                let whole = || number.as_f64().map(|number| number.trunc() as i64);
                number.as_i64().or_else(whole).into()
            }
            ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => first.clone(),
            ("date", Value::String(moment)) => match time::parse(moment) {
                Some(_) => print::since(moment, now).into(),
                None => "<invalid>".into(),
            },
            _ => Value::Null,
        }
    }
}
