//! Finds the address and the login of the server that `--import-from` names.

use apimachinery::meta::ObjectExt;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::program::{Declaration, Input};
use crate::error::Error;
use crate::session::Session;
use crate::{pods, remote};

/// The key of the input with the name of the source's StatefulSet.
pub(super) const SET_KEY: &str = "SOURCE_SET";
const PASSWORD_VARIABLE: &str = "STEAD_IMPORT_PASSWORD";
/// Prints `NAME=VALUE` and a NUL for each argument that the stock images would find in `NAME` or in `NAME_FILE`.
const READ_VARIABLES: &str = r#"for name; do
  eval "value=\${$name-} file=\${${name}_FILE-}"
  [ -n "$value" ] || [ -z "$file" ] || value=$(cat "$file")
  [ -z "$value" ] || printf '%s=%s\0' "$name" "$value"
done"#;

/// The server to import.
pub(super) struct Source {
    /// Its name in messages, without a password.
    pub(super) label: String,
    kind: Kind,
}

enum Kind {
    Pod(Value),
    Url { input: Input, encoded_password: String },
}

impl Source {
    /// Resolves `sts/NAME`, `pod/NAME`, a pod's name or a URL.
    pub(super) async fn find(
        session: &Session,
        reference: &str,
        declaration: &Declaration,
        target: &str,
    ) -> Result<Self, Error> {
        if reference.contains("://") {
            return Self::from_url(reference, &declaration.schemes, declaration.port).ok_or_else(|| {
                let scheme = declaration.schemes.first().map_or("", String::as_str);
                Error::plain(format!(
                    "--import-from is not a valid URL: use {scheme}://USER:PASSWORD@HOST:PORT, and percent-encode \
                     the password"
                ))
            });
        }
        let (kind, name) = reference.split_once('/').unwrap_or(("pod", reference));
        let resource = session.resource(kind).await?;
        if !matches!(&*resource.kind, "Pod" | "StatefulSet" | "Deployment") {
            return Err(Error::plain(format!(
                "--import-from {reference} is no server: use sts/NAME, pod/NAME or a URL"
            )));
        }
        let pod = only_pod(session, reference, name).await?;
        if pod["metadata"]["labels"]["app.kubernetes.io/instance"] == target
            && owning_set(&pod) == Some(target)
        {
            return Err(Error::plain(format!(
                "{target} cannot import itself: give the new database another name"
            )));
        }
        Ok(Self { label: format!("pod/{}", pod.name()), kind: Kind::Pod(pod) })
    }

    fn from_url(url: &str, schemes: &[String], default_port: u16) -> Option<Self> {
        let (scheme, rest) =
            url.split_once("://").filter(|(scheme, _)| schemes.iter().any(|it| it == scheme))?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (address, default_port),
        };
        let is_host = |c: char| c.is_ascii_alphanumeric() || "-._:[]".contains(c);
        // An `@` after the host is the end of a password that lacks its encoding.
        if host.is_empty() || !host.chars().all(is_host) || database.contains('@') || query.contains('@') {
            return None;
        }
        let mut input = Input::default();
        for (key, text) in
            [("SOURCE_USER", user), ("SOURCE_PASSWORD", password), ("SOURCE_DATABASE", database)]
        {
            let value = percent_decode_str(text).decode_utf8().ok().filter(|value| !value.contains('\0'))?;
            if !value.is_empty() {
                input.set(key, &value);
            }
        }
        input.set("SOURCE_HOST", host.trim_matches(['[', ']']));
        input.set("SOURCE_PORT", &port.to_string());
        input.set("SOURCE_QUERY", query);
        let kind = Kind::Url { input, encoded_password: password.to_owned() };
        Some(Self { label: format!("{scheme}://{host}:{port}"), kind })
    }

    /// Returns the input that describes the source.
    pub(super) async fn read(&self, session: &Session, declaration: &Declaration) -> Result<Input, Error> {
        let mut input = match &self.kind {
            Kind::Url { input, .. } => input.clone(),
            Kind::Pod(pod) => read_pod(session, pod, declaration).await?,
        };
        input.set("SOURCE", &self.label);
        if let Ok(password) = std::env::var(PASSWORD_VARIABLE) {
            input.set("SOURCE_PASSWORD", &password);
        }
        Ok(input)
    }

    /// Removes the URL's password from an error, in which the gate repeats the command.
    pub(super) fn hide_password(&self, error: Error) -> Error {
        match (&self.kind, error) {
            (Kind::Url { encoded_password, .. }, Error::Plain(message)) if !encoded_password.is_empty() => {
                let quoted = encoded_password.replace('\'', r"'\''");
                Error::Plain(message.replace(&format!(":{quoted}@"), ":PASSWORD@"))
            }
            (_, error) => error,
        }
    }
}

