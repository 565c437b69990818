//! JSONPath templates and the paths of printer columns.

#![cfg_attr(fuzzing, no_main)]

use std::sync::LazyLock;

use apimachinery::jsonpath::Template;
use serde_json::Value;

static POD: LazyLock<Value> = LazyLock::new(|| serde_json::from_str(fuzz::POD).unwrap());

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let text = str::from_utf8(input).ok()?;
    _ = Template::parse_relaxed(text).map(|path| path.find(&POD));
    Template::parse(text).ok()?.render(&POD).ok().map(drop)
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    vec![
        r#"{range .spec.containers[*]}{.name}{"\n"}{end}"#,
        r#"{.spec.containers[?(@.name=="c")].ports[?(@.containerPort>=8)]}"#,
        "{..name} {$.metadata['name','labels']}",
        "{.spec.containers[-2:2:1].*}",
        ".metadata.finalizers[0,1]",
    ]
}
