//! The record of an unfinished import: a Secret with the source's login, and annotations for `stead why`.

use explain::import::{ERROR, SOURCE, STATE, State};
use serde_json::{Value, json};
use templates::Request;

use super::program::Input;
use crate::api::PatchType;
use crate::error::Error;
use crate::session::Session;

/// The part of the program's input that is constant for one import.
pub(in crate::verbs::new) struct Record {
    pub(super) input: Input,
}

/// Returns the name of the objects that exist only during an import.
pub(super) fn object_name(database: &str) -> String {
    format!("{database}-import")
}

/// Returns the metadata of those objects.
pub(super) fn metadata(request: &Request<'_>) -> Value {
    json!({"name": object_name(request.name), "labels": {
        "app.kubernetes.io/name": request.app,
        "app.kubernetes.io/instance": request.name,
        "app.kubernetes.io/component": "import",
    }})
}

/// Returns whether an object is one of them. Another application's object can have the same name.
pub(super) fn is_own(object: &Value, database: &str) -> bool {
    let labels = &object["metadata"]["labels"];
    labels["app.kubernetes.io/instance"] == database && labels["app.kubernetes.io/component"] == "import"
}

impl Record {
    pub(super) async fn find(session: &Session, database: &str) -> Result<Option<Self>, Error> {
        let secret = session.api.find(&session.url("secrets", &object_name(database)).await?).await?;
        let Some(secret) = secret.filter(|secret| is_own(secret, database)) else { return Ok(None) };
        Ok(Some(Self { input: Input(templates::secret_values(&secret)?) }))
    }

    /// Returns the source's name, which has no password.
    pub(super) fn source(&self) -> &str {
        self.input.get("SOURCE")
    }

    /// Fails if a concurrent command has started another import.
    pub(super) async fn create(&self, session: &Session, request: &Request<'_>) -> Result<(), Error> {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata(request), "stringData": self.input.0});
        let secrets = session.resource("secrets").await?.collection(Some(request.namespace));
        session.api.create(&secrets, &secret).await.map(drop)
    }

    pub(super) async fn publish(
        &self,
        session: &Session,
        database: &str,
        state: State,
        error: Option<&str>,
    ) -> Result<(), Error> {
        annotate(session, database, &json!({SOURCE: self.source(), STATE: state.as_str(), ERROR: error}))
            .await
    }

    /// Deletes the Secret last, so that the command can be repeated after an interruption.
    pub(super) async fn remove(session: &Session, database: &str) -> Result<(), Error> {
        annotate(session, database, &json!({SOURCE: null, STATE: null, ERROR: null})).await?;
        match session.api.delete(&session.url("secrets", &object_name(database)).await?, &json!({})).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}

async fn annotate(session: &Session, database: &str, annotations: &Value) -> Result<(), Error> {
    let patch = json!({"metadata": {"annotations": annotations}});
    session.api.patch(&session.url("statefulsets", database).await?, PatchType::Merge, &patch).await.map(drop)
}
