//! Replaces the original's passwords wherever an application's configuration repeats them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use apimachinery::annotations::LAST_APPLIED;
use apimachinery::meta::ObjectExt;
use base64::prelude::{BASE64_STANDARD, Engine};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value;
use storage_plan::manifests::{kind, remove};

/// A shorter password may be an ordinary word, so it is replaced only where it is used as a password.
const DISTINCTIVE_LENGTH: usize = 12;
/// The longest password that [`search`] finds, in bytes.
const MAX_LENGTH: usize = 128;
/// All characters except RFC 3986's unreserved ones.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Returns the text of a key of a Secret or a ConfigMap.
pub(crate) fn read_key(object: &Value, key: &str) -> Option<String> {
    let value = object["data"][key].as_str()?;
    if kind(object) != "Secret" {
        return Some(value.to_owned());
    }
    String::from_utf8(BASE64_STANDARD.decode(value).ok()?).ok()
}

pub(crate) fn write_key(object: &mut Value, key: &str, text: &str) {
    let value = if kind(object) == "Secret" { BASE64_STANDARD.encode(text) } else { text.to_owned() };
    object["data"][key] = value.into();
}

/// Returns the values in the objects, and their parts between separators, that `is_password` accepts.
pub(crate) fn search(objects: &[Value], is_password: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for mut object in objects.iter().cloned() {
        rewrite_texts(&mut object, &mut |_, text| {
            // MySQL's clients take `-pPASSWORD`.
            let markers = text.match_indices(is_separator).chain(text.match_indices("-p"));
            for start in std::iter::once(0).chain(markers.map(|(index, marker)| index + marker.len())) {
                let rest = text[start..text.floor_char_boundary(start + MAX_LENGTH)]
                    .lines()
                    .next()
                    .unwrap_or_default();
                for end in rest.match_indices(is_separator).map(|(index, _)| index).chain([rest.len()]) {
                    let word = &rest[..end];
                    let decoded =
                        Some(percent_decode_str(word).decode_utf8_lossy()).filter(|own| own != word);
                    let forms = std::iter::once(word).chain(decoded.as_deref());
                    found.extend(forms.filter(|form| is_password(form)).map(str::to_owned));
                }
            }
            text.to_owned()
        });
    }
    found
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || "=:@;,&\"'`<>()".contains(c)
}

/// Rewrites the keys of a Secret or ConfigMap, or the variables and commands of a workload, given their names.
fn rewrite_texts(object: &mut Value, rewrite: &mut dyn FnMut(&str, &str) -> String) {
    if matches!(kind(object), "Secret" | "ConfigMap") {
        let keys =
            Vec::from_iter(object["data"].as_object().into_iter().flatten().map(|(key, _)| key.clone()));
        for key in keys {
            if let Some(text) = read_key(object, &key) {
                write_key(object, &key, &rewrite(&key, &text));
            }
        }
    } else if let Some(spec) = object.get_mut("spec") {
        rewrite_containers(spec, rewrite);
    }
}

/// Replaces each old password with the new one.
pub(crate) fn apply(object: &mut Value, passwords: &[(String, String)]) {
    rewrite_texts(object, &mut |name, text| replace_all(name, text, passwords));
    // The last manifest of a Secret also has the keys that it has lost since.
    let applied = object.annotation(LAST_APPLIED);
    if applied
        .is_some_and(|text| kind(object) == "Secret" || passwords.iter().any(|(old, _)| text.contains(old)))
    {
        remove(&mut object["metadata"]["annotations"], &[LAST_APPLIED]);
    }
}

