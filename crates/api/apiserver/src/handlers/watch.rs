//! GET with `watch=true`: streams changes after a revision as JSON lines or protobuf frames (upstream:
//! apiserver/pkg/endpoints/handlers/watch.go; WatchList: KEP-3157; bookmarks: KEP-956).

mod encoder;
mod frames;
mod watcher;

use std::collections::VecDeque;
use std::time::Duration;

use apimachinery::status::Status;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use store::Revision;
use tokio::time::Instant;

use self::encoder::EventEncoder;
use self::watcher::{Bookmarks, Watcher};
use super::list;
use super::socket::{Handshake, MessageEncoding};
use crate::api::ApiServer;
use crate::endpoints::deletion_wait;
use crate::endpoints::list_options::{ListOptions, Start, WatchOptions};
use crate::endpoints::negotiate::{self, MediaType, ResponseShape};
use crate::endpoints::origin::WatchPermit;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::objects::codec::Stored;
use crate::objects::selection::Selection;
use crate::objects::storage;

/// The minimum watch duration if the client sets no timeout (upstream: `--min-request-timeout`).
const DEFAULT_TIMEOUT_SECONDS: u64 = 1800;
/// The maximum jitter added to the default timeout, so that clients do not all reconnect at once.
const DEFAULT_TIMEOUT_JITTER_SECONDS: u64 = 1800;
/// The upper bound on a requested timeout, which keeps the deadline from overflowing.
const MAX_TIMEOUT_SECONDS: u64 = 365 * 24 * 3600;

pub(crate) async fn watch(
    api: &ApiServer,
    mut request: Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    if api.shutdown_token().is_cancelled() {
        // Otherwise the watch would end immediately and clients would reconnect in a tight loop.
        return Err(Status::new(503, "ServiceUnavailable", "stead is stopping; try again when it is back"));
    }
    let renderer = super::renderer(&request, target, ResponseShape::Watch)?;
    let options = WatchOptions::from_query(target.kind, &request.query)?;
    let selection = Selection::from_request(&request, target)?.with_cache(api.storage().watch_event_cache());
    let permit = WatchPermit::acquire(api.watches(), &request.origin, &request.user.name)?;
    let socket = Handshake::from_request(&mut request)?;
    let as_stored = request.query.flag("asStored");
    let mut list_options = ListOptions { as_stored, ..ListOptions::EVERYTHING };
    if options.start == Start::Initial(None) {
        list_options.read_point =
            deletion_wait::take_read_point(&request, target, &selection).unwrap_or(list_options.read_point);
    }
    let (initial, revision) = initial_state(api, &options.start, target, (&selection, &list_options)).await?;
    let changes = api.store().watch(&watched_prefix(target, &selection), revision);
    let encoder =
        EventEncoder { target: target.clone(), renderer, selection, columns_sent: false, as_stored };
    let events: BoxStream<'static, std::io::Result<Bytes>> = match changes {
        Ok(changes) => {
            let end = Instant::now() + lifetime(api, &options);
            let watcher = Watcher {
                encoder,
                initial,
                end_of_initial: options.sends_initial_events_end,
                changes: Some(changes),
                revision,
                bookmarks: Bookmarks::new(options.bookmarks, end),
                deadline: Box::pin(tokio::time::sleep_until(end)),
                api: api.clone(),
                permit,
            };
            watcher.into_stream()
        }
        // As upstream's watch cache: the request succeeds and its only event is the error.
        Err(error) => stream::iter([Ok(encoder.error(&storage::error_status(target, error)))]).boxed(),
    };
    if let Some(handshake) = socket {
        let protocol = handshake.offered.first().cloned();
        return Ok(handshake.serve(protocol.as_deref(), MessageEncoding::Lines, events));
    }
    Ok(
        match negotiate::media_type(
            &request.headers,
            ResponseShape::Watch,
            super::supports_protobuf(target.kind),
        ) {
            MediaType::Protobuf => respond::stream(frames::MEDIA_TYPE, frames::from_json_lines(events)),
            _ => respond::stream(MediaType::Json.name(), events),
        },
    )
}

/// Returns the initial objects and the revision after which events start.
async fn initial_state(
    api: &ApiServer,
    start: &Start,
    target: &Target,
    (selection, list_options): (&Selection, &ListOptions),
) -> Result<(VecDeque<Stored>, Revision), Status> {
    match start {
        Start::Now => Ok((VecDeque::new(), api.store().revision())),
        Start::After(revision) => {
            api.storage().check_revision_reached(*revision)?;
            Ok((VecDeque::new(), *revision))
        }
        Start::Initial(min_revision) => {
            api.storage().check_revision_reached(min_revision.unwrap_or_default())?;
            let (items, meta) = list::select(api, list_options, target, selection).await?;
            Ok((items.into(), meta.revision))
        }
    }
}

fn lifetime(api: &ApiServer, options: &WatchOptions) -> Duration {
    let seconds = options
        .timeout_seconds
        .unwrap_or_else(|| DEFAULT_TIMEOUT_SECONDS + api.random().below(DEFAULT_TIMEOUT_JITTER_SECONDS));
    Duration::from_secs(seconds.min(MAX_TIMEOUT_SECONDS))
}

/// Returns the key prefix to watch. For a single name, this is the object's key.
fn watched_prefix(target: &Target, selection: &Selection) -> String {
    match selection.name() {
        Some(name) if target.is_fully_scoped() => registry::key(target.kind, &target.namespace, name),
        _ => target.prefix(),
    }
}
