//! Renders objects in the requested representation: in full, as table rows or as metadata only.

use apimachinery::inject::Clock;
use apimachinery::status::Status;
use bytes::Bytes;
use jiff::Timestamp;
use registry::{Kind, Version};
use serde_json::{Value, json};
use store::Revision;

use crate::endpoints::negotiate::{IncludeObject, MetaVersion, Representation};
use crate::objects::codec::{self, Stored};

/// Renders objects of one kind in one representation.
pub(crate) struct Renderer {
    kind: &'static Kind,
    representation: Representation,
    prefix: String,
    /// The clock for computing ages in tables.
    clock: Clock,
    /// The secondary version to convert objects to, if any.
    version: Option<&'static Version>,
}

/// `meta/v1.ListMeta`.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListMeta {
    pub(crate) revision: Revision,
    /// The token for the next page.
    pub(crate) continue_token: Option<String>,
    /// The number of remaining items, if known.
    pub(crate) remaining: Option<u64>,
}

impl ListMeta {
    fn to_json(&self) -> Value {
        let mut meta = json!({"resourceVersion": self.revision.to_string()});
        if let Some(token) = &self.continue_token {
            meta["continue"] = token.as_str().into();
            if let Some(remaining) = self.remaining {
                meta["remainingItemCount"] = remaining.into();
            }
        }
        meta
    }
}

impl Renderer {
    pub(crate) fn new(kind: &'static Kind, representation: Representation, clock: Clock) -> Self {
        Self { kind, representation, prefix: codec::prefix(kind), clock, version: None }
    }

    /// Sets the version to render objects in.
    pub(crate) fn in_version(self, version: Option<&'static Version>) -> Self {
        Self { version, ..self }
    }

    /// Returns the kind in the rendered version.
    pub(crate) fn served_kind(&self) -> &'static Kind {
        self.version.map_or(self.kind, |version| &version.served)
    }

    /// Returns the negotiated representation.
    pub(crate) fn representation(&self) -> Representation {
        self.representation
    }

    /// Renders one object as a response body.
    pub(crate) fn render_object(&self, stored: &Stored) -> Result<Bytes, Status> {
        let mut out = Vec::new();
        self.write(&mut out, stored, true)?;
        out.push(b'\n');
        Ok(Bytes::from(out))
    }

    /// Appends one object, for a watch event or a response. Tables include column definitions if `with_columns` is set.
    pub(crate) fn write(&self, out: &mut Vec<u8>, stored: &Stored, with_columns: bool) -> Result<(), Status> {
        match self.representation {
            Representation::Object => self.write_full_object(out, stored)?,
            Representation::Partial(version) => write_json(out, &partial(&codec::decode(stored)?, version)),
            Representation::Table(version, include) => {
                let row = self.row(stored, version, include, self.clock.now())?;
                let meta = ListMeta { revision: stored.revision, ..ListMeta::default() };
                write_json(out, &self.table(version, &meta, &[row], with_columns));
            }
        }
        Ok(())
    }

    /// Renders a list as a response body.
    pub(crate) fn list(&self, items: &[Stored], meta: &ListMeta) -> Result<Bytes, Status> {
        let mut out = Vec::new();
        match self.representation {
            Representation::Object => {
                let kind = self.served_kind();
                let head = json!({"kind": kind.list_kind(), "apiVersion": kind.api_version(),
                    "metadata": meta.to_json()});
                self.write_items(&mut out, &head, items, |out, item| self.write_full_object(out, item))?;
            }
            Representation::Partial(version) => {
                let head = json!({"kind": "PartialObjectMetadataList", "apiVersion": version.api_version(),
                    "metadata": meta.to_json()});
                self.write_items(&mut out, &head, items, |out, item| {
                    write_json(out, &partial(&codec::decode(item)?, version));
                    Ok(())
                })?;
            }
            Representation::Table(version, include) => {
                let now = self.clock.now();
                let rows: Result<Vec<Value>, Status> =
                    items.iter().map(|item| self.row(item, version, include, now)).collect();
                write_json(&mut out, &self.table(version, meta, &rows?, true));
            }
        }
        out.push(b'\n');
        Ok(Bytes::from(out))
    }

    /// Appends the object itself.
    fn write_full_object(&self, out: &mut Vec<u8>, stored: &Stored) -> Result<(), Status> {
        match self.version {
            None => codec::write_object(out, &self.prefix, &stored.bytes, stored.revision),
            Some(_) => write_json(out, &self.decode(stored)?),
        }
        Ok(())
    }

    /// Decodes the object and converts it to the rendered version.
    fn decode(&self, stored: &Stored) -> Result<Value, Status> {
        let mut object = codec::decode(stored)?;
        if let Some(version) = self.version {
            version.from_stored(&mut object);
        }
        Ok(object)
    }

    /// Writes `head` with `items` as its last field, without buffering the items twice.
    fn write_items(
        &self,
        out: &mut Vec<u8>,
        head: &Value,
        items: &[Stored],
        write: impl Fn(&mut Vec<u8>, &Stored) -> Result<(), Status>,
    ) -> Result<(), Status> {
        out.reserve(items.iter().map(|i| i.bytes.len() + 40).sum::<usize>() + 200);
        write_json(out, head);
        out.pop();
        out.extend_from_slice(br#","items":["#);
        for (index, item) in items.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            write(out, item)?;
        }
        out.extend_from_slice(b"]}");
        Ok(())
    }

    fn row(
        &self,
        stored: &Stored,
        version: MetaVersion,
        include: IncludeObject,
        now: Timestamp,
    ) -> Result<Value, Status> {
        let object = codec::decode(stored)?;
        let cells = self.kind.strategy.row(&object, now);
        let mut row = json!({"cells": cells});
        match include {
            IncludeObject::None => {}
            IncludeObject::Metadata => row["object"] = partial(&object, version),
            IncludeObject::Object => row["object"] = self.decode(stored)?,
        }
        Ok(row)
    }

    fn table(&self, version: MetaVersion, meta: &ListMeta, rows: &[Value], with_columns: bool) -> Value {
        let columns = if with_columns { self.kind.columns() } else { Vec::new() };
        json!({"kind": "Table", "apiVersion": version.api_version(), "metadata": meta.to_json(),
            "columnDefinitions": columns, "rows": rows})
    }
}

fn partial(object: &Value, version: MetaVersion) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": version.api_version(), "metadata": object["metadata"]})
}

fn write_json(out: &mut Vec<u8>, value: &Value) {
    serde_json::to_writer(out, value).expect("writing to memory");
}
