//! Generates ConfigMaps, Secrets and other simple objects from flags (`k8s.io/kubectl/pkg/cmd/create`).

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Map, Value, json};
use stead_console::Out;

use crate::error::Error;

/// Flags that supply key-value data.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Data {
    /// A key and its value; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    from_literal: Vec<String>,
    /// A file, keyed by its name or by KEY, or all files of a directory; can be repeated
    #[arg(long, value_name = "[KEY=]PATH")]
    from_file: Vec<String>,
    /// A file with a line KEY=VALUE for each value; can be repeated
    #[arg(long, value_name = "FILE")]
    from_env_file: Vec<PathBuf>,
}

/// Returns a core/v1 object with only a name.
pub(super) fn empty_object(kind: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}})
}

/// Builds a ConfigMap. Values that are not UTF-8 go into `binaryData`.
pub(super) fn config_map(name: &str, data: &Data, warnings: &Out) -> Result<Value, Error> {
    let mut object = empty_object("ConfigMap", name);
    for (key, value) in data.read(warnings)? {
        match String::from_utf8(value) {
            Ok(text) => object["data"][key] = text.into(),
            Err(bytes) => object["binaryData"][key] = BASE64.encode(bytes.as_bytes()).into(),
        }
    }
    Ok(object)
}

/// Builds a Secret. The default type is `Opaque`.
pub(super) fn secret(
    name: &str,
    data: &Data,
    secret_type: Option<&str>,
    warnings: &Out,
) -> Result<Value, Error> {
    let mut object = empty_object("Secret", name);
    if let Some(secret_type) = secret_type {
        object["type"] = secret_type.into();
    }
    let values: Map<String, Value> =
        data.read(warnings)?.into_iter().map(|(key, value)| (key, BASE64.encode(value).into())).collect();
    if !values.is_empty() {
        object["data"] = values.into();
    }
    Ok(object)
}

impl Data {
    fn read(&self, warnings: &Out) -> Result<Vec<(String, Vec<u8>)>, Error> {
        let mut values: Vec<(String, Vec<u8>)> = Vec::new();
        for literal in &self.from_literal {
            let (key, value) =
                literal.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or_else(|| {
                    Error::plain(format!("invalid literal source {literal}, expected key=value"))
                })?;
            values.push((key.to_owned(), value.as_bytes().to_vec()));
        }
        for source in &self.from_file {
            let (key, path) = source.split_once('=').map_or((None, source.as_str()), |(k, p)| (Some(k), p));
            values.extend(files(key, Path::new(path))?);
        }
        for path in &self.from_env_file {
            let text = crate::text::read(path).map_err(Error::plain)?;
            for (key, value) in env_lines(&text, path)? {
                if let Some(syntax) = shell_syntax(&String::from_utf8_lossy(&value)) {
                    writeln!(
                        warnings,
                        "Warning: {}: the value of {key} keeps its {syntax}, as with kubectl: edit the file unless that is intended",
                        path.display()
                    );
                }
                values.push((key, value));
            }
        }
        for (index, (key, _)) in values.iter().enumerate() {
            if values[..index].iter().any(|(earlier, _)| earlier == key) {
                return Err(Error::plain(format!(
                    "cannot add key {key:?}, another key by that name already exists"
                )));
            }
        }
        Ok(values)
    }
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|e| Error::plain(format!("error reading {}: {e}", path.display())))
}

fn files(key: Option<&str>, path: &Path) -> Result<Vec<(String, Vec<u8>)>, Error> {
    let name_of = |path: &Path| {
        let name = path.file_name().and_then(|name| name.to_str()).map(str::to_owned);
        name.ok_or_else(|| {
            Error::plain(format!("{} has no name that can be a key: give KEY=PATH", path.display()))
        })
    };
    if !path.is_dir() {
        let key = key.map_or_else(|| name_of(path), |key| Ok(key.to_owned()))?;
        return Ok(vec![(key, read(path)?)]);
    }
    if key.is_some() {
        return Err(Error::plain(format!("cannot give a key name for a directory path: {}", path.display())));
    }
    let fail = |e: std::io::Error| Error::plain(format!("error reading {}: {e}", path.display()));
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(path).map_err(fail)? {
        paths.push(entry.map_err(fail)?.path());
    }
    paths.sort();
    paths.retain(|path| path.is_file());
    paths.iter().map(|path| Ok((name_of(path)?, read(path)?))).collect()
}

/// Returns the part of a value that a shell or Docker Compose would remove.
fn shell_syntax(value: &str) -> Option<&'static str> {
    if value.trim_start().starts_with(['"', '\'']) {
        return Some("quotes");
    }
    (value.contains(" #") || value.contains("\t#")).then_some("inline comment")
}

/// `KEY=VALUE` lines; comments and empty lines are skipped, a key alone takes its value from the environment.
fn env_lines(text: &str, path: &Path) -> Result<Vec<(String, Vec<u8>)>, Error> {
    let mut values = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (key, value) = match line.split_once('=') {
            Some((key, value)) => (key, Some(value.to_owned())),
            None => (line, std::env::var(line).ok()),
        };
        if key.is_empty() || key.contains(char::is_whitespace) {
            return Err(Error::plain(format!(
                "{}:{}: {key:?} is not a valid key",
                path.display(),
                number + 1
            )));
        }
        if let Some(value) = value {
            values.push((key.to_owned(), value.into_bytes()));
        }
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_maps_hold_text_and_bytes() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("a.conf"), "x=1\n").expect("written");
        std::fs::write(dir.path().join("b.bin"), [0xff, 0]).expect("written");
        std::fs::write(dir.path().join("env"), "# note\nK=v=w\n\n").expect("written");
        let path = |name: &str| dir.path().join(name).display().to_string();
        let data = Data {
            from_literal: vec!["l=1=2".to_owned()],
            from_file: vec![path("a.conf"), format!("bin={}", path("b.bin"))],
            from_env_file: vec![dir.path().join("env")],
        };
        assert_eq!(
            config_map("c", &data, &Out::null()).expect("a config map"),
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"},
                "data": {"l": "1=2", "a.conf": "x=1\n", "K": "v=w"}, "binaryData": {"bin": "/wA="}})
        );
    }

    #[test]
    fn secrets_are_encoded() {
        let data = Data { from_literal: vec!["password=s3cret".to_owned()], ..Data::default() };
        assert_eq!(
            secret("s", &data, None, &Out::null()).expect("a secret"),
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"password": "czNjcmV0"}})
        );
    }

    #[test]
    fn invalid_sources_are_rejected() {
        let literals = |literals: &[&str]| Data {
            from_literal: literals.iter().map(|l| (*l).to_owned()).collect(),
            ..Data::default()
        };
        assert!(config_map("c", &literals(&["novalue"]), &Out::null()).is_err());
        assert!(config_map("c", &literals(&["a=1", "a=2"]), &Out::null()).is_err());
    }
}
