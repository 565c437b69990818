//! Generates the field table, the descriptions and the manual page of `stead.dev/v1`. `UPDATE_GOLDEN=1` rewrites the
//! committed files.

mod reference;

use std::collections::{BTreeMap, BTreeSet};
use std::{env, fs};

use schemars::SchemaGenerator;
use serde_json::{Map, Value};
use stead_api::{alert, backup, branch, group, maintenance, restore, standby, volume_move};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../apimachinery/data");
const HEADER: &str =
    "# Field metadata of stead.dev/v1, generated from the types in stead-api. See CONTRIBUTING.md.\n";

struct Tables<'a> {
    definitions: &'a Map<String, Value>,
    /// The committed field table. Its fields keep their order, which determines their protobuf tags.
    committed: &'a str,
    /// The lines of each type in both files.
    types: BTreeMap<String, [String; 2]>,
}

impl Tables<'_> {
    /// Returns the table's name for a type, and adds the structs that it uses.
    fn shape(&mut self, schema: &Value) -> String {
        let schema = schema["anyOf"].get(0).unwrap_or(schema);
        if let Some(name) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
            return match &self.definitions[name] {
                _ if name.contains('.') => name.to_owned(),
                definition if definition["type"] == "object" => self.add_struct(name, definition),
                definition => self.shape(definition["oneOf"].get(0).unwrap_or(definition)),
            };
        }
        match (schema["type"].get(0).unwrap_or(&schema["type"]).as_str(), schema["format"].as_str()) {
            (Some("array"), _) => format!("[]{}", self.shape(&schema["items"])),
            (Some("object"), _) => format!("{{}}{}", self.shape(&schema["additionalProperties"])),
            (Some("boolean"), _) => "b".to_owned(),
            (Some("string"), _) => "s".to_owned(),
            (_, Some("int32" | "uint32")) => "j".to_owned(),
            (_, Some("int64" | "uint64")) => "i".to_owned(),
            _ => panic!("the field table has no type for {schema}"),
        }
    }

    fn add_struct(&mut self, name: &str, definition: &Value) -> String {
        let doc = |schema: &Value| schema["description"].as_str().unwrap_or_default().replace('\n', " ");
        let mut lines = [String::new(), format!("\t{}\n", doc(definition))];
        let (_, rest) = self.committed.split_once(&format!("type d:v1.{name}\n")).unwrap_or_default();
        let known =
            rest.lines().take_while(|line| !line.starts_with("type ")).map(|line| line.split(' ').nth(1));
        let mut fields: Vec<_> = definition["properties"].as_object().into_iter().flatten().collect();
        fields.sort_by_key(|(name, _)| known.clone().take_while(|other| *other != Some(name)).count());
        for (tag, (name, field)) in (1..).zip(fields) {
            let flags = match name.as_str() {
                "spec" => "ov",
                _ if field["type"][1] == "null" || field["anyOf"][1]["type"] == "null" => "op",
                _ => "o",
            };
            lines[0] += &format!("{tag} {name} {} {flags}\n", self.shape(field));
            lines[1] += &format!("{name}\t{}\n", doc(field));
        }
        self.types.insert(name.to_owned(), lines);
        format!("d:v1.{name}")
    }
}

fn generate() -> [String; 3] {
    let mut generator = SchemaGenerator::default();
    let roots = [
        generator.subschema_for::<alert::Alert>(),
        generator.subschema_for::<alert::AlertReceiver>(),
        generator.subschema_for::<alert::AlertSilence>(),
        generator.subschema_for::<backup::Backup>(),
        generator.subschema_for::<backup::BackupRepository>(),
        generator.subschema_for::<backup::BackupSchedule>(),
        generator.subschema_for::<branch::Branch>(),
        generator.subschema_for::<group::GroupSnapshot>(),
        generator.subschema_for::<group::SnapshotSchedule>(),
        generator.subschema_for::<maintenance::BackupMaintenance>(),
        generator.subschema_for::<restore::Restore>(),
        generator.subschema_for::<standby::StandbyCopy>(),
        generator.subschema_for::<volume_move::VolumeMove>(),
    ];
    let committed = &fs::read_to_string(format!("{DATA}/stead-fields.txt")).unwrap();
    let mut tables = Tables { committed, definitions: generator.definitions(), types: BTreeMap::new() };
    let mut kinds = BTreeSet::new();
    for root in &roots {
        let shape = tables.shape(root.as_value());
        let kind = shape.trim_start_matches("d:v1.");
        let fields = format!("1 metadata meta.v1.ListMeta o\n2 items []{shape} r\n");
        tables.types.insert(format!("{kind}List"), [fields, format!("\tA list of {kind} objects.\n")]);
        kinds.extend([kind.to_owned(), format!("{kind}List")]);
    }
    let kinds: String = kinds.iter().map(|kind| format!("kind stead.dev/v1/{kind} d:v1.{kind}\n")).collect();
    let [fields, descriptions]: [String; 2] = [0, 1].map(|file| {
        tables.types.iter().map(|(name, lines)| format!("type d:v1.{name}\n{}", lines[file])).collect()
    });
    [format!("{HEADER}{kinds}{fields}"), descriptions, reference::render(&roots, generator.definitions())]
}

#[test]
fn committed_schema_matches_the_types() {
    for (file, text) in ["stead-fields.txt", "stead-descriptions.txt", "../../../../docs/reference/api.md"]
        .into_iter()
        .zip(generate())
    {
        let path = format!("{DATA}/{file}");
        if fs::read_to_string(&path).unwrap() != text {
            assert!(
                env::var_os("UPDATE_GOLDEN").is_some(),
                "{file} is outdated: run this test with UPDATE_GOLDEN=1"
            );
            fs::write(path, text).unwrap();
        }
    }
}
