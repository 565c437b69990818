//! Generates the field table and the descriptions of `stead.dev/v1` from the planner's types and their doc comments.
//!
//! The API drops fields that the table lacks, so a test checks that the committed files are current.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

/// The modules of the planner that define the kinds.
const MODULES: [&str; 6] = ["alert", "backup", "group", "restore", "standby", "volume_move"];
const FILES: [&str; 2] =
    ["crates/api/apimachinery/data/stead-fields.txt", "crates/api/apimachinery/data/stead-descriptions.txt"];
const HEADER: &str =
    "# Field metadata of stead.dev/v1, generated from the types in the planner crate. See CONTRIBUTING.md.\n";

struct Field {
    name: String,
    rust_type: String,
    doc: String,
}

/// The declarations in the sources.
#[derive(Default)]
struct Types {
    kinds: BTreeSet<String>,
    enums: BTreeSet<String>,
    /// The doc comment and the fields of each serializable struct.
    structs: BTreeMap<String, (String, Vec<Field>)>,
}

/// The lines of each type in both files.
type Output = BTreeMap<String, [String; 2]>;

impl Types {
    /// Reads a source file, relying on rustfmt's layout.
    fn read(&mut self, source: &str) {
        let identifier =
            |text: &str| text.chars().take_while(char::is_ascii_alphanumeric).collect::<String>();
        let (mut doc, mut is_serializable, mut current) = (Vec::new(), false, String::new());
        for line in source.lines().map(str::trim) {
            if let Some(text) = line.strip_prefix("///") {
                doc.push(text.trim());
                continue;
            } else if line.starts_with("#[") {
                is_serializable |= line.contains("Deserialize");
                continue;
            } else if let Some((_, rest)) = line.split_once("resource!(") {
                self.kinds.insert(identifier(rest));
            } else if let Some(rest) = line.strip_prefix("pub enum ") {
                self.enums.insert(identifier(rest));
            } else if let Some(rest) = line.strip_prefix("pub struct ").filter(|_| is_serializable) {
                current = identifier(rest);
                self.structs.insert(current.clone(), (doc.join(" "), Vec::new()));
            } else if let Some((name, rest)) =
                line.strip_prefix("pub ").and_then(|rest| rest.split_once(": "))
                && let Some((_, fields)) = self.structs.get_mut(&current)
            {
                fields.push(Field {
                    name: camel_case(name),
                    rust_type: rest.trim_end_matches(',').to_owned(),
                    doc: doc.join(" "),
                });
            }
            if line.ends_with('}') {
                current.clear();
            }
            (doc, is_serializable) = (Vec::new(), false);
        }
    }

    /// Returns the table's name for a Rust type, and adds the structs that it uses to `output`.
    fn shape(&self, rust_type: &str, output: &mut Output) -> Result<String> {
        for (wrapper, prefix) in [("Option<", ""), ("Vec<", "[]"), ("BTreeMap<String, ", "{}")] {
            if let Some(inner) = rust_type.strip_prefix(wrapper).and_then(|rest| rest.strip_suffix('>')) {
                return Ok(format!("{prefix}{}", self.shape(inner, output)?));
            }
        }
        Ok(match rust_type {
            "bool" => "b".to_owned(),
            "i32" | "u32" => "j".to_owned(),
            "i64" | "u64" => "i".to_owned(),
            "Condition" | "MicroTime" | "ObjectMeta" | "Time" => format!("meta.v1.{rust_type}"),
            "Quantity" => "api.resource.Quantity".to_owned(),
            "UserInfo" => "authentication.v1.UserInfo".to_owned(),
            name if name == "String" || self.enums.contains(name) => "s".to_owned(),
            name => {
                let (doc, fields) =
                    self.structs.get(name).with_context(|| format!("unsupported field type {name}"))?;
                let mut lines = [String::new(), format!("\t{doc}\n")];
                for (tag, Field { name, rust_type, doc }) in (1..).zip(fields) {
                    let flags = match name.as_str() {
                        "spec" => "ov",
                        _ if rust_type.starts_with("Option<") => "op",
                        _ => "o",
                    };
                    lines[0] += &format!("{tag} {name} {} {flags}\n", self.shape(rust_type, output)?);
                    lines[1] += &format!("{name}\t{doc}\n");
                }
                output.insert(name.to_owned(), lines);
                format!("d:v1.{name}")
            }
        })
    }
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |text, word| text + &word[..1].to_uppercase() + &word[1..])
}

/// Returns the contents of the [`FILES`].
fn generate(root: &Path) -> Result<[String; 2]> {
    let (mut types, mut output, mut kinds) = (Types::default(), Output::new(), BTreeSet::new());
    for module in MODULES {
        for entry in fs::read_dir(root.join("crates/control/planner/src").join(module))? {
            let path = entry?.path();
            if path.is_file() {
                types.read(&fs::read_to_string(path)?);
            }
        }
    }
    for kind in &types.kinds {
        let fields =
            format!("1 metadata meta.v1.ListMeta o\n2 items []{} r\n", types.shape(kind, &mut output)?);
        output.insert(format!("{kind}List"), [fields, format!("\tA list of {kind} objects.\n")]);
        kinds.extend([kind.clone(), format!("{kind}List")]);
    }
    let kinds: String = kinds.iter().map(|kind| format!("kind stead.dev/v1/{kind} d:v1.{kind}\n")).collect();
    let [fields, descriptions]: [String; 2] = [0, 1].map(|file| {
        output.iter().map(|(name, lines)| format!("type d:v1.{name}\n{}", lines[file])).collect()
    });
    Ok([format!("{HEADER}{kinds}{fields}"), descriptions])
}

/// Rewrites both files.
pub(super) fn write(root: &Path) -> Result<()> {
    for (file, text) in FILES.into_iter().zip(generate(root)?) {
        fs::write(root.join(file), text).context(file)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_schema_matches_the_planners_types() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        for (file, text) in FILES.into_iter().zip(generate(root).unwrap()) {
            assert!(
                fs::read_to_string(root.join(file)).unwrap() == text,
                "{file} is outdated: run `cargo xtask schema`"
            );
        }
    }
}
