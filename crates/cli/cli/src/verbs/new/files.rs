//! Reads templates and saved manifests from files.

use std::fs;
use std::path::Path;

use apimachinery::meta::ObjectExt;
use apimachinery::yaml;
use serde_json::Value;
use stead_api::change::Hazard;
use templates::{Catalog, Existing, Request, belongs_to, edits, hazards};

use crate::error::Error;
use crate::text;

/// Returns the built-in templates, overlaid with the files below `root`.
pub(super) fn catalog(root: Option<&Path>) -> Result<Catalog, Error> {
    let mut catalog = Catalog::built_in();
    let Some(root) = root else { return Ok(catalog) };
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        let entries = fs::read_dir(&dir).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let entries =
            entries.map_err(|e| Error::plain(format!("cannot read --templates {}: {e}", dir.display())))?;
        let visible = entries.iter().filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
        for path in visible.map(fs::DirEntry::path) {
            if path.is_dir() {
                dirs.push(path);
            } else {
                let relative = path.strip_prefix(root).unwrap_or(&path).to_string_lossy();
                catalog.insert(&relative, &text::read(&path).map_err(Error::plain)?);
            }
        }
    }
    Ok(catalog)
}

/// Returns the database `name` of a saved manifest, and its namespace if the manifest has one.
pub(super) fn read_manifest(path: &Path, name: &str) -> Result<(Existing, Option<String>), Error> {
    let objects = read_objects(path)?;
    let find =
        |kind, name: &str| objects.iter().find(|object| object["kind"] == kind && object.name() == name);
    let secret_name = templates::secret_name(name);
    let secret = find("Secret", &secret_name).ok_or_else(|| {
        Error::plain(format!(
            "--from {} has no Secret {secret_name}: pass the output of an earlier stead new",
            path.display()
        ))
    })?;
    let namespace = secret["metadata"]["namespace"].as_str().map(str::to_owned);
    Ok((Existing::read(secret, find("StatefulSet", name))?, namespace))
}

/// Returns the hazard if objects of the database were edited in a saved manifest.
pub(super) fn find_edits(path: &Path, request: &Request<'_>) -> Result<Option<Hazard>, Error> {
    let mut edited = Vec::new();
    for object in read_objects(path)? {
        if belongs_to(&object, request.app, request.name) && edits::is_edited(&object) {
            edited.push(format!("the {} {}", object["kind"].as_str().unwrap_or_default(), object.name()));
        }
    }
    let edits = format!("{} in {}", edited.join(" and "), path.display());
    Ok((!edited.is_empty()).then(|| hazards::discarded_edits(&edits)))
}

fn read_objects(path: &Path) -> Result<Vec<Value>, Error> {
    yaml::parse(&text::read(path).map_err(Error::plain)?)
        .map_err(|e| Error::plain(format!("cannot parse {}: {e}", path.display())))
}