/// Returns the pod of a reference. Stock replicas are separate servers, so the user must choose among several.
async fn only_pod(session: &Session, reference: &str, name: &str) -> Result<Value, Error> {
    let mut pods = pods::resolve_pods(session, reference).await?;
    if pods.len() == 1 {
        return Ok(pods.remove(0));
    }
    let mut names = Vec::from_iter(pods.iter().map(|pod| format!("pod/{}", pod.name())));
    names.sort();
    Err(Error::plain(format!(
        "{name} has {} servers, whose data can differ: give --import-from the one that has your data ({})",
        names.len(),
        names.join(", ")
    )))
}

fn owning_set(pod: &Value) -> Option<&str> {
    pod.owner_references().iter().find(|owner| owner["kind"] == "StatefulSet")?["name"].as_str()
}

async fn read_pod(session: &Session, pod: &Value, declaration: &Declaration) -> Result<Input, Error> {
    let containers = pod["spec"]["containers"].as_array().map(Vec::as_slice).unwrap_or_default();
    let has_port = |container: &&Value| {
        container["ports"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|port| port["containerPort"] == declaration.port)
    };
    let has_variable = |container: &&Value| {
        let mut names =
            container["env"].as_array().into_iter().flatten().filter_map(|one| one["name"].as_str());
        names.any(|name| declaration.variables.iter().any(|known| known == name.trim_end_matches("_FILE")))
    };
    let server = containers.iter().find(has_port).or_else(|| containers.iter().find(has_variable));
    let (container, _) = pods::container(pod, server.and_then(|server| server["name"].as_str()))?;
    if pods::container_status(pod, &container)["state"]["running"].is_null() {
        let why = session.suggest(&format!("why pod/{}", pod.name()));
        return Err(Error::plain(format!("pod/{} must be running for an import: see {why}", pod.name())));
    }
    let command =
        [&["sh", "-c", READ_VARIABLES, "sh"].map(str::to_owned)[..], &declaration.variables].concat();
    let variables = remote::capture(session, pod, &container, &command).await?.stdout;

    let mut input = Input::default();
    for (name, value) in variables.split('\0').filter_map(|entry| entry.split_once('=')) {
        input.set(&format!("ENV_{name}"), value);
    }
    let spec = &pod["spec"];
    if let (Some(host), Some(service)) = (spec["hostname"].as_str(), spec["subdomain"].as_str())
        && let Some(found) = session.api.find(&session.url("services", service).await?).await?
        && found["spec"]["clusterIP"] == "None"
    {
        input.set("SOURCE_HOST", &format!("{host}.{service}.{}.svc", pod.namespace()));
    }
    let mounts = pods::container_spec(pod, &container).and_then(|server| server["volumeMounts"].as_array());
    let paths = Vec::from_iter(mounts.into_iter().flatten().filter_map(|mount| mount["mountPath"].as_str()));
    input.set("SOURCE_VOLUMES", &paths.join("\n"));
    input.set("SOURCE_PORT", &declaration.port.to_string());
    input.set("SOURCE_RESTARTS", &(spec["restartPolicy"] == "Always").to_string());
    input.set(SET_KEY, owning_set(pod).unwrap_or_default());
    Ok(input)
}

/// Adds the current address of a source that is a pod.
pub(super) async fn update_address(session: &Session, input: &mut Input) -> Result<(), Error> {
    let Some(name) = input.get("SOURCE").strip_prefix("pod/") else { return Ok(()) };
    let pod = session.api.find(&session.url("pods", name).await?).await?.unwrap_or_default();
    if let Some(address) = pod["status"]["podIP"].as_str() {
        input.set("SOURCE_ADDRESS", address);
        if input.get("SOURCE_HOST").is_empty() {
            input.set("SOURCE_HOST", address);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Option<Source> {
        Source::from_url(url, &["postgres".to_owned()], 5432)
    }

    #[test]
    fn url_is_decoded_and_its_password_is_never_shown() {
        let source = parse("postgres://a%20b:p%40ss'@[2001:db8::1]/shop?sslmode=require").unwrap();
        assert_eq!(source.label, "postgres://[2001:db8::1]:5432");
        let Kind::Url { input, .. } = &source.kind else { panic!("not a URL") };
        let values =
            ["USER", "PASSWORD", "HOST", "DATABASE", "QUERY"].map(|key| input.get(&format!("SOURCE_{key}")));
        assert_eq!(values, ["a b", "p@ss'", "2001:db8::1", "shop", "sslmode=require"]);
        let error = source.hide_password(Error::plain(r"stead 'postgres://a%20b:p%40ss'\''@db'"));
        assert_eq!(error.to_string(), "error: stead 'postgres://a%20b:PASSWORD@db'");
    }

    #[test]
    fn malformed_urls_are_refused() {
        for url in ["mysql://db", "postgres://", "postgres://db:x", "postgres://u:12/34@db", "postgres://a,b"]
        {
            assert!(parse(url).is_none(), "{url}");
        }
    }
}
