//! Caches rendered OpenAPI documents until a CRD or an aggregated server's document changes.
//!
//! Bodies take megabytes, so they expire; entity tags stay, so a 304 never needs a body.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use apimachinery::status::Status;
use bytes::Bytes;
use http::HeaderMap;
use registry::Catalogue;
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::endpoints::conditional;
use crate::endpoints::respond::ApiResponse;

/// How long a rendered body stays in memory.
const BODY_TTL: Duration = Duration::from_mins(5);

/// Holds at most one entry for each served document and media type.
#[derive(Default)]
pub(crate) struct DocumentCache(Mutex<HashMap<(String, &'static str), Entry>>);

/// Identifies a document and the state that it is rendered from.
pub(super) struct Inputs<'a> {
    pub(super) path: &'a str,
    pub(super) media_type: &'static str,
    pub(super) catalogue: &'a Arc<Catalogue>,
    /// The hash of the aggregated servers' documents that are merged in.
    pub(super) aggregated_hash: &'a str,
}

struct Entry {
    /// Compared by address: while this reference exists, `Arc::make_mut` moves a catalogue that changes.
    catalogue: Weak<Catalogue>,
    aggregated_hash: String,
    tag: String,
    body: Weak<Bytes>,
    /// Owns the body until it expires.
    _expiry: AbortOnDropHandle<()>,
}

impl DocumentCache {
    /// Responds with the document, awaiting `render` only on a cache miss. Concurrent misses render once.
    pub(super) async fn respond(
        &self,
        headers: &HeaderMap,
        inputs: Inputs<'_>,
        render: impl Future<Output = Result<Vec<u8>, Status>>,
    ) -> Result<ApiResponse, Status> {
        let Inputs { path, media_type, catalogue, aggregated_hash } = inputs;
        let (key, catalogue) = ((path.to_owned(), media_type), Arc::downgrade(catalogue));
        let mut entries = self.0.lock().await;
        entries.retain(|_, entry| entry.catalogue.ptr_eq(&catalogue));
        if let Some(entry) = entries.get(&key).filter(|entry| entry.aggregated_hash == aggregated_hash) {
            if conditional::matches_etag(headers, &entry.tag) {
                return Ok(conditional::with_etag(media_type, &entry.tag, None));
            }
            if let Some(body) = entry.body.upgrade() {
                return Ok(conditional::with_etag(media_type, &entry.tag, Some(Bytes::clone(&body))));
            }
        }
        let rendered = Arc::new(Bytes::from(render.await?));
        let (tag, body) = (conditional::entity_tag(&rendered), Arc::downgrade(&rendered));
        let sent = (!conditional::matches_etag(headers, &tag)).then(|| Bytes::clone(&rendered));
        let response = conditional::with_etag(media_type, &tag, sent);
        let expiry = AbortOnDropHandle::new(tokio::spawn(async move {
            tokio::time::sleep(BODY_TTL).await;
            drop(rendered);
        }));
        entries.insert(
            key,
            Entry { catalogue, aggregated_hash: aggregated_hash.to_owned(), tag, body, _expiry: expiry },
        );
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use http::header::IF_NONE_MATCH;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn renders_only_when_the_inputs_change_or_an_expired_body_is_needed() {
        let (cache, mut catalogue) = (DocumentCache::default(), Arc::<Catalogue>::default());
        let get = async |catalogue: &Arc<Catalogue>, aggregated_hash: &str, tag: &str| {
            let headers = HeaderMap::from_iter([(IF_NONE_MATCH, tag.parse().unwrap())]);
            let mut has_rendered = false;
            let render = async {
                has_rendered = true;
                Ok(b"{}".to_vec())
            };
            let inputs = Inputs { path: "v2", media_type: "application/json", catalogue, aggregated_hash };
            let status = cache.respond(&headers, inputs, render).await.unwrap().status();
            (status.as_u16(), has_rendered)
        };
        let tag = conditional::entity_tag(b"{}");
        assert_eq!(get(&catalogue, "a", "").await, (200, true));
        assert_eq!(get(&catalogue, "a", "").await, (200, false));
        tokio::time::sleep(BODY_TTL * 2).await;
        assert_eq!(get(&catalogue, "a", &tag).await, (304, false));
        assert_eq!(get(&catalogue, "a", "").await, (200, true));
        assert_eq!(get(&catalogue, "b", &tag).await, (304, true));
        Arc::make_mut(&mut catalogue).apply("sheds.example.com", None);
        assert_eq!(get(&catalogue, "b", "").await, (200, true));
    }
}
