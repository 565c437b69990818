//! Schemas of custom resources with their formats, patterns and rules. The input is a schema and a value.

#![cfg_attr(fuzzing, no_main)]

use apimachinery::field::Path;
use registry::structural::{Structural, check_schema};
use serde_json::json;

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let [schema, value] = fuzz::json_lines(input)?;
    let schema = json!({"type": "object", "properties": {"spec": schema}});
    check_schema(&schema, &Path::new("schema")).is_empty().then_some(())?;
    let (schema, mut object) = (Structural::new(&schema), json!({"spec": value}));
    schema.prune(&mut object);
    schema.set_defaults(&mut object);
    _ = (schema.validate(&object, None), schema.validate(&object, Some(&object)));
    Some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let schemas = [
        (r#"{"type":"string","pattern":"(?P<a>\\Q.\\E|[^\\0-\\x{7f}]+?){{\\p{Greek}\\z"}"#, r#""é""#),
        (r#"{"type":"string","pattern":"^(?i)[[:alpha:]\\d]{1,3}\\b\\pL$","maxLength":4}"#, r#""ab""#),
        (r#"{"type":"integer","multipleOf":2,"minimum":-1,"enum":[2],"default":2}"#, "null"),
        (r#"{"type":"array","x-kubernetes-list-type":"set","items":{"type":"number"}}"#, "[1,1.0]"),
        (r#"{"type":"string","x-kubernetes-validations":[{"rule":"self == oldSelf"}]}"#, r#""a""#),
    ];
    let formats = [
        ("date-time", "2026-01-02T03:04:05.6+01:00"),
        ("duration", "1h 2 days"),
        ("date", "2026-02-28"),
        ("ipv4", "10.0.0.01"),
        ("ipv6", "::ffff:1.2.3.4"),
        ("creditcard", "4111 1111 1111 1111"),
        ("cidr", "::1/64"),
        ("uri", "a://b:1/c"),
        ("email", "A <a@b.example>"),
        ("hostname", "a.example"),
        ("mac", "01:23:45:67:89:ab"),
        ("isbn", "0-12-345678-9"),
        ("rgbcolor", "rgb(1,2,3)"),
    ];
    let formats =
        formats.map(|(name, value)| format!("{}\n{value:?}", json!({"type": "string", "format": name})));
    schemas.map(|(schema, value)| format!("{schema}\n{value}")).into_iter().chain(formats).collect::<Vec<_>>()
}
