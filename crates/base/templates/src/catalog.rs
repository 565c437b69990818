//! The files of all templates.

use std::collections::BTreeMap;

use apimachinery::annotations::{CONNECT, TEMPLATE_REVISION};
use apimachinery::meta::ObjectExt;
use include_dir::{Dir, include_dir};
use serde_json::Value;

use crate::definition::Definition;
use crate::existing::{APP_LABEL, belongs_to};
use crate::{Error, from_yaml};

static BUILT_IN: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../../templates");
const DEFINITION_SUFFIX: &str = "/template.yaml";

/// Template files by relative path.
#[derive(Clone, Debug)]
pub struct Catalog(BTreeMap<String, String>);

/// A database whose template has had fixes since it was generated.
#[derive(Debug)]
pub struct Outdated {
    /// The template's name.
    pub app: String,
    /// The fixes that the database lacks.
    pub fixes: Vec<String>,
}

impl Catalog {
    /// Returns the templates that are embedded in the binary.
    pub fn built_in() -> Self {
        let (mut files, mut dirs) = (BTreeMap::new(), vec![&BUILT_IN]);
        while let Some(dir) = dirs.pop() {
            dirs.extend(dir.dirs());
            files.extend(dir.files().map(|file| {
                (file.path().display().to_string(), String::from_utf8_lossy(file.contents()).into_owned())
            }));
        }
        Self(files)
    }

    /// Adds a file, or replaces the one with that path.
    pub fn insert(&mut self, path: &str, text: &str) {
        self.0.insert(path.to_owned(), text.replace("\r\n", "\n"));
    }

    /// Returns the names of the applications.
    pub fn apps(&self) -> impl Iterator<Item = &str> {
        self.0.keys().filter_map(|path| path.strip_suffix(DEFINITION_SUFFIX))
    }

    /// Describes an application, its defaults and its parameters.
    ///
    /// # Errors
    ///
    /// Fails if the application is unknown, or its definition is invalid.
    pub fn describe(&self, app: &str) -> Result<String, Error> {
        Ok(format!("{app}: {}", self.definition(app)?))
    }

    /// Returns the default name of an application that serves the whole cluster, or `None` for a database.
    ///
    /// # Errors
    ///
    /// Fails if the application is unknown, or its definition is invalid.
    pub fn addon_name(&self, app: &str) -> Result<Option<String>, Error> {
        Ok(self.definition(app)?.addon)
    }

    /// Returns the template's advice for a key that the user's own Secret lacks.
    pub fn advice_for_key(&self, app: &str, key: &str) -> Option<String> {
        self.definition(app).ok()?.secret_keys.remove(key)
    }

    /// Returns the fixes that a generated StatefulSet lacks, if there are any.
    pub fn outdated(&self, set: &Value) -> Option<Outdated> {
        set.annotation(CONNECT)?;
        let app =
            set["metadata"]["labels"][APP_LABEL].as_str().filter(|app| belongs_to(set, app, set.name()))?;
        let revision = set.annotation(TEMPLATE_REVISION).unwrap_or("0").parse().ok()?;
        let fixes = Vec::from_iter(self.definition(app).ok()?.fixes.into_iter().skip(revision));
        (!fixes.is_empty()).then(|| Outdated { app: app.to_owned(), fixes })
    }

    pub(crate) fn file(&self, path: &str) -> Option<&str> {
        self.0.get(path).map(String::as_str)
    }

    pub(crate) fn definition(&self, app: &str) -> Result<Definition, Error> {
        let path = format!("{app}{DEFINITION_SUFFIX}");
        let text = self.file(&path).ok_or_else(|| {
            Error::invalid(
                "application",
                app,
                format!("use one of {}", Vec::from_iter(self.apps()).join(", ")),
            )
        })?;
        from_yaml(&path, text)
    }
}
