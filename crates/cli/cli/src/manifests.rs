//! Loads objects from manifest files, directories and stdin.

use std::io::Read;
use std::path::{Path, PathBuf};

use apimachinery::meta::ObjectExt;
use apimachinery::yaml;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::api::Url;
use crate::compose;
use crate::error::Error;
use crate::resource::{Resource, crd_resources};
use crate::session::Session;
use crate::text;

/// The file extensions to load from a directory.
const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];
/// The source name of stdin in messages.
const STDIN: &str = "STDIN";

/// Flags that name manifests.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Files {
    /// File or directory containing manifests, or - for stdin; can be repeated
    #[arg(short = 'f', long = "filename", value_name = "FILE", value_delimiter = ',')]
    filename: Vec<PathBuf>,
    /// Process directories recursively
    #[arg(short = 'R', long)]
    recursive: bool,
}

/// An object from a manifest, with its resource type and namespace resolved.
#[derive(Clone, Debug)]
pub(crate) struct ResolvedObject {
    /// The kind.
    pub(crate) resource: Resource,
    /// The namespace after defaulting; empty for cluster-scoped kinds.
    pub(crate) namespace: String,
    /// The name; empty if the server generates one from `generateName`.
    pub(crate) name: String,
    /// The object.
    pub(crate) object: Value,
    /// The file it came from.
    pub(crate) source: String,
}

impl ResolvedObject {
    /// Returns the object's API URL.
    pub(crate) fn url(&self) -> Url {
        self.resource.url(&self.namespace, &self.name)
    }
}

/// A parsed object that has not been resolved yet.
#[derive(Clone, Debug, PartialEq)]
struct Document {
    object: Value,
    source: String,
}

impl Files {
    /// Selects the given paths, without recursion.
    pub(crate) fn from_paths(paths: &[PathBuf]) -> Self {
        Self { filename: paths.to_vec(), recursive: false }
    }

    /// Whether `-f` was given.
    pub(crate) fn is_given(&self) -> bool {
        !self.filename.is_empty()
    }

    /// Reads and resolves all objects. As in kubectl, an invalid object or file yields an error entry and does not
    /// affect the others.
    ///
    /// # Errors
    ///
    /// Fails if a given path cannot be read, or if one of the files is a Docker Compose file.
    pub(crate) async fn load(&self, session: &Session) -> Result<Vec<Result<ResolvedObject, Error>>, Error> {
        let (mut resolved, documents) = (Vec::new(), self.read(session.stdin.as_deref())?);
        // The server does not know the kinds of CRDs defined in these files yet.
        let read = documents.iter().flatten();
        let defined: Vec<Resource> = read.flat_map(|document| crd_resources(&document.object)).collect();
        for document in documents {
            resolved.push(match document {
                Ok(document) => resolve_document(session, document, &defined).await,
                Err(error) => Err(error),
            });
        }
        Ok(resolved)
    }

    fn read(&self, stdin: Option<&[u8]>) -> Result<Vec<Result<Document, Error>>, Error> {
        let mut documents = Vec::new();
        let mut add_documents = |text: &str, source: &str| {
            match split(text, source) {
                Ok(found) => documents.extend(found.into_iter().map(Ok)),
                Err(_) if compose::is_compose_file(text, source) => {
                    return Err(compose::rejection((source != STDIN).then_some(source)));
                }
                Err(error) => documents.push(Err(error)),
            }
            Ok(())
        };
        for path in &self.filename {
            let display_path = path.display().to_string();
            if display_path == "-" {
                let mut bytes = stdin.unwrap_or_default().to_vec();
                let read = match stdin {
                    Some(_) => Ok(0),
                    None => std::io::stdin().read_to_end(&mut bytes).map_err(|e| e.to_string()),
                };
                let text = read.and_then(|_| apimachinery::text::decode(&bytes).map_err(|e| e.to_string()));
                add_documents(
                    &text.map_err(|cause| Error::plain(format!("cannot read stdin: {cause}")))?,
                    STDIN,
                )?;
                continue;
            }
            if display_path.starts_with("https://") || display_path.starts_with("http://") {
                return Err(Error::plain(format!(
                    "cannot fetch {display_path}: URLs are not supported; download the file and pass its \
                     path"
                )));
            }
            for file in expand_path(path, self.recursive)? {
                add_documents(&text::read(&file).map_err(Error::plain)?, &file.display().to_string())?;
            }
        }
        Ok(documents)
    }
}

