//! Renders a template to a manifest.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::{cidr, names, yaml};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::Serde;
use minijinja::{AutoEscape, Environment, ErrorKind, UndefinedBehavior};
use serde_json::{Value, json};

use crate::existing::Record;
use crate::{Account, AccountChange, Catalog, Error, Existing, Options, SOURCE_ANNOTATION, edits};

/// Leaves room for a suffix within the 52 characters of a StatefulSet's or CronJob's name.
const MAX_NAME_LENGTH: usize = 40;
const ID_LENGTH: usize = 12;

/// The namespace of the applications that serve the whole cluster.
pub const ADDON_NAMESPACE: &str = "kube-system";

/// The database to generate.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// The template's name.
    pub app: &'a str,
    /// The database's name.
    pub name: &'a str,
    /// Its namespace.
    pub namespace: &'a str,
    /// The options of the command line.
    pub options: Options,
}

/// A rendered template.
#[derive(Debug)]
pub struct Manifest {
    /// The YAML, with comments.
    pub text: String,
    /// Its objects, apart from `secrets_elsewhere`.
    pub objects: Vec<Value>,
    /// The empty Secrets with which other namespaces request the logins of users.
    pub secrets_elsewhere: Vec<Value>,
    /// The further users, including the removed ones.
    pub accounts: Vec<Account>,
}

impl Catalog {
    /// Checks the names in a request.
    ///
    /// # Errors
    ///
    /// Fails if the application is unknown, or a name is invalid.
    pub fn check_names(&self, request: &Request<'_>) -> Result<(), Error> {
        if self.addon_name(request.app)?.is_some() && request.namespace != ADDON_NAMESPACE {
            let reason = format!(
                "{} serves all namespaces, and always runs in {ADDON_NAMESPACE}; omit the flag",
                request.app
            );
            return Err(Error::invalid("--namespace", request.namespace, reason));
        }
        if request.name.len() > MAX_NAME_LENGTH || names::dns1035_label(request.name).is_err() {
            let reason = format!(
                "use at most {MAX_NAME_LENGTH} lowercase letters, digits and inner dashes, starting with a letter"
            );
            return Err(Error::invalid("name", request.name, reason));
        }
        names::dns1123_label(request.namespace)
            .map_err(|reason| Error::invalid("--namespace", request.namespace, reason))
    }

    /// Renders a manifest. `new_password` is called only for the ID and the passwords that `existing` lacks.
    ///
    /// # Errors
    ///
    /// Fails if an option or the template is invalid, or if the existing database is another application.
    pub fn render(
        &self,
        request: &Request<'_>,
        existing: Option<&Existing>,
        mut new_password: impl FnMut() -> String,
    ) -> Result<Manifest, Error> {
        self.check_names(request)?;
        let (definition, previous) =
            (self.definition(request.app)?, existing.map(|existing| &existing.record));
        if let Some(other) = previous.filter(|record| record.app != request.app) {
            let reason = format!("it is in use by the application {:?}; choose another name", other.app);
            return Err(Error::invalid("name", request.name, reason));
        }
        let (options, mut variables) =
            request.options.resolve(&definition, previous.map(|record| &record.options))?;
        let id = match previous {
            Some(record) => record.id.clone(),
            None if definition.passwords.is_empty() => None,
            None => Some(new_password().to_lowercase().chars().take(ID_LENGTH).collect()),
        };
        let mut secret = definition.credentials;
        secret.extend(existing.iter().flat_map(|existing| existing.secret.clone()));
        for key in definition.passwords {
            secret.entry(key).or_insert_with(&mut new_password);
        }
        if let Some((change, reserved)) = request.options.account_change.as_ref().zip(definition.accounts) {
            if existing.is_none() && !matches!(change, AccountChange::Add(_)) {
                let (flag, name) = (change.flag(), request.name);
                return Err(Error::Rejected(format!(
                    "{flag} needs an existing server, but {name} would be new: check the name and --namespace"
                )));
            }
            change.apply(request, &reserved, &mut secret, new_password)?;
        }
        let accounts = Account::all(request.name, &secret);
        let current = Vec::from_iter(accounts.iter().filter(|account| !account.is_removed));
        variables["accounts"] = json!(current);
        variables["client_namespaces"] =
            json!(BTreeSet::from_iter(current.iter().flat_map(|one| &one.namespaces)));
        if let Some(existing) = existing {
            variables["previous"]["outdated"] = json!(existing.is_outdated(self));
        }
        variables["app"] = json!(request.app);
        variables["name"] = json!(request.name);
        variables["namespace"] = json!(request.namespace);
        variables["secret"] = json!(secret);
        variables["id"] = json!(id);
        let record = Record { app: request.app.to_owned(), id, options };
        variables["record"] = json!(yaml::to_string(&json!(record)));

        let path = format!("{}/manifest.yaml.j2", request.app);
        // The objects contain their checksums, so the first pass only computes them.
        variables["checksums"] = json!({});
        let objects = self.render_file(&path, &variables)?.objects;
        let id =
            |object: &Value| format!("{}/{}", object["kind"].as_str().unwrap_or_default(), object.name());
        // A Secret keeps its edits, and a checksum would help to guess its passwords.
        let checked = objects.iter().filter(|object| object["kind"] != "Secret");
        variables["checksums"] = checked.map(|object| (id(object), edits::checksum(object))).collect();
        Ok(Manifest { accounts, ..self.render_file(&path, &variables)? })
    }

