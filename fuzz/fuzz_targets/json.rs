//! Request bodies in JSON: parsing, type checking and normalization.

#![cfg_attr(fuzzing, no_main)]

use apimachinery::schema::{Schema, check, normalize::normalize, strict_json};

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let mut object = strict_json::parse(input).ok()?.value;
    let type_id = Schema::builtin().gvk(object["apiVersion"].as_str()?, object["kind"].as_str()?)?;
    check::check(&object, type_id).errors.is_empty().then_some(())?;
    normalize(&mut object, type_id);
    let checked = check::check(&object, type_id);
    assert!(checked.errors.is_empty() && checked.unknown.is_empty(), "{checked:?}");
    let mut renormalized = object.clone();
    normalize(&mut renormalized, type_id);
    assert_eq!(renormalized, object);
    apimachinery::protobuf::encode(object.to_string().as_bytes()).expect("an accepted object can be encoded");
    Some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    fuzz::OBJECTS.to_vec()
}