/// Returns `path` if it is a file, or the directory's manifests sorted by name.
fn expand_path(path: &Path, recursive: bool) -> Result<Vec<PathBuf>, Error> {
    let display_path = path.display();
    let metadata = std::fs::metadata(path).map_err(|e| match e.kind() {
        std::io::ErrorKind::NotFound => Error::plain(format!("the path \"{display_path}\" does not exist")),
        _ => Error::plain(format!("cannot read {display_path}: {e}")),
    })?;
    if !metadata.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = manifests_in(path, recursive)?;
    files.sort();
    if files.is_empty() {
        return Err(Error::plain(format!(
            "error reading [{display_path}]: recognized file extensions are [.json .yaml .yml]"
        )));
    }
    Ok(files)
}

fn manifests_in(dir: &Path, recursive: bool) -> Result<Vec<PathBuf>, Error> {
    let fail = |e: std::io::Error| Error::plain(format!("cannot read {}: {e}", dir.display()));
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(fail)? {
        let path = entry.map_err(fail)?.path();
        if path.is_dir() {
            if recursive {
                files.extend(manifests_in(&path, recursive)?);
            }
        } else if path.extension().is_some_and(|e| EXTENSIONS.iter().any(|known| e == *known)) {
            files.push(path);
        }
    }
    Ok(files)
}

/// Parses YAML documents or a stream of concatenated JSON objects.
fn parse(text: &str) -> Result<Vec<Value>, yaml::Error> {
    let mut objects = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let mut begin = 0;
    let mut parts = Vec::new();
    while let Some(Ok(_)) = objects.next() {
        parts.push(begin..objects.byte_offset());
        begin = objects.byte_offset();
    }
    if parts.len() < 2 || !text[begin..].trim().is_empty() {
        return yaml::parse(text);
    }
    let mut values = Vec::new();
    for part in parts {
        // Pad with newlines so that errors report line numbers relative to the whole input.
        let with_line_offset = || "\n".repeat(text[..part.start].matches('\n').count()) + &text[part.clone()];
        values.extend(yaml::parse(&text[part.clone()]).or_else(|_| yaml::parse(&with_line_offset()))?);
    }
    Ok(values)
}

/// Returns a hint to append to a parse error if the text has copy-and-paste artifacts: code fences or no-break spaces.
fn copy_paste_hint(text: &str) -> String {
    let line = |predicate: fn(&str) -> bool| text.lines().position(predicate).map(|index| index + 1);
    if let Some(line) = line(|line| line.starts_with("```")) {
        return format!("; line {line} begins with ```: leave such lines out");
    }
    let space = line(|line| line.contains('\u{a0}'));
    space.map_or_else(String::new, |line| {
        format!("; line {line} has a no-break space: type a plain one instead")
    })
}

/// Splits a manifest into objects, flattening lists and skipping empty documents.
fn split(text: &str, source: &str) -> Result<Vec<Document>, Error> {
    let values = parse(text)
        .map_err(|e| Error::plain(format!("error parsing {source}: {e}{}", copy_paste_hint(text))))?;
    let mut documents = Vec::new();
    for value in values.into_iter().filter(|value| !value.is_null()) {
        let string_field =
            |field: &str| value[field].as_str().filter(|string_field| !string_field.is_empty());
        if !value.is_object() {
            return Err(Error::plain(format!("{source} is not a Kubernetes object: {value}")));
        }
        let (Some(_), Some(kind)) = (string_field("apiVersion"), string_field("kind")) else {
            let missing = if string_field("kind").is_none() { "kind" } else { "apiVersion" };
            let name = value.name();
            return Err(Error::plain(format!("{source}: {missing} is not set on object {name:?}: add it")));
        };
        match value["items"].as_array() {
            Some(items) if kind.ends_with("List") => documents.extend(
                items.iter().map(|item| Document { object: item.clone(), source: source.to_owned() }),
            ),
            _ => documents.push(Document { object: value, source: source.to_owned() }),
        }
    }
    Ok(documents)
}