    fn render_file(&self, path: &str, variables: &Value) -> Result<Manifest, Error> {
        let text =
            self.environment(variables).and_then(|environment| environment.get_template(path)?.render(()));
        let text = format!("{}\n", text.map_err(|error| render_error(path, &error))?.trim());
        let objects =
            yaml::parse(&text).map_err(|error| Error::unusable(&format!("the output of {path}"), error))?;
        let objects = objects.into_iter().filter(|object| !object.is_null());
        let (secrets_elsewhere, objects) =
            objects.partition(|one| one.annotation(SOURCE_ANNOTATION).is_some());
        Ok(Manifest { text, objects, secrets_elsewhere, accounts: Vec::new() })
    }

    fn environment(&self, variables: &Value) -> Result<Environment<'static>, minijinja::Error> {
        let mut environment = Environment::new();
        environment.set_syntax(
            SyntaxConfig::builder()
                .trim_blocks(true)
                .lstrip_blocks(true)
                .keep_trailing_newline(true)
                .build()?,
        );
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        // Globals are also visible in imported macros.
        for (name, value) in variables.as_object().into_iter().flatten() {
            environment.add_global(name.clone(), Serde(value));
        }
        let catalog = Arc::new(self.clone());
        let read = move |path: &str| catalog.file(path).map(str::to_owned);
        let load = read.clone();
        environment.set_loader(move |path| Ok(load(path)));
        environment.add_function("file", move |path: String| {
            read(&path).ok_or_else(|| minijinja::Error::new(ErrorKind::TemplateNotFound, path))
        });
        environment.add_function("fail", |message: String| -> Result<String, minijinja::Error> {
            Err(minijinja::Error::from(ErrorKind::InvalidOperation).with_source(Error::Rejected(message)))
        });
        environment.add_filter("quote", |text: String| quote(&text));
        environment.add_filter("checksum", |text: String| edits::checksum(&json!({"text": text})));
        environment.add_test("ip_address", |text: &str| text.parse::<IpAddr>().is_ok());
        environment.add_test("ip_range", |text: &str| {
            cidr::parse_strict(text).is_some() || text.parse::<IpAddr>().is_ok()
        });
        Ok(environment)
    }
}

/// Returns the innermost error: the message of `fail`, or the mistake in an included file.
fn render_error(path: &str, mut error: &(dyn std::error::Error + 'static)) -> Error {
    while let Some(source) = error.source() {
        error = source;
    }
    match error.downcast_ref() {
        Some(Error::Rejected(message)) => Error::Rejected(message.clone()),
        _ => Error::unusable(path, error),
    }
}

/// Returns a YAML string on one line, which is valid in both block and flow context.
fn quote(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "./_-".contains(c)) {
        // This quotes words such as `no` and `17`.
        return yaml::to_string(&json!(text)).trim_end().to_owned();
    }
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        ' '..='~' => c.to_string(),
        _ => format!("\\U{:08x}", u32::from(c)),
    });
    format!("\"{}\"", String::from_iter(escaped))
}
