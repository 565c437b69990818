//! JSON patch, merge patch, strategic merge patch and server-side apply. The input is a patch and an object.

#![cfg_attr(fuzzing, no_main)]

use apimachinery::apply::{self, TypeInfo, WriteContext};
use apimachinery::patch::{json, merge, strategic, three_way};
use apimachinery::schema::Schema;

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let [patch, mut object] = fuzz::json_lines(input)?;
    object["metadata"].as_object()?;
    if !patch.is_object() {
        return json::apply(&object, &patch).ok().map(drop);
    }
    let pod = Schema::builtin().gvk("v1", "Pod")?;
    let mut merged = object.clone();
    merge::apply(&mut merged, &patch);
    _ = three_way::three_way_strategic(&object, &patch, &merged, pod);
    let now = jiff::Timestamp::UNIX_EPOCH;
    let writer =
        WriteContext { manager: "m", subresource: "", api_version: "v1", types: TypeInfo::BuiltIn(pod), now };
    apply::update(None, &mut merged, &writer);
    _ = apply::apply(Some(&merged), &object, true, &writer);
    _ = apply::apply(Some(&object), &patch, false, &writer);
    strategic::apply(&mut object, &patch, pod).ok()
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let patches = [
        r#"[{"op":"copy","from":"/spec","path":"/a~1b"},{"op":"move","from":"/kind","path":"/spec/volumes/-"}]"#,
        r#"[{"op":"add","path":"/a","value":[1]},{"op":"test","path":"/a/0","value":1},{"op":"remove","path":"/a"}]"#,
        r#"{"spec":{"$setElementOrder/containers":[{"name":"d"}],"containers":[{"name":"c","$patch":"delete"}]}}"#,
        r#"{"metadata":{"$deleteFromPrimitiveList/finalizers":["x"],"labels":{"$patch":"replace","a":null}}}"#,
        r#"{"spec":{"volumes":[{"name":"v","$retainKeys":["name"]}]}}"#,
        concat!(
            r#"{"metadata":{"managedFields":[{"manager":"m","operation":"Apply","apiVersion":"v1","#,
            r#""fieldsType":"FieldsV1","fieldsV1":{"f:spec":{"k:{\"name\":\"c\"}":{".":{},"v:1":{},"i:0":{}}}}}]}}"#
        ),
    ];
    patches.map(|patch| format!("{patch}\n{}", fuzz::POD)).to_vec()
}