async fn resolve_document(
    session: &Session,
    document: Document,
    defined: &[Resource],
) -> Result<ResolvedObject, Error> {
    let Document { mut object, source } = document;
    let matches_kind =
        |known: &&Resource| object["kind"] == known.kind && object["apiVersion"] == known.api_version();
    let resource = match defined.iter().find(matches_kind) {
        Some(known) => known.clone(),
        None => session.resource_of(&object).await.map_err(|error| match error {
            Error::Plain(cause) => Error::plain(format!(
                "resource mapping not found for name: {:?} namespace: {:?} from {source:?}: {cause}",
                object.name(),
                object.namespace()
            )),
            other => other,
        })?,
    };
    let declared = object.namespace();
    let namespace = match (resource.namespaced, declared) {
        (false, _) => String::new(),
        (true, "") => session.namespace.clone(),
        (true, declared) if session.namespace_is_explicit && declared != session.namespace => {
            return Err(Error::plain(format!(
                "the namespace from the provided object {declared:?} does not match the namespace {:?}: \
                 leave -n out, or pass -n {declared}",
                session.namespace
            )));
        }
        (true, declared) => declared.to_owned(),
    };
    if resource.namespaced {
        object.meta_mut().insert("namespace".to_owned(), namespace.clone().into());
    }
    Ok(ResolvedObject { resource, namespace, name: object.name().to_owned(), object, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_and_lists_become_objects() {
        let text = "apiVersion: v1\nkind: List\nitems:\n- {apiVersion: v1, kind: Pod, metadata: {name: a}}\n---\n# nothing\n---\n\
                    apiVersion: v1\nkind: Pod\nmetadata: {name: b}\n";
        let names: Vec<String> =
            split(text, "x.yaml").expect("objects").iter().map(|d| d.object.name().to_owned()).collect();
        assert_eq!(names, ["a", "b"]);
    }

    #[test]
    fn concatenated_json_objects_are_parsed() {
        let pod = |name: &str| {
            format!(
                "{{\n \"apiVersion\": \"v1\", \"kind\": \"Pod\", \"metadata\": {{\"name\": \"{name}\"}}}}"
            )
        };
        for separator in ["", "\n", "\n---\n"] {
            let text = [pod("a"), pod("b"), String::new()].join(separator);
            let found = split(&text, "x.json").unwrap_or_else(|e| panic!("{separator:?}: {e}"));
            assert_eq!(found.iter().map(|d| d.object.name()).collect::<Vec<_>>(), ["a", "b"]);
        }
        let duplicate_key = pod("a") + "{\"kind\": 1, \"kind\": 2}";
        assert!(split(&duplicate_key, "x.json").expect_err("refused").to_string().contains("duplicate key"));
    }

    #[test]
    fn invalid_manifest_error_names_file_and_cause() {
        let check = |text: &str, expect: &str| {
            assert_eq!(split(text, "x.yaml").expect_err("refused").to_string(), format!("error: {expect}"));
        };
        check("just words", "x.yaml is not a Kubernetes object: \"just words\"");
        check("metadata: {name: a}", "x.yaml: kind is not set on object \"a\": add it");
        check("kind: Pod", "x.yaml: apiVersion is not set on object \"\": add it");
        check("a: 1\na: 2", "error parsing x.yaml: line 2: duplicate key \"a\" in this map");
        let error_text = |text: &str| split(text, "x.yaml").expect_err("refused").to_string();
        let copied = error_text("a: 1\nb:\u{a0}2");
        assert!(copied.ends_with("; line 2 has a no-break space: type a plain one instead"), "{copied}");
        assert!(error_text("```yaml\na: 1\n```").ends_with("; line 1 begins with ```: leave such lines out"));
    }

    #[test]
    fn compose_file_on_stdin_is_rejected() {
        let read = Files::from_paths(&["-".into()]).read(Some(b"services: {db: {image: postgres}}"));
        assert!(read.expect_err("refused").to_string().contains("stdin is a Docker Compose file"));
    }

    #[test]
    fn directory_manifests_are_sorted() {
        let dir = tempfile::tempdir().expect("a directory");
        for name in ["b.yaml", "a.json", "notes.txt"] {
            std::fs::write(dir.path().join(name), "").expect("written");
        }
        std::fs::create_dir(dir.path().join("sub")).expect("made");
        std::fs::write(dir.path().join("sub/c.yml"), "").expect("written");
        let names = |recursive| -> Vec<String> {
            let files = expand_path(dir.path(), recursive).expect("files");
            files.iter().filter_map(|f| Some(f.file_name()?.to_str()?.to_owned())).collect()
        };
        assert_eq!(names(false), ["a.json", "b.yaml"]);
        assert_eq!(names(true), ["a.json", "b.yaml", "c.yml"]);
        let missing = expand_path(&dir.path().join("gone"), false).expect_err("not there").to_string();
        assert!(missing.contains("does not exist"), "{missing}");
    }
}