/// Rewrites the variables, commands and arguments below a value, including those of probes and hooks.
fn rewrite_containers(value: &mut Value, rewrite: &mut dyn FnMut(&str, &str) -> String) {
    if let Some(items) = value.as_array_mut() {
        return items.iter_mut().for_each(|item| rewrite_containers(item, rewrite));
    }
    for (field, value) in value.as_object_mut().into_iter().flatten() {
        match (field.as_str(), value) {
            ("env", Value::Array(variables)) => {
                for variable in variables {
                    if let Some((name, text)) = variable["name"].as_str().zip(variable["value"].as_str()) {
                        variable["value"] = rewrite(name, text).into();
                    }
                }
            }
            ("command" | "args", Value::Array(words)) => {
                let mut previous = String::new();
                for word in words {
                    let text = word.as_str().unwrap_or_default().to_owned();
                    *word = rewrite(&previous, &text).into();
                    previous = text;
                }
            }
            (_, value) => rewrite_containers(value, rewrite),
        }
    }
}

fn replace_all(name: &str, text: &str, passwords: &[(String, String)]) -> String {
    let encode = |text: &str| utf8_percent_encode(text, ENCODED).to_string();
    let mut text = text.to_owned();
    let mut passwords = Vec::from_iter(passwords.iter().filter(|(old, _)| !old.is_empty()));
    // One can be a part of another.
    passwords.sort_by_key(|(old, _)| Reverse(old.len()));
    for (old, new) in passwords {
        text = replace(name, &text, old, new);
        if encode(old) != *old {
            text = replace(name, &text, &encode(old), &encode(new));
        }
    }
    text
}

fn replace(name: &str, text: &str, old: &str, new: &str) -> String {
    let is_word = old.chars().all(|c| c.is_ascii_lowercase() || "-_".contains(c));
    let is_distinctive = old.len() >= DISTINCTIVE_LENGTH && !is_word;
    let mut result = String::new();
    let mut copied = 0;
    for (start, _) in text.match_indices(old) {
        let end = start + old.len();
        if is_distinctive || is_used_as_password(name, &text[..start], &text[end..]) {
            result += &text[copied..start];
            result += new;
            copied = end;
        }
    }
    result + &text[copied..]
}

/// Decides from the text around a word, and the name of the key, variable or option that has this text.
fn is_used_as_password(name: &str, before: &str, after: &str) -> bool {
    let is_part_of_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut words = before.rsplit(|c| !is_part_of_word(c)).chain([name]).filter(|word| !word.is_empty());
    let label = words.next().unwrap_or_default().to_lowercase();
    let is_labelled =
        !before.ends_with(is_part_of_word) && ["pass", "pwd"].iter().any(|word| label.contains(word));
    let is_in_url = before.ends_with(':') && after.starts_with('@');
    // MySQL's clients take `-pPASSWORD`.
    !after.starts_with(is_part_of_word) && (is_labelled || is_in_url || before.ends_with("-p"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(old: &str, name: &str, text: &str, expected: &str) {
        assert_eq!(replace_all(name, text, &[(old.to_owned(), "NEW".to_owned())]), expected);
    }

    #[test]
    fn distinctive_password_is_replaced_everywhere() {
        check("a1+b2/c3+d4/e5==", "app.ini", "X = `a1+b2/c3+d4/e5==`", "X = `NEW`");
        check("a1+b2/c3+d4/e5==", "url", "pg://u:a1%2Bb2%2Fc3%2Bd4%2Fe5%3D%3D@db", "pg://u:NEW@db");
    }

    #[test]
    fn ordinary_word_is_replaced_only_as_a_password() {
        check(
            "postgres",
            "URL",
            "postgres://postgres:postgres@postgres/postgres",
            "postgres://postgres:NEW@postgres/postgres",
        );
        check(
            "postgres",
            "ini",
            "USER = postgres\nPASSWD = \"postgres\"\nNAME=postgres",
            "USER = postgres\nPASSWD = \"NEW\"\nNAME=postgres",
        );
        check("postgres", "DB_PASSWORD", "postgres\n", "NEW\n");
        check("postgres", "DB_USER", "postgres", "postgres");
        check("postgres", "DB_PASSWORD", "postgres2", "postgres2");
        check("root", "-c", "mysqladmin -uroot -proot ping", "mysqladmin -uroot -pNEW ping");
        check("my-application", "DB_NAME", "my-application", "my-application");
    }
}
