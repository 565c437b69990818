//! Encodes store events as JSON watch events for one client.

use apimachinery::status::Status;
use bytes::Bytes;
use serde_json::{Value, json};
use store::{Event, Revision};

use crate::api::ApiServer;
use crate::endpoints::negotiate::Representation;
use crate::endpoints::route::Target;
use crate::endpoints::table::Renderer;
use crate::objects::codec::{self, Stored};
use crate::objects::selection::Selection;

/// The annotation of the bookmark that ends the initial events.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// Writes events as lines.
pub(super) struct EventEncoder {
    pub(super) target: Target,
    pub(super) renderer: Renderer,
    pub(super) selection: Selection,
    /// The first event of a table carries its columns.
    pub(super) columns_sent: bool,
    /// See [`ListOptions::as_stored`](crate::endpoints::list_options::ListOptions).
    pub(super) as_stored: bool,
}

impl EventEncoder {
    /// Appends the event as seen through the selectors: an object that stops matching is `DELETED`, and one that starts
    /// matching is `ADDED`.
    pub(super) async fn event(
        &mut self,
        api: &ApiServer,
        out: &mut Vec<u8>,
        event: &Event,
    ) -> Result<(), Status> {
        let side = async |side: &Option<store::Versioned>| {
            let Some(versioned) = side else { return Ok(None) };
            let stored = Stored { bytes: versioned.value.clone(), revision: versioned.revision };
            let served = if self.as_stored {
                stored
            } else {
                api.storage().as_served(self.target.kind, stored).await?
            };
            let bytes = served.bytes;
            Ok::<_, Status>(self.selection.matches_cached(&bytes)?.then_some(bytes))
        };
        let (event_type, bytes) = match (side(&event.previous).await?, side(&event.current).await?) {
            (None, None) => return Ok(()),
            (None, Some(after)) => ("ADDED", after),
            (Some(_), Some(after)) => ("MODIFIED", after),
            (Some(before), None) => ("DELETED", before),
        };
        self.object(out, event_type, &Stored { bytes, revision: event.revision })
    }

    pub(super) fn object(
        &mut self,
        out: &mut Vec<u8>,
        event_type: &str,
        stored: &Stored,
    ) -> Result<(), Status> {
        out.extend_from_slice(br#"{"type":""#);
        out.extend_from_slice(event_type.as_bytes());
        out.extend_from_slice(br#"","object":"#);
        let with_columns = !std::mem::replace(&mut self.columns_sent, true);
        self.renderer.write(out, stored, with_columns)?;
        out.extend_from_slice(b"}\n");
        Ok(())
    }

    pub(super) fn bookmark(&mut self, out: &mut Vec<u8>, revision: Revision, ends_initial: bool) {
        let kind = self.renderer.served_kind();
        let mut metadata = json!({"resourceVersion": revision.to_string(), "creationTimestamp": null});
        if ends_initial {
            metadata["annotations"] = json!({INITIAL_EVENTS_END: "true"});
        }
        let object = match self.renderer.representation() {
            Representation::Object => {
                json!({"kind": kind.kind, "apiVersion": kind.api_version(), "metadata": metadata})
            }
            Representation::Partial(version) => json!({"kind": "PartialObjectMetadata",
                "apiVersion": version.api_version(), "metadata": metadata}),
            // Render an empty object as a normal table row, which carries the annotations.
            Representation::Table(..) => {
                let bytes = codec::encode(self.target.kind, &json!({"metadata": metadata}));
                let written = self.object(out, "BOOKMARK", &Stored { bytes, revision });
                return written.expect("a freshly encoded object decodes");
            }
        };
        line(out, &json!({"type": "BOOKMARK", "object": object}));
    }

    pub(super) fn error(&self, status: &Status) -> Bytes {
        let mut out = Vec::new();
        line(&mut out, &json!({"type": "ERROR", "object": status.to_json()}));
        Bytes::from(out)
    }
}

fn line(out: &mut Vec<u8>, value: &Value) {
    serde_json::to_writer(&mut *out, value).expect("writing to memory");
    out.push(b'\n');
}
